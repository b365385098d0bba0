//! The places of a node's vnodes, shared by its executors.
//!
//! A vnode belongs to no thread. An executor that has commands for it takes it out of its cell, runs them and brings it
//! back. One that finds the cell empty leaves its commands in the mailbox, and whoever brings the vnode back looks there.
//! So the commands of a vnode are serial and in the order in which they came to its cell, no executor waits for another,
//! and a command crosses threads only when two of them want the same vnode at once.

mod table;

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;
use vnode::failure::Failure;
use vnode::guard::{Assignment, GuardState};
use vnode::request::{Request, Work as Todo};
use vnode::strong::Status;
use vnode::{Figures, Vnode};
use vnode_ring::{NodeName, Role};
use vnode_store::Ahead;

use crate::scheduler::blocking_pool::{PageRequest, Work};

pub use crate::scheduler::cell::table::{CellView, NO_CELL, SERVICE_SLOTS, VnodeTable};

/// A vnode whose guest overran stays on the slow threads for so long after.
const APART_FOR: Duration = Duration::from_secs(1);
/// Commands of one loan.
const LOAN_COMMANDS_MAX: usize = 64;

/// One vnode's place.
#[derive(Default)]
pub struct VnodeCell {
    /// The vnode, unless somebody has it.
    vnode: Option<Box<Vnode>>,
    /// Whether there is one at all.
    placed: bool,
    /// Commands for whoever has the vnode next.
    mailbox: VecDeque<Box<Request>>,
    /// So many requests at the front of the mailbox were found to need no cold row.
    checked: usize,
    /// So many requests in the mailbox wait for a [load](vnode::cold).
    cold: usize,
    /// A load has ended since the vnode was last taken.
    has_loaded: bool,
    pages: VecDeque<Box<PageRequest>>,
    /// Whether the last errand was a page.
    paged: bool,
    /// Its guest overran; until then it runs on the slow threads.
    apart_until: Option<Instant>,
    /// Whether it is on a slow thread.
    lent: bool,
    /// Whether the node owns the partition. If not, the vnode serves as a fallback only.
    owned: bool,
    /// Commands wait: the partition is being handed over.
    frozen: bool,
    /// Nobody gets the vnode in turn: it is to have another version.
    held: bool,
    /// Its rows were handed over to another owner, which has them all; until then they stay here in case of need.
    kept_until: Option<Instant>,
    /// The partition's new owner, until the guest has been told of it.
    unannounced_owner: Option<NodeName>,
    /// Nobody gets the vnode in turn: what it is to hold is not all there yet.
    filling: bool,
    /// The ring has other partitions now: nothing is taken in any more.
    closed: bool,
    figures: Figures,
    /// The vnode holds rows of ranges that it does not replicate.
    surplus: bool,
    idle_positions: u8,
    /// How the vnode was guarded when it last came back.
    guard: GuardState,
    /// Set if the vnode was strong then. Its range does not follow the partition, so the cell
    /// ignores who owns that.
    strong: Option<Status>,
}

/// What is not taken in.
#[derive(Default)]
pub(crate) struct Rejected {
    /// For these there is no room.
    pub(crate) too_many: VecDeque<Box<Request>>,
    /// These belong to another node.
    pub(crate) elsewhere: VecDeque<Box<Request>>,
}

/// What a vnode was taken for.
pub(crate) enum Errand {
    /// These commands, here and now.
    Run {
        commands: VecDeque<Box<Request>>,
        /// So many of the first need no check for cold rows.
        checked: usize,
    },
    /// Something that may take long.
    Lend(Work),
}

impl VnodeCell {
    /// Takes commands in, behind those that wait. Gives back what is too much.
    pub(crate) fn hand_in(
        &mut self,
        commands: &mut VecDeque<Box<Request>>,
        max: usize,
    ) -> Rejected {
        let elsewhere = match (self.closed, self.takes_commands()) {
            (true, _) => {
                self.mailbox.append(commands);
                std::mem::take(&mut self.mailbox)
            }
            (_, true) => VecDeque::new(),
            (_, false) => primaries(commands),
        };
        if self.owned {
            // It was asked for when another node had the partition, and had these rows.
            commands.retain(|request| request.work != Todo::Forget);
        }
        if commands.iter().any(|request| request.work.brings()) {
            // From now on it holds more than its owner has.
            self.kept_until = None;
        }
        if self.mailbox.is_empty() {
            std::mem::swap(&mut self.mailbox, commands);
        } else {
            self.mailbox.append(commands);
        }
        let beyond = self
            .mailbox
            .split_off(max.min(self.mailbox.len()))
            .into_iter();
        let (mut protocol, too_many) = beyond.partition(|request| request.work.is_protocol());
        self.mailbox.append(&mut protocol);
        Rejected {
            too_many,
            elsewhere,
        }
    }

    fn takes_commands(&self) -> bool {
        self.owned || self.strong.is_some()
    }

    /// What can run while commands wait; `None` if they do not.
    fn exempt(&self) -> Option<fn(Todo) -> bool> {
        match self.strong {
            Some(status) => status.is_paused.then_some(|work: Todo| !work.runs()),
            None => self.frozen.then_some(Todo::only_shows),
        }
    }

    /// How the vnode of a strong service stood when it last came back.
    pub fn strong_status(&self) -> Option<Status> {
        self.strong
    }

    /// The node owns the partition from now on.
    pub fn own(&mut self) {
        self.owned = true;
        self.frozen = false;
        self.kept_until = None;
        self.unannounced_owner = None;
        self.mailbox.retain(|request| request.work != Todo::Forget);
    }

    /// Another node owns the partition from now on. Returns the commands that now belong elsewhere.
    #[must_use = "whoever sent a command waits for its answer"]
    pub fn disown(&mut self) -> VecDeque<Box<Request>> {
        if self.strong.is_some() {
            (self.owned, self.frozen) = (false, false);
            return VecDeque::new();
        }
        self.shut();
        self.kept_until = None;
        primaries(&mut self.mailbox)
    }

    /// Records the partition's new owner for [`VnodeTable::finish_handoff`].
    pub fn set_new_owner(&mut self, owner: &NodeName) {
        self.unannounced_owner = self.placed.then(|| owner.clone());
    }

    /// Whether the guest is still to be told of the partition's new owner.
    fn has_unannounced_owner(&self) -> bool {
        self.placed && self.unannounced_owner.is_some()
    }

    /// No page is served here any more, and no command that only an owner may run.
    fn shut(&mut self) {
        self.owned = false;
        self.frozen = false;
        for page in self.pages.drain(..) {
            let partition = page.command.scope.range;
            drop(page.reply.send(Err(Failure::Moving { partition })));
        }
    }

    /// Has commands wait until the vnode holds what it is to hold, or no longer.
    pub fn set_filling(&mut self, filling: bool) {
        self.filling = filling;
    }

    /// Whether it does not hold yet what it is to hold.
    pub fn is_filling(&self) -> bool {
        self.filling
    }

    /// The ring has other partitions from now on, and nobody gets the vnode in turn any more. Until when its rows are kept stays known.
    /// Returns all that waits for it.
    #[must_use = "whoever sent a command waits for its answer"]
    pub fn close(&mut self) -> VecDeque<Box<Request>> {
        self.shut();
        self.closed = true;
        std::mem::take(&mut self.mailbox)
    }

    /// Whether the ring has other partitions.
    pub fn is_closed(&self) -> bool {
        self.closed
    }

    /// Its rows were handed over; they are kept until then, unless there will be more.
    pub fn keep_until(&mut self, until: Instant) {
        if !self.mailbox.iter().any(|request| request.work.brings()) {
            self.kept_until = Some(until);
        }
    }

    /// Until when rows are kept that their owner has; none if it may lack some.
    pub fn kept_until(&self) -> Option<Instant> {
        self.kept_until
    }

    /// Takes a page of a coverage command in. One that asks the wrong node gets it back: what lies here may not be all.
    pub(crate) fn add_page(&mut self, page: Box<PageRequest>) -> Result<(), Box<PageRequest>> {
        match self.takes_commands() && !self.closed {
            true => self.pages.push_back(page),
            false => return Err(page),
        }
        Ok(())
    }

    /// Has commands wait, or no longer.
    pub(crate) fn set_frozen(&mut self, frozen: bool) {
        self.frozen = frozen;
    }

    /// Has the vnode stay for whoever takes it out of turn, or no longer.
    pub fn set_held(&mut self, held: bool) {
        self.held = held;
    }

    /// Whether the node owns the partition, or is in the in-sync set of a strong range.
    pub fn is_owned(&self) -> bool {
        self.strong.map_or(self.owned, |status| status.is_member)
    }

    /// Whether commands wait.
    pub(crate) fn is_frozen(&self) -> bool {
        self.frozen
    }

    /// Whether commands run here as at the owner of the partition.
    pub(crate) fn serves(&self) -> bool {
        self.owned && !self.frozen && !self.filling && !self.closed
    }

    /// Whether the vnode is here.
    pub fn is_taken(&self) -> bool {
        self.vnode.is_none()
    }

    /// Whether a swap or a resize has the vnode to itself.
    pub(crate) fn is_reserved(&self) -> bool {
        self.held || self.filling || self.closed
    }

    /// The vnode, out of turn.
    pub(crate) fn take_away(&mut self) -> Option<Box<Vnode>> {
        self.vnode.take()
    }

    /// What the vnode held when it last came back.
    pub fn figures(&self) -> &Figures {
        &self.figures
    }

    /// Whether the vnode held rows of ranges that it does not replicate when it last came back.
    pub fn has_surplus(&self) -> bool {
        self.surplus
    }

    /// The idle aliases that [`has_surplus`](Self::has_surplus) took into account.
    pub fn idle_positions(&self) -> u8 {
        self.idle_positions
    }

    /// Whether the vnode had this assignment when it last came back.
    pub fn runs(&self, assignment: &Assignment) -> bool {
        self.figures.runs(&assignment.version) && self.guard == assignment.guard_state()
    }

    /// Whether the vnode is here and [idle](Vnode::check_idle).
    pub(crate) fn check_idle(&mut self) -> bool {
        self.vnode.as_mut().is_some_and(|vnode| vnode.check_idle())
    }

    /// False only if the vnode is certain to be empty.
    pub fn may_have_rows(&self) -> bool {
        self.figures.store.bytes > 0 || self.filling || self.is_taken()
    }

    /// What has waited for too long at `now` and is to be refused, if nothing here runs in turn: nobody knows how long that lasts. Nor
    /// does a page stay that nobody waits for any more.
    pub(crate) fn take_late(&mut self, now: Instant) -> VecDeque<Box<Request>> {
        if self.exempt().is_none() && !self.filling {
            return VecDeque::new();
        }
        self.pages.retain(|page| !page.reply.is_closed());
        if !self.mailbox.iter().any(|request| request.is_late(now)) {
            return VecDeque::new();
        }
        let all = std::mem::take(&mut self.mailbox).into_iter();
        let (late, rest) = all.partition(|request| request.is_late(now));
        self.mailbox = rest;
        late
    }

    /// The vnode, if it is here, and what waits for it, if anything does.
    pub(crate) fn take(&mut self) -> Option<(Box<Vnode>, Errand)> {
        if self.is_reserved() {
            return None;
        }
        if let Some(exempt) = self.exempt() {
            return self.take_exempt(exempt);
        }
        if !self.has_work() {
            return None;
        }
        let vnode = self.vnode.take()?;
        // Pages and commands take turns, so that neither waits for all of the other.
        let page_next = self.mailbox.is_empty() || !self.paged;
        if page_next && let Some(page) = self.pages.pop_front() {
            self.paged = true;
            self.lent = true;
            return Some((vnode, Errand::Lend(Work::Page(page))));
        }
        self.paged = false;
        (self.cold, self.has_loaded) = (0, false);
        let checked = std::mem::take(&mut self.checked);
        if self.apart_until.is_some_and(|until| Instant::now() < until) {
            self.lent = true;
            let count = self.mailbox.len().min(LOAN_COMMANDS_MAX);
            let commands = self.mailbox.drain(..count).collect();
            return Some((vnode, Errand::Lend(Work::Commands(commands))));
        }
        self.apart_until = None;
        let commands = std::mem::take(&mut self.mailbox);
        Some((vnode, Errand::Run { commands, checked }))
    }

    /// The vnode, if it is here, and those of its requests that need not wait.
    fn take_exempt(&mut self, exempt: fn(Todo) -> bool) -> Option<(Box<Vnode>, Errand)> {
        if !self.mailbox.iter().any(|request| exempt(request.work)) {
            return None;
        }
        let vnode = self.vnode.take()?;
        let all = std::mem::take(&mut self.mailbox).into_iter();
        let (commands, rest) = all.partition(|request| exempt(request.work));
        self.mailbox = rest;
        (self.cold, self.checked) = (0, 0);
        // They would keep the executor busy if they went back to wait for a load.
        let checked = usize::MAX;
        Some((vnode, Errand::Run { commands, checked }))
    }

    /// Takes back requests that wait for a load. They do not count as work until one ends.
    pub(crate) fn unread_cold(&mut self, requests: &mut VecDeque<Box<Request>>) {
        self.cold = requests.len();
        self.unread(requests);
    }

    /// Takes back requests that need no cold row.
    pub(crate) fn unread_checked(&mut self, requests: &mut VecDeque<Box<Request>>) {
        self.checked = requests.len();
        self.unread(requests);
    }

    /// A load has ended.
    pub(crate) fn note_load(&mut self) {
        self.has_loaded = true;
    }

    /// See [`Vnode::peek_digest`]. `None` also unless the vnode is here and serves as the owner.
    pub(crate) fn peek_digest(&mut self, request: &Request) -> Option<u64> {
        let serves = self.serves() && !self.held && self.strong.is_none();
        self.vnode.as_mut().filter(|_| serves)?.peek_digest(request)
    }

    /// Takes back commands that were not run: they came before what has come meanwhile. Leaves `commands` empty.
    pub(crate) fn unread(&mut self, commands: &mut VecDeque<Box<Request>>) {
        if !commands.is_empty() {
            commands.append(&mut self.mailbox);
            std::mem::swap(&mut self.mailbox, commands);
        }
    }

    /// The vnode goes to a slow thread.
    pub(crate) fn lend(&mut self) {
        self.lent = true;
    }

    /// Its guest took too long on an executor and stays off them for a while.
    pub(crate) fn keep_apart(&mut self) {
        self.apart_until = Some(Instant::now() + APART_FOR);
    }

    /// Brings the vnode back.
    pub(crate) fn put_back(&mut self, mut vnode: Box<Vnode>) {
        vnode.note(&mut self.figures);
        self.surplus = vnode.has_surplus();
        self.idle_positions = vnode.idle_positions();
        self.guard = vnode.guard_state();
        self.strong = vnode.strong_status();
        self.vnode = Some(vnode);
        self.lent = false;
    }

    /// Has the rows come nearer that these commands want, if the vnode is here.
    pub(crate) fn expect(&self, commands: &VecDeque<Box<Request>>, ahead: Ahead) {
        if let Some(vnode) = &self.vnode {
            vnode.expect(commands, ahead);
        }
    }

    /// Whether somebody has to take the vnode again.
    pub(crate) fn has_work(&self) -> bool {
        match self.exempt() {
            _ if self.closed => !self.mailbox.is_empty(),
            _ if self.held || self.filling => false,
            Some(exempt) => self.mailbox.iter().any(|request| exempt(request.work)),
            None => {
                let cold = if self.has_loaded { 0 } else { self.cold };
                self.mailbox.len() > cold || !self.pages.is_empty()
            }
        }
    }
}

/// Takes the commands out that only the partition's owner may run.
fn primaries(commands: &mut VecDeque<Box<Request>>) -> VecDeque<Box<Request>> {
    let (primaries, rest) = std::mem::take(commands)
        .into_iter()
        .partition(|request| request.role == Role::Primary);
    *commands = rest;
    primaries
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use proptest::prelude::*;
    use vnode::args::CommandArgs;
    use vnode::request::{Consistency, ReplyTo};
    use vnode_ring::PartitionId;
    use vnode_wasm::{Scope, TypedCommand};

    pub(crate) fn request(id: u64) -> Box<Request> {
        Box::new(Request {
            service: 0,
            command: 0,
            partition: PartitionId::from_id(0),
            range: PartitionId::from_id(0),
            hash: 0,
            words: CommandArgs::copy([b"x".as_slice()]),
            now_ms: 0,
            id,
            alone: false,
            role: Role::Primary,
            work: Todo::Command,
            consistency: Consistency::single(Duration::from_secs(1)),
            trace: None,
            tries: 0,
            arrived: Instant::now(),
            reply_to: ReplyTo::Connection {
                executor: 0,
                connection: 0,
                seq: 0,
            },
        })
    }

    /// The empty cell of a partition that the node owns.
    fn cell() -> VnodeCell {
        VnodeCell {
            owned: true,
            ..VnodeCell::default()
        }
    }

    fn ids(requests: &VecDeque<Box<Request>>) -> Vec<u64> {
        requests.iter().map(|request| request.id).collect()
    }

    proptest! {
        /// However handing in, running a part and bringing the rest back are mixed, the order stays.
        #[test]
        fn commands_run_in_the_order_in_which_they_were_handed_in(
            steps in prop::collection::vec((0_usize..5, 0_usize..8), 1..60),
        ) {
            let mut cell = cell();
            let (mut next, mut ran) = (0, Vec::new());
            for (handed_in, run) in steps {
                let mut commands: VecDeque<_> = (next..).take(handed_in).map(request).collect();
                next += handed_in as u64;
                // Somebody has the vnode and its commands meanwhile.
                let mut taken = std::mem::take(&mut cell.mailbox);
                prop_assert!(cell.hand_in(&mut commands, usize::MAX).too_many.is_empty());
                prop_assert!(commands.is_empty());
                let count = run.min(taken.len());
                ran.extend(taken.drain(..count).map(|request| request.id));
                cell.unread(&mut taken);
                prop_assert!(taken.is_empty());
            }
            ran.extend(ids(&cell.mailbox));
            prop_assert_eq!(ran, (0..next).collect::<Vec<_>>());
        }
    }

    #[test]
    fn a_full_mailbox_gives_the_last_ones_back() {
        let mut cell = cell();
        let mut commands: VecDeque<_> = (0..3).map(request).collect();
        assert!(cell.hand_in(&mut commands, 4).too_many.is_empty());
        let mut commands: VecDeque<_> = (3..6).map(request).collect();
        assert_eq!(ids(&cell.hand_in(&mut commands, 4).too_many), [4, 5]);
        assert_eq!(ids(&cell.mailbox), [0, 1, 2, 3]);
    }

    #[test]
    fn commands_of_a_held_seat_wait_in_their_order() {
        let mut cell = cell();
        cell.set_held(true);
        cell.hand_in(&mut VecDeque::from([request(1)]), 10);
        cell.hand_in(&mut VecDeque::from([request(2)]), 10);
        assert!(!cell.has_work(), "nobody is to look for the vnode in vain");
        assert!(cell.take().is_none());
        cell.set_held(false);
        assert!(cell.has_work());
        assert_eq!(ids(&cell.mailbox), [1, 2]);
    }

    #[test]
    fn whoever_waits_for_rows_or_a_new_owner_is_refused_in_time() {
        let states: [fn(&mut VnodeCell); 2] =
            [|cell| cell.set_filling(true), |cell| cell.set_frozen(true)];
        for wait in states {
            let (mut cell, now) = (cell(), Instant::now());
            let patient = Box::new(Request {
                consistency: Consistency::single(Duration::from_secs(60)),
                ..*request(2)
            });
            cell.hand_in(&mut VecDeque::from([request(1), patient, request(3)]), 10);
            let later = now + Duration::from_secs(5);
            assert!(cell.take_late(later).is_empty(), "they have their turn");
            wait(&mut cell);
            assert!(cell.take_late(now).is_empty());
            assert_eq!(ids(&cell.take_late(later)), [1, 3]);
            assert_eq!(ids(&cell.mailbox), [2]);
        }
    }

    #[test]
    fn a_page_that_nobody_waits_for_any_more_does_not_wait_for_rows() {
        let mut cell = cell();
        let page = || {
            let (reply, answer) = tokio::sync::oneshot::channel();
            let command = TypedCommand {
                name: "KEYS".into(),
                args: Vec::new(),
                request_id: 0,
                fallback: false,
                scope: Scope {
                    range: PartitionId::from_id(0),
                    writes: false,
                    now_ms: 0,
                    seed: 0,
                },
            };
            let page = PageRequest {
                command,
                cursor: None,
                reply,
            };
            (Box::new(page), answer)
        };
        cell.set_filling(true);
        let ((gone, answer), (stays, _answer)) = (page(), page());
        assert!(cell.add_page(gone).is_ok() && cell.add_page(stays).is_ok());
        drop(answer);
        cell.take_late(Instant::now());
        assert_eq!(cell.pages.len(), 1);
    }

    #[test]
    fn nobody_gets_a_vnode_that_is_away() {
        let mut cell = cell();
        cell.hand_in(&mut VecDeque::from([request(1)]), 10);
        assert!(cell.take().is_none());
        assert!(cell.has_work());
    }

    #[test]
    fn commands_of_another_nodes_partition_are_given_back_but_for_those_of_a_fallback() {
        let mut cell = cell();
        cell.hand_in(&mut VecDeque::from([request(1)]), 10);
        let fallback = |id| {
            Box::new(Request {
                role: Role::Fallback,
                ..*request(id)
            })
        };
        cell.hand_in(&mut VecDeque::from([fallback(2)]), 10);
        assert_eq!(ids(&cell.disown()), [1]);
        let rejected = cell.hand_in(&mut VecDeque::from([request(3), fallback(4)]), 10);
        assert_eq!(ids(&rejected.elsewhere), [3]);
        assert_eq!(ids(&cell.mailbox), [2, 4]);
    }

    #[test]
    fn a_seat_that_closes_gives_everything_back_that_waits() {
        let mut cell = cell();
        let fallback = |id| {
            Box::new(Request {
                role: Role::Fallback,
                ..*request(id)
            })
        };
        cell.hand_in(
            &mut VecDeque::from([request(1), fallback(2), request(3)]),
            10,
        );
        assert_eq!(ids(&cell.close()), [1, 2, 3]);
        let rejected = cell.hand_in(&mut VecDeque::from([fallback(4), request(5)]), 10);
        assert_eq!(ids(&rejected.elsewhere), [4, 5]);
        assert!(!cell.has_work() && !cell.is_owned());
    }

    #[test]
    fn rows_are_kept_until_something_is_written_besides_and_an_owner_forgets_none() {
        let of = |work| {
            Box::new(Request {
                work,
                role: Role::Fallback,
                ..*request(1)
            })
        };
        let (mut cell, later) = (cell(), Instant::now() + Duration::from_secs(60));
        cell.hand_in(&mut VecDeque::from([of(Todo::Forget), of(Todo::Page)]), 10);
        assert_eq!(cell.mailbox.len(), 1);
        assert!(cell.disown().is_empty());
        cell.keep_until(later);
        cell.hand_in(&mut VecDeque::from([of(Todo::Forget), of(Todo::Page)]), 10);
        assert_eq!(cell.kept_until(), Some(later));
        cell.hand_in(&mut VecDeque::from([of(Todo::Merge)]), 10);
        assert_eq!(cell.kept_until(), None);
        cell.keep_until(later);
        assert_eq!(cell.kept_until(), None, "what waits is not at the owner");
    }
}
