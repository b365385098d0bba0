//! Reports the indexes that are being filled.

use vnode_jobs::Filling;

use super::Problem;

pub(super) fn problem(
    Filling {
        service,
        indexes,
        progress,
    }: Filling,
) -> Problem {
    let (code, text, hint) = match progress.failures.first() {
        Some((key, error)) => (
            "indexes_failing",
            format!(
                "the indexes of {service} cannot be filled in {} of its entities, such as {key}: \
                 {error}",
                progress.failed
            ),
            "correct the guest or the record; the host tries again each minute",
        ),
        None => (
            "indexes_filling",
            format!(
                "{service} is filling {:.200}: {}% (entities done: {})",
                indexes.join(", "),
                progress.percent(),
                progress.done
            ),
            "wait; queries of a new index may answer INDEXING meanwhile",
        ),
    };
    // The text quotes a guest.
    Problem::new(code, text.replace(char::is_control, " "), hint).about(&service)
}
