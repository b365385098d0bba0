//! The operations and calls that a concurrent procedure has begun, and that have not ended.

use std::collections::BTreeMap;
use std::task::{Context, Poll};

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::sync::Semaphore;
use vnode::procedure::Round;
use vnode_operations::Operations;
use vnode_procedure::{Begin, CALLS_AT_ONCE, Entry, Limit};

use super::calls::Calls;
use super::timed::Timed;

pub(super) struct Pending<'a> {
    pub(super) operations: Operations<'a>,
    running: FuturesUnordered<BoxFuture<'a, (u64, Vec<u8>)>>,
    calls: &'a Calls<'a>,
    /// Limits the calls that are in flight.
    slots: &'a Semaphore,
}

impl<'a> Pending<'a> {
    pub(super) fn new(
        operations: Operations<'a>,
        calls: &'a Calls<'a>,
        slots: &'a Semaphore,
    ) -> Self {
        Pending {
            operations,
            running: FuturesUnordered::new(),
            calls,
            slots,
        }
    }

    pub(super) fn begin_calls(&mut self, round: &Round, begin: Begin) {
        if begin.releases {
            self.calls.release_entities();
        }
        for (number, call) in (begin.first_call..).zip(round.calls.iter().cloned()) {
            let (calls, slots) = (self.calls, self.slots);
            self.running.push(Box::pin(async move {
                let _slot = slots.acquire().await;
                (number, calls.run(&[call]).await.pop().unwrap_or_default())
            }));
        }
    }

    /// The results of the entries that have ended. Waits for one if `waits` is set.
    pub(super) fn poll_ended(
        &mut self,
        context: &mut Context<'_>,
        waits: bool,
    ) -> Poll<BTreeMap<Entry, Vec<u8>>> {
        let mut ended = BTreeMap::new();
        while let Poll::Ready((id, result)) = self.operations.poll_ended(context) {
            if let Some(query) = self.calls.query() {
                query.note_failure(&result);
            }
            ended.insert(Entry::Operation(id), result);
        }
        for _ in 0..CALLS_AT_ONCE {
            let Poll::Ready(Some((number, result))) = self.running.poll_next_unpin(context) else {
                break;
            };
            ended.insert(Entry::Call(number), result);
        }
        match waits && ended.is_empty() {
            true => Poll::Pending,
            false => Poll::Ready(ended),
        }
    }

    /// Applies the service's current policy and the engine's time limits.
    pub(super) fn ring(&mut self, timed: &mut Timed<'_>) -> Result<(), Limit> {
        self.operations.enforce_policy();
        let alarm = timed.ring(self.operations.is_client_gone())?;
        if alarm.releases {
            self.calls.release_entities();
        }
        if let Some(why) = timed.reason_to_stop().filter(|_| alarm.shuts_down) {
            self.operations.shut_down(why);
        }
        Ok(())
    }
}
