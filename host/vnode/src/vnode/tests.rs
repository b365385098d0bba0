//! Tests of a vnode that runs the `wallet` guest. The clock is paused, so a time limit never ends a
//! series of commands that share a commit.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};

use vnode_ring::service::{Mode, Settings};
use vnode_ring::strong::{self, Answer, Position, Report};
use vnode_ring::{Card, ClusterId, ClusterMap, HashId, NodeName, RingSize};
use vnode_store::{Ahead, Batch, Commit, Dot, Page, RowKey, Scan, Stats, Store, StoreError, Visit};
use vnode_wasm::{Engine, Guest, Limits, Values};

use super::*;
use crate::batch::Call;
use crate::op::Transaction;
use crate::request::{Replies, ReplyTo, Request, Work};
use crate::service::ServiceSpec;
use crate::strong::Event;
use crate::strong::coordination::{Conditions, Identity, Layout};

const BUDGET: Duration = Duration::from_secs(60);

static WALLET: LazyLock<Arc<Guest>> = LazyLock::new(|| {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/guests/wallet.wasm");
    let bytes = std::fs::read(file).expect("wallet.wasm; run `make guests`");
    let limits = Limits {
        memory_bytes_max: 16 << 20,
        table_elements_max: 10_000,
        stack_bytes_max: 512 << 10,
        command_budget: BUDGET,
        // Allow enough host calls for any single update, but too few for a STATEMENT of eight
        // entries, which therefore traps.
        host_calls_max: 8,
        reply_bytes_max: 1 << 20,
        component_bytes_max: 64 << 20,
        key_bytes_max: 1024,
        value_bytes_max: 1024,
    };
    Arc::new(Guest::load(&Engine::new(limits, 16).unwrap(), None, &bytes).unwrap())
});

/// A store that counts its commits, has no room for the wallet `full`, and cannot read the balance
/// of the wallet `lost`.
struct Disk {
    rows: Box<dyn Store>,
    commits: Arc<AtomicUsize>,
    /// The size of the largest object that the store has room for.
    room: Arc<AtomicUsize>,
}

const DISK_FULL: StoreError = StoreError::DiskFull {
    free: 0,
    headroom: 1,
};

impl Store for Disk {
    fn check_room(&self, _: RowKey<'_>, object_bytes: usize) -> Result<(), StoreError> {
        match object_bytes <= self.room.load(Ordering::Relaxed) {
            true => Ok(()),
            false => Err(DISK_FULL),
        }
    }
    fn apply(&mut self, batch: &Batch) -> Result<Commit, StoreError> {
        if batch
            .changes()
            .any(|one| one.row.key.starts_with(b"{full}"))
        {
            return Err(DISK_FULL);
        }
        self.commits.fetch_add(1, Ordering::Relaxed);
        self.rows.apply(batch)
    }
    fn get(&mut self, row: RowKey<'_>) -> Result<Option<&[u8]>, StoreError> {
        if row.key == b"{lost}balance" {
            let (path, what) = ("table".into(), "wrong checksum".into());
            return Err(StoreError::Corrupt { path, what });
        }
        self.rows.get(row)
    }
    fn expect(&self, _: u64, _: Ahead) {}
    fn scan(&mut self, scan: &Scan<'_>, visit: &mut Visit<'_>) -> Result<Page, StoreError> {
        self.rows.scan(scan, visit)
    }
    fn next_dot(&mut self) -> Result<Dot, StoreError> {
        self.rows.next_dot()
    }
    fn change_actor(&mut self) -> Result<u64, StoreError> {
        self.rows.change_actor()
    }
    fn stats(&self) -> Stats {
        self.rows.stats()
    }
    fn drop_rows(&mut self, max_rows: usize) -> Result<Page, StoreError> {
        self.rows.drop_rows(max_rows)
    }
}

struct Fixture {
    vnode: Vnode,
    replies: Replies,
    commits: Arc<AtomicUsize>,
    room: Arc<AtomicUsize>,
    ids: u64,
}

impl Fixture {
    /// Creates a vnode in `mode`, for a service that has `n` replicas and keeps all keys in one
    /// range.
    fn new(mode: Mode, n: u32) -> Fixture {
        let spec = ServiceSpec {
            name: "wallet".into(),
            generation: 0,
            hash: HashId::Single,
            settings: Settings {
                mode,
                n,
                r: 1,
                w: 1,
                ..Settings::default()
            },
            flags: None,
            request_timeout: BUDGET,
            executors: 1,
        };
        let service = Arc::new(Service::from_spec(0, &WALLET, spec));
        let (version, size) = (service.base_version(), RingSize::new(8).unwrap());
        (0..service.command_count()).for_each(|command| version.set_typed(command));
        let (commits, room) = (Arc::default(), Arc::new(AtomicUsize::new(usize::MAX)));
        let rows = vnode_store::Engine::memory().open("wallet", 0).unwrap();
        let state = VnodeState::new(
            Values::new(Arc::clone(&version.guest), Arc::default()),
            service.placement.clone(),
            (size, size.range_of(service.placement.hash_of(b""))),
            "a@test".into(),
            Box::new(Disk {
                rows,
                commits: Arc::clone(&commits),
                room: Arc::clone(&room),
            }),
        );
        let vnode = Vnode::start(service, version, state.unwrap());
        Fixture {
            vnode,
            replies: Replies::default(),
            commits,
            room,
            ids: 0,
        }
    }

    fn request(&mut self, line: &str) -> Box<Request> {
        let words: Vec<&str> = line.split(' ').collect();
        let (mut request, service) = (Request::sample(Work::Command, &words), self.vnode.service());
        self.ids += 1;
        request.command = service.command_number(words[0]).unwrap();
        request.consistency = self.vnode.guest_version().consistency(request.command);
        (request.id, request.hash) = (self.ids, service.placement.hash_of(words[1].as_bytes()));
        (request.partition, request.range) =
            (self.vnode.runner.partition(), self.vnode.runner.partition());
        request.reply_to = ReplyTo::Connection {
            executor: 0,
            connection: 0,
            seq: 0,
        };
        request
    }

    /// Runs the commands as the scheduler would. Returns the number of commits.
    fn run(&mut self, lines: &[&str]) -> usize {
        let mut mailbox: VecDeque<_> = lines.iter().map(|line| self.request(line)).collect();
        let (mut call, replies) = (Call::default(), &mut self.replies);
        self.commits.store(0, Ordering::Relaxed);
        while !mailbox.is_empty() {
            assert!(self.vnode.admit(&mut mailbox, replies));
            if let Ran::Left(left) | Ran::Overran(left) =
                self.vnode
                    .run(&mut call, &mut mailbox, replies, &[], BUDGET)
            {
                for request in left {
                    assert!(self.vnode.run_one(request, replies, &[], BUDGET).is_none());
                }
            }
        }
        self.commits.load(Ordering::Relaxed)
    }

    /// Removes and returns the client's replies. Error replies are reduced to their error code.
    fn answers(&mut self) -> Vec<String> {
        let mut answers = Vec::new();
        self.replies.drain(|reply, bytes| {
            if matches!(reply.to.sender(), ReplyTo::Connection { .. }) {
                let text = String::from_utf8_lossy(bytes);
                answers.push(text.split(' ').next().unwrap().replace("\r\n", ""));
            }
        });
        answers
    }

    /// Makes the vnode the primary of an in-sync set with one follower.
    fn lead(&mut self) {
        let group = serde_json::json!({ "term": 2, "members": [1, 2], "min": 2, "sealed": null, "is_provisional": false });
        let groups = serde_json::json!({ "ranges": vec![group; 8], "resized": null });
        let card = Card {
            number: 1,
            addresses: Default::default(),
            guests: Default::default(),
        };
        let (size, node) = (RingSize::new(8).unwrap(), NodeName::new("a@test").unwrap());
        let map = ClusterMap::new(ClusterId([7; 16]), 2, size, HashId::V1, node, card, None);
        let layout = Layout {
            identity: Identity {
                cluster: 7,
                me: 1,
                started: 1,
            },
            map: Arc::new(map),
            groups: Arc::new(serde_json::from_value(groups).unwrap()),
            placement: Arc::new(vec![vec![1, 2]; 8]),
            is_replicated: true,
            conditions: Conditions {
                down: Vec::new(),
                can_reconfigure: true,
                is_resigning: false,
                is_sealing: false,
            },
        };
        let position = Position { term: 1, number: 0 };
        self.vnode.inherit_position(7, Some(position)).unwrap();
        self.vnode
            .service()
            .coordination
            .set_layout(Some(layout), &Arc::default());
        self.vnode
            .on_events([Event::Changed].into_iter(), &mut self.replies);
        // Two acknowledgements are needed: the follower first reports its log position, and then
        // catches up.
        self.acknowledge();
        self.acknowledge();
        // Becoming the primary stops the vnode's guest, so start the guest again.
        assert!(self.vnode.try_start());
    }

    /// Simulates the responses of the disk and the follower to all pending requests.
    fn acknowledge(&mut self) {
        let mut events = Vec::new();
        for (to, message) in self.replies.to_followers.drain(..) {
            let answer = match strong::decode::<strong::Request>(&message).unwrap().body {
                strong::Body::Probe => Answer::Report(Report {
                    position: Some(Position { term: 1, number: 0 }),
                    trusted: true,
                }),
                _ => Answer::Installed,
            };
            events.push(Event::Answered(to.member, (to.term, to.seq), answer));
        }
        self.replies.drain(|reply, _| match reply.to {
            ReplyTo::Primary(to) => events.push(Event::Answered(
                to.member,
                (to.term, to.seq),
                Answer::Installed,
            )),
            to => panic!("a reply to {to:?} has left before its confirmation"),
        });
        self.vnode.on_events(events.into_iter(), &mut self.replies);
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_command_in_a_group_commit_undoes_only_its_own_writes() {
    let mut fixture = Fixture::new(Mode::Causal, 1);
    // `SAVE a 9` writes the savings row before it finds that the balance is too low, so that write
    // must be undone.
    let lines = [
        "DEPOSIT a 5",
        "SAVE a 2",
        "SAVE a 9",
        "DEPOSIT b 1",
        "BALANCE a",
    ];
    assert_eq!(fixture.run(&lines), 1);
    assert_eq!(
        fixture.answers(),
        [":5", ":3", "-INSUFFICIENT", ":1", "*2:3:2"]
    );
}

#[tokio::test(start_paused = true)]
async fn trap_among_commands_that_share_a_commit_fails_only_the_command_that_trapped() {
    let mut fixture = Fixture::new(Mode::Causal, 1);
    let lines = [&["DEPOSIT a 1"; 8][..], &["STATEMENT a", "BALANCE a"]].concat();
    assert_eq!(fixture.run(&lines), 1);
    assert_eq!(fixture.answers()[7..], [":8", "-GUESTTRAP", "*2:8:0"]);
    assert_eq!(fixture.vnode.figures().traps, 1);
}

#[tokio::test(start_paused = true)]
async fn damage_fails_a_whole_transaction_but_no_other_command_of_a_group_commit() {
    let mut fixture = Fixture::new(Mode::Causal, 1);
    fixture.run(&["DEPOSIT a 1", "SAVE lost 1", "DEPOSIT a 1"]);
    assert_eq!(fixture.answers(), [":1", "-TRYAGAIN", ":2"]);

    let deposit = |wallet: &str| ("DEPOSIT".to_owned(), vec![wallet.into(), b"1".to_vec()]);
    let transaction = Transaction {
        watched: Vec::new(),
        commands: vec![deposit("lost"), deposit("a")],
    };
    let mut request = fixture.request("DEPOSIT lost 1");
    request.words = transaction.words(&request.words);
    let Fixture { vnode, replies, .. } = &mut fixture;
    assert!(vnode.run_one(request, replies, &[], BUDGET).is_none());
    fixture.run(&["BALANCE a"]);
    assert_eq!(fixture.answers(), ["-TRYAGAIN", "*2:2:0"]);
}

#[tokio::test(start_paused = true)]
async fn commands_run_again_one_by_one_if_their_shared_commit_fails() {
    let mut fixture = Fixture::new(Mode::Causal, 1);
    let lines = [
        "DEPOSIT a 1",
        "DEPOSIT full 1",
        "BALANCE full",
        "DEPOSIT a 1",
    ];
    assert_eq!(fixture.run(&lines), 2);
    assert_eq!(fixture.answers(), [":1", "-ERR", "*2:0:0", ":2"]);
}

#[tokio::test(start_paused = true)]
async fn group_commit_ends_after_a_command_with_an_effect_or_at_its_size_limit() {
    let mut fixture = Fixture::new(Mode::Causal, 1);
    assert_eq!(
        fixture.run(&["DEPOSIT a 5", "TRANSFER a 1 b", "DEPOSIT a 1"]),
        2
    );
    assert_eq!(fixture.answers(), [":5", ":4", ":5"]);
    assert_eq!(fixture.run(&["DEPOSIT a 1"; 33]), 2);
}

#[tokio::test(start_paused = true)]
async fn commands_do_not_share_a_commit_while_the_store_is_nearly_full() {
    let mut fixture = Fixture::new(Mode::Causal, 1);
    let lines = ["DEPOSIT a 1"; 3];
    // The store has room for each command's rows, but not for the largest group of commands that
    // could share a commit.
    fixture.room.store(4096, Ordering::Relaxed);
    assert_eq!(fixture.run(&lines), 3);
    assert_eq!(fixture.answers(), [":1", ":2", ":3"]);

    fixture.room.store(usize::MAX, Ordering::Relaxed);
    assert_eq!(fixture.run(&lines), 1);
    assert_eq!(fixture.answers(), [":4", ":5", ":6"]);
}

#[tokio::test(start_paused = true)]
async fn batched_causal_writes_and_their_pending_replies_share_one_replication_request() {
    let mut fixture = Fixture::new(Mode::Causal, 3);
    fixture.run(&["DEPOSIT a 1", "BALANCE a", "DEPOSIT a 1"]);
    assert_eq!(fixture.replies.written.len(), 1);
    let (written, mut held) = (fixture.replies.written.remove(0), Vec::new());
    written
        .replies
        .each(|_, reply, _| held.push(reply.to_vec()));
    assert_eq!(held, [b":1\r\n", b":2\r\n"]);
    let mut waits = Vec::new();
    fixture.replies.drain(|read, _| waits.push(read.after));
    assert_eq!(waits, [Some(written.commit)]);
}

#[tokio::test(start_paused = true)]
async fn read_is_held_back_if_the_store_refused_an_earlier_write_to_the_same_key() {
    let mut fixture = Fixture::new(Mode::Causal, 3);
    fixture.run(&["DEPOSIT full 1", "BALANCE full", "BALANCE a"]);
    assert_eq!(fixture.answers(), ["*2:0:0"]);
    assert!(fixture.replies.postponed.take_due().is_empty());
    assert_eq!(fixture.replies.unstored.drain(..).count(), 1);
    let behind = &fixture.replies.behind_unstored;
    assert_eq!(Vec::from_iter(behind.iter().map(|read| read.id)), [2]);
}

#[tokio::test(start_paused = true)]
async fn a_primary_confirms_leadership_only_for_its_current_term_and_until_its_service_is_purged() {
    let mut fixture = Fixture::new(Mode::Strong, 2);
    let (service, range) = (
        Arc::clone(fixture.vnode.service()),
        fixture.vnode.runner.partition(),
    );
    let confirmed = || [1, 2, 3].map(|term| service.confirms(range, term));
    assert_eq!(confirmed(), [false; 3]);
    fixture.lead();
    assert_eq!(confirmed(), [false, true, false]);
    service.retire();
    assert_eq!(confirmed(), [false; 3]);
}

#[tokio::test(start_paused = true)]
async fn strong_service_logs_a_command_batch_as_one_entry_and_replies_after_the_follower_acks() {
    let mut fixture = Fixture::new(Mode::Strong, 2);
    fixture.lead();
    assert_eq!(
        fixture.run(&["DEPOSIT a 1", "BALANCE a", "WITHDRAW a 2"]),
        1
    );
    assert_eq!(fixture.vnode.position(7).unwrap().unwrap().number, 1);
    fixture.acknowledge();
    assert_eq!(fixture.answers(), [":1", "*2:1:0", "-INSUFFICIENT"]);

    fixture.run(&["DEPOSIT a 1", "BALANCE a"]);
    fixture.vnode.retire_copy(&mut fixture.replies);
    assert_eq!(fixture.answers(), ["-TIMEOUT", "-TRYAGAIN"]);
}

#[tokio::test(start_paused = true)]
async fn commands_on_a_disk_thread_share_commits_until_one_commit_fails() {
    let mut fixture = Fixture::new(Mode::Causal, 1);
    let turn = |fixture: &mut Fixture, lines: &[&str]| {
        let mut mailbox = VecDeque::from_iter(lines.iter().map(|line| fixture.request(line)));
        let Fixture { vnode, replies, .. } = fixture;
        let has_run = vnode.run_cold_turn(&mut mailbox, replies, &[], BUDGET / 2);
        (has_run, Vec::from_iter(mailbox.iter().map(|one| one.id)))
    };
    assert_eq!(turn(&mut fixture, &["DEPOSIT a 1"; 2]), (false, vec![1, 2]));

    fixture.vnode.cold.note_interruption();
    let lines = ["DEPOSIT a 5", "SAVE a 9", "DEPOSIT a 2"];
    assert_eq!(turn(&mut fixture, &lines), (true, vec![]));
    assert_eq!(fixture.answers(), [":5", "-INSUFFICIENT", ":7"]);
    assert_eq!(fixture.commits.load(Ordering::Relaxed), 1);

    let lines = ["DEPOSIT a 1", "DEPOSIT full 1"];
    assert_eq!(turn(&mut fixture, &lines), (true, vec![6, 7]));
    fixture.run(&["BALANCE a"]);
    assert_eq!(fixture.answers(), ["*2:7:0"]);
    assert_eq!(turn(&mut fixture, &lines), (false, vec![9, 10]));
}

#[tokio::test(start_paused = true)]
async fn a_guests_error_waits_for_the_sync_of_the_writes_that_it_has_read() {
    let mut fixture = Fixture::new(Mode::Causal, 1);
    fixture.run(&["DEPOSIT a 5", "WITHDRAW a 9"]);
    fixture.run(&["WITHDRAW a 9", "BALANCE a"]);
    let (commit, mut awaited) = (fixture.vnode.runner.last_commit(), Vec::new());
    fixture.replies.drain(|reply, _| awaited.push(reply.after));
    assert!(commit.is_some());
    assert_eq!(awaited, [commit; 4]);
}
