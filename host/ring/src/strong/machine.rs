//! One node's copy of one range, as primary, follower or non-member.

use std::collections::VecDeque;

use super::primary::Primary;
use super::proposal::{self, Intent};
use super::window::Window;
use super::{
    Answer, Batch, Body, Group, Installed, MemberId, Page, Position, Reconfiguration, Report,
    Request, Rows, Rule, applies,
};

/// What a node knows about one strong range and the cluster. The protocol's safety depends only on
/// `me`, `group` and `started`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Context {
    /// This node.
    pub me: MemberId,
    /// The range's replication group, according to this node's newest cluster map.
    pub group: Group,
    /// A cluster map epoch that was current at some time after this node started. The node takes
    /// part only in replication terms whose number is greater than this epoch. So it never rejoins
    /// a term from before its restart, whose acknowledged writes its disk may have lost.
    pub started: u64,
    /// The nodes that should hold the range, the preferred primary first.
    pub wanted: Vec<MemberId>,
    /// The nodes in `group.members` or `wanted` that appear to be down.
    pub down: Vec<MemberId>,
    /// Whether Raft appears to have a leader, so that proposals can be committed.
    pub can_reconfigure: bool,
    /// This node should leave the in-sync set, because it is shutting down or its disk is failing.
    pub is_resigning: bool,
    /// Whether the range should stop serving commands, because the ring is about to be resized.
    pub is_sealing: bool,
    /// The number of ticks without a response after which a member counts as too slow.
    pub patience: u16,
}

impl Context {
    pub(super) fn takes_part(&self) -> bool {
        self.group.term > self.started || !applies(Rule::NewTermAfterRestart)
    }

    /// Whether this node, which is not in the in-sync set, should catch up in order to join it.
    pub(super) fn may_join(&self) -> bool {
        let is_needed = !self.group.is_enough(self.group.members.len());
        self.wanted.contains(&self.me) && (!self.is_resigning || is_needed)
    }

    fn is_member(&self) -> bool {
        self.group.members.contains(&self.me)
    }
}

/// The decision on how to handle a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// Run the command and write its log entry in the given term. Then pass its reply to
    /// [`Machine::hold`], which delays the reply until it is replicated.
    Run(u64),
    /// Queue the command: this node is the primary, but is not serving now.
    Wait,
    /// Send the command to the primary.
    Redirect,
}

/// I/O that the node must perform for the state machine. The node reports each result with one call
/// of [`Machine::on_answer`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Effect {
    /// Send a request to another node.
    Send(MemberId, Request),
    /// Sync the local rows to disk. Then report [`Answer::Installed`] to the state machine, with
    /// this node as the sender.
    Sync {
        /// The term to pass to `on_answer` after the sync. `on_answer` ignores the sequence number
        /// of this answer.
        term: u64,
    },
}

/// The protocol state of one copy. `R` is a reply that waits for the other copies.
///
/// Call [`advance`](Self::advance) after any other method that takes `&mut self`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Machine<R> {
    context: Context,
    window: Window,
    /// See [`Report::trusted`].
    trusted: bool,
    /// This node's disk is known to have been restored from an older image.
    is_restored: bool,
    primary: Option<Primary>,
    session: Session,
    /// Client replies that wait for replication, each with its ticket (a rising sequence number). A
    /// follower's response to a request confirms all tickets issued before that request was sent.
    held: VecDeque<(u64, R)>,
    /// The sequence number of the last client reply that was queued. `released` is that of the last
    /// reply that was released.
    issued: u64,
    released: u64,
    /// Whether replies wait for a ticket that has not been issued yet.
    has_deferred: bool,
    proposal: Option<Reconfiguration>,
    /// The primary accepts no new commands, so that the commands in progress can finish.
    is_draining: bool,
}

/// The state that a follower keeps about its primary during one term.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Session {
    seq: u64,
    /// This follower has reported its state to the primary, and since then only the primary has
    /// changed its rows.
    is_probed: bool,
    in_sync: bool,
}

impl<R> Machine<R> {
    /// Creates the state machine for a copy whose stored log position is `position`, on a node that
    /// has just started.
    #[must_use]
    pub fn new(context: Context, position: Option<Position>) -> Machine<R> {
        Machine {
            context,
            window: Window::at(position),
            trusted: false,
            is_restored: false,
            primary: None,
            session: Session::default(),
            held: VecDeque::new(),
            issued: 0,
            released: 0,
            has_deferred: false,
            proposal: None,
            is_draining: false,
        }
    }

    /// Records that this replica was restored from an older copy, and so may lack writes that it
    /// has acknowledged.
    #[doc(hidden)]
    pub fn note_restored(&mut self) {
        self.is_restored = true;
    }

    /// The state machine's current information about its range, such as the replication group and
    /// the nodes that are down.
    #[must_use]
    pub fn context(&self) -> &Context {
        &self.context
    }

    /// Switches to a newer context. If another node is now the primary, returns the client replies
    /// that were still waiting for replication. Their commands may or may not take effect (rule 9).
    #[must_use]
    pub fn configure(&mut self, context: Context) -> VecDeque<(u64, R)> {
        if context.group.term != self.context.group.term {
            (self.primary, self.session) = (None, Session::default());
        }
        self.context = context;
        self.end_deferral();
        if let Some(primary) = &mut self.primary {
            primary.follow(&self.context);
        }
        match self.context.group.primary() == Some(self.context.me) {
            true => VecDeque::new(),
            false => std::mem::take(&mut self.held),
        }
    }

    /// Decides how to handle the next command.
    #[must_use]
    pub fn admission(&self) -> Admission {
        let Context {
            me, group, down, ..
        } = &self.context;
        // Do not run commands while an in-sync member is down. A command that has not run can still
        // be rejected cleanly, whereas one that has run could only time out.
        let is_cut_off = down.iter().any(|id| group.members.contains(id));
        let is_blocked = is_cut_off || self.is_draining || self.window.is_full();
        match &self.primary {
            Some(one) if one.is_open && !one.is_sealing && !is_blocked => {
                match one.throttles(&self.window) {
                    true => Admission::Wait,
                    false => Admission::Run(group.term),
                }
            }
            _ if group.primary() == Some(*me) => Admission::Wait,
            _ => Admission::Redirect,
        }
    }

    /// Appends the log entry that a command has just committed on this node to the buffer of recent
    /// entries.
    pub fn wrote(&mut self, batch: Batch) {
        self.window.push(batch);
    }

    /// Delays the reply of a command that has run. The reply is released once every in-sync member
    /// has the log entries that the command wrote or read, and has confirmed the current term
    /// (rules 4 and 5).
    pub fn hold(&mut self, reply: R) {
        self.issued += 1;
        self.has_deferred = false;
        self.held.push_back((self.issued, reply));
    }

    /// Like [`hold`](Self::hold), for a reply that is in no hurry. It shares the requests and the
    /// sync of the next held reply, or gets its own at the next tick.
    #[doc(hidden)]
    pub fn defer(&mut self, reply: R) {
        if self.window.is_long() {
            return self.hold(reply);
        }
        self.has_deferred = true;
        self.held.push_back((self.issued + 1, reply));
    }

    fn end_deferral(&mut self) {
        self.issued += u64::from(std::mem::take(&mut self.has_deferred));
    }

    /// Takes the next reply that may be sent to its client.
    pub fn release(&mut self) -> Option<R> {
        let primary = self.primary.as_ref()?;
        let confirmed = match !applies(Rule::ConfirmReads) && self.window.is_empty() {
            true => self.issued,
            false => primary.confirmed(&self.context),
        };
        let (ticket, reply) = self.held.pop_front_if(|(ticket, _)| *ticket <= confirmed)?;
        self.released = ticket;
        Some(reply)
    }

    /// Removes and returns the waiting client replies for which `is_late` is true. The log entries
    /// of their commands are still replicated (rule 9).
    pub fn expire(&mut self, is_late: impl Fn(&R) -> bool) -> VecDeque<(u64, R)> {
        let held = std::mem::take(&mut self.held).into_iter();
        let late;
        (late, self.held) = held.partition(|(_, reply)| is_late(reply));
        late
    }

    /// Advances time: failed requests are retried, and unresponsive members eventually count as too
    /// slow.
    pub fn tick(&mut self) {
        self.end_deferral();
        if let Some(primary) = &mut self.primary {
            primary.tick(self.context.patience, &self.window);
        }
    }

    /// Handles a replication request from the range's primary.
    pub fn on_request(&mut self, request: Request, rows: &mut impl Rows) -> Answer {
        let (context, session) = (&self.context, &mut self.session);
        let is_current = request.term == context.group.term && context.takes_part();
        let is_next = request.seq > session.seq || !applies(Rule::InOrder);
        if !is_current || !is_next || !(context.is_member() || context.may_join()) {
            return Answer::Failed;
        }
        session.seq = request.seq;
        match request.body {
            Body::Probe => {
                session.is_probed = true;
                Answer::Report(self.report())
            }
            _ if !session.is_probed => Answer::Failed,
            Body::Summarize => rows.summarize().map_or(Answer::Again, Answer::Summary),
            Body::Append {
                from,
                batches,
                settled,
            } => self.append(from, batches, settled, rows),
            Body::Overwrite {
                batches,
                page,
                position,
            } => {
                let (position, answer) = match rows.install(&batches, &page, position) {
                    Installed::Done => (position, Answer::Installed),
                    Installed::Partly => (None, Answer::Again),
                    Installed::Failed => return Answer::Failed,
                };
                self.window = Window::at(position);
                answer
            }
        }
    }

    fn append(
        &mut self,
        from: Position,
        batches: Vec<Batch>,
        settled: u64,
        rows: &mut impl Rows,
    ) -> Answer {
        if self.window.position() != Some(from) && applies(Rule::InOrder) {
            return Answer::Failed;
        }
        if let Some(last) = batches.last()
            && rows.install(&batches, &Page::default(), Some(last.position)) != Installed::Done
        {
            return Answer::Failed;
        }
        batches
            .into_iter()
            .for_each(|batch| self.window.push(batch));
        self.window.trim(settled);
        (self.trusted, self.session.in_sync) = (true, true);
        Answer::Installed
    }

    /// Handles the result of an [`Effect`]: a follower's response, or the end of a local sync.
    pub fn on_answer(
        &mut self,
        from: MemberId,
        (term, seq): (u64, u64),
        answer: Answer,
        rows: &mut impl Rows,
    ) {
        if let Some(primary) = self
            .primary
            .as_mut()
            .filter(|_| term == self.context.group.term)
        {
            primary.on_answer(&self.context, (from, seq), answer, &self.window, rows);
        }
    }

    /// Advances the replication protocol. Appends the actions that are due to `effects`, and
    /// updates the reconfiguration that this node proposes.
    pub fn advance(&mut self, rows: &mut impl Rows, effects: &mut Vec<Effect>) {
        let (own, context) = (self.report(), &self.context);
        let Context { me, group, .. } = context;
        let leads = group.primary() == Some(*me) && context.takes_part();
        if !leads || group.sealed.is_some() && context.is_sealing {
            self.proposal = proposal::of_follower(context, own, self.session.in_sync);
            return;
        }
        if group.sealed.is_some() {
            self.proposal = Some(group.with_members(group.members.clone()));
            return;
        }

        let primary = self.primary.get_or_insert_with(|| {
            let mut primary = Primary::default();
            primary.is_restored = self.is_restored;
            primary.follow(context);
            primary
        });
        let mut is_complete = primary.is_complete(context, own);
        if is_complete && own.position.is_none() {
            // No member has a log position yet, so start the range's log from this node's current
            // rows.
            let first = Some(Position {
                term: group.term,
                number: 0,
            });
            is_complete = rows.install(&[], &Page::default(), first) == Installed::Done;
            self.window = Window::at(first.filter(|_| is_complete));
        }
        self.trusted |= is_complete;
        primary.advance(
            context,
            (is_complete, self.issued, self.has_deferred),
            &mut self.window,
            rows,
            effects,
        );

        let sealed = self.window.position();
        let is_drained = !self.has_deferred && primary.is_drained(context);
        (self.proposal, self.is_draining) =
            match proposal::of_primary(context, primary, own, self.released) {
                Intent::Change(change) => (Some(change), false),
                Intent::HandOver(change) if context.can_reconfigure => {
                    primary.is_handing_over |= is_drained;
                    (is_drained.then_some(change), true)
                }
                Intent::Seal if context.can_reconfigure => {
                    primary.is_sealing |= is_drained;
                    let change = Reconfiguration {
                        sealed,
                        ..group.with_members(group.members.clone())
                    };
                    (is_drained.then_some(change), true)
                }
                _ => (None, false),
            };
        if primary.is_handing_over && context.can_reconfigure {
            // The primary has proposed a successor. If the proposal is committed, any command that
            // starts after it would never get a reply. The primary therefore accepts no more
            // commands in this term.
            let next_term = || group.with_members(group.members.clone());
            self.proposal.get_or_insert_with(next_term);
            self.is_draining = true;
        }
    }

    /// Whether `request`, which this primary sends to the follower `to`, would leave the follower's
    /// state unchanged. If so, the follower's node can answer with [`Group::confirms`] instead of
    /// passing the request to its state machine.
    #[doc(hidden)]
    #[must_use]
    pub fn only_confirms(&self, to: MemberId, request: &Request) -> bool {
        let follower = self.primary.as_ref().and_then(|one| one.followers.get(&to));
        matches!(&request.body, Body::Append { batches, .. } if batches.is_empty())
            && follower.is_some_and(|follower| follower.is_in_sync())
    }

    /// The change that the node should propose to the map.
    #[must_use]
    pub fn proposal(&self) -> Option<&Reconfiguration> {
        self.proposal.as_ref()
    }

    /// Whether no work is pending, so that the machine needs no ticks.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        let is_idle = |primary: &Primary| {
            let is_preferred = self
                .context
                .wanted
                .iter()
                .find(|id| self.context.group.members.contains(id))
                == Some(&self.context.me);
            primary.is_drained(&self.context)
                && primary.followers.values().all(|one| one.is_idle())
                && (is_preferred || primary.age >= self.context.patience)
        };
        self.admission() != Admission::Wait
            && self.proposal.is_none()
            && self.held.is_empty()
            && self.primary.as_ref().is_none_or(is_idle)
    }

    /// Whether this copy is in the in-sync set, and has caught up at least once since the node
    /// started.
    #[must_use]
    pub fn is_in_sync(&self) -> bool {
        self.context.is_member() && self.trusted && self.window.position().is_some()
    }

    /// Whether this node should delete its copy of the range, because the range now belongs on
    /// other nodes and all of them are in sync.
    ///
    /// If so, the state machine forgets its log position. The caller must clear the stored position
    /// no later than when it deletes the first rows.
    pub fn discard(&mut self) -> bool {
        let Context {
            me, group, wanted, ..
        } = &self.context;
        let is_surplus = !self.context.is_member() && !wanted.contains(me) && group.has_all(wanted);
        if is_surplus {
            (self.window, self.trusted) = (Window::at(None), false);
            self.session.is_probed = false;
        }
        is_surplus
    }

    fn report(&self) -> Report {
        Report {
            position: self.window.position(),
            trusted: self.trusted,
        }
    }
}
