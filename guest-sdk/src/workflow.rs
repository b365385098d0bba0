//! Durable workflows: functions that survive restarts, and may run for months. Needs the feature
//! `app`.
//!
//! The host stores the result of each [`Step`], and may replay the function from its start at any
//! time. Everything that has an effect or can vary must therefore be a step.
//!
//! ```
//! use std::time::Duration;
//! use guest_sdk::app::prelude::*;
//! use guest_sdk::testing::TestVnode;
//!
//! workflows! {
//!     const WORKFLOWS;
//!
//!     /// Wait a day for an approval
//!     #[workflow]
//!     async fn request(id: String) -> Result<String> {
//!         let day = Duration::from_secs(86_400);
//!         match workflow::event::<String>("approved").timeout(day).await {
//!             Ok(name) => Ok(format!("{name} has approved {id}")),
//!             Err(error) if error.code() == "DEADLINE" => Ok("nobody answered".into()),
//!             Err(error) => Err(error),
//!         }
//!     }
//! }
//!
//! app! {
//!     pub struct Approvals as "approvals" = App::new().workflows(&[WORKFLOWS]);
//! }
//!
//! let mut approvals = TestVnode::<Approvals>::new();
//! approvals.run(request("trip"))?;
//! approvals.run(workflow::signal("trip", "approved", &"Ada".to_owned()))?;
//! let status = approvals.run(workflow::status::<String>("trip"))?;
//! assert_eq!(status.result.as_deref(), Some("Ada has approved trip"));
//! # Ok::<(), Error>(())
//! ```

#[doc(hidden)]
pub mod procedure;
pub(crate) mod run;
mod step;

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

#[doc(hidden)]
pub use self::run::encode_result;
pub use self::step::{Retry, Step};
use crate::app::values::{Argument, decode_argument, decode_reply};
use crate::app_bindings::exports::vnode::host::workflows as wit;
use crate::effects::{Call, Http, milliseconds};
use crate::procedure::Pending;
#[doc(inline)]
pub use crate::run_procedure as run;
use crate::web::Response;
use crate::{Reply, Result, resp};

/// The command of the step with which a workflow continues as new.
pub(crate) const CONTINUE: &str = "WORKFLOW.CONTINUE";

/// Runs a command, or starts another workflow. In a strong service it applies exactly once, and a
/// step that fails has not been applied.
pub fn step<T>(name: &str, call: Pending<T>) -> Step<T> {
    let decode = call.decode;
    let invocation = |(service, Call { command, args })| wit::Invocation {
        service,
        command,
        args,
    };
    let action = call.into_parts().map(invocation).map(wit::Action::Call);
    Step::new(name, action, decode)
}

/// Sends a request at least once, always with the same `Idempotency-Key`. A network error and the
/// statuses 408, 429 and 5xx are retried, and finally fail the step with `HTTPFAILED`. The response
/// has headers only with [`Http::response_headers`].
pub fn http(name: &str, request: Http) -> Step<Response> {
    let action = wit::Action::Http(wit::HttpRequest {
        method: request.method,
        url: request.url,
        headers: request.headers,
        body: request.body,
    });
    Step::new(name, Ok(action), |result| {
        match resp::read(result)?.items() {
            [Reply::Int(status), Reply::Bulk(body), rest @ ..] => {
                let mut response =
                    Response::empty().with_status(u16::try_from(*status).unwrap_or(0));
                response.0.body = body.to_vec();
                if let [Reply::Bulk(headers)] = rest {
                    response.0.headers = crate::json::decode(headers)?;
                }
                Ok(response)
            }
            _ => Err("the result of a request is malformed".into()),
        }
    })
}

/// Waits on a durable timer.
pub fn sleep(name: &str, time: Duration) -> Step<()> {
    Step::new(name, Ok(wit::Action::Sleep(milliseconds(time))), |_| Ok(()))
}

/// Takes the oldest event of this name that [`signal`] has sent, or waits for one.
pub fn event<T: DeserializeOwned>(name: &str) -> Step<T> {
    Step::new(name, Ok(wit::Action::Event(name.into())), |result| {
        decode_argument("payload", resp::read(result)?.as_bytes())
    })
}

/// Guards steps that a new version adds before existing ones. It is false for the workflows that
/// had already passed this place, and true for all others.
pub fn patched(name: &str) -> Step<bool> {
    Step::new(name, Ok(wit::Action::Patch), decode_reply)
}

/// Starts the workflow again with other arguments and no steps, in one commit. It keeps its id and
/// its unread events, so a loop can run for ever. `next` is the call that starts this workflow,
/// with the same id.
///
/// The step ends only if it fails, as it does with `CANCELLED` once the workflow is cancelled.
pub fn continue_as_new<T>(next: Pending<bool>) -> Step<T> {
    let invocation = |(service, Call { command, args })| wit::Invocation {
        service,
        command: CONTINUE.into(),
        args: std::iter::once(command.into_bytes()).chain(args).collect(),
    };
    let action = next.into_parts().map(invocation).map(wit::Action::Call);
    Step::new("continue", action, |_| {
        Err("the host has not continued the workflow".into())
    })
    // A host that does not support this step refuses it, so retry until the host is upgraded.
    .retry(Retry::attempts(u32::MAX))
}

/// The winner of a [`race`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Winner<A, B> {
    /// The first future has finished first.
    First(A),
    /// The second future has finished first.
    Second(B),
}

/// Awaits whichever future finishes first, and drops the other. A dropped step takes no event and
/// makes no further attempt, but one that has begun may still be applied.
pub async fn race<A, B>(
    a: impl Future<Output = Result<A>>,
    b: impl Future<Output = Result<B>>,
) -> Result<Winner<A, B>> {
    let (mut a, mut b) = (pin!(a), pin!(b));
    poll_fn(|context| match a.as_mut().poll(context) {
        Poll::Ready(result) => Poll::Ready(result.map(Winner::First)),
        Poll::Pending => b.as_mut().poll(context).map_ok(Winner::Second),
    })
    .await
}

/// Sends an event to a workflow, where it is queued until awaited. The result is false if the
/// workflow has finished.
pub fn signal<T: Serialize + DeserializeOwned>(
    id: &str,
    event: &str,
    payload: &T,
) -> Pending<bool> {
    let call = |payload| Call::new("WORKFLOW.SIGNAL").arg(id).arg(event).arg(payload);
    Pending::command(Argument::<T>::encode(payload).map(call), decode_reply)
}

/// Fails the steps that a workflow waits for with `CANCELLED`, so that it can compensate. The
/// result is false if the workflow has finished.
pub fn cancel(id: &str) -> Pending<bool> {
    Pending::command(Ok(Call::new("WORKFLOW.CANCEL").arg(id)), decode_reply)
}

/// Reads the state of a workflow, and its result of type `T`. A live query may call this.
pub fn status<T: DeserializeOwned>(id: &str) -> Pending<Status<T>> {
    Pending::command(Ok(Call::new("WORKFLOW.STATUS").arg(id)), decode_reply)
}

/// The answer of [`status`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, schemars::JsonSchema)]
#[schemars(rename = "WorkflowStatusOf{T}")]
pub struct Status<T> {
    /// The workflow's name, in upper case.
    pub workflow: String,
    /// Its state.
    pub state: State,
    /// What it has returned, once it has completed.
    pub result: Option<T>,
    /// Why it is stuck, or the code and the message of the error that it has returned.
    pub error: Option<String>,
}

/// The state of a workflow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "WorkflowState")]
pub enum State {
    /// It waits for a step.
    Running,
    /// Its code has trapped, or does not match its log. A fixed version continues it.
    Stuck,
    /// It has returned a value.
    Completed,
    /// It has returned an error.
    Failed,
    /// It has returned the error `CANCELLED`.
    Cancelled,
}
