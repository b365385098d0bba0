//! Decides what a vnode does with the request at the head of its mailbox. No I/O.

use vnode_protocol::descriptor::{CommandKind, CommandSpec};

use crate::op::{Op, Serial};
use crate::request::{Request, Work};
use crate::runner::{GuestRunner, Readiness};
use crate::trial::Trial;

/// The vnode state that determines how its next request is served.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Status {
    /// Whether the vnode runs within the limits of an executor thread, which must neither start a
    /// guest nor take a request that is known to need the disk.
    pub(crate) is_inline: bool,
    pub(crate) guest: Readiness,
    /// Whether commands also run on a second guest version for comparison, in a rollout or a shadow
    /// run.
    pub(crate) is_compared: bool,
    /// Whether only strong replication may change the rows.
    pub(crate) is_strong: bool,
    pub(crate) scans_need_disk: bool,
    pub(crate) typed_needs_disk: bool,
    /// Whether a command [keeps timing out](crate::runaways). A turn consults no breaker.
    pub(crate) has_breakers: bool,
}

/// The properties of a request that determine how the vnode serves it.
#[derive(Clone, Copy)]
pub(crate) struct Head<'a> {
    pub(crate) op: Op<'a>,
    /// Whether the request is a guest command that must run through the typed interface instead of
    /// the batch interface.
    pub(crate) is_typed: bool,
    /// Whether the request has a read quorum, and the rows of its tag have not all been read from a
    /// quorum yet.
    pub(crate) lacks_tag_read: bool,
    pub(crate) is_traced: bool,
}

impl Head<'_> {
    /// Whether the request must run in order with the commands, but cannot be part of a batch call.
    #[inline]
    pub(crate) fn is_unbatched(&self) -> bool {
        self.is_typed || matches!(self.op, Op::Serial(_))
    }
}

/// Extracts the properties of a request that determine how it is served.
#[inline]
pub(crate) fn head_of<'a>(runner: &GuestRunner, trial: &Trial, request: &'a Request) -> Head<'a> {
    let (op, command) = (Op::of(request), request.command);
    let is_typed = match op {
        Op::Invoke(invocation) | Op::Look(invocation) => {
            request.alone
                || !invocation.is_plain()
                || request.words.database() != 0
                || runner
                    .peek()
                    .is_some_and(vnode_wasm::Instance::is_reordered)
                || runner.version().is_typed(command)
                || trial.needs_typed(runner, command)
                || is_recorded(runner, command)
        }
        _ => false,
    };
    let lacks_tag_read = !request.alone && has_read_quorum(runner, request);
    Head {
        op,
        is_typed,
        lacks_tag_read,
        is_traced: request.trace.is_some() || request.words.trace().is_some(),
    }
}

/// Whether a command's changes go into a history. The batch interface does not say which command
/// made which.
#[inline]
fn is_recorded(runner: &GuestRunner, command: u16) -> bool {
    runner.service().timeline.era() != 0
        && (runner.version().command(command)).is_some_and(CommandSpec::writes)
}

/// Whether a command needs a quorum read before it runs.
#[inline]
pub(crate) fn has_read_quorum(runner: &GuestRunner, request: &Request) -> bool {
    request.consistency.looks()
        && matches!(request.work, Work::Command | Work::Look)
        && runner
            .version()
            .command(request.command)
            .is_some_and(|spec| {
                spec.looks() && matches!(spec.kind, CommandKind::Read | CommandKind::Write)
            })
}

/// Whether a command's quorum read must cover all rows of its tag; see [`crate::tag`].
pub(crate) fn covers_tag(runner: &GuestRunner, trial: &Trial, request: &Request) -> bool {
    has_read_quorum(runner, request) && head_of(runner, trial, request).is_typed
}

/// How a request is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    /// Serve the request at once, without the guest. This applies to requests from other replicas,
    /// to the strong replication protocol, and to the start of a quorum read.
    Serve,
    /// Refuse the request, because it is a causal request and the replica belongs to a strong
    /// service.
    RefuseCausal,
    /// The request is served without the guest, but is replicated like a command.
    Serial,
    /// Serve the request on a disk thread.
    Offload,
    /// The request runs on the blocking pool, which starts the guest first.
    Start,
    /// Run the command after a quorum read of all rows with its tag. The earlier quorum read
    /// covered only the command's declared keys, which is enough only for the batch interface.
    ReadTag,
    /// Run the command through the typed interface, in a separate commit.
    Alone,
    /// Run the command through the typed interface. It shares a commit with the commands queued
    /// after it.
    Turn,
    /// Run the command through the batch interface.
    Batch,
    /// Refuse the request with the error that prevents the guest from starting.
    RefuseDown,
}

#[inline]
pub(crate) fn next_step(status: &Status, head: &Head<'_>) -> Next {
    let needs_disk = match head.op {
        Op::Invoke(_) => head.is_typed && status.typed_needs_disk,
        Op::Serial(Serial::Claim { .. } | Serial::Watch { .. }) => status.typed_needs_disk,
        op => op.scans() && status.scans_need_disk,
    };
    let is_inline = status.is_inline;
    match head.op {
        _ if is_inline && needs_disk => Next::Offload,
        Op::Write(_) | Op::Look(_) if status.is_strong => Next::RefuseCausal,
        // Read the whole tag from a quorum first. On the blocking pool, every command runs through
        // the typed interface, which can access any row of the tag.
        Op::Look(_) if !is_inline && head.lacks_tag_read => Next::ReadTag,
        Op::Look(_) | Op::Read(_) | Op::Write(_) | Op::Replicate(_) | Op::Event(_) => Next::Serve,
        Op::Serial(_) => Next::Serial,
        Op::Invoke(invocation) => match status.guest {
            Readiness::Stopped if is_inline => Next::Start,
            Readiness::Down if is_inline && !head.is_typed => Next::RefuseDown,
            _ if is_inline && !head.is_typed => Next::Batch,
            _ if head.lacks_tag_read => Next::ReadTag,
            _ if status.is_compared || head.is_traced => Next::Alone,
            _ if !invocation.is_plain()
                && (status.has_breakers || invocation.waiter().is_none()) =>
            {
                Next::Alone
            }
            Readiness::Running if is_inline => Next::Turn,
            _ => Next::Alone,
        },
    }
}

#[cfg(test)]
mod tests {
    use vnode_cluster::features::FeatureLevel;
    use vnode_replica::Watcher;

    use super::Next::*;
    use super::*;
    use crate::op::Trigger;

    #[test]
    fn vnode_decides_how_to_handle_a_request_from_the_request_kind_and_its_own_status() {
        let table = [
            (Work::Command, "", Batch),
            (
                Work::Command,
                "compared untagged typed-cold scan-cold",
                Batch,
            ),
            (Work::Command, "down", RefuseDown),
            (Work::Command, "stopped", Start),
            (Work::Command, "pool stopped", Alone),
            (Work::Command, "pool untagged", ReadTag),
            (Work::Command, "typed strong scan-cold", Turn),
            (Work::Each, "typed", Turn),
            (Work::Once, "typed", Alone),
            (Work::Command, "typed waiter", Turn),
            (Work::Command, "typed waiter compared", Alone),
            (Work::Command, "typed waiter breakers", Alone),
            (Work::Once, "typed waiter", Alone),
            (Work::Command, "typed query", Alone),
            (Work::Command, "typed traced", Alone),
            (Work::Command, "typed compared", Alone),
            (Work::Command, "typed down", Alone),
            (Work::Command, "typed untagged", ReadTag),
            (Work::Command, "typed typed-cold stopped", Offload),
            (Work::Command, "typed typed-cold pool", Alone),
            (Work::Look, "untagged stopped typed-cold", Serve),
            (Work::Look, "untagged pool", ReadTag),
            (Work::Look, "strong", RefuseCausal),
            (Work::Merge, "down scan-cold", Serve),
            (Work::Merge, "strong", RefuseCausal),
            (Work::Fetch, "strong scan-cold", Serve),
            (Work::Page, "scan-cold", Offload),
            (Work::Page, "scan-cold pool", Serve),
            (Work::Tasks, "stopped typed-cold", Serial),
            (Work::Backup, "scan-cold", Offload),
            (Work::Watch, "scan-cold", Serial),
            (Work::Claim, "typed-cold", Offload),
            (Work::Replicate, "strong", Serve),
            (Work::Notify, "strong", Serve),
        ];
        for (work, flags, expected) in table {
            let has = |flag| flags.split(' ').any(|one| one == flag);
            let status = Status {
                is_inline: !has("pool"),
                guest: match (has("stopped"), has("down")) {
                    (true, _) => Readiness::Stopped,
                    (_, true) => Readiness::Down,
                    _ => Readiness::Running,
                },
                is_compared: has("compared"),
                is_strong: has("strong"),
                scans_need_disk: has("scan-cold"),
                typed_needs_disk: has("typed-cold"),
                has_breakers: has("breakers"),
            };
            let mut request = Request::sample(work, &["GET", "k"]);
            for (flag, trigger) in [
                ("waiter", Trigger::Waiter(Watcher::EVERY)),
                ("query", Trigger::Query(Watcher::EVERY)),
            ] {
                if has(flag) {
                    request.words = trigger.words(FeatureLevel::V4, None, request.words.args());
                }
            }
            let head = Head {
                op: Op::of(&request),
                is_typed: has("typed"),
                lacks_tag_read: has("untagged"),
                is_traced: has("traced"),
            };
            assert_eq!(next_step(&status, &head), expected, "{work:?} {flags}");
        }
    }
}
