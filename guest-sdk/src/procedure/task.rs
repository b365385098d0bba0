//! Polls a procedure until all its pending futures await host calls.

use std::cell::RefCell;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll, Wake, Waker};

use crate::Result;
use crate::app_bindings::exports::vnode::host::app::Call;

thread_local! {
    /// What the current poll has requested; `None` outside a procedure.
    static ROUND: RefCell<Option<Round>> = const { RefCell::new(None) };
}

const OUTSIDE: &str = "only a procedure or a route can await a call; a workflow uses `step`";

#[derive(Default)]
struct Round {
    calls: Vec<(Call, Slot)>,
    operations: Vec<Slot>,
    last_operation: u32,
}

/// Whether the calling code is part of a procedure.
#[cfg(not(target_family = "wasm"))]
pub(crate) fn is_running() -> bool {
    ROUND.with_borrow(Option::is_some)
}

/// Passes the result of one host call to the future that awaits it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Slot(Rc<RefCell<Arrival>>);

#[derive(Debug, Default)]
struct Arrival {
    result: Option<Vec<u8>>,
    waker: Option<Waker>,
}

impl Slot {
    /// Adds a call to the running round.
    pub(super) fn request(call: Call) -> Result<Slot> {
        ROUND.with_borrow_mut(|round| {
            let round = round.as_mut().ok_or(OUTSIDE)?;
            let slot = Slot::default();
            round.calls.push((call, slot.clone()));
            Ok(slot)
        })
    }

    /// Adds an operation to the running round, and also returns its id.
    pub(super) fn of_operation() -> Result<(u32, Slot)> {
        ROUND.with_borrow_mut(|round| {
            let (round, slot) = (round.as_mut().ok_or(OUTSIDE)?, Slot::default());
            round.last_operation += 1;
            round.operations.push(slot.clone());
            Ok((round.last_operation, slot))
        })
    }

    /// Takes the result, or else arranges for `waker` to be woken when it arrives.
    pub(crate) fn take(&self, waker: &Waker) -> Option<Vec<u8>> {
        let mut arrival = self.0.borrow_mut();
        arrival.waker = Some(waker.clone());
        arrival.result.take()
    }

    /// Stores the result, and wakes the future that waits for it.
    pub(crate) fn fill(&self, result: Vec<u8>) {
        let mut arrival = self.0.borrow_mut();
        arrival.result = Some(result);
        arrival.waker.take().into_iter().for_each(Waker::wake);
    }
}

/// A procedure that has not finished.
pub(crate) struct Task<'a, T> {
    executor: Executor<'a, T>,
    /// The open operations and calls, in the host's order.
    awaited: Vec<Slot>,
    last_operation: u32,
}

/// Runs one future.
pub(crate) struct Executor<'a, T> {
    future: Pin<Box<dyn Future<Output = T> + 'a>>,
    is_woken: Arc<Flag>,
}

/// The outcome of one round: the host calls to make, or the procedure's result.
pub(crate) enum Progress<T> {
    Waiting(Vec<Call>),
    Finished(T),
}

struct Flag(AtomicBool);

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Relaxed);
    }
}

impl<'a, T> Executor<'a, T> {
    pub(crate) fn new(future: impl Future<Output = T> + 'a) -> Executor<'a, T> {
        Executor {
            future: Box::pin(future),
            is_woken: Arc::new(Flag(AtomicBool::new(true))),
        }
    }

    /// Polls the future until it is ready, or no longer wakes itself.
    pub(crate) fn run(&mut self) -> Poll<T> {
        let (waker, mut output) = (Waker::from(Arc::clone(&self.is_woken)), Poll::Pending);
        self.is_woken.0.store(true, Relaxed);
        while output.is_pending() && self.is_woken.0.swap(false, Relaxed) {
            output = self.future.as_mut().poll(&mut Context::from_waker(&waker));
        }
        output
    }
}

impl<'a, T> Task<'a, T> {
    pub(crate) fn new(future: impl Future<Output = T> + 'a) -> Task<'a, T> {
        Task {
            executor: Executor::new(future),
            awaited: Vec::new(),
            last_operation: 0,
        }
    }

    /// Runs one round. Fails if the future is pending without a host call, since nothing would
    /// wake it.
    pub(crate) fn poll(&mut self) -> Result<Progress<T>> {
        ROUND.set(Some(Round {
            last_operation: self.last_operation,
            ..Round::default()
        }));
        let output = self.executor.run();
        let round = ROUND.take().unwrap_or_default();
        let mut calls = Vec::with_capacity(round.calls.len());
        self.last_operation = round.last_operation;
        self.awaited.extend(round.operations);
        for (call, slot) in round.calls {
            calls.push(call);
            self.awaited.push(slot);
        }
        match output {
            Poll::Ready(output) => Ok(Progress::Finished(output)),
            Poll::Pending if self.awaited.is_empty() => {
                Err("a procedure can await only the SDK's calls".into())
            }
            Poll::Pending => Ok(Progress::Waiting(calls)),
        }
    }

    /// Hands over a result for everything that is open. An empty one leaves it open.
    pub(crate) fn deliver(&mut self, results: Vec<Vec<u8>>) {
        let mut results = results.into_iter();
        self.awaited.retain(|slot| {
            let result = results.next().filter(|result| !result.is_empty());
            result.map(|result| slot.fill(result)).is_none()
        });
    }
}
