//! Model-checks [`Machine`] and [`Group`] with stateright.
//!
//! Three nodes hold one range, whose rows are the ids of the writes so far. Every command returns
//! all rows. The checker interleaves commands, messages, syncs and changes of the map with a
//! bounded number of faults. `MODEL_FAULTS` raises that bound.

use std::cell::Cell;

use stateright::{Checker, Chooser, HasDiscoveries, Model, Property};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{
    Admission, Answer, Batch, Context, Effect, Group, Installed, Machine, MemberId, Page, Position,
    Reconfiguration, Request, Rows, Rule, Span,
};

const NODES: [MemberId; 3] = [0, 1, 2];
const LINEARIZABLE: &str = "replies are linearizable";
const DURABLE: &str = "the serving primary has every acknowledged write";
const FAILS_OVER: &str = "after a failover, the new primary's reply includes an earlier write";

thread_local! {
    static REMOVED: Cell<Option<Rule>> = const { Cell::new(None) };
}

pub(super) fn applies(rule: Rule) -> bool {
    REMOVED.get() != Some(rule)
}

/// A set of writes, one bit each.
type Writes = u8;
/// Represents a write that no client made. The model reports a violation if a reply contains this
/// write.
const PHANTOM: Writes = 0x80;
/// The third write, whose reply is deferred.
const DEFERRED: Writes = 1 << 3;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Store {
    rows: Writes,
    position: Option<Position>,
}

impl Rows for Store {
    fn install(&mut self, batches: &[Batch], page: &Page, position: Option<Position>) -> Installed {
        for batch in batches {
            // Applying a write also removes all later writes, so that applying log entries out of
            // order gives a detectably wrong result.
            self.rows = self.rows & ((batch.rows[0] - 1) | PHANTOM) | batch.rows[0];
        }
        for span in &page.spans {
            self.rows = self.rows & !span.from[0] | page.rows[0];
        }
        self.position = position;
        Installed::Done
    }

    fn summarize(&mut self) -> Option<Vec<u8>> {
        Some(vec![self.rows])
    }

    /// Returns one span for each row that differs from `summary`.
    fn compare(&mut self, summary: &[u8]) -> Option<Vec<Span>> {
        let bits = (0..Writes::BITS).map(|nth| 1 << nth);
        let differing = bits.filter(|bit| (self.rows ^ summary[0]) & bit != 0);
        Some(
            differing
                .map(|bit| Span {
                    from: vec![bit],
                    until: None,
                })
                .collect(),
        )
    }

    fn read_page(&mut self, spans: &mut Vec<Span>) -> Option<Page> {
        let page = |span: Span| Page {
            rows: vec![self.rows & span.from[0]],
            spans: vec![span],
        };
        Some(spans.pop().map(page).unwrap_or_default())
    }
}

/// A command's reply in the model: the writes that the command saw, and the writes that it had to
/// see because they were already acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Reply {
    saw: Writes,
    required: Writes,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Node {
    machine: Machine<Reply>,
    store: Store,
    disk: Store,
    /// The I/O operations that the state machine has requested and that have not completed yet.
    effects: Vec<Effect>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    group: Group,
    nodes: Vec<Node>,
    /// The group and the store as they were before the first fault. A node whose disk is restored
    /// reverts to this state.
    first: (Group, Store),
    /// Requests that an injected fault has delayed. They may still be delivered.
    late_requests: Vec<(MemberId, Request)>,
    late_answers: Vec<(MemberId, MemberId, (u64, u64), Answer)>,
    late_proposals: Vec<Reconfiguration>,
    acknowledged: Writes,
    writes: u8,
    reads: u8,
    faults: u8,
    /// A bit set of the nodes whose disks were restored or emptied.
    forgetful: u8,
    /// A bit set of the nodes that have detected that their disk was restored.
    aware: u8,
    is_violated: bool,
    has_failed_over: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Write(MemberId),
    Read(MemberId),
    /// The node performs the pending I/O operation at this index and receives the result.
    Perform(MemberId, usize),
    Learn(MemberId),
    Commit(MemberId),
    LateRequest(usize),
    LateAnswer(usize),
    LateProposal(usize),
    Fault(MemberId, Fault),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// The node's pending request at this index times out and is retried. The original request may
    /// still arrive later.
    TimeOut(usize),
    DelayAnswer(usize),
    DelayProposal,
    /// The node's timer ticks once. Every follower that has not responded to the node then counts
    /// as too slow.
    Tick,
    /// Toggles whether the node suspects another node of being down.
    Suspect(MemberId),
    Resign,
    Crash,
    /// The node restarts with its disk rolled back to the initial state. `is_noticed` says whether
    /// the node detects the rollback.
    Restore {
        is_noticed: bool,
    },
    /// The node restarts without rows.
    Empty,
}

impl Fault {
    fn kind(self) -> u64 {
        match self {
            Fault::TimeOut(_) => 10,
            Fault::DelayAnswer(_) => 11,
            Fault::DelayProposal => 12,
            Fault::Tick => 13,
            Fault::Resign => 14,
            Fault::Crash => 15,
            Fault::Restore { .. } => 16,
            Fault::Empty => 20,
            Fault::Suspect(other) => 17 + other,
        }
    }
}

impl State {
    /// An initial state in which the first `members` nodes are in sync. All three nodes are
    /// assigned to store the range.
    fn serving(members: usize, lagging: bool) -> State {
        let group = Group::new(1, NODES[..members].to_vec(), NODES.len());
        let store = Store {
            rows: 0,
            position: Some(Position { term: 1, number: 0 }),
        };
        let node = |me| {
            let down = NODES[members..].to_vec();
            let machine = Machine::new(context(me, &group, 0, down), store.position);
            Node {
                machine,
                store,
                disk: store,
                effects: Vec::new(),
            }
        };
        let mut state = State {
            nodes: NODES.map(node).into(),
            first: (group.clone(), store),
            group,
            late_requests: Vec::new(),
            late_answers: Vec::new(),
            late_proposals: Vec::new(),
            acknowledged: 0,
            writes: 0,
            reads: 0,
            faults: 0,
            forgetful: 0,
            aware: 0,
            is_violated: false,
            has_failed_over: false,
        };
        state.advance(0);
        while !state.nodes[0].effects.is_empty() {
            state.apply(Action::Perform(0, 0));
        }
        if lagging {
            let phantom = Store {
                rows: PHANTOM,
                position: Some(Position { term: 0, number: 9 }),
            };
            state.restart(2, phantom, state.group.clone(), 0);
        }
        NODES
            .into_iter()
            .for_each(|id| state.configure(id, |context| context.down.clear()));
        state
    }

    /// An initial state in which the map has just added the third node to the in-sync set, but the
    /// primary has not seen that map yet.
    fn admitting() -> State {
        let mut state = State::serving(2, true);
        while state.nodes[0].machine.proposal().is_none() {
            state.apply(Action::Perform(0, 0));
        }
        state.apply(Action::Commit(0));
        state
    }

    fn node(&mut self, id: MemberId) -> &mut Node {
        &mut self.nodes[usize::try_from(id).unwrap()]
    }

    fn configure(&mut self, id: MemberId, change: impl FnOnce(&mut Context)) {
        let machine = &mut self.node(id).machine;
        let mut context = machine.context().clone();
        change(&mut context);
        drop(machine.configure(context));
        self.advance(id);
    }

    fn advance(&mut self, id: MemberId) {
        let Node {
            machine,
            store,
            effects,
            ..
        } = self.node(id);
        machine.advance(store, effects);
        // Drop the pending requests of earlier terms. The model delivers such a request late only
        // if it injects a `Fault::TimeOut`.
        effects.retain(|effect| match effect {
            Effect::Send(_, Request { term, .. }) | Effect::Sync { term, .. } => {
                *term == machine.context().group.term
            }
        });
        while let Some(Reply { saw, required }) = self.node(id).machine.release() {
            let both = saw & self.acknowledged;
            let is_ordered = both == saw || both == self.acknowledged;
            self.is_violated |= !is_ordered || saw & required != required || saw & PHANTOM != 0;
            self.has_failed_over |= id != 0 && required != 0;
            self.acknowledged |= saw;
        }
    }

    fn command(&mut self, id: MemberId, write: Option<Writes>) {
        let required = self.acknowledged;
        let Node { machine, store, .. } = self.node(id);
        if let (Some(write), Admission::Run(term)) = (write, machine.admission()) {
            let position = store.position.unwrap().next(term);
            *store = Store {
                rows: store.rows | write,
                position: Some(position),
            };
            machine.wrote(Batch {
                position,
                rows: [write].into(),
            });
        }
        let reply = Reply {
            saw: store.rows,
            required,
        };
        match write {
            Some(DEFERRED) => machine.defer(reply),
            _ => machine.hold(reply),
        }
        self.advance(id);
    }

    /// As in the real server, a request waits until its receiver has seen the cluster map with the
    /// request's term.
    fn await_term(&mut self, id: MemberId, term: u64) {
        if self.node(id).machine.context().group.term < term {
            self.apply(Action::Learn(id));
        }
    }

    /// Answers a request to confirm `term` for a read. The request bypasses the node's state
    /// machine.
    fn confirm(&mut self, id: MemberId, term: u64) -> Answer {
        self.await_term(id, term);
        let context = self.node(id).machine.context();
        match context.group.confirms(term, context.started) {
            true => Answer::Installed,
            false => Answer::Failed,
        }
    }

    fn serve(&mut self, id: MemberId, request: Request) -> Answer {
        self.await_term(id, request.term);
        let node = self.node(id);
        let answer = node.machine.on_request(request, &mut node.store);
        if answer != Answer::Failed {
            node.disk = node.store;
        }
        self.advance(id);
        answer
    }

    fn perform(&mut self, id: MemberId, nth: usize) -> (MemberId, MemberId, (u64, u64), Answer) {
        let node = self.node(id);
        match node.effects.remove(nth) {
            Effect::Send(to, request) if node.machine.only_confirms(to, &request) => {
                let Request { term, seq, .. } = request;
                (id, to, (term, seq), self.confirm(to, term))
            }
            Effect::Send(to, request) => {
                (id, to, (request.term, request.seq), self.serve(to, request))
            }
            Effect::Sync { term } => {
                node.disk = node.store;
                (id, id, (term, 0), Answer::Installed)
            }
        }
    }

    fn answer(&mut self, (to, from, id, answer): (MemberId, MemberId, (u64, u64), Answer)) {
        let node = self.node(to);
        node.machine.on_answer(from, id, answer, &mut node.store);
        self.advance(to);
    }

    fn commit(&mut self, change: &Reconfiguration) {
        self.group.reconfigure(change, self.group.term + 1);
    }

    fn restart(&mut self, id: MemberId, disk: Store, group: Group, started: u64) {
        let mut machine = Machine::new(context(id, &group, started, Vec::new()), disk.position);
        if self.aware & 1 << id != 0 {
            machine.note_restored();
        }
        *self.node(id) = Node {
            machine,
            store: disk,
            disk,
            effects: Vec::new(),
        };
        self.late_answers.retain(|(to, ..)| *to != id);
        self.advance(id);
    }

    fn apply(&mut self, action: Action) {
        match action {
            Action::Write(id) => {
                self.writes += 1;
                self.command(id, Some(1 << self.writes));
            }
            Action::Read(id) => {
                self.reads += 1;
                self.command(id, None);
            }
            Action::Perform(id, nth) => {
                let answer = self.perform(id, nth);
                self.answer(answer);
            }
            Action::Learn(id) => {
                let group = self.group.clone();
                self.configure(id, |context| context.group = group);
            }
            Action::Commit(id) => {
                let change = self.node(id).machine.proposal().unwrap().clone();
                self.commit(&change);
            }
            Action::LateRequest(nth) => {
                let (to, request) = self.late_requests.remove(nth);
                self.serve(to, request);
            }
            Action::LateAnswer(nth) => {
                let answer = self.late_answers.remove(nth);
                self.answer(answer);
            }
            Action::LateProposal(nth) => {
                let change = self.late_proposals.remove(nth);
                self.commit(&change);
            }
            Action::Fault(id, fault) => {
                self.faults += 1;
                self.inject_fault(id, fault);
            }
        }
    }

    fn inject_fault(&mut self, id: MemberId, fault: Fault) {
        match fault {
            Fault::TimeOut(nth) => {
                if let Effect::Send(to, request) = self.node(id).effects.remove(nth) {
                    self.answer((id, to, (request.term, request.seq), Answer::Failed));
                    self.late_requests.push((to, request));
                    self.inject_fault(id, Fault::Tick);
                }
            }
            Fault::DelayAnswer(nth) => {
                let answer = self.perform(id, nth);
                self.late_answers.push(answer);
            }
            Fault::DelayProposal => {
                let change = self.node(id).machine.proposal().unwrap().clone();
                self.late_proposals.push(change);
            }
            Fault::Tick => {
                self.node(id).machine.tick();
                self.advance(id);
            }
            Fault::Suspect(other) => {
                self.configure(id, |context| match context.down.contains(&other) {
                    true => context.down.retain(|id| *id != other),
                    false => context.down.push(other),
                })
            }
            Fault::Resign => self.configure(id, |context| context.is_resigning = true),
            Fault::Crash => {
                let disk = self.node(id).disk;
                self.restart(id, disk, self.group.clone(), self.group.term);
            }
            Fault::Empty => {
                self.forgetful |= 1 << id;
                self.restart(id, Store::default(), self.group.clone(), self.group.term);
            }
            Fault::Restore { is_noticed } => {
                self.forgetful |= 1 << id;
                self.aware |= u8::from(is_noticed) << id;
                let (old_map, disk) = self.first.clone();
                self.restart(id, disk, old_map, self.group.term);
            }
        }
    }
}

fn context(me: MemberId, group: &Group, started: u64, down: Vec<MemberId>) -> Context {
    Context {
        me,
        group: group.clone(),
        started,
        wanted: NODES.into(),
        down,
        can_reconfigure: true,
        is_resigning: false,
        is_sealing: false,
        patience: 1,
    }
}

/// The bounds of one model-checking run.
#[derive(Clone, Copy)]
struct Bounds {
    removed: Option<Rule>,
    writes: u8,
    reads: u8,
    faults: u8,
    terms: u64,
}

impl Model for Bounds {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        REMOVED.set(self.removed);
        match self.removed {
            // Start close to a state in which the disabled protocol rule matters. Random walks from
            // the usual initial states rarely reach such a state.
            Some(Rule::AwaitNewcomer) => vec![State::admitting()],
            _ => vec![State::serving(3, false), State::serving(2, true)],
        }
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        REMOVED.set(self.removed);
        actions.extend((0..state.late_requests.len()).map(Action::LateRequest));
        actions.extend((0..state.late_answers.len()).map(Action::LateAnswer));
        actions.extend((0..state.late_proposals.len()).map(Action::LateProposal));
        for (
            id,
            Node {
                machine, effects, ..
            },
        ) in NODES.into_iter().zip(&state.nodes)
        {
            let serves = matches!(machine.admission(), Admission::Run(_));
            let proposes = machine.proposal().is_some();
            let is_behind = machine.context().group.term < state.group.term;
            actions.extend((serves && state.writes < self.writes).then_some(Action::Write(id)));
            actions.extend((serves && state.reads < self.reads).then_some(Action::Read(id)));
            actions.extend(is_behind.then_some(Action::Learn(id)));
            actions.extend(proposes.then_some(Action::Commit(id)));
            actions.extend((0..effects.len()).map(|nth| Action::Perform(id, nth)));
            if state.faults == self.faults {
                continue;
            }
            let mut faults = vec![Fault::Crash];
            if state.forgetful == 0 {
                faults.extend([Fault::Empty, Fault::Restore { is_noticed: false }]);
            }
            // Any number of disk rollbacks is safe, provided that each is detected and at least one
            // in-sync member keeps all its rows.
            let forgetful = state.forgetful | 1 << id;
            let members = &state.group.members;
            if state.forgetful == state.aware && members.iter().any(|id| forgetful & 1 << id == 0) {
                faults.push(Fault::Restore { is_noticed: true });
            }
            faults.extend((!machine.context().is_resigning).then_some(Fault::Resign));
            faults.extend((!machine.is_idle()).then_some(Fault::Tick));
            faults.extend(proposes.then_some(Fault::DelayProposal));
            faults.extend(
                NODES
                    .into_iter()
                    .filter(|other| *other != id)
                    .map(Fault::Suspect),
            );
            for (nth, effect) in effects.iter().enumerate() {
                if matches!(effect, Effect::Send(..)) {
                    faults.extend([Fault::TimeOut(nth), Fault::DelayAnswer(nth)]);
                }
            }
            actions.extend(faults.into_iter().map(|fault| Action::Fault(id, fault)));
        }
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        REMOVED.set(self.removed);
        let mut next = state.clone();
        next.apply(action);
        Some(next)
    }

    fn within_boundary(&self, state: &State) -> bool {
        state.group.term <= self.terms
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let is_durable = |_: &Self, state: &State| {
            let serving = Admission::Run(state.group.term);
            let mut primaries = state
                .nodes
                .iter()
                .filter(|node| node.machine.admission() == serving);
            primaries.all(|node| node.store.rows & state.acknowledged == state.acknowledged)
        };
        vec![
            Property::always(LINEARIZABLE, |_, state: &State| !state.is_violated),
            Property::always(DURABLE, is_durable),
            Property::sometimes(FAILS_OVER, |_, state: &State| state.has_failed_over),
        ]
    }
}

#[test]
fn strong_protocol_is_linearizable_in_an_exhaustive_bounded_model_check() {
    let faults = std::env::var("MODEL_FAULTS").map_or(1, |text| text.parse().unwrap());
    let bounds = Bounds {
        removed: None,
        writes: 1,
        reads: 1,
        faults,
        terms: 3,
    };
    let checked = bounds.checker().spawn_dfs().join();
    println!("{} states", checked.unique_state_count());
    checked.assert_properties();
}

#[test]
fn a_deferred_write_causes_no_io_until_a_command_a_tick_or_a_seal() {
    let triggers: [fn(&mut State); 3] = [
        |state| state.apply(Action::Read(0)),
        |state| state.inject_fault(0, Fault::Tick),
        |state| state.configure(0, |context| context.is_sealing = true),
    ];
    let answer_all = |state: &mut State| (0..3).for_each(|_| state.apply(Action::Perform(0, 0)));
    for trigger in triggers {
        let mut state = State::serving(3, false);
        state.command(0, Some(1));
        state.command(0, Some(DEFERRED));
        answer_all(&mut state);
        assert_eq!((state.acknowledged, state.nodes[0].effects.len()), (1, 0));
        assert!(!state.nodes[0].machine.is_idle());
        trigger(&mut state);
        assert!(state.nodes[0].machine.proposal().is_none());
        answer_all(&mut state);
        assert_eq!(state.acknowledged, 1 | DEFERRED);
        assert!(state.nodes.iter().all(|one| one.disk.rows == 1 | DEFERRED));
    }
}

/// Picks actions at random. Each run draws its own weight for each kind of action on each node
/// ("swarm testing"), so some runs have few kinds of faults, and some have a very slow node.
#[derive(Clone)]
struct Swarm;

impl Chooser<Bounds> for Swarm {
    type State = (u64, u64);

    fn new_state(&self, seed: u64) -> (u64, u64) {
        (xxh3_64(&seed.to_le_bytes()), 0)
    }

    fn choose_initial_state(&self, (seed, _): &mut (u64, u64), states: &[State]) -> usize {
        usize::try_from(*seed >> 32).unwrap() % states.len()
    }

    fn choose_action(&self, (seed, step): &mut (u64, u64), _: &State, actions: &[Action]) -> usize {
        *step += 1;
        let weight = |action: &Action| {
            let (kind, node, weights) = match *action {
                Action::Fault(id, fault) => (fault.kind(), id, [0, 0, 10, 60]),
                Action::Write(id) => (0, id, [5, 30, 100, 100]),
                Action::Read(id) => (1, id, [1, 5, 30, 100]),
                Action::Learn(id) => (2, id, [1, 30, 300, 300]),
                Action::Commit(id) => (3, id, [5, 300, 300, 300]),
                Action::Perform(id, _) => (4, id, [30, 300, 300, 300]),
                Action::LateRequest(_) | Action::LateAnswer(_) | Action::LateProposal(_) => {
                    (5, 0, [1, 10, 30, 100])
                }
            };
            let pick = xxh3_64_with_seed(&(kind << 8 | node).to_le_bytes(), *seed) % 4;
            1 + 10 * weights[usize::try_from(pick).unwrap()]
        };
        let mut draw =
            xxh3_64_with_seed(&step.to_le_bytes(), *seed) % actions.iter().map(weight).sum::<u64>();
        let is_drawn = |action| {
            draw.checked_sub(weight(action))
                .map(|rest| draw = rest)
                .is_none()
        };
        actions.iter().position(is_drawn).unwrap()
    }
}

/// Checks the model with random walks, which reach far more faults and terms than an exhaustive
/// search.
fn walk(removed: Option<Rule>, states: usize) -> impl Checker<Bounds> {
    let bounds = Bounds {
        removed,
        writes: 4,
        reads: 3,
        faults: 8,
        terms: 12,
    };
    let checker = bounds.checker().target_state_count(states);
    let checker = checker.finish_when(HasDiscoveries::AnyFailures);
    checker.spawn_simulation(0, Swarm).join()
}

#[test]
fn strong_protocol_is_linearizable_in_long_random_model_runs() {
    walk(None, 1_000_000).assert_properties();
}

#[test]
fn disabling_any_protocol_rule_makes_the_model_check_fail() {
    use Rule::*;
    let rules = [
        CompareAndSet,
        NewTermAfterRestart,
        MinimumSet,
        InOrder,
        WaitForAll,
        ConfirmReads,
        ConfirmOwnTerm,
        Furthest,
        Evidence,
        KnownRestore,
        AwaitNewcomer,
        Overwrite,
    ];
    for rule in rules {
        let checked = walk(Some(rule), 10_000_000);
        let found = [LINEARIZABLE, DURABLE]
            .iter()
            .any(|one| checked.discovery(one).is_some());
        println!("{rule:?}: {} states", checked.state_count());
        assert!(
            found,
            "the model check found no violation with {rule:?} disabled"
        );
    }
}
