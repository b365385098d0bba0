//! What differs for a command that a script has called, and the rules for keys that the host has
//! not seen among a command's arguments.

use std::cell::RefCell;

use guest_sdk::effects::Call;
use guest_sdk::prelude::*;
use guest_sdk::server;

use crate::table;

thread_local! {
    /// The first key of the running script, if one is running.
    static SCRIPT_KEY: RefCell<Option<Vec<u8>>> = const { RefCell::new(None) };
}

/// Calls `run`, which runs the commands of the script that `command` has started.
pub(crate) fn within_script<T>(command: &Command, run: impl FnOnce() -> T) -> T {
    SCRIPT_KEY.set(Some(owner(command)));
    let result = run();
    SCRIPT_KEY.set(None);
    result
}

pub(crate) fn is_in_script() -> bool {
    SCRIPT_KEY.with_borrow(Option::is_some)
}

/// The key by which the host has routed the client's command.
fn owner(command: &Command) -> Vec<u8> {
    let own = || table::keys(command).next().unwrap_or_default().to_vec();
    SCRIPT_KEY.with_borrow(Clone::clone).unwrap_or_else(own)
}

/// A timer's call of an internal command. Its key must be that of the client's command.
pub(crate) fn timer_call(command: &Command, name: &str) -> Call {
    Call::new(name).arg(owner(command))
}

/// Refuses `feature` in a sharded service.
pub(crate) fn require_single(feature: &str) -> Result<()> {
    match server::is_single()? {
        true => Ok(()),
        false => Err(format!(
            "{feature} needs all keys in one place, but this service is sharded; deploy a new \
             one with placement = \"single\""
        )
        .into()),
    }
}

/// Checks keys that come from a script or a pattern, as the host checks those of a client.
pub(crate) struct KeyGuard {
    /// The start of every private row's key.
    private: Vec<u8>,
    /// In a sharded service, the private prefix of the only tag that the command may access.
    tag: Option<Vec<u8>>,
}

impl KeyGuard {
    pub(crate) fn new(command: &Command) -> Result<Self> {
        let own = store::private_prefix(owner(command))?;
        let private =
            own.split_last_chunk::<8>().map_or(&[][..], |(marker, _hash)| marker).to_vec();
        Ok(Self {
            private,
            tag: (!server::is_single()?).then_some(own),
        })
    }

    pub(crate) fn check(&self, key: &[u8]) -> Result<()> {
        if key.starts_with(&self.private) {
            return Err("the key is reserved for a guest's private row".into());
        }
        match &self.tag {
            Some(tag) if store::private_prefix(key).ok().as_ref() != Some(tag) => Err(Error::new(
                "CROSSSLOT",
                "the service is sharded, so every key needs the {tag} of the command's first key; \
                 or deploy a new service with placement = \"single\"",
            )),
            _ => Ok(()),
        }
    }
}
