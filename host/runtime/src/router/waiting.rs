//! Runs a blocking command, such as `BLPOP`, which waits until a key with the same tag changes.
//!
//! The command waits on the node that the client is connected to. The vnode only records that it
//! must send a notification on the tag's next change. So a failover or a resize does not have to
//! move waiting commands, and no data is consumed for a client that has disconnected.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};
use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::origin::{Annotated, Trigger};
use vnode::request::Consistency;
use vnode_protocol::resp::catalog::GuestCommand;
use vnode_protocol::resp::session::Unblock;
use vnode_replica::Watcher;
use vnode_ring::strong::encode;

use super::{reply, retry};
use crate::Runtime;
use crate::pubsub::Identity;

/// The interval at which a blocked command is rerun even without a change notification, because
/// notifications can be lost.
const RECHECK_EVERY: Duration = Duration::from_secs(5);
const CHECK_CLIENT_EVERY: Duration = Duration::from_millis(500);
/// The pause before retrying an error that a failover may have caused.
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// Why a command must stop waiting before its timeout.
pub(crate) enum Interrupt {
    /// The client has disconnected.
    Left,
    Unblocked(Unblock),
}

/// Calls `run` repeatedly until the command no longer blocks or its timeout expires. Between calls,
/// it waits for a wake-up, a view change or a periodic recheck. `hashes` are the hashes of the
/// command's tags.
pub(super) async fn until_final<F: Future<Output = Vec<u8>>>(
    runtime: &Runtime,
    (target, consistency): (GuestCommand, Consistency),
    (hashes, mut words): (BTreeSet<u64>, CommandArgs),
    run: impl Fn(CommandArgs) -> F,
    interrupt: impl Fn() -> Option<Interrupt>,
) -> Vec<u8> {
    let begun = Instant::now();
    let enlist = |words: &CommandArgs| {
        let trigger = Trigger::Waiter(Watcher::of(runtime.view().me()));
        let as_waiter = trigger.words(runtime.cluster.feature_level(), None, words.args());
        let identity = identity(target, words, consistency);
        (
            as_waiter.sent_by(words.caller()),
            runtime.pubsub.watch_tags(identity, hashes.clone()),
        )
    };
    // Subscribe before the first run, so that no later change is missed.
    let (mut as_waiter, mut waiter) = enlist(&words);
    let mut views = runtime.router.views();
    let mut timeout = None;
    while !runtime.router.is_draining() {
        let reply = run(as_waiter.clone()).await;
        let pause = match Annotated::decode(&reply) {
            // Only the first run may change the arguments, so a guest cannot cause a busy loop.
            Some(Annotated::Waits(ms, Some(args))) if timeout.is_none() => {
                let renewed = std::iter::once(words.get(0)).chain(args.iter().map(Vec::as_slice));
                words = CommandArgs::copy(renewed).sent_by(words.caller());
                (as_waiter, waiter) = enlist(&words);
                timeout = Some(Duration::from_millis(ms));
                continue;
            }
            Some(Annotated::Waits(ms, _)) => {
                timeout = Some(Duration::from_millis(ms));
                RECHECK_EVERY
            }
            _ if timeout.is_some() && retry::is_retried(&reply) => RETRY_AFTER,
            _ => return reply,
        };
        // Of several identical blocked commands, only the first is rerun periodically, on behalf of
        // all of them.
        let checks = waiter.block() || pause == RETRY_AFTER;
        let limited = timeout.filter(|timeout| !timeout.is_zero());
        let deadline = limited.and_then(|timeout| begun.checked_add(timeout));
        let mut recheck = pin!(sleep(pause));
        let is_last = loop {
            let is_last = tokio::select! {
                biased;
                () = sleep_until(deadline.unwrap_or(begun)), if deadline.is_some() => Some(true),
                () = waiter.woken() => Some(false),
                // Rerun the command after a view change: the tag may have moved to a vnode where
                // this waiter is not registered.
                Ok(()) = views.changed(), if checks => Some(false),
                () = &mut recheck, if checks => Some(false),
                () = sleep(CHECK_CLIENT_EVERY) => None,
            };
            // Before each rerun, check that the client is still connected. Otherwise the command
            // could consume data that no client would receive.
            match interrupt() {
                None => {}
                Some(Interrupt::Left) => {
                    return reply::encode(&Failure::Usage("the connection is being closed".into()));
                }
                Some(Interrupt::Unblocked(Unblock::Timeout)) => break true,
                Some(Interrupt::Unblocked(Unblock::Error)) => {
                    let (code, message) = (
                        "UNBLOCKED".into(),
                        "client unblocked via CLIENT UNBLOCK".into(),
                    );
                    return reply::encode(&Failure::Refused { code, message });
                }
            }
            if let Some(is_last) = is_last {
                break is_last;
            }
        };
        if is_last {
            return run(words).await;
        }
    }
    reply::encode(&Failure::Draining)
}

/// Encodes everything that a blocking command's result depends on, apart from the data.
fn identity(target: GuestCommand, words: &CommandArgs, wanted: Consistency) -> Identity {
    let caller = words.caller().map(|name| name.as_bytes());
    let args = Vec::from_iter(words.args());
    let quorums = [
        wanted.r,
        wanted.w,
        wanted.pr,
        wanted.pw,
        wanted.dw,
        wanted.node_confirms,
    ];
    encode(&(target.service, target.command, caller, args, quorums)).into()
}
