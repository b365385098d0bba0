//! The mail server of a service. Like a schedule, it exists only among its project's declared
//! settings, so deploys, rollbacks and backups need no other record of it.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::Setting;
use crate::map::ClusterMap;
use crate::map::credentials::Credential;

/// How the name of this setting begins.
const NAME_PREFIX: &str = "mail ";

/// The `[mail]` table of `vnode.toml`. It needs feature level 5.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MailServer {
    /// `smtp://` or `smtps://`, an optional user, the host and an optional port.
    pub url: String,
    /// The sender, such as `Shop <hello@shop.example>`.
    pub from: String,
    /// The name of the secret that holds the password.
    pub secret: Option<String>,
}

impl MailServer {
    /// Its password, if it has one.
    #[must_use]
    pub fn credential(&self) -> Option<Credential> {
        Credential::new(self.secret.as_ref()?, &self.url)
    }

    /// Whether a setting, as the API displays it, is a mail server.
    #[must_use]
    pub fn is_setting(displayed: &str) -> bool {
        displayed.starts_with(NAME_PREFIX)
    }
}

impl fmt::Display for MailServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{NAME_PREFIX}{} from {:?}", self.url, self.from)?;
        let mut secret = self.secret.iter();
        secret.try_for_each(|name| write!(f, " with the secret {name}"))
    }
}

impl ClusterMap {
    /// The server through which a service sends mail.
    #[must_use]
    pub fn mail_server(&self, service: &str) -> Option<&MailServer> {
        self.app(service)?.project.mail_server()
    }
}

impl super::Project {
    /// The declared mail server.
    #[must_use]
    pub fn mail_server(&self) -> Option<&MailServer> {
        self.declared.iter().find_map(|one| match one {
            Setting::Mail(server) => Some(&**server),
            _ => None,
        })
    }
}
