//! Roles, grants and permission checks.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

/// The maximum length of each list in a grant: services, key prefixes and channel prefixes.
const ENTRIES_MAX: usize = 32;
/// The longest service name or prefix in a grant, in bytes.
const ENTRY_BYTES_MAX: usize = 128;

/// A user's role. Each role has all permissions of the roles listed before it. The variant order is
/// part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Role {
    /// May run read-only commands, subscribe to channels, and view the cluster's state.
    Read,
    /// May run all commands and publish to channels.
    Write,
    /// May deploy, configure, upgrade and remove services.
    Deploy,
    /// May manage users, members and backups.
    Admin,
}

impl Role {
    /// All roles, from the weakest to the strongest.
    pub const ALL: [Role; 4] = [Role::Read, Role::Write, Role::Deploy, Role::Admin];

    /// The role's name in the API and the CLI.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Role::Read => "read",
            Role::Write => "write",
            Role::Deploy => "deploy",
            Role::Admin => "admin",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A user's permissions: a role, optionally restricted to some services, keys and channels.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The role that is granted.
    pub role: Role,
    /// The services that the grant applies to; all if empty.
    pub services: BTreeSet<String>,
    /// The key prefixes that the grant applies to; all keys if empty.
    pub prefixes: BTreeSet<String>,
    /// The pub/sub channel prefixes that the grant applies to. If this set is empty, `prefixes`
    /// also restricts channel names. If both are empty, a grant that is restricted to some services
    /// allows no channel, because channels do not belong to a service.
    pub channels: BTreeSet<String>,
}

/// The resource that an action accesses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource<'a> {
    /// Cluster state, excluding stored data.
    Cluster,
    /// The data of all services.
    AllServices,
    /// Any key of this service.
    Service(&'a str),
    /// One key of a service.
    Key(&'a str, &'a [u8]),
    /// An access to one key that is checked only against the grant's key prefixes, not against its
    /// list of services.
    AnyKey(&'a [u8]),
    /// One channel.
    Channel(&'a [u8]),
    /// The channels that match a glob pattern.
    Pattern(&'a [u8]),
}

/// Why a grant denies an action. Each message is a sentence without a subject; callers put the
/// user's name in front.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// The action needs a stronger role.
    #[error("has the {has} role, but this action requires the {needs} role")]
    Role {
        /// The role of the grant.
        has: Role,
        /// The role that the action requires.
        needs: Role,
    },
    /// The user's grant does not include the service.
    #[error("is limited to the services {0:?}")]
    Service(BTreeSet<String>),
    /// The grant is limited to some key prefixes, but the action accesses other keys or all keys.
    #[error("is limited to keys that start with one of {0:?}, but the command accesses other keys")]
    Key(BTreeSet<String>),
    /// The channel or pattern is outside the grant's channel prefixes, or outside its key prefixes
    /// if the grant has no channel prefixes.
    #[error(
        "is limited to channels that start with one of {0:?}; see `host user set --channel`, \
         where '' allows all, as scripts need"
    )]
    Channel(BTreeSet<String>),
}

impl Grant {
    /// Creates a grant with this role for all services, keys and channels.
    #[must_use]
    pub fn unlimited(role: Role) -> Grant {
        Grant {
            role,
            services: BTreeSet::new(),
            prefixes: BTreeSet::new(),
            channels: BTreeSet::new(),
        }
    }

    /// Validates the grant. Fails if a list is too large, or if the role could bypass the grant's
    /// restrictions (an admin, for example, could edit its own grant).
    pub(super) fn check(&self) -> Result<(), String> {
        let is_too_large = |entries: &BTreeSet<String>| {
            entries.len() > ENTRIES_MAX || entries.iter().any(|one| one.len() > ENTRY_BYTES_MAX)
        };
        if [&self.services, &self.prefixes, &self.channels]
            .into_iter()
            .any(is_too_large)
        {
            return Err(format!(
                "a user can have at most {ENTRIES_MAX} entries in each list (services, key \
                 prefixes, channel prefixes), and each entry can have at most {ENTRY_BYTES_MAX} \
                 bytes"
            ));
        }
        if self.prefixes.contains("") {
            return Err(
                "a key prefix must not be empty; to allow every key, omit the prefixes".into(),
            );
        }
        match self.role {
            Role::Admin if *self != Grant::unlimited(Role::Admin) => Err(
                "an admin's access cannot be limited, because an admin can edit any user's \
                     permissions"
                    .into(),
            ),
            Role::Deploy if !self.prefixes.is_empty() => Err(
                "the deploy role cannot be limited by key prefix, because a deployed guest can \
                 access every key"
                    .into(),
            ),
            _ => Ok(()),
        }
    }

    /// Checks that this grant allows an action on `resource` that requires `role`.
    ///
    /// # Errors
    /// Returns the reason for the denial.
    #[inline]
    pub fn allows(&self, role: Role, resource: Resource<'_>) -> Result<(), Denied> {
        if self.role < role {
            let (has, needs) = (self.role, role);
            return Err(Denied::Role { has, needs });
        }
        // An empty service name means all services, and an empty key means all keys. Only a grant
        // without the corresponding restriction allows such an access.
        let (service, key): (&str, &[u8]) = match resource {
            Resource::Cluster => return Ok(()),
            Resource::AllServices => ("", b""),
            Resource::Service(service) => (service, b""),
            Resource::Key(service, key) => (service, key),
            Resource::AnyKey(key) => return self.allows_key(key),
            Resource::Channel(channel) => return self.allows_channel(channel),
            Resource::Pattern(pattern) => {
                let mut parts = pattern.split(|byte| b"*?[\\".contains(byte));
                return self.allows_channel(parts.next().unwrap_or_default());
            }
        };
        match self.has_service(service) {
            true => self.allows_key(key),
            false => Err(Denied::Service(self.services.clone())),
        }
    }

    /// Whether the grant applies to this service, regardless of key prefixes.
    #[must_use]
    #[inline]
    pub fn has_service(&self, service: &str) -> bool {
        let mut own = self.services.iter();
        self.services.is_empty() || own.any(|one| one.eq_ignore_ascii_case(service))
    }

    #[inline]
    fn allows_key(&self, key: &[u8]) -> Result<(), Denied> {
        match self.prefixes.is_empty() || starts_with_any(key, &self.prefixes) {
            true => Ok(()),
            false => Err(Denied::Key(self.prefixes.clone())),
        }
    }

    fn allows_channel(&self, channel: &[u8]) -> Result<(), Denied> {
        let prefixes = match self.channels.is_empty() {
            true => &self.prefixes,
            false => &self.channels,
        };
        match prefixes.is_empty() && self.services.is_empty() || starts_with_any(channel, prefixes)
        {
            true => Ok(()),
            false => Err(Denied::Channel(prefixes.clone())),
        }
    }
}

#[inline]
fn starts_with_any(name: &[u8], prefixes: &BTreeSet<String>) -> bool {
    prefixes.iter().any(|one| name.starts_with(one.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::Resource::*;
    use super::*;

    fn grant(role: Role, [services, prefixes, channels]: [&[&str]; 3]) -> Grant {
        let set = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect();
        Grant {
            role,
            services: set(services),
            prefixes: set(prefixes),
            channels: set(channels),
        }
    }

    #[test]
    fn restricted_grant_allows_only_its_listed_services_keys_and_channels() {
        let grants = [
            grant(Role::Read, [&[], &[], &[]]),
            grant(Role::Read, [&["kv"], &[], &[]]),
            grant(Role::Read, [&[], &["a:", "b*"], &[]]),
            grant(Role::Read, [&["kv"], &["a:"], &["news"]]),
            grant(Role::Read, [&["kv"], &[], &[""]]),
        ];
        let cases = [
            (Cluster, "yyyyy"),
            (AllServices, "y...."),
            (Service("KV"), "yy..y"),
            (Service("other"), "y...."),
            (Key("kv", b"a:1"), "yyyyy"),
            (Key("kv", b"a"), "yy..y"),
            (Key("kv", b""), "yy..y"),
            (Key("other", b"a:1"), "y.y.."),
            (AnyKey(b"c"), "yy..y"),
            (Channel(b"a:1"), "y.y.y"),
            (Channel(b"news.1"), "y..yy"),
            (Channel(b"b*1"), "y.y.y"),
            (Pattern(b"a:*"), "y.y.y"),
            (Pattern(b"a*"), "y...y"),
            // The pattern `b*1` is not covered by the grant for the literal prefix `b*`. In a
            // pattern `*` is a wildcard, so it also matches channels outside that prefix.
            (Pattern(b"b*1"), "y...y"),
        ];
        for (resource, expected) in cases {
            let mark = |one: &Grant| one.allows(Role::Read, resource).map_or('.', |()| 'y');
            let found: String = grants.iter().map(mark).collect();
            assert_eq!(found, expected, "{resource:?}");
        }
    }

    #[test]
    fn permission_grant_is_invalid_if_its_role_could_bypass_its_service_or_key_restrictions() {
        assert!(grant(Role::Admin, [&["kv"], &[], &[]]).check().is_err());
        assert!(grant(Role::Deploy, [&[], &["a"], &[]]).check().is_err());
        assert!(grant(Role::Write, [&[], &[""], &[]]).check().is_err());
        assert_eq!(grant(Role::Deploy, [&["kv"], &[], &[]]).check(), Ok(()));
    }
}
