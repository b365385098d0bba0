//! What the other threads of `host dev` report to its main thread.

pub(super) enum Notice {
    /// Text to print.
    Output(Vec<u8>),
    /// A termination signal arrived.
    Interrupted,
    /// The named node exited.
    Ended(String),
    /// The worker thread failed.
    Failed(anyhow::Error),
}
