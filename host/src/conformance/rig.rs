//! An in-memory test node for one guest, with one vnode per partition. Its rows survive restarts of
//! the guest instances.
//!
//! The actor id, the clock and the command ids are fixed. Two such nodes that run the same commands
//! therefore store the same bytes, unless the guest is nondeterministic.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vnode::args::CommandArgs;
use vnode::request::{Consistency, Replies, ReplyTo, Request, Work};
use vnode::service::{CommandStats, Service};
use vnode::{Call, Ran, Vnode, seed};
use vnode_config::{Demands, Replication};
use vnode_protocol::descriptor::CommandSpec;
use vnode_ring::{HashId, ObjectRef, PartitionId, RingSize, Role};
use vnode_store::{Batch, Engine, Liveness, RowKey, Store};
use vnode_wasm::{Guest, Placement, Scope, TypedCommand, VnodeState};

use super::rows::{Rows, Stored};
use super::script::Step;

/// The ring size.
const RING_SIZE: u32 = 8;
/// The timestamp of the first command in a script, in Unix milliseconds.
const START_MS: u64 = 1_700_000_000_000;
/// Maximum number of pages that one coverage command may return from one vnode. The checks never
/// write enough rows for a correct guest to reach it.
const PAGES_MAX: usize = 4096;
/// Factor by which the checks extend the command time limit, so that a busy machine is not mistaken
/// for a slow guest.
const BUDGET_FACTOR: u32 = 10;

/// The configuration of an in-memory test node.
#[derive(Clone, Copy)]
pub(super) struct Plan {
    /// The actor id of partition 0. Each vnode's actor id is this number plus its partition number.
    pub(super) actor: u64,
    /// Name of the node.
    pub(super) node: &'static str,
    /// Whether to use only the typed interface, and never the batch interface.
    pub(super) typed: bool,
    /// Whether the guest instance is restarted before every command.
    pub(super) restarts: bool,
    /// An offset that is added to all write sequence numbers. A guest can observe it only in causal
    /// contexts.
    pub(super) writes_from: u64,
    /// Selects the iteration order of hash maps in the guest.
    pub(super) hash_seed: u64,
}

impl Plan {
    /// The default configuration.
    pub(super) const USUAL: Plan = Plan {
        actor: 11,
        node: "a@conformance",
        typed: false,
        restarts: false,
        writes_from: 0,
        hash_seed: 0,
    };

    pub(super) const TYPED: Plan = Plan {
        typed: true,
        ..Plan::USUAL
    };
}

/// The result of one command call in a conformance script.
pub(super) struct StepResult {
    /// The reply as one RESP3 value. For a coverage command, it contains the items from all pages.
    pub(super) reply: Vec<u8>,
    /// The contract violation, such as a trap or timeout, if there was one.
    pub(super) trouble: Option<String>,
}

/// The stored values of each key, newest first, indexed by partition and key.
pub(super) type Values = BTreeMap<(PartitionId, Vec<u8>), Vec<Vec<u8>>>;

/// An in-memory node that runs one guest.
pub(super) struct Rig {
    service: Arc<Service>,
    size: RingSize,
    plan: Plan,
    engine: Engine,
    cells: BTreeMap<PartitionId, Cell>,
    stats: Vec<CommandStats>,
    budget: Duration,
}

struct Cell {
    rows: Rows,
    vnode: Vnode,
}

impl Rig {
    /// Starts a node with no rows.
    pub(super) fn new(guest: &Arc<Guest>, plan: Plan) -> Result<Rig, String> {
        let placement = Placement {
            service: guest.descriptor().name.as_str().into(),
            hash: HashId::V1,
            n: 1,
        };
        let service = Service::new(
            0,
            Arc::clone(guest),
            placement,
            Replication {
                n: 1,
                r: 1,
                w: 1,
                demands: Demands::default(),
            },
            Duration::MAX,
            0,
        );
        let commands = guest.descriptor().commands.len();
        if plan.typed {
            (0..commands).for_each(|command| service.first().set_typed(number(command)));
        }
        let mut rig = Rig {
            service: Arc::new(service),
            size: RingSize::new(RING_SIZE).map_err(|error| error.to_string())?,
            plan,
            engine: Engine::memory(),
            cells: BTreeMap::new(),
            stats: std::iter::repeat_with(CommandStats::default)
                .take(commands)
                .collect(),
            budget: guest.limits().command_budget * BUDGET_FACTOR,
        };
        for partition in rig.size.partitions() {
            let store = rig
                .engine
                .open(rig.service.name(), partition.id())
                .map_err(text)?;
            let rows = Rows::new(store, plan.actor + u64::from(partition.id()));
            let vnode = rig.start(partition, rows.clone())?;
            rig.cells.insert(partition, Cell { rows, vnode });
        }
        Ok(rig)
    }

    /// Creates a second node with the same rows, to simulate a handoff.
    pub(super) fn handed_over(&self, plan: Plan) -> Result<Rig, String> {
        let mut rig = Rig::new(&self.service.first().guest, plan)?;
        for (partition, cell) in &mut rig.cells {
            let Some(from) = self.cells.get(partition) else {
                continue;
            };
            let mut batch = Batch::default();
            for ((hash, key), object) in from.rows.all() {
                let live = Liveness {
                    before: false,
                    after: ObjectRef::parse(&object).map_err(text)?.is_live(),
                };
                batch
                    .put(RowKey { hash, key: &key }, &object, live)
                    .map_err(text)?;
            }
            cell.rows.apply(&batch).map_err(text)?;
        }
        Ok(rig)
    }

    /// Runs one command call and returns its result.
    pub(super) fn play(&mut self, step: &Step) -> StepResult {
        let mut heard = self.play_together(std::slice::from_ref(step));
        heard.pop().unwrap_or_else(no_reply)
    }

    /// Runs each step in a call of its own.
    pub(super) fn play_each(&mut self, steps: &[Step]) -> Vec<StepResult> {
        steps.iter().map(|step| self.play(step)).collect()
    }

    /// Runs several command calls. They are all queued first, so that the batch interface receives
    /// several commands in one guest call.
    pub(super) fn play_together(&mut self, steps: &[Step]) -> Vec<StepResult> {
        let mut heard: Vec<StepResult> = steps.iter().map(|_| no_reply()).collect();
        let mut waiting: BTreeMap<PartitionId, VecDeque<Box<Request>>> = BTreeMap::new();
        for (nth, step) in steps.iter().enumerate() {
            let Some(spec) = self.service.first().command(step.command).cloned() else {
                continue;
            };
            if spec.covers() {
                self.drain(&mut waiting, &mut heard);
                let covered = self.cover(&spec, step);
                put(&mut heard, nth, covered);
            } else {
                let request = self.request(&spec, step, nth);
                waiting
                    .entry(request.partition)
                    .or_default()
                    .push_back(request);
            }
        }
        self.drain(&mut waiting, &mut heard);
        heard
    }

    /// Every value of every key.
    pub(super) fn values(&self) -> Result<Values, String> {
        let mut values = Values::new();
        for (partition, cell) in &self.cells {
            for ((_, key), object) in cell.rows.all() {
                let object = ObjectRef::parse(&object).map_err(text)?.to_object();
                let live: Vec<Vec<u8>> = object.live().map(<[u8]>::to_vec).collect();
                if !live.is_empty() {
                    values.insert((*partition, key), live);
                }
            }
        }
        Ok(values)
    }

    /// Every row as it is stored.
    pub(super) fn bytes(&self) -> Vec<Stored> {
        self.cells
            .values()
            .flat_map(|cell| cell.rows.all())
            .collect()
    }

    /// Counts the commands that use the batch interface. Commands that the guest has deferred to
    /// the typed interface are not counted.
    pub(super) fn packed(&self) -> usize {
        let version = self.service.first();
        let commands = (0..).zip(&version.guest.descriptor().commands);
        let packed = commands.filter(|(at, spec)| !spec.covers() && !version.is_typed(*at));
        packed.count()
    }

    fn start(&self, partition: PartitionId, rows: Rows) -> Result<Vnode, String> {
        let guest = Arc::clone(&self.service.first().guest);
        let mut state = VnodeState::new(
            vnode_wasm::Values::new(guest, Arc::clone(&self.service.schemas)),
            self.service.placement.clone(),
            (self.size, partition),
            self.plan.node.into(),
            Box::new(rows),
        )
        .map_err(text)?;
        state.set_hash_seed(self.plan.hash_seed);
        let guest_version = Arc::clone(self.service.first());
        let mut vnode = Vnode::start(Arc::clone(&self.service), guest_version, state);
        match vnode.figures().down {
            None => Ok(vnode),
            Some(why) => Err(format!("a vnode failed to start: {why}")),
        }
    }

    fn request(&self, spec: &CommandSpec, step: &Step, nth: usize) -> Box<Request> {
        let words =
            std::iter::once(spec.name.as_bytes()).chain(step.args.iter().map(Vec::as_slice));
        let words = CommandArgs::copy(words);
        let placement = &self.service.placement;
        let key = spec
            .key_positions(words.len())
            .next()
            .map(|position| words.get(position));
        let (hash, partition) = match (key, &spec.keys) {
            (Some(key), Some(keys)) => {
                let routed = [keys.prefix.as_bytes(), key].concat();
                (
                    placement.hash_of(key),
                    self.size.range_of(placement.hash_of(&routed)),
                )
            }
            _ => (0, self.size.at(0)),
        };
        Box::new(Request {
            service: 0,
            command: step.command,
            partition,
            range: partition,
            hash,
            words,
            now_ms: START_MS + step.number,
            id: step.number,
            role: Role::Primary,
            work: Work::Command,
            consistency: Consistency::single(Duration::from_secs(1)),
            trace: None,
            tries: 0,
            alone: false,
            arrived: Instant::now(),
            reply_to: ReplyTo::Connection {
                executor: 0,
                connection: 0,
                seq: u32::try_from(nth).unwrap_or(u32::MAX),
            },
        })
    }

    fn drain(
        &mut self,
        waiting: &mut BTreeMap<PartitionId, VecDeque<Box<Request>>>,
        heard: &mut [StepResult],
    ) {
        for (partition, mut mailbox) in std::mem::take(waiting) {
            if self.plan.restarts
                && let Err(why) = self.restart(partition)
            {
                for request in mailbox {
                    answer(heard, &request.reply_to, Vec::new(), Some(why.clone()));
                }
                continue;
            }
            self.number_writes(partition, mailbox.front().map_or(0, |first| first.id));
            let Some(cell) = self.cells.get_mut(&partition) else {
                continue;
            };
            let mut replies = Replies::default();
            let mut call = Call::default();
            while !mailbox.is_empty() {
                let traps = cell.vnode.figures().traps;
                let left = match cell.vnode.run(
                    &mut call,
                    &mut mailbox,
                    &mut replies,
                    &self.stats,
                    self.budget,
                ) {
                    Ran::All => Vec::new(),
                    Ran::Left(left) | Ran::Overran(left) => left,
                };
                let failed = (cell.vnode.figures().traps > traps).then(|| {
                    "the guest trapped or broke the contract of the batch interface".to_owned()
                });
                collect(&mut replies, heard, None);
                for request in left {
                    cell.vnode
                        .run_one(request, &mut replies, &self.stats, self.budget);
                    collect(&mut replies, heard, failed.as_ref());
                }
            }
        }
    }

    /// Runs a coverage command on every vnode, page by page.
    fn cover(&mut self, spec: &CommandSpec, step: &Step) -> StepResult {
        let mut reply = Vec::new();
        let partitions: Vec<PartitionId> = self.cells.keys().copied().collect();
        for range in partitions {
            if self.plan.restarts
                && let Err(why) = self.restart(range)
            {
                return StepResult {
                    reply,
                    trouble: Some(why),
                };
            }
            self.number_writes(range, step.number);
            let Some(cell) = self.cells.get_mut(&range) else {
                continue;
            };
            let command = TypedCommand {
                name: spec.name.clone(),
                args: step.args.clone(),
                request_id: step.number,
                fallback: false,
                scope: Scope {
                    range,
                    writes: spec.writes(),
                    now_ms: START_MS + step.number,
                    seed: seed(step.number),
                },
            };
            let mut cursor: Option<Vec<u8>> = None;
            for page in 0.. {
                match cell.vnode.cover(
                    &command,
                    cursor.as_deref(),
                    self.budget,
                    &mut Replies::default(),
                ) {
                    Ok((covered, ..)) => {
                        reply.extend_from_slice(&covered.items);
                        if covered.next.is_none() {
                            break;
                        }
                        if page > PAGES_MAX || covered.next == cursor {
                            let trouble =
                                Some("the command's pagination does not terminate".into());
                            return StepResult { reply, trouble };
                        }
                        cursor = covered.next;
                    }
                    Err(failure) => {
                        let mut reply = Vec::new();
                        failure.write(&mut reply);
                        let trouble = trouble(&reply);
                        return StepResult { reply, trouble };
                    }
                }
            }
        }
        StepResult {
            reply,
            trouble: None,
        }
    }

    /// Derives a partition's next write sequence number from the script step's number. The sequence
    /// numbers then do not depend on how many writes earlier steps made.
    fn number_writes(&mut self, partition: PartitionId, step: u64) {
        if let Some(cell) = self.cells.get(&partition) {
            cell.rows.number_from(self.plan.writes_from + (step << 20));
        }
    }

    fn restart(&mut self, partition: PartitionId) -> Result<(), String> {
        let Some(rows) = self.cells.get(&partition).map(|cell| cell.rows.clone()) else {
            return Ok(());
        };
        let vnode = self.start(partition, rows)?;
        if let Some(cell) = self.cells.get_mut(&partition) {
            cell.vnode = vnode;
        }
        Ok(())
    }
}

/// Drains `replies`, and stores each reply in `heard` at the index of the step that caused it.
fn collect(replies: &mut Replies, heard: &mut [StepResult], failed: Option<&String>) {
    replies.drain(|reply, bytes| {
        let trouble = trouble(bytes).or_else(|| failed.cloned());
        answer(heard, &reply.to, bytes.to_vec(), trouble);
    });
}

fn answer(heard: &mut [StepResult], to: &ReplyTo, reply: Vec<u8>, trouble: Option<String>) {
    if let ReplyTo::Connection { seq, .. } = to {
        put(heard, *seq as usize, StepResult { reply, trouble });
    }
}

fn put(heard: &mut [StepResult], nth: usize, new: StepResult) {
    if let Some(place) = heard.get_mut(nth) {
        *place = new;
    }
}

/// Returns the error text if the reply reports a trap, a timeout or a vnode failure.
fn trouble(reply: &[u8]) -> Option<String> {
    let bad = [&b"-GUESTTRAP "[..], b"-TIMEOUT ", b"-ERR vnode "];
    bad.iter().any(|start| reply.starts_with(start)).then(|| {
        let line = reply.strip_prefix(b"-").unwrap_or(reply);
        String::from_utf8_lossy(line).trim_end().to_owned()
    })
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

/// Converts a command's index in the descriptor to `u16`, which is large enough for any descriptor.
pub(super) fn number(position: usize) -> u16 {
    u16::try_from(position).unwrap_or(u16::MAX)
}

fn no_reply() -> StepResult {
    StepResult {
        reply: Vec::new(),
        trouble: Some("the command got no reply".into()),
    }
}
