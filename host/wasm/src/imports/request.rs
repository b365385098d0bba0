//! The host's implementation of the WIT interfaces `request` and `caller`.

use vnode_protocol::app::end_user::{EndUser, own_issuer};

use super::Scratch;
use super::contract::caller;
use crate::optional_exports::request::{Host, User};
use crate::state::VnodeState;
use crate::usage::{self, Usage};
use crate::wasi::WasiState;

fn end_user(caller: Option<&str>, service: &str) -> Option<User> {
    usage::note(Usage::PERSONAL);
    let user = EndUser::decode(caller?)?;
    Some(User {
        subject: user.subject.to_owned(),
        issuer: user.issuer.to_owned(),
        is_own: user.issuer == own_issuer(service),
        claims: user.claims.to_owned(),
    })
}

fn cluster_user(caller: Option<&str>) -> Option<String> {
    usage::note(Usage::PERSONAL);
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
