//! The guest's side of the WIT interface `operations`. A component imports that only if its code
//! reaches this module.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use serde_json::{Value, json};

use super::{Slot, decode_result};
#[cfg(target_family = "wasm")]
use crate::bindings::vnode::host::operations as host;
#[cfg(not(target_family = "wasm"))]
use crate::testing::operations as host;
use crate::{Reply, Result, resp};

/// The id of an operation or a body. Dropping it aborts that.
#[derive(Debug)]
pub(crate) struct Handle(pub(crate) u32);

/// An operation that has begun.
#[derive(Debug)]
pub(crate) struct Operation {
    pub(crate) id: u32,
    slot: Slot,
    /// `None` once it has ended.
    handle: Option<Handle>,
}

impl Handle {
    /// Gives up the id without aborting anything.
    pub(crate) fn release(self) -> u32 {
        std::mem::ManuallyDrop::new(self).0
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        // This fails only after the procedure's end, which has aborted everything.
        drop(Operation::begin("abort", &json!({"id": self.0}), &[]).map(Operation::detach));
    }
}

impl Operation {
    pub(crate) fn begin(name: &str, options: &Value, data: &[u8]) -> Result<Operation> {
        let (id, slot) = Slot::of_operation()?;
        host::begin(id, name, &options.to_string(), data);
        Ok(Operation {
            id,
            slot,
            handle: Some(Handle(id)),
        })
    }

    /// Lets the operation run without awaiting it.
    pub(crate) fn detach(self) {
        self.handle.map(Handle::release);
    }
}

impl Future for Operation {
    type Output = Result<Reply>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<Reply>> {
        let result = ready!(
            self.slot
                .take(context.waker())
                .map_or(Poll::Pending, Poll::Ready)
        );
        self.handle.take().map(Handle::release);
        Poll::Ready(decode_result(&result, resp::read))
    }
}

/// Makes the host stream the requests of a route's handler.
#[cfg(target_family = "wasm")]
pub(crate) fn declare_upload(procedure: &str, bytes_max: u64) {
    host::declare(procedure, &json!({"upload": bytes_max}).to_string());
}
