//! An immutable snapshot of the commands that clients may call, from each service's active version.
//!
//! During a rollout, the old guest version stays active until every partition is assigned the new
//! version. A command that exists only in the new version is in the table from the start. It is
//! refused for a range until all replicas of the range run the new version, since any replica may
//! have to serve it next.

use std::collections::BTreeSet;
use std::sync::Arc;

use vnode::args::CommandArgs;
use vnode::failure::Failure;
use vnode::guest_version::GuestVersion;
use vnode::request::Consistency;
use vnode::service::Service;
use vnode_protocol::app::{Policy, Visibility};
use vnode_protocol::descriptor::server::{Server, Syntax};
use vnode_protocol::descriptor::{CommandSpec, Descriptor, Details};
use vnode_protocol::resp::catalog::{Catalog, GuestCommand, ServerFacts};
use vnode_ring::{ClusterMap, PartitionId, RingSize, Versions};

/// The commands of all services.
#[derive(Clone)]
pub struct CommandTable {
    catalog: Catalog,
    offers: Vec<Offer>,
    /// Whether each service is served, that is, neither removed nor purged.
    served: Vec<bool>,
    /// The service whose settings `CONFIG` reads and changes.
    configured: Option<usize>,
    size: RingSize,
}

/// The guest versions of a service that clients can call.
#[derive(Clone)]
struct Offer {
    guest_version: Arc<GuestVersion>,
    next: Option<Next>,
    size: RingSize,
    n: u16,
}

/// A guest version that is being rolled out.
#[derive(Clone)]
struct Next {
    guest_version: Arc<GuestVersion>,
    /// The partitions that are assigned this version.
    moved: BTreeSet<PartitionId>,
}

impl CommandTable {
    /// Builds the table for these services and this cluster map.
    pub fn new(services: &[Arc<Service>], map: &ClusterMap) -> CommandTable {
        let size = map.ring().size();
        let offers: Vec<Offer> = services
            .iter()
            .map(|service| Offer::new(service, size, map.versions().get(service.name())))
            .collect();
        let described = services.iter().zip(&offers);
        let described = described.map(|(service, offer)| offer.descriptor(service));
        let serves = |service: &Arc<Service>| {
            !service.is_retired() && !map.services().is_removed(service.name())
        };
        let offered = |target: GuestCommand| {
            // An internal command has no name in the catalog, so no client can reach it.
            let policy = offers
                .get(target.service)
                .and_then(|offer| offer.policy(number(target)));
            services.get(target.service).is_some_and(serves)
                && policy.is_some_and(|policy| policy.visibility > Visibility::Internal)
        };
        let owners = map.services().short_names();
        let owning: BTreeSet<&str> = owners.values().copied().collect();
        let (mut yielded, mut claimed) = (BTreeSet::new(), BTreeSet::new());
        for (service, offer) in services.iter().zip(&offers).filter(|(one, _)| serves(one)) {
            for guest in offer.versions().map(|version| &version.guest) {
                for name in guest.descriptor().commands.iter().map(|one| &*one.name) {
                    match guest.yields(name) {
                        true => yielded.insert((service.name(), name)),
                        false => claimed.insert(name),
                    };
                }
            }
        }
        let may_shorten = |service: &Descriptor, spec: &CommandSpec| {
            let (service, name) = (service.name.as_str(), spec.name.as_str());
            // While the cluster map does not list services yet, an unprefixed command name goes to
            // the first service that has the command.
            let is_unadopted = map.services().get(service).is_none();
            match owners.get(name) {
                Some(owner) => *owner == service,
                // The guest has asked for this unprefixed command name with low priority. The
                // service gets the name only if no other guest claims it, and the service already
                // owns other unprefixed names. A second service that runs the same guest therefore
                // does not get the name.
                None if yielded.contains(&(service, name)) => {
                    !claimed.contains(name) && (is_unadopted || owning.contains(service))
                }
                None => is_unadopted,
            }
        };
        let catalog = Catalog::naming(described.collect(), offered, may_shorten);
        let served: Vec<bool> = services.iter().map(serves).collect();
        let (configured, facts) = server_facts(&catalog, &offers, &served);
        let syntax = |target: GuestCommand| Offer::syntax(offers.get(target.service), target);
        CommandTable {
            catalog: catalog.with_declarations(facts, syntax),
            served,
            configured,
            offers,
            size,
        }
    }

    /// Returns this command table with its ring size set to `size`.
    #[must_use]
    pub fn at_size(mut self, size: RingSize) -> CommandTable {
        self.size = size;
        self.offers.iter_mut().for_each(|offer| offer.size = size);
        self
    }

    /// The ring size used to route commands.
    pub fn ring_size(&self) -> RingSize {
        self.size
    }

    /// The catalog of all command names that a client may use.
    pub fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// Finds a command of a service by name, even if it is internal.
    #[doc(hidden)]
    pub fn find(&self, service: usize, name: &str) -> Option<GuestCommand> {
        let (command, _) = self.catalog.services().get(service)?.command(name)?;
        let target = GuestCommand { service, command };
        (self.served.get(service) == Some(&true) && self.spec(target).is_some()).then_some(target)
    }

    /// The access rules of a command. During a rollout, the stricter version decides.
    #[doc(hidden)]
    pub fn policy(&self, target: GuestCommand) -> Policy {
        let offer = self.offers.get(target.service);
        offer
            .and_then(|offer| offer.policy(number(target)))
            .unwrap_or_default()
    }

    /// The guest version that defines a procedure; `None` for a command.
    pub(crate) fn procedure_version(&self, target: GuestCommand) -> Option<&Arc<GuestVersion>> {
        let version = self.offers.get(target.service)?.of(number(target))?;
        version.is_procedure(number(target)).then_some(version)
    }

    #[doc(hidden)]
    pub fn is_procedure(&self, target: GuestCommand) -> bool {
        self.procedure_version(target).is_some()
    }

    /// See [`GuestVersion::needs_task`].
    #[inline]
    pub(crate) fn needs_task(&self, target: GuestCommand) -> bool {
        let offer = self.offers.get(target.service);
        offer.is_some_and(|offer| offer.versions().any(|one| one.needs_task(number(target))))
    }

    /// The active guest version of a service.
    pub fn guest_version(&self, service: usize) -> Option<&Arc<GuestVersion>> {
        self.offers.get(service).map(|offer| &offer.guest_version)
    }

    /// The specification of a command.
    pub fn spec(&self, target: GuestCommand) -> Option<&CommandSpec> {
        let offer = self.offers.get(target.service)?;
        offer.find(|version| version.command(number(target)))
    }

    /// A command's extra details: where its keys are if an argument gives the key count, and how
    /// its replies convert to RESP2.
    #[inline]
    pub fn details(&self, target: GuestCommand) -> Details {
        self.syntax(target).details
    }

    /// Like [`details`](Self::details), with what a server guest declares in addition.
    #[inline]
    pub(crate) fn syntax(&self, target: GuestCommand) -> &Syntax {
        Offer::syntax(self.offers.get(target.service), target)
    }

    /// How each version that may run a command declares it.
    #[inline]
    pub(crate) fn declarations(
        &self,
        target: GuestCommand,
    ) -> impl Iterator<Item = (&CommandSpec, &Syntax)> {
        let versions = self
            .offers
            .get(target.service)
            .into_iter()
            .flat_map(Offer::versions);
        versions.filter_map(move |one| one.command(number(target)).zip(one.syntax(number(target))))
    }

    /// The keys that decide where a command runs.
    #[inline]
    pub(crate) fn keys<'a>(
        &self,
        target: GuestCommand,
        spec: &CommandSpec,
        words: &'a CommandArgs,
    ) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let word = |position| Some(words.get(position));
        self.syntax(target).keys(spec, words.len(), word)
    }

    /// The declaration of a service that stands in for a data server. During a rollout, both
    /// versions must be servers.
    pub(crate) fn server(&self, service: usize) -> Option<&Server> {
        self.offers.get(service)?.server()
    }

    /// Whether any service accepts larger requests than the others.
    pub(crate) fn has_large_limits(&self) -> bool {
        self.offers
            .iter()
            .filter_map(Offer::server)
            .any(|server| server.large_limits)
    }

    /// The service whose settings `CONFIG` reads and changes.
    pub(crate) fn configured(&self) -> Option<usize> {
        self.configured
    }

    /// Refuses a command for a database that its service does not have.
    #[inline]
    pub(crate) fn check_database(&self, target: GuestCommand, database: u8) -> Result<(), Failure> {
        let server = || {
            self.server(target.service)
                .filter(|_| !self.is_procedure(target))
        };
        if database == 0 || server().is_some_and(|server| database < server.databases) {
            return Ok(());
        }
        Err(Failure::Usage(format!(
            "not run: the connection has selected database {database}, which this command's \
             service does not have; send SELECT 0 first"
        )))
    }

    /// Whether a command may block until a row with its tag changes.
    #[inline]
    pub fn may_wait(&self, target: GuestCommand) -> bool {
        let offer = self.offers.get(target.service);
        offer.is_some_and(|offer| offer.versions().any(|one| one.may_wait(number(target))))
    }

    /// A command's replica count and quorums, unless its client overrides them.
    pub fn consistency(&self, target: GuestCommand) -> Option<Consistency> {
        let guest_version = self.offers.get(target.service)?.of(number(target))?;
        Some(guest_version.consistency(number(target)))
    }

    /// Checks that a command can run during a rollout.
    ///
    /// # Errors
    /// Fails if only the new version has the command and some replica of `range` does not run that
    /// version yet. If `range` is `None`, all partitions must run the new version.
    pub fn check_active(
        &self,
        target: GuestCommand,
        range: Option<PartitionId>,
    ) -> Result<(), Failure> {
        let Some(offer) = self.offers.get(target.service) else {
            return Ok(());
        };
        let Some(next) = &offer.next else {
            return Ok(());
        };
        if offer.guest_version.position(number(target)).is_some() {
            return Ok(());
        }
        let serves = match range {
            Some(range) => {
                let mut replicas = (0..offer.n).map(|nth| offer.size.after(range, nth));
                replicas.all(|replica| next.moved.contains(&replica))
            }
            None => false,
        };
        match serves {
            true => Ok(()),
            false => Err(Failure::NotActive(format!(
                "the command is new in guest version {}, which not all replicas run yet; see \
                 `host guest show` for the rollout's progress",
                next.guest_version.guest.descriptor().version
            ))),
        }
    }
}

/// What the server guests add to the built-in commands, and the service whose settings those are.
/// If several have settings, it is the one that clients reach without a prefix.
fn server_facts(
    catalog: &Catalog,
    offers: &[Offer],
    served: &[bool],
) -> (Option<usize>, ServerFacts) {
    let offered = offers
        .iter()
        .enumerate()
        .zip(served)
        .filter(|(_, is_served)| **is_served);
    let servers =
        offered.filter_map(|((service, offer), _)| Some((service, offer, offer.server()?)));
    let databases = servers.clone().map(|(.., server)| server.databases).max();
    let is_prefixed = |service: usize| {
        let commands = catalog
            .services()
            .get(service)
            .map_or(0, |one| one.commands.len());
        !(0..commands).any(|command| catalog.has_short_name(GuestCommand { service, command }))
    };
    let configured = servers.filter(|(.., server)| !server.settings.is_empty());
    let configured = configured.min_by_key(|(service, ..)| is_prefixed(*service));
    let settings = configured.into_iter().flat_map(|(_, offer, server)| {
        let config = offer.guest_version.guest.config();
        server
            .settings
            .iter()
            .map(|one| (one.name.clone(), one.shown(config)))
    });
    let facts = ServerFacts {
        databases: databases.unwrap_or(0),
        settings: settings.collect(),
        value_bytes_max: configured
            .map(|(_, offer, _)| offer.guest_version.guest.limits().value_bytes_max),
    };
    (configured.map(|(service, ..)| service), facts)
}

fn number(target: GuestCommand) -> u16 {
    u16::try_from(target.command).unwrap_or(u16::MAX)
}

impl Offer {
    fn new(service: &Service, size: RingSize, versions: Option<&Versions>) -> Offer {
        let n = service.n();
        let of = |guest_version: Option<Arc<GuestVersion>>| {
            guest_version.unwrap_or_else(|| service.base_version())
        };
        let Some(versions) = versions else {
            return Offer {
                guest_version: of(None),
                next: None,
                size,
                n,
            };
        };
        let current = service.guest_version(&versions.current().digest);
        let moving = versions.under_way();
        let next = moving.and_then(|rollout| {
            Some(Next {
                guest_version: service.guest_version(&rollout.to.digest)?,
                moved: rollout.moved().iter().copied().collect(),
            })
        });
        match next {
            Some(next) if next.moved.len() >= usize::from(size.get()) => Offer {
                guest_version: next.guest_version,
                next: None,
                size,
                n,
            },
            next => Offer {
                guest_version: of(current),
                next,
                size,
                n,
            },
        }
    }

    /// The guest version that defines a command.
    fn of(&self, command: u16) -> Option<&Arc<GuestVersion>> {
        self.find(|version| version.position(command).map(|_| version))
    }

    /// `find_map` over [`versions`](Self::versions), in fewer instructions.
    #[inline]
    fn find<'a, T>(&'a self, get: impl Fn(&'a Arc<GuestVersion>) -> Option<T>) -> Option<T> {
        get(&self.guest_version).or_else(|| get(&self.next.as_ref()?.guest_version))
    }

    #[inline]
    fn syntax(offer: Option<&Offer>, target: GuestCommand) -> &Syntax {
        let syntax = offer.and_then(|offer| offer.find(|version| version.syntax(number(target))));
        syntax.unwrap_or(Syntax::PLAIN)
    }

    fn server(&self) -> Option<&Server> {
        let servers = self.versions().map(|version| version.guest.server());
        servers.reduce(|active, next| next.and(active)).flatten()
    }

    fn policy(&self, command: u16) -> Option<Policy> {
        let policies = self
            .versions()
            .filter_map(|version| version.policy(command));
        policies.reduce(|one, other| Policy {
            visibility: one.visibility.min(other.visibility),
            is_sensitive: one.is_sensitive || other.is_sensitive,
        })
    }

    /// The active version, followed by the one being rolled out, if any.
    fn versions(&self) -> impl Iterator<Item = &Arc<GuestVersion>> {
        let next = self.next.as_ref().map(|next| &next.guest_version);
        std::iter::once(&self.guest_version).chain(next)
    }

    /// The service's descriptor, with the commands listed by command number. A command that neither
    /// the active nor the new guest version has still occupies its position, but cannot be looked
    /// up by name.
    fn descriptor(&self, service: &Service) -> Arc<Descriptor> {
        let own = self.guest_version.guest.descriptor();
        let known = service.commands();
        let names = known.iter().map(|spec| &spec.name);
        let alike = own.commands.iter().map(|spec| &spec.name).eq(names);
        if alike {
            return Arc::clone(own);
        }
        let spec = |(number, retired): (u16, CommandSpec)| {
            let offered = self
                .of(number)
                .and_then(|guest_version| guest_version.command(number));
            offered.cloned().unwrap_or(retired)
        };
        Arc::new(Descriptor {
            commands: (0..).zip(known).map(spec).collect(),
            ..Descriptor::clone(own)
        })
    }
}
