//! The host's implementation of the WIT interfaces `request` and `caller`.

use std::cell::Cell;

use vnode_protocol::app::end_user::{EndUser, own_issuer};

use super::Scratch;
use super::contract::caller;
use crate::optional_exports::request::{Host, User};
use crate::state::VnodeState;
use crate::wasi::WasiState;

thread_local! {
    /// Whether a guest on this thread has asked who its caller is. It belongs to the thread so that
    /// it covers both versions of a guarded rollout, and a guest that traps afterwards.
    static HAS_ASKED: Cell<bool> = const { Cell::new(false) };
}

/// Calls `run`, and also returns whether a guest has asked for its caller meanwhile.
pub fn watch_identity<T>(run: impl FnOnce() -> T) -> (T, bool) {
    HAS_ASKED.set(false);
    (run(), HAS_ASKED.get())
}

fn end_user(caller: Option<&str>, service: &str) -> Option<User> {
    HAS_ASKED.set(true);
    let user = EndUser::decode(caller?)?;
    Some(User {
        subject: user.subject.to_owned(),
        issuer: user.issuer.to_owned(),
        is_own: user.issuer == own_issuer(service),
        claims: user.claims.to_owned(),
    })
}

fn cluster_user(caller: Option<&str>) -> Option<String> {
    HAS_ASKED.set(true);
    let name = caller.filter(|caller| EndUser::decode(caller).is_none());
    name.map(str::to_owned)
}

impl caller::Host for VnodeState {
    fn name(&mut self) -> wasmtime::Result<Option<String>> {
        Ok(cluster_user(self.caller.as_deref()))
    }
}

impl Host for VnodeState {
    fn signed_in_user(&mut self) -> Option<User> {
        end_user(self.caller.as_deref(), &self.guest().descriptor().name)
    }

    fn now_ms(&mut self) -> u64 {
        WasiState::now_ms(self)
    }

    fn random(&mut self) -> u64 {
        WasiState::random(self)
    }
}

impl caller::Host for Scratch {
    fn name(&mut self) -> wasmtime::Result<Option<String>> {
        Ok(cluster_user(self.caller()))
    }
}

impl Host for Scratch {
    fn signed_in_user(&mut self) -> Option<User> {
        end_user(self.caller(), &self.procedures.as_ref()?.service)
    }

    fn now_ms(&mut self) -> u64 {
        WasiState::now_ms(self)
    }

    fn random(&mut self) -> u64 {
        WasiState::random(self)
    }
}
