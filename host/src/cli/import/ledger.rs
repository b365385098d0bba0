//! The two bookkeeping keys that a running import stores in the target service: a list of
//! unfinished keys, and a lease.
//!
//! Writing a collection takes several commands. The collection's key stays on the list until it is
//! complete, so if the import is killed, the next import can remove the partial data. The lease
//! prevents concurrent imports, which would remove each other's unfinished keys.
//!
//! A collection that replaces an existing key is written under a temporary staging name, and
//! renamed once complete.

use std::time::{Duration, Instant};

use redis::Value;

use super::plan::Limits;
use super::rerun::{RUN_AGAIN, check_interrupt};
use super::target::Target;
use super::wire;
use crate::cli::interrupt::Interrupt;
use crate::cli::report::Failure;
use crate::text::warn;

const UNFINISHED: &[u8] = b"vnode-import:unfinished";
const LEASE: &[u8] = b"vnode-import:lease";
const STAGING_SUFFIX: &[u8] = b":vnode-import:new";
/// Suffix for temporary names of the form `{key}`, where the braces preserve the key's hash tag. It
/// differs from `STAGING_SUFFIX`, so that `foo` and `{foo}` get different temporary names.
const WRAPPED_SUFFIX: &[u8] = b":vnode-import:wrapped";
const LEASE_MS: u64 = 10_000;
const RENEW_AFTER: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(200);

pub(super) fn is_reserved(key: &[u8]) -> bool {
    key == UNFINISHED
        || key == LEASE
        || key.ends_with(STAGING_SUFFIX)
        || key.ends_with(WRAPPED_SUFFIX)
}

/// Returns the temporary name under which `key` is written before it is renamed. The name has the
/// same hash tag as `key` whenever possible.
pub(super) fn staging_name(key: &[u8]) -> Vec<u8> {
    match key.contains(&b'}') {
        true => [key, STAGING_SUFFIX].concat(),
        false => [b"{", key, b"}", WRAPPED_SUFFIX].concat(),
    }
}

/// This import's lease and list of unfinished keys.
pub(super) struct Ledger {
    renewed: Instant,
}

impl Ledger {
    /// Acquires the lease that allows only one import at a time. Waits for an abandoned lease to
    /// expire, and fails if another import keeps renewing the lease.
    pub(super) fn open(target: &mut Target, interrupt: &Interrupt) -> Result<Self, Failure> {
        let mut remaining_before = None;
        loop {
            let renewed = Instant::now();
            if try_acquire(target)? {
                return Ok(Self { renewed });
            }
            let remaining = match target.must(target.repeatable("PTTL", LEASE))? {
                Value::Int(remaining) => remaining,
                _ => -1,
            };
            if remaining == -1 || remaining_before.is_some_and(|before| remaining > before) {
                return Err(
                    Failure::refused("another import into this service is running").next(
                        "wait for the other import to finish; its lease is stored in the key \
                             vnode-import:lease",
                    ),
                );
            }
            if remaining_before.replace(remaining).is_none() {
                warn(
                    "another import is running or was interrupted; waiting to see whether its \
                      lease expires",
                );
            }
            check_interrupt(interrupt)?;
            std::thread::sleep(POLL);
        }
    }

    /// Renews the import's lease if the renewal interval has passed. Call it before every write.
    pub(super) fn renew(&mut self, target: &mut Target) -> Result<(), Failure> {
        if self.renewed.elapsed() < RENEW_AFTER {
            return Ok(());
        }
        let renewed = Instant::now();
        if !try_acquire(target)? {
            let next = format!("after the other import has finished, {RUN_AGAIN}");
            return Err(Failure::refused("another import has taken over the service").next(next));
        }
        target.must(lease(target))?;
        self.renewed = renewed;
        Ok(())
    }

    /// Returns the keys that are recorded as partly copied. One command reads the whole list,
    /// because the list holds only the keys of one copy batch.
    pub(super) fn unfinished(&self, target: &mut Target) -> Result<Vec<Vec<u8>>, Failure> {
        let command = target
            .repeatable("LRANGE", UNFINISHED)
            .arg(0)
            .arg(-1)
            .take();
        Ok(wire::strings(target.must(command)?).unwrap_or_default())
    }

    pub(super) fn record(
        &self,
        target: &mut Target,
        limits: &Limits,
        keys: &[Vec<u8>],
    ) -> Result<(), Failure> {
        let push = |chunk| target.once("RPUSH", UNFINISHED).arg(chunk).take();
        let commands: Vec<_> = limits.chunks(keys, 1).into_iter().map(push).collect();
        target.must_all(&commands).map(drop)
    }

    /// Deletes the partly copied `keys`, and then clears the list of unfinished keys.
    pub(super) fn settle(&mut self, target: &mut Target, keys: &[Vec<u8>]) -> Result<(), Failure> {
        self.renew(target)?;
        let commands: Vec<_> = keys.iter().map(|key| target.once("DEL", key)).collect();
        target.must_all(&commands)?;
        let clear = target.once("DEL", UNFINISHED);
        target.must(clear).map(drop)
    }

    pub(super) fn close(mut self, target: &mut Target) -> Result<(), Failure> {
        self.renew(target)?;
        let release = target.once("DEL", LEASE);
        target.must(release).map(drop)
    }
}

fn lease(target: &Target) -> redis::Cmd {
    let mut command = target.repeatable("SET", LEASE);
    command.arg(&target.run_id).arg("PX").arg(LEASE_MS).take()
}

/// Takes the lease if it is free. Returns whether this import holds it.
fn try_acquire(target: &mut Target) -> Result<bool, Failure> {
    target.must(lease(target).arg("NX").take())?;
    let holder = target.must(target.repeatable("GET", LEASE))?;
    Ok(holder == Value::BulkString(target.run_id.clone().into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn temporary_import_key_names_are_unique_reserved_and_keep_the_hash_tag() {
        let keys = ["foo", "{foo}", "{foo}:1", "a{b"].map(str::as_bytes);
        let names = keys.map(staging_name);
        assert_eq!(
            std::collections::BTreeSet::from_iter(&names).len(),
            keys.len()
        );
        for (key, name) in keys.into_iter().zip(&names) {
            assert!(is_reserved(name) && !is_reserved(key));
            assert_eq!(vnode_ring::hash::slot(name), vnode_ring::hash::slot(key));
        }
    }
}
