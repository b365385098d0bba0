//! RPCs between nodes on the control link. The server dispatches them to their handlers.

mod call;
mod encoding;
mod legacy;
pub mod messages;
pub mod observe;
pub(crate) mod payloads;

pub(crate) use self::call::call_all;
#[doc(hidden)]
pub use self::call::{Call, CallError, PATIENT, QUICK, call, call_until, if_supported};
pub use self::encoding::{from_bytes, to_bytes};
pub use self::legacy::{Rpc, call_optional, call_optional_within, query, request};
