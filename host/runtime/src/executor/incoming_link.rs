//! The task of an [incoming data link](crate::peer::inbound): decodes the peer's commands, and
//! hands them to the dispatcher.

mod names;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vnode::failure::Failure;
use vnode::request::{Entruster, ReplyTo, Request, Work};

use self::names::PeerNames;
use super::Executor;
use super::dispatcher::Dispatcher;
use crate::Runtime;
use crate::peer::frame::{self, BadFrame, Command, RequestFrame};
use crate::peer::inbound::{Arriving, Event, Inbound, Receiver};
use crate::scheduler::inbox::{Inbox, Message};

/// Maximum commands per link that wait for their service to be installed. More get `TRYAGAIN`.
const EARLY_MAX: usize = 1024;
/// How often commands that wait for their service are retried.
const EARLY_RETRY: Duration = Duration::from_millis(10);

/// Attaches an incoming link to this executor and starts its task.
pub(crate) fn accept(executor: &Rc<RefCell<Executor>>, inbox: &Arc<Inbox>, arriving: Arriving) {
    let mut now = executor.borrow_mut();
    let view = Arc::clone(now.routes().view());
    let links = &mut now.dispatcher.delivery.inbound;
    let Some((receiver, names)) = Receiver::attach(arriving, links, &view) else {
        return;
    };
    let intake = Intake {
        runtime: Arc::clone(&now.runtime),
        names: PeerNames::new(names),
        early: VecDeque::new(),
        retry_at: None,
    };
    tokio::task::spawn_local(run(
        Rc::clone(executor),
        Arc::clone(inbox),
        receiver,
        intake,
    ));
}

async fn run(
    executor: Rc<RefCell<Executor>>,
    inbox: Arc<Inbox>,
    mut receiver: Receiver,
    mut intake: Intake,
) {
    let moves_to = serve(&executor, &inbox, &mut receiver, &mut intake).await;
    let dispatcher = &mut executor.borrow_mut().dispatcher;
    dispatcher.delivery.inbound.forget(receiver.link());
    if let Some(inbox) = moves_to.and_then(|index| intake.runtime.scheduler.inboxes().get(index))
        && let Some(arriving) = receiver.detach(intake.names.into_announced())
    {
        inbox.send(Message::Peer(Box::new(arriving)));
    }
}

/// Serves the peer until the link closes or must move to another executor. In the latter case,
/// returns that executor.
async fn serve(
    executor: &RefCell<Executor>,
    inbox: &Inbox,
    receiver: &mut Receiver,
    intake: &mut Intake,
) -> Option<usize> {
    while !receiver.link().is_dead() {
        if intake.is_retry_due() {
            intake.retry_early(&mut executor.borrow_mut().dispatcher);
            inbox.wake();
        }
        let (previous, now) = match receiver.next(intake.next_retry()).await {
            Event::Read { previous, now } => (previous, now),
            Event::Move(to) => return Some(to),
            Event::Closed => return None,
            Event::Woken => continue,
        };
        let arrived = executor.borrow_mut().stalls.earliest_arrival(now, previous);
        if arrived < now && receiver.has_ended().await {
            return None;
        }
        let dispatcher = &mut executor.borrow_mut().dispatcher;
        if let Err(error) = intake.take(dispatcher, receiver, (arrived, now)) {
            let node = receiver.link().node();
            tracing::warn!(%error, %node, "closing an incoming data link after a bad frame");
            return None;
        }
        inbox.wake();
    }
    None
}

/// Turns the frames of one link into requests for local services.
struct Intake {
    runtime: Arc<Runtime>,
    names: PeerNames,
    /// Commands that wait for their service to be installed on this node, each with its sender's
    /// epoch.
    early: VecDeque<(Box<Request>, u64)>,
    /// The earliest time for the next retry of the commands in `early`; `None` before the first
    /// retry.
    retry_at: Option<Instant>,
}

impl Intake {
    /// Processes the complete frames in the input buffer. `now` is when they were read, and
    /// `arrived` is the earliest time at which they may have arrived.
    fn take(
        &mut self,
        dispatcher: &mut Dispatcher,
        receiver: &mut Receiver,
        (arrived, now): (Instant, Instant),
    ) -> Result<(), BadFrame> {
        for frame in receiver.take_frames()?.requests(now) {
            match frame? {
                RequestFrame::Services(end, names) => {
                    receiver.link().set_end(end);
                    self.names = PeerNames::new(names);
                }
                RequestFrame::Command(mut command) => {
                    // Measure a command's timeout from the earliest time at which it may have
                    // arrived. A command that has timed out at its sender must not run and
                    // overwrite later writes. Replicated rows are exempt, since merging them late
                    // is harmless.
                    if command.request.work.is_named() {
                        command.request.arrived = arrived;
                    }
                    self.command(dispatcher, receiver.link(), command);
                }
            }
        }
        Ok(())
    }

    fn command(&mut self, dispatcher: &mut Dispatcher, link: &Inbound, command: Command) {
        let Command {
            id,
            epoch,
            mut request,
            witness,
            entrusted,
        } = command;
        dispatcher.note_peer_backlog(frame::waiting(id));
        let to = link.expect_reply(dispatcher.routes().executor(), id);
        let reply_to = match entrusted.is_empty() {
            true => to,
            false => ReplyTo::Entruster(Box::new(Entruster { to, entrusted })),
        };
        if request.work == Work::Merge && !link.is_member() && epoch <= dispatcher.routes().epoch()
        {
            // The sender does not know yet that it was removed from the cluster. Reject its rows,
            // which may include keys that were deleted since.
            let failure = Failure::Usage(format!("{} is not a member of the cluster", link.node()));
            return dispatcher.fail(reply_to, &failure);
        }
        request.reply_to = reply_to;
        match self.hand_over(dispatcher, request, (epoch, witness)) {
            Some(request) if self.early.len() < EARLY_MAX => self.early.push_back((request, epoch)),
            Some(request) => refuse_early(dispatcher, request),
            None => {}
        }
    }

    /// Passes a command to the dispatcher. If the command must wait for its service to become
    /// available on this node, returns it instead.
    fn hand_over(
        &mut self,
        dispatcher: &mut Dispatcher,
        mut request: Box<Request>,
        (epoch, witness): (u64, Option<u64>),
    ) -> Option<Box<Request>> {
        // A command must not overtake an earlier one that waits for the same service.
        if self
            .early
            .iter()
            .any(|(other, _)| other.service == request.service)
        {
            return Some(request);
        }
        if let Some(target) = self.names.translate(&self.runtime.registry, &request) {
            (request.service, request.command) = target;
            dispatcher.serve(request, epoch, witness);
            return None;
        }
        let (view, service) = (self.runtime.view(), self.names.service_of(&request));
        let is_installed = self.runtime.registry.stored_as(service).is_some();
        let is_deployed = view.map().services().stored_as(service).is_some();
        if !is_installed && (is_deployed || epoch > view.map().epoch()) {
            return Some(request);
        }
        let what = match is_installed {
            true => "the requested command of service",
            false => "service",
        };
        let failure = Failure::Usage(format!("{} does not serve {what} {service}", view.me()));
        dispatcher.fail(request.reply_to, &failure);
        None
    }

    fn is_retry_due(&self) -> bool {
        !self.early.is_empty() && self.retry_at.is_none_or(|at| Instant::now() >= at)
    }

    /// When to retry the waiting commands, if there are any.
    fn next_retry(&self) -> Option<Instant> {
        self.retry_at.filter(|_| !self.early.is_empty())
    }

    /// Runs the waiting commands whose service has been installed by now.
    fn retry_early(&mut self, dispatcher: &mut Dispatcher) {
        let now = Instant::now();
        self.retry_at = Some(now + EARLY_RETRY);
        for (request, epoch) in std::mem::take(&mut self.early) {
            if request.is_late(now) {
                refuse_early(dispatcher, request);
            } else if let Some(request) = self.hand_over(dispatcher, request, (epoch, None)) {
                self.early.push_back((request, epoch));
            }
        }
    }
}

fn refuse_early(dispatcher: &mut Dispatcher, request: Box<Request>) {
    let failure = Failure::Refused {
        code: "TRYAGAIN".into(),
        message: format!(
            "{} is still fetching the service; retry",
            dispatcher.routes().view().me()
        ),
    };
    dispatcher.fail(request.reply_to, &failure);
}
