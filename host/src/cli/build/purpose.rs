//! What a guest is built for.

/// Whether a build is for deployment or for `host dev`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cli) enum Purpose {
    /// A build for deployment, which uses the project's release profile.
    Release,
    /// A build for `host dev`. In Rust it has line tables, so that traps show source locations. In
    /// Python and TypeScript it is a prebuilt interpreter with the source appended.
    Dev,
}

impl Purpose {
    /// Cargo's profile arguments. Dev builds use a separate profile, so that they do not invalidate
    /// release builds. It is incremental, so that a save compiles only what has changed.
    pub(super) fn cargo(self) -> &'static [&'static str] {
        match self {
            Self::Release => &["--release"],
            Self::Dev => &[
                "--profile",
                "host-dev",
                "--config",
                "profile.host-dev.inherits='release'",
                "--config",
                "profile.host-dev.debug='line-tables-only'",
                "--config",
                "profile.host-dev.strip='none'",
                "--config",
                "profile.host-dev.incremental=true",
                "--config",
                "profile.host-dev.codegen-units=256",
                "--config",
                "profile.host-dev.lto=false",
            ],
        }
    }
}
