//! Looks up the commands that a client can call by name.
//!
//! A name is matched first against the built-ins, then against `SERVICE.COMMAND` names, and then
//! against the unprefixed command names of each service in order. A catalog is built once for each
//! set of active guests and is immutable. It does not run commands.
#![allow(
    clippy::disallowed_types,
    reason = "the HashMap is never iterated, so its order cannot affect behaviour"
)]

use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::builtin::{self, Builtin};
use crate::descriptor::server::Syntax;
use crate::descriptor::{CommandSpec, Descriptor};

/// Maximum length of a name that can be looked up. It exceeds the longest `SERVICE.COMMAND` name.
const NAME_MAX: usize = 96;

/// The command that a name resolves to.
#[derive(Clone, Copy, Debug)]
pub enum Target {
    /// A built-in command.
    Builtin(&'static Builtin),
    /// A guest's command.
    Guest(GuestCommand),
}

/// A guest's command, as positions in [`Catalog::services`] and in the descriptor's `commands`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GuestCommand {
    /// The service's index in the list of services.
    pub service: usize,
    /// Position of the command in the service's descriptor.
    pub command: usize,
}

/// A fast hasher for command names, which are looked up on every request. Hash flooding is not a
/// risk, because clients cannot insert names.
#[derive(Default)]
struct NameHasher(u64);

impl Hasher for NameHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0 = xxh3_64_with_seed(bytes, self.0);
    }

    /// Seeds the hash with the name's length, which `Hash` writes before the name's bytes.
    fn write_usize(&mut self, number: usize) {
        self.0 = number as u64;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// The built-in commands and the commands of one set of guests.
#[derive(Clone, Debug, Default)]
pub struct Catalog {
    services: Vec<Arc<Descriptor>>,
    /// The command that each lower-case name refers to.
    names: HashMap<Box<[u8]>, Target, BuildHasherDefault<NameHasher>>,
    /// The syntax of the commands whose keys move, by service and command.
    movable_keys: BTreeMap<(usize, usize), Syntax>,
    server: ServerFacts,
}

/// What the guests that stand in for a data server add to the built-in commands.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct ServerFacts {
    /// The greatest number of databases that a service has; 0 if none declares any.
    pub databases: u8,
    /// The settings that `CONFIG` reads and changes, with their values.
    pub settings: Vec<(String, String)>,
    /// The size limit of a value in the service that has those settings.
    pub value_bytes_max: Option<usize>,
}

impl Catalog {
    /// Builds the catalog of these services. If two services have a command with the same name, the
    /// unprefixed name refers to the earlier service's command.
    pub fn new(services: Vec<Arc<Descriptor>>) -> Self {
        Self::offering(services, |_| true)
    }

    /// Like [`Self::new`], but only the commands for which `offered` returns true can be found by
    /// name. The indexes of all commands stay the same.
    pub fn offering(
        services: Vec<Arc<Descriptor>>,
        offered: impl Fn(GuestCommand) -> bool,
    ) -> Self {
        Self::naming(services, offered, |_, _| true)
    }

    /// Like [`Self::offering`], but a command can be called without its `SERVICE.` prefix only if
    /// `may_shorten` returns true for it.
    pub fn naming(
        services: Vec<Arc<Descriptor>>,
        offered: impl Fn(GuestCommand) -> bool,
        may_shorten: impl Fn(&Descriptor, &CommandSpec) -> bool,
    ) -> Self {
        let mut catalog = Self {
            services,
            ..Self::default()
        };
        // A guest command of the same name takes precedence over these built-ins, because guests
        // written for earlier releases may already use the names.
        let yields = |builtin: &&Builtin| {
            matches!(builtin.group, "pubsub" | "transactions") && builtin.name != "multi"
                || matches!(builtin.name, "slowlog" | "readonly" | "readwrite" | "role")
        };
        for builtin in builtin::TABLE.iter().filter(|builtin| !yields(builtin)) {
            catalog.claim(builtin.name, Target::Builtin(builtin));
        }
        for short in [false, true] {
            for (service, descriptor) in catalog.services.clone().iter().enumerate() {
                for (command, spec) in descriptor.commands.iter().enumerate() {
                    let guest = GuestCommand { service, command };
                    let name = match short {
                        _ if !offered(guest) => continue,
                        false => full_name(descriptor, spec),
                        true if builtin::is_http(spec.name.as_bytes()) => continue,
                        true if may_shorten(descriptor, spec) => spec.name.to_ascii_lowercase(),
                        true => continue,
                    };
                    catalog.claim(&name, Target::Guest(guest));
                }
            }
        }
        for builtin in builtin::TABLE.iter().filter(yields) {
            catalog.claim(builtin.name, Target::Builtin(builtin));
        }
        catalog
    }

    /// Adds what the guests declare besides their descriptors.
    #[doc(hidden)]
    #[must_use]
    pub fn with_declarations<'a>(
        mut self,
        server: ServerFacts,
        syntax: impl Fn(GuestCommand) -> &'a Syntax,
    ) -> Self {
        for (service, descriptor) in self.services.iter().enumerate() {
            for command in 0..descriptor.commands.len() {
                let syntax = syntax(GuestCommand { service, command });
                if syntax.has_movable_keys() {
                    self.movable_keys.insert((service, command), syntax.clone());
                }
            }
        }
        Self { server, ..self }
    }

    /// The database with this index, if any service has it.
    #[doc(hidden)]
    pub fn database(&self, index: i64) -> Option<u8> {
        u8::try_from(index)
            .ok()
            .filter(|index| *index < self.server.databases.max(1))
    }

    pub(super) fn server(&self) -> &ServerFacts {
        &self.server
    }

    /// The syntax of a command, as far as it concerns the positions of its keys.
    pub(super) fn syntax(&self, guest: GuestCommand) -> &Syntax {
        let found = self.movable_keys.get(&(guest.service, guest.command));
        found.unwrap_or(Syntax::PLAIN)
    }

    fn claim(&mut self, name: &str, target: Target) {
        self.names.entry(name.as_bytes().into()).or_insert(target);
    }

    /// The services in order.
    pub fn services(&self) -> &[Arc<Descriptor>] {
        &self.services
    }

    /// The services that have at least one callable command, in order.
    pub(super) fn offered_services(&self) -> impl Iterator<Item = &Arc<Descriptor>> {
        let offers = |service: usize, descriptor: &Descriptor| {
            descriptor.commands.iter().any(|spec| {
                let found = self.find(full_name(descriptor, spec).as_bytes());
                matches!(found, Some(Target::Guest(guest)) if guest.service == service)
            })
        };
        let services = self.services.iter().enumerate();
        services.filter_map(move |(service, one)| offers(service, one).then_some(one))
    }

    /// Resolves a command name, ignoring case. Does not allocate.
    pub fn find(&self, name: &[u8]) -> Option<Target> {
        let mut lower = [0_u8; NAME_MAX];
        let lower = lower.get_mut(..name.len())?;
        lower.copy_from_slice(name);
        lower.make_ascii_lowercase();
        self.names.get(&*lower).copied()
    }

    /// Returns the service descriptor and the command declaration that a [`GuestCommand`] refers
    /// to. Returns `None` if its indexes are out of range for this catalog.
    pub fn guest(&self, guest: GuestCommand) -> Option<(&Arc<Descriptor>, &CommandSpec)> {
        let service = self.services.get(guest.service)?;
        Some((service, service.commands.get(guest.command)?))
    }

    /// Whether the command can also be called without its `SERVICE.` prefix.
    pub fn has_short_name(&self, guest: GuestCommand) -> bool {
        self.guest(guest).is_some_and(|(_, spec)| {
            matches!(self.find(spec.name.as_bytes()), Some(Target::Guest(winner)) if winner == guest)
        })
    }

    /// Lists the guest commands in order, with one entry for each name of a command.
    pub(super) fn listed(&self) -> Vec<String> {
        let mut listed = Vec::new();
        for (service, descriptor) in self.services.iter().enumerate() {
            for (command, spec) in descriptor.commands.iter().enumerate() {
                let guest = GuestCommand { service, command };
                let names = [full_name(descriptor, spec), spec.name.to_ascii_lowercase()];
                for name in names {
                    let wins = |target| matches!(target, Target::Guest(winner) if winner == guest);
                    if self.find(name.as_bytes()).is_some_and(wins) {
                        listed.push(name);
                    }
                }
            }
        }
        listed
    }
}

fn full_name(service: &Descriptor, command: &CommandSpec) -> String {
    format!("{}.{}", service.name, command.name).to_ascii_lowercase()
}
