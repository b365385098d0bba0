//! Ensures that a write which may have been applied never fails with an error code that client
//! libraries retry.
//!
//! The receiving node decides from the error text alone, so it does not matter which node or host
//! version produced the error. An error that is not known to be harmless becomes `TIMEOUT`.

use vnode::failure::Failure;
use vnode_protocol::descriptor::CommandKind;

/// The errors after which go-redis sends a command again without telling its caller.
const RETRIED: [&[u8]; 6] = [
    b"-CLUSTERDOWN ",
    b"-LOADING ",
    b"-MASTERDOWN ",
    b"-NOREPLICAS ",
    b"-READONLY ",
    b"-TRYAGAIN ",
];

/// Whether client libraries resend a command after this reply.
pub(crate) fn is_retried(reply: &[u8]) -> bool {
    reply.starts_with(b"-") && RETRIED.iter().any(|word| reply.starts_with(word))
}

/// Whether this reply tells a client library or application that the command is safe to resend.
pub(crate) fn invites_retry(reply: &[u8]) -> bool {
    is_retried(reply) || reply.starts_with(b"-BUSY ") || reply.starts_with(b"-INDEXING ")
}

/// Whether a command got no answer. One that used up its own time would only do so again.
pub(crate) fn is_lost(reply: &[u8]) -> bool {
    reply.starts_with(b"-TIMEOUT ") && !Failure::of_answer(reply).is_deadline()
}

/// Whether a read has failed because of the cluster's state, and may succeed later.
pub(crate) fn is_unanswered(reply: &[u8]) -> bool {
    invites_retry(reply) || is_lost(reply) || reply.starts_with(b"-NOTACTIVE ")
}

/// Whether a write has failed with an error of the host, which its idempotency token does not keep.
/// A client's retry may then apply it.
pub(crate) fn is_unkept(reply: &[u8]) -> bool {
    let others: [&[u8]; 3] = [b"-GUESTTRAP ", b"-OOM ", b"-TIMEOUT "];
    is_unanswered(reply) || others.iter().any(|word| reply.starts_with(word))
}

/// Returns a `TIMEOUT` error to send in place of `reply`, if `reply` would cause a retry that could
/// apply the command twice.
pub(crate) fn correct(kind: CommandKind, reply: &[u8]) -> Option<Vec<u8>> {
    (invites_retry(reply) && !had_no_effect(kind, reply)).then(|| uncertain(reply))
}

/// Turns an error into a `TIMEOUT` with the same explanation.
pub(crate) fn uncertain(error: &[u8]) -> Vec<u8> {
    let text = error.splitn(2, |byte| *byte == b' ').nth(1);
    let text = text.unwrap_or_default().trim_ascii_end();
    let text = String::from_utf8_lossy(text);
    let cause = text.split("; retry").next().unwrap_or_default();
    format!("-TIMEOUT {cause}; the write may have happened\r\n").into_bytes()
}

fn had_no_effect(kind: CommandKind, error: &[u8]) -> bool {
    let refused_up_front = error.ends_with(b"; nothing was written\r\n");
    match kind {
        CommandKind::Read | CommandKind::Coverage | CommandKind::Any => true,
        // A write command runs on one vnode, after its read quorum is met. Once the write is
        // applied, the only possible error is a missed write quorum. Any other error therefore
        // means that the write had no effect.
        CommandKind::Write => {
            refused_up_front
                || error.starts_with(b"-NOREPLICAS wanted r=")
                || !error.starts_with(b"-NOREPLICAS ")
        }
        // An `Each` command runs on several vnodes, so one vnode may refuse it while the others
        // write.
        CommandKind::Each => refused_up_front,
        CommandKind::CoverageWrite => {
            refused_up_front && error.starts_with(b"-NOREPLICAS wanted ")
                || error.starts_with(b"-CLUSTERDOWN coverage incomplete: no replica is up")
        }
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
