//! Calls that a procedure or a route can await. Needs the feature `app`.
//!
//! A procedure has no state of its own. Each command that it calls commits by itself, unless
//! [`atomic`] joins it with others. The host may run its code again from the start, so it must not
//! depend on global variables.

pub(crate) mod operation;
mod task;
mod transaction;

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::json;

use self::operation::Operation;
#[cfg(not(target_family = "wasm"))]
pub(crate) use self::task::is_running;
pub(crate) use self::task::{Executor, Progress, Slot, Task};
#[cfg(not(target_family = "wasm"))]
pub(crate) use self::transaction::ATOMIC;
pub use self::transaction::{Calls, atomic, consistent};
use crate::app_bindings::exports::vnode::host::app as wit;
use crate::effects::{self, Call};
pub use crate::workflow::{Winner, race};
use crate::{Error, Reply, Result, resp};

/// A lazy call: it runs only when it is awaited or sent.
#[must_use = "a call does nothing until it is awaited or sent"]
#[derive(Debug)]
pub struct Pending<T> {
    state: State,
    pub(crate) decode: fn(&[u8]) -> Result<T>,
}

#[derive(Debug)]
enum State {
    New(Result<wit::Call>),
    Made(Slot),
}

/// Calls any command of this service by name. [`Pending::on`] selects another service.
pub fn call(call: Call) -> Pending<Reply> {
    Pending::command(Ok(call), resp::read)
}

/// Waits without holding a thread. Returns the time afterwards in milliseconds since 1970, since
/// [`now_ms`](crate::context::now_ms) does not advance. Needs host 0.1.3.
pub async fn sleep(time: Duration) -> Result<u64> {
    match Operation::begin("sleep", &json!({"ms": effects::milliseconds(time)}), &[])?.await? {
        Reply::Int(now_ms) => Ok(now_ms.cast_unsigned()),
        _ => Err("the result of a sleep is malformed".into()),
    }
}

/// The number of the attempt, if a workflow [runs](crate::workflow::run!) the procedure, or else 1.
pub async fn attempt() -> Result<u32> {
    match Operation::begin("attempt", &json!({}), &[])?.await? {
        Reply::Int(number) => Ok(u32::try_from(number).unwrap_or(u32::MAX)),
        _ => Err("the number of an attempt is malformed".into()),
    }
}

/// Waits until the procedure's web client has left. Needs host 0.1.3.
pub async fn disconnected() -> Result<()> {
    Operation::begin("disconnected", &json!({}), &[])?
        .await
        .map(drop)
}

impl<T> Pending<T> {
    pub(crate) fn new(call: Result<wit::Call>, decode: fn(&[u8]) -> Result<T>) -> Pending<T> {
        let state = State::New(call);
        Pending { state, decode }
    }

    pub(crate) fn command(call: Result<Call>, decode: fn(&[u8]) -> Result<T>) -> Pending<T> {
        let invocation = |Call { command, args }| wit::Invocation {
            service: None,
            command,
            args,
        };
        Pending::new(call.map(invocation).map(wit::Call::Command), decode)
    }

    /// A call whose reply is JSON in a bulk string.
    pub(crate) fn json(call: Result<Call>) -> Pending<T>
    where
        T: DeserializeOwned,
    {
        Pending::command(call, decode_json)
    }

    /// Addresses the command to another service.
    pub fn on(mut self, service: impl Into<String>) -> Pending<T> {
        if let State::New(Ok(wit::Call::Command(invocation))) = &mut self.state {
            invocation.service = Some(service.into());
        }
        self
    }

    /// Sends the command as a [message](effects::send) when the running command commits. A command
    /// cannot await a call, so this is how it reaches another entity.
    pub fn send(self) -> Result<()> {
        match self.into_parts()? {
            (Some(service), call) => effects::send_to(service, call),
            (None, call) => effects::send(call),
        }
    }

    /// The command as a [`Call`], for a [timer](effects::set_timer) or an HTTP response.
    pub fn into_call(self) -> Result<Call> {
        Ok(self.into_parts()?.1)
    }

    pub(crate) fn into_parts(self) -> Result<(Option<String>, Call)> {
        match self.state {
            State::New(Ok(wit::Call::Command(wit::Invocation {
                service,
                command,
                args,
            }))) => Ok((service, Call { command, args })),
            State::New(Err(error)) => Err(error),
            _ => Err("a message, timer or step needs a command's call that was not awaited".into()),
        }
    }
}

impl<T> Future for Pending<T> {
    type Output = Result<T>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<T>> {
        let slot = match std::mem::replace(
            &mut self.state,
            State::New(Err(Error::err("the call was polled after it had finished"))),
        ) {
            State::New(call) => Slot::request(call?)?,
            State::Made(slot) => slot,
        };
        let Some(result) = slot.take(context.waker()) else {
            self.state = State::Made(slot);
            return Poll::Pending;
        };
        Poll::Ready(decode_result(&result, self.decode))
    }
}

pub(crate) fn decode_json<T: DeserializeOwned>(reply: &[u8]) -> Result<T> {
    crate::json::decode(resp::read(reply)?.as_bytes().unwrap_or_default())
}

/// Decodes the result of a call or a step, which may be an error.
pub(crate) fn decode_result<T>(result: &[u8], decode: fn(&[u8]) -> Result<T>) -> Result<T> {
    match result.starts_with(b"-") {
        true => Err(resp::read_error(result)),
        false => decode(result),
    }
}

/// Awaits two futures at once. Both finish even if one fails. If both fail, returns the error of
/// `a`.
pub async fn join<A, B>(
    a: impl Future<Output = Result<A>>,
    b: impl Future<Output = Result<B>>,
) -> Result<(A, B)> {
    let (mut a, mut b) = ((pin!(a), None), (pin!(b), None));
    poll_fn(
        |context| match advance(&mut a, context) & advance(&mut b, context) {
            true => Poll::Ready(()),
            false => Poll::Pending,
        },
    )
    .await;
    let (a, b) = a.1.zip(b.1).ok_or("a joined future has no result")?;
    Ok((a?, b?))
}

/// Awaits any number of futures at once, and returns their values in order. All finish even if one
/// fails, and the first error in that order is returned.
pub async fn join_all<T, F: Future<Output = Result<T>>>(
    futures: impl IntoIterator<Item = F>,
) -> Result<Vec<T>> {
    let mut all = Vec::from_iter(futures.into_iter().map(|future| (Box::pin(future), None)));
    poll_fn(|context| {
        let unfinished = all
            .iter_mut()
            .map(|one| advance(one, context))
            .filter(|is_done| !is_done);
        match unfinished.count() {
            0 => Poll::Ready(()),
            _ => Poll::Pending,
        }
    })
    .await;
    all.into_iter().filter_map(|(_, result)| result).collect()
}

/// Polls a future unless it has its result. Returns whether it has one now.
fn advance<F: Future + Unpin>(
    (future, result): &mut (F, Option<F::Output>),
    context: &mut Context<'_>,
) -> bool {
    if result.is_none()
        && let Poll::Ready(output) = Pin::new(future).poll(context)
    {
        *result = Some(output);
    }
    result.is_some()
}
