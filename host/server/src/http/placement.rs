//! Moves a connection between the control runtime and an executor.
//!
//! A connection is one future that holds its socket, its TLS session, hyper's state and the request
//! in progress. A request names the thread that it needs through the connection's [`Placement`].
//! The whole future then moves there between two polls, so no request is parsed twice and no
//! buffered input is lost. The connection stays on that thread until a request needs another.

mod socket;

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use vnode_runtime::scheduler::inbox::{Inbox, Message};
use vnode_runtime::scheduler::load::first_with_time;

pub(super) use self::socket::Socket;

/// The number of connections that are assigned to one executor before the next executor is used.
/// Connections on one executor share guest calls, commits and wake-ups, but larger groups add
/// little benefit.
const GROUP_SIZE: usize = 64;

/// A connection that is being served.
type Serving = BoxFuture<'static, ()>;

/// The executors that serve HTTP connections.
pub(super) struct Executors {
    inboxes: Vec<Arc<Inbox>>,
    /// The executors. Each connection holds one reference to its executor, so an executor's
    /// reference count measures its load.
    all: Vec<Arc<Executor>>,
}

struct Executor {
    index: usize,
    inbox: Arc<Inbox>,
}

impl Executors {
    pub(super) fn new(inboxes: &[Arc<Inbox>]) -> Executors {
        let inboxes = inboxes.to_vec();
        let all = inboxes.iter().cloned().enumerate();
        let all = all.map(|(index, inbox)| Arc::new(Executor { index, inbox }));
        Executors {
            all: all.collect(),
            inboxes,
        }
    }

    /// Picks the executor for an HTTP connection. Connections are assigned in groups of
    /// `GROUP_SIZE`, and the executor with the fewest full groups is chosen. Ties go to the first
    /// such executor, starting from the one that a new RESP client would get.
    fn choose(&self) -> Option<Arc<Executor>> {
        let preferred = first_with_time(&self.inboxes)?;
        let in_turn = self.all.iter().cycle();
        let in_turn = in_turn.skip_while(|one| !Arc::ptr_eq(&one.inbox, preferred));
        let full_groups = |one: &&Arc<Executor>| (Arc::strong_count(one) - 1) / GROUP_SIZE;
        let chosen = in_turn.take(self.all.len()).min_by_key(full_groups);
        chosen.cloned()
    }
}

/// Tracks which runtime serves one connection. The connection starts on the runtime that accepted
/// it.
///
/// A move to another runtime may be awaited only by one of this connection's requests, in the
/// connection's own task.
#[derive(Default)]
pub(super) struct Placement(Mutex<State>);

#[derive(Default)]
struct State {
    /// The executor that the connection is on or is moving to; `None` for the control runtime.
    executor: Option<Arc<Executor>>,
    is_moving: bool,
    /// The number of times that the connection has moved to another thread.
    moves: u64,
}

impl Placement {
    /// Moves the connection to the control runtime, unless it is already there.
    pub(super) async fn on_control(&self) {
        if self.executor().is_some() {
            self.move_to(None).await;
        }
    }

    /// Moves the connection to an executor, unless it already runs on one. Returns the executor's
    /// index.
    pub(super) async fn on_executor(&self, executors: &Executors) -> Option<usize> {
        if let Some(index) = self.executor() {
            return Some(index);
        }
        self.move_to(Some(executors.choose()?)).await;
        self.executor()
    }

    fn executor(&self) -> Option<usize> {
        self.0.lock().executor.as_ref().map(|one| one.index)
    }

    fn inbox(&self) -> Option<Arc<Inbox>> {
        let state = self.0.lock();
        state.executor.as_ref().map(|one| Arc::clone(&one.inbox))
    }

    fn is_moving(&self) -> bool {
        self.0.lock().is_moving
    }

    fn moves(&self) -> u64 {
        self.0.lock().moves
    }

    async fn move_to(&self, executor: Option<Arc<Executor>>) {
        {
            let mut state = self.0.lock();
            (state.executor, state.is_moving) = (executor, true);
        }
        // No waker is needed, because the destination thread polls the connection as soon as it
        // receives it.
        poll_fn(|_| match self.is_moving() {
            true => Poll::Pending,
            false => Poll::Ready(()),
        })
        .await;
    }

    /// Serves a connection until it closes. The connection may move between the calling task and an
    /// executor; while it is on an executor, the calling task waits.
    pub(super) async fn run(self: Arc<Self>, serving: Serving) {
        let mut unfinished = Some(serving);
        while let Some(serving) = unfinished {
            unfinished = match self.inbox() {
                None => self.run_here(serving).await,
                Some(inbox) => Arc::clone(&self).run_on(&inbox, serving).await,
            };
        }
    }

    /// Like `run_here`, but runs the connection on an executor. If the executor stops, the
    /// connection is closed.
    async fn run_on(self: Arc<Self>, inbox: &Inbox, serving: Serving) -> Option<Serving> {
        let (give_back, returned) = oneshot::channel();
        let task = async move { drop(give_back.send(self.run_here(serving).await)) };
        inbox.send(Message::Inspect(Box::new(move |_| {
            tokio::task::spawn_local(task);
        })));
        returned.await.ok().flatten()
    }

    /// Serves a connection on this thread. Returns `None` when the connection ends, or returns the
    /// connection if it must move to another thread.
    async fn run_here(&self, mut serving: Serving) -> Option<Serving> {
        {
            let mut state = self.0.lock();
            state.moves += u64::from(std::mem::take(&mut state.is_moving));
        }
        let has_ended = poll_fn(|context| match serving.as_mut().poll(context) {
            Poll::Ready(()) => Poll::Ready(true),
            Poll::Pending if self.is_moving() => Poll::Ready(false),
            Poll::Pending => Poll::Pending,
        });
        (!has_ended.await).then_some(serving)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn http_connections_are_assigned_to_executors_in_fixed_size_groups() {
        let executors = Executors::new(&[Arc::default(), Arc::default()]);
        let choose = || executors.choose().unwrap();
        let mut held: Vec<_> = std::iter::repeat_with(choose)
            .take(3 * GROUP_SIZE)
            .collect();
        let indexes: Vec<_> = held.iter().map(|one| one.index).collect();
        assert_eq!(indexes, [0, 1, 0].map(|one| [one; GROUP_SIZE]).concat());
        assert_eq!(choose().index, 1);
        held.pop();
        assert_eq!(choose().index, 0, "a closed connection must free its place");
    }
}
