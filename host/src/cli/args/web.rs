//! The web options of `host service` and `host guest`.

use std::path::PathBuf;

use clap::{Args, ValueHint};

/// The files that are served with a version of a guest.
#[derive(Args, Debug)]
pub(crate) struct StaticFiles {
    /// Serve the files in this directory with this version of the guest
    #[arg(long = "static", value_name = "DIR", value_hint = ValueHint::DirPath)]
    #[arg(help_heading = "Web")]
    pub(crate) directory: Option<PathBuf>,
    /// Remove the files of an earlier --static, which otherwise stay
    #[arg(long, conflicts_with = "directory", help_heading = "Web")]
    pub(crate) no_static: bool,
}

/// Who may call a service on the web, and what it may call.
#[derive(Args, Debug)]
#[command(next_help_heading = "Web")]
pub(crate) struct WebSettings {
    /// Origins whose pages may call the service; `*` allows all, and `none` clears the list
    #[arg(long, value_name = "ORIGIN")]
    pub(crate) cors: Option<Vec<String>>,
    /// OpenID Connect issuers whose tokens are accepted; `none` clears the list
    #[arg(long = "issuer", value_name = "URL")]
    pub(crate) issuers: Option<Vec<String>>,
    /// The audience that those tokens must have: one for all issuers, one for each, or several for
    /// one issuer
    #[arg(long = "audience", value_name = "AUDIENCE", requires = "issuers")]
    pub(crate) audiences: Vec<String>,
    /// Services that procedures may call; `none` clears the list. Applies only with access control
    #[arg(long, value_name = "SERVICE")]
    pub(crate) may_call: Option<Vec<String>>,
}
