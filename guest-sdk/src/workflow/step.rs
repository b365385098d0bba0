//! The future of one step, and its options.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use super::run;
use crate::Result;
use crate::app_bindings::exports::vnode::host::workflows as wit;
use crate::effects::milliseconds;
use crate::procedure::{Slot, decode_result};

/// A call, request, sleep or event whose result the host logs. It begins when it is awaited.
///
/// A replay finds the logged result by name, so do not rename a step while workflows use it.
/// A loop may use a name again.
#[must_use = "a step does nothing until it is awaited"]
#[derive(Debug)]
pub struct Step<T> {
    /// `None` once the step has begun.
    new: Option<Result<wit::Step>>,
    /// The number and the slot of a step that has begun and not finished.
    awaited: Option<(u32, Slot)>,
    decode: fn(&[u8]) -> Result<T>,
}

/// When a call or a request is tried again. The delay doubles after each attempt.
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct Retry(wit::Retry);

impl Retry {
    /// This many attempts in all, with delays from 100 ms to one minute.
    pub const fn attempts(attempts: u32) -> Retry {
        Retry(wit::Retry {
            attempts,
            first_delay_ms: 100,
            max_delay_ms: 60_000,
        })
    }

    /// Sets the delay after the first attempt, and the longest one.
    pub fn delays(self, first: Duration, max: Duration) -> Retry {
        Retry(wit::Retry {
            first_delay_ms: milliseconds(first),
            max_delay_ms: milliseconds(max),
            ..self.0
        })
    }
}

impl<T> Step<T> {
    pub(super) fn new(
        name: &str,
        action: Result<wit::Action>,
        decode: fn(&[u8]) -> Result<T>,
    ) -> Step<T> {
        let step = |action| wit::Step {
            name: name.into(),
            action,
            retry: None,
            timeout_ms: None,
            shielded: false,
        };
        Step {
            new: Some(action.map(step)),
            awaited: None,
            decode,
        }
    }

    /// Replaces the default, which is one attempt for a command and 12 for a request.
    pub fn retry(self, retry: Retry) -> Step<T> {
        self.with(|step| step.retry = Some(retry.0))
    }

    /// Fails the step with `DEADLINE` after this time. An attempt that has begun is awaited.
    pub fn timeout(self, time: Duration) -> Step<T> {
        self.with(|step| step.timeout_ms = Some(milliseconds(time)))
    }

    /// Keeps cancellation from failing this step. Use it for compensation, which a workflow may be
    /// in the middle of when it is cancelled.
    pub fn shielded(self) -> Step<T> {
        self.with(|step| step.shielded = true)
    }

    fn with(mut self, change: impl FnOnce(&mut wit::Step)) -> Step<T> {
        if let Some(Ok(step)) = &mut self.new {
            change(step);
        }
        self
    }
}

impl<T> Future for Step<T> {
    type Output = Result<T>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<T>> {
        if let Some(step) = self.new.take() {
            self.awaited = Some(run::begin(step?)?);
        }
        let (_, slot) = self
            .awaited
            .as_ref()
            .ok_or("the step was polled after it had finished")?;
        let Some(result) = slot.take(context.waker()) else {
            return Poll::Pending;
        };
        self.awaited = None;
        Poll::Ready(decode_result(&result, self.decode))
    }
}

impl<T> Drop for Step<T> {
    fn drop(&mut self) {
        if let Some((number, _)) = self.awaited {
            run::abandon(number);
        }
    }
}
