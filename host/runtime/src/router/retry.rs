//! Ensures that a write which may have been applied never fails with an error code that client
//! libraries retry.
//!
//! The receiving node decides by the error's [`Effect`], so it does not matter which node has
//! produced it. An error that is not known to be harmless becomes `TIMEOUT`.

use vnode_protocol::descriptor::CommandKind;
use vnode_protocol::fault::{Code, Effect, Fault};

/// Whether client libraries resend a command after this reply.
#[inline]
pub(crate) fn is_retried(reply: &[u8]) -> bool {
    Code::of_reply(reply).is_some_and(Code::is_retried_silently)
}

/// Whether this reply tells a client library or application that the command is safe to resend.
#[inline]
pub(crate) fn invites_retry(reply: &[u8]) -> bool {
    Code::of_reply(reply).is_some_and(Code::invites_retry)
}

/// Whether a request has failed because of the cluster's state, and may succeed later.
pub(crate) fn is_unanswered(reply: &[u8]) -> bool {
    Fault::of_reply(reply).is_some_and(|fault| fault.is_unanswered())
}

/// Returns a `TIMEOUT` error to send in place of `reply`, if `reply` would cause a retry that could
/// apply the command twice.
#[inline]
pub(crate) fn correct(kind: CommandKind, reply: &[u8]) -> Option<Vec<u8>> {
    let fault = Fault::of_reply(reply).filter(|fault| fault.code.invites_retry())?;
    (!had_no_effect(kind, fault.effect)).then(|| fault.uncertain().to_reply())
}

/// Turns an error into a `TIMEOUT` with the same explanation.
pub(crate) fn uncertain(error: &[u8]) -> Vec<u8> {
    Fault::of_reply(error).map_or_else(|| error.to_vec(), |fault| fault.uncertain().to_reply())
}

fn had_no_effect(kind: CommandKind, effect: Effect) -> bool {
    match kind {
        CommandKind::Read | CommandKind::Coverage | CommandKind::Any => true,
        // It runs on one vnode, so it has only one part.
        CommandKind::Write => effect != Effect::Unknown,
        // One vnode may refuse it while the others write.
        CommandKind::Each | CommandKind::CoverageWrite => effect == Effect::None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use CommandKind::{CoverageWrite, Each, Read, Write};

    #[test]
    fn retryable_error_is_not_turned_into_a_timeout_if_the_command_certainly_wrote_nothing() {
        for (kind, error) in [
            (Read, "-NOREPLICAS no answer in 9ms\r\n"),
            (Write, "-NOREPLICAS wanted r=2, got 1 in 9ms\r\n"),
            (Write, "-NOREPLICAS wanted w=2; nothing was written\r\n"),
            (Write, "-TRYAGAIN b cannot be reached; retry\r\n"),
            (Each, "-ERR not a number\r\n"),
        ] {
            assert_eq!(correct(kind, error.as_bytes()), None, "{error}");
        }
    }

    #[test]
    fn error_is_rewritten_to_timeout_if_the_write_may_have_been_applied() {
        for (kind, word, cause, advice) in [
            (Write, "NOREPLICAS", "wanted w=2, got 1 in 9ms", ""),
            (Write, "NOREPLICAS", "no answer in 9ms", ""),
            (Each, "TRYAGAIN", "b cannot be reached", "; retry"),
            (CoverageWrite, "BUSY", "b is behind", "; retry with backoff"),
            (CoverageWrite, "CLUSTERDOWN", "coverage incomplete: b", ""),
        ] {
            let error = format!("-{word} {cause}{advice}\r\n");
            let expected = format!("-TIMEOUT {cause}; the write may have happened\r\n");
            assert_eq!(correct(kind, error.as_bytes()), Some(expected.into_bytes()));
        }
    }
}
