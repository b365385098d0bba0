//! One service on this node: its key placement, loaded guest versions and counters.
//!
//! A service outlives the versions of its guest. Command numbers never change: commands that a
//! later version adds get the next free numbers. The number in a queued request therefore names the
//! same command in every version.

#[doc(hidden)]
pub mod blocked;
mod guest_stats;
#[doc(hidden)]
pub mod quota;
pub mod settings;
pub mod traffic;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU16, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use vnode_access::app::keyring::Keyring;
use vnode_config::Replication;
use vnode_protocol::app::files::Files;
use vnode_protocol::app::renames::FieldNames;
use vnode_protocol::app::{Policy, Visibility};
use vnode_protocol::descriptor::{CommandSpec, Quorum};
use vnode_replica::entities::shared;
use vnode_replica::history::Timeline;
use vnode_replica::tasks::Agenda;
use vnode_replica::tasks::schedules::Followed;
use vnode_replica::{ExpirySchedule, Gaps, RangeCounters};
use vnode_ring::service::{Entry, Mode, Settings, is_staged, serving_name, storage_name};
use vnode_ring::{ClusterMap, HashId, PartitionId, Rollout, Stage};
use vnode_wasm::{Guest, GuestLog, Placement, ReadableSecrets, Schemas};

pub use vnode_replica::{RangeOperation, RangeTotals};

pub(crate) use self::guest_stats::CallSampler;
pub use self::guest_stats::GuestStats;
use self::quota::QuotaMeter;
use self::traffic::Traffic;
use crate::atomic::Tally;
use crate::field_names::NameWatch;
use crate::guard::Guard;
use crate::guest_version::{Counters, GuestVersion, consistency};
use crate::request::Consistency;
use crate::spans::Tracer;
pub use crate::stats::{CommandStats, DURATION_BUCKETS_US, Ended, TaskCounters, TaskOutcome};
use crate::streaks::Streaks;
use crate::strong::coordination::Coordination;

/// A service that this node serves. Shared by all its vnodes.
pub struct Service {
    /// The service's index on this node. It is not reused while the node runs.
    pub index: u16,
    /// How keys map to ranges. The current number of replicas is [`n`](Self::n).
    pub placement: Placement,
    /// The replication settings at the time when this node began to serve the service.
    /// [`settings`](Self::settings) returns the current settings.
    pub replication: Replication,
    /// The schemas in which values may currently be stored. Set from the versions in the cluster
    /// map.
    pub schemas: Arc<Schemas>,
    /// Counts the replies to this node's clients.
    pub traffic: Traffic,
    /// The service's replicas on this node that may lack rows.
    pub gaps: Gaps,
    /// Tracks when each of the service's partitions on this node next needs to remove expired rows.
    pub expiry: Arc<ExpirySchedule>,
    /// Counts the service's range reads and deletes on this node.
    pub ranges: Arc<RangeCounters>,
    /// Counts the lookups and removals of keys, if the guest is a server.
    #[doc(hidden)]
    pub key_events: Arc<vnode_replica::KeyspaceCounters>,
    /// The timer schedule, which tracks when timers and messages are due in each of the service's
    /// ranges.
    pub agenda: Arc<Agenda>,
    /// Counts the outcomes of the tasks that this node has dispatched.
    pub tasks: TaskCounters,
    /// The failures of those tasks, by the hash of their tag and their queue.
    #[doc(hidden)]
    pub failing_tasks: Streaks<(u64, u64)>,
    /// The last workflows of the schedules that need an operator, if this node starts their runs.
    #[doc(hidden)]
    pub failing_schedules: Mutex<Vec<Followed>>,
    /// The state that a strong service shares with the task that controls strong replication.
    pub coordination: Coordination,
    /// The guest's recent log lines and traps on this node.
    pub log: Arc<GuestLog>,
    /// The guest's failures and call times on this node.
    pub guest_stats: GuestStats,
    /// Whether the service records its history, and the time of its records.
    #[doc(hidden)]
    pub timeline: Arc<Timeline>,
    /// Held by the snapshot that is pausing the service from this node. Its value is the earliest
    /// time for the next pause.
    #[doc(hidden)]
    pub snapshot_turn: tokio::sync::Mutex<Option<tokio::time::Instant>>,
    /// What its HTTP requests wait for.
    #[doc(hidden)]
    pub blocked: blocked::Blocked,
    /// Its transactions across entities on this node.
    #[doc(hidden)]
    pub transactions: Tally,
    keyring: OnceLock<Arc<Keyring>>,
    tracer: OnceLock<Arc<Tracer>>,
    quota: QuotaMeter,
    name: Arc<str>,
    empty_key_hash: u64,
    generation: u32,
    storage_name: String,
    flags: Option<Settings>,
    /// `n` and `mode` mirror the settings, so that executors can read them without a lock.
    n: AtomicU16,
    mode: AtomicU8,
    /// Whether the service has run a command or merged rows since the last `take_activity`.
    active: AtomicBool,
    retired: AtomicBool,
    /// Whether a restore is still loading the service. Until the restore completes, the service is
    /// known by its storage name.
    staged: AtomicBool,
    first: Arc<GuestVersion>,
    known: RwLock<Known>,
    /// The guards of the last rollout, and of the earlier rollout that deployed the version which
    /// the last one replaces.
    guards: Mutex<Vec<Arc<Guard>>>,
    kept_files: Mutex<Vec<Arc<Files>>>,
}

/// The parameters of a [`Service`], besides its guest.
pub struct ServiceSpec {
    /// The service's name.
    pub name: String,
    /// The service's generation in the cluster map; see [`Entry::generation`].
    pub generation: u32,
    /// How the ring hashes keys.
    pub hash: HashId,
    /// The service's settings.
    pub settings: Settings,
    /// The settings from the node's flags, if `--vnode` names the service.
    pub flags: Option<Settings>,
    /// The node's maximum request timeout.
    pub request_timeout: Duration,
    /// The number of executors.
    pub executors: usize,
}

/// The parts of a service that change while the node runs.
struct Known {
    name: String,
    settings: Settings,
    secrets: ReadableSecrets,
    field_names: NameWatch,
    request_timeout: Duration,
    executors: usize,
    /// The commands of all guest versions, indexed by command number. Each has the spec from the
    /// version that first declared it.
    commands: Vec<CommandSpec>,
    /// The loaded versions, oldest first.
    guest_versions: Vec<Arc<GuestVersion>>,
    /// The digest of [`Service::base_version`].
    base: Arc<str>,
    /// The counters of all versions, including those that were unloaded.
    counters: Vec<Arc<Counters>>,
}

impl Service {
    /// Creates the service at position `index` with `guest` as its first version and otherwise
    /// default settings.
    pub fn new(
        index: u16,
        guest: Arc<Guest>,
        placement: Placement,
        replication: Replication,
        within: Duration,
        executors: usize,
    ) -> Service {
        let spec = ServiceSpec {
            name: placement.service.to_string(),
            generation: 0,
            hash: placement.hash,
            settings: settings::of_replication(replication),
            flags: None,
            request_timeout: within,
            executors,
        };
        Service::from_spec(index, &guest, spec)
    }

    /// The service at position `index`, with `guest` as its first version.
    pub fn from_spec(index: u16, guest: &Arc<Guest>, spec: ServiceSpec) -> Service {
        let name = serving_name(&spec.name);
        let placement = Placement {
            service: spec.settings.origin().unwrap_or(name).into(),
            hash: spec.settings.placement.hash(spec.hash),
            n: settings::causal_replicas(&spec.settings),
        };
        let mut known = Known {
            name: name.to_owned(),
            settings: spec.settings,
            secrets: ReadableSecrets::default(),
            field_names: NameWatch::default(),
            request_timeout: spec.request_timeout,
            executors: spec.executors,
            commands: Vec::new(),
            guest_versions: Vec::new(),
            base: guest.digest().into(),
            counters: Vec::new(),
        };
        (known.field_names).update(FieldNames::read(&known.settings.config));
        let first = known.add(guest);
        Service {
            index,
            replication: settings::replication(&known.settings),
            schemas: Arc::default(),
            gaps: Gaps::default(),
            expiry: Arc::default(),
            ranges: Arc::default(),
            key_events: Arc::default(),
            agenda: Arc::default(),
            tasks: TaskCounters::default(),
            failing_tasks: Streaks::default(),
            failing_schedules: Mutex::default(),
            coordination: Coordination::default(),
            log: Arc::default(),
            guest_stats: GuestStats::default(),
            mode: AtomicU8::new(known.settings.mode as u8),
            traffic: Traffic::new(first.guest.engine().limits().value_bytes_max),
            timeline: Arc::default(),
            snapshot_turn: tokio::sync::Mutex::default(),
            blocked: blocked::Blocked::default(),
            transactions: Tally::default(),
            keyring: OnceLock::new(),
            tracer: OnceLock::new(),
            quota: QuotaMeter::new(spec.executors),
            name: name.into(),
            empty_key_hash: placement.hash_of(b""),
            generation: spec.generation,
            storage_name: storage_name(&known.name, spec.generation),
            flags: spec.flags,
            n: AtomicU16::new(placement.n),
            active: AtomicBool::new(true),
            retired: AtomicBool::new(false),
            staged: AtomicBool::new(is_staged(&spec.name)),
            placement,
            first,
            known: RwLock::new(known),
            guards: Mutex::default(),
            kept_files: Mutex::default(),
        }
    }

    /// [`Placement::hash_of`], which this is quicker than for single placement.
    #[doc(hidden)]
    #[inline]
    pub fn hash_of(&self, key: &[u8]) -> u64 {
        self.placement.hash_beside(key, self.empty_key_hash)
    }

    /// The service's name, or its [storage name](Self::storage_name) while a restore loads it.
    #[inline]
    pub fn name(&self) -> &str {
        match self.is_staged() {
            true => &self.storage_name,
            false => &self.name,
        }
    }

    /// This service's name in `map`, which may be an outdated cluster map. The result can differ
    /// from [`name`](Self::name) after a restore: an older map still gives the public name to the
    /// service that the restore replaced.
    #[doc(hidden)]
    pub fn name_in(&self, map: &ClusterMap) -> &str {
        let name = map.services().name_stored_as(&self.storage_name);
        name.unwrap_or_else(|| self.name())
    }

    /// Whether a restore is still loading this service, while the service that it will replace
    /// keeps serving.
    #[doc(hidden)]
    #[inline]
    pub fn is_staged(&self) -> bool {
        self.staged.load(Ordering::Acquire)
    }

    /// Switches a service that a restore has loaded from its storage name to its public name, once
    /// `map` shows that switch.
    #[doc(hidden)]
    pub fn follow_name(&self, map: &ClusterMap) {
        if self.is_staged() && !is_staged(self.name_in(map)) {
            self.staged.store(false, Ordering::Release);
        }
    }

    /// The service's quota on this node, and how much of it is used.
    #[doc(hidden)]
    #[inline]
    pub fn quota(&self) -> &QuotaMeter {
        &self.quota
    }

    /// Makes the service's vnodes report the stages of commands to the node's tracer.
    #[doc(hidden)]
    pub fn report_to(&self, tracer: &Arc<Tracer>) {
        self.tracer.get_or_init(|| Arc::clone(tracer));
    }

    #[inline]
    pub(crate) fn tracer(&self) -> Option<&Tracer> {
        self.tracer.get().map(Arc::as_ref)
    }

    /// Gives the service the node's keys for its stored replies. Call it before the service runs.
    #[doc(hidden)]
    pub fn encrypt_with(&self, keyring: &Arc<Keyring>) {
        self.keyring.get_or_init(|| Arc::clone(keyring));
    }

    pub(crate) fn keyring(&self) -> &Arc<Keyring> {
        self.keyring.get_or_init(Arc::default)
    }

    /// The service's generation in the cluster map; see [`Entry::generation`].
    pub fn generation(&self) -> u32 {
        self.generation
    }

    /// The name that identifies the service's rows in the store and between nodes.
    pub fn storage_name(&self) -> &str {
        &self.storage_name
    }

    /// The first guest version that this node ran for the service. It holds the service's initial
    /// settings.
    pub fn first(&self) -> &Arc<GuestVersion> {
        &self.first
    }

    /// The default guest version, for partitions to which the cluster map assigns no version. It is
    /// the latest version that a map has named as current, or else the first version that this node
    /// served.
    pub fn base_version(&self) -> Arc<GuestVersion> {
        let base = Arc::clone(&self.known().base);
        let version = self.guest_version(&base);
        version.unwrap_or_else(|| Arc::clone(&self.first))
    }

    /// Makes a loaded version the [base version](Self::base_version).
    pub fn set_base_version(&self, version: &GuestVersion) {
        self.known.write().base = Arc::clone(version.digest());
    }

    /// The service's settings on this node.
    pub fn settings(&self) -> Settings {
        self.known().settings.clone()
    }

    /// The default request timeout, which a client may override.
    pub fn request_timeout(&self) -> Duration {
        self.known().timeout()
    }

    /// The quorums and timeout for requests that are not guest commands.
    pub fn consistency(&self) -> Consistency {
        let known = self.known();
        let replication = settings::replication(&known.settings);
        consistency(replication, Quorum::default(), known.timeout())
    }

    /// The settings from the node's flags, if `--vnode` names the service.
    pub fn flags(&self) -> Option<&Settings> {
        self.flags.as_ref()
    }

    /// Updates the service's settings from its entry in the cluster map. The node's command-line
    /// flags take precedence, unless an operator has set the service's settings (`entry.pinned`).
    ///
    /// If the settings change, every loaded [`GuestVersion`] is replaced by a copy with the new
    /// settings, and the vnodes must switch to those copies.
    pub fn follow(&self, entry: &Entry) {
        let flags = self.flags.as_ref().filter(|_| !entry.pinned);
        let Settings {
            mode, placement, ..
        } = entry.settings;
        let wanted = &Settings {
            mode,
            placement,
            ..flags.unwrap_or(&entry.settings).clone()
        };
        let mut known = self.known.write();
        self.mode.store(mode as u8, Ordering::Release);
        if known.settings == *wanted {
            return;
        }
        known.settings.clone_from(wanted);
        self.n
            .store(settings::causal_replicas(wanted), Ordering::Relaxed);
        known.reconfigure();
    }

    /// Sets the secrets that the guest may read. As after a change of the settings, the vnodes must
    /// then switch to new copies of the guest versions. Returns whether the secrets have changed.
    #[doc(hidden)]
    pub fn follow_secrets(&self, secrets: ReadableSecrets) -> bool {
        let has_changed = self.known().secrets != secrets;
        if has_changed {
            let mut known = self.known.write();
            known.secrets = secrets;
            known.reconfigure();
        }
        has_changed
    }

    /// A copy of a guest with this service's name, settings and readable secrets.
    #[doc(hidden)]
    pub fn configure(&self, guest: &Arc<Guest>) -> Arc<Guest> {
        self.known().configure(guest)
    }

    /// The replication mode.
    #[inline]
    pub fn mode(&self) -> Mode {
        match self.mode.load(Ordering::Acquire) {
            mode if mode == Mode::Causal as u8 => Mode::Causal,
            mode if mode == Mode::Converting as u8 => Mode::Converting,
            _ => Mode::Strong,
        }
    }

    /// Whether the service is strong: primaries replicate its ranges, and causal replication must
    /// not touch its rows.
    #[inline]
    pub fn is_strong(&self) -> bool {
        self.mode() == Mode::Strong
    }

    /// Whether an entry of the cluster map describes this service. Returns false if the node's
    /// flags started the service with a different key placement. In that case the service has not
    /// run any command.
    pub fn is_of(&self, entry: &Entry) -> bool {
        entry.is_hosted()
            && entry.generation == self.generation
            && entry.settings.placement == self.known().settings.placement
            && entry.settings.origin().unwrap_or(&self.name) == &*self.placement.service
    }

    /// Whether rows with these two hashes can be changed in one atomic commit, for every ring size.
    pub fn keeps_together(&self, hash: u64, other: u64) -> bool {
        self.placement.atomic_group(hash) == self.placement.atomic_group(other)
    }

    /// If the node's flags declare the service strong, keeps it from serving commands until the
    /// cluster map is known. The map may show that other nodes still store the service's rows in
    /// causal mode.
    pub fn await_adoption(&self) {
        if self.is_strong() {
            self.mode.store(Mode::Converting as u8, Ordering::Release);
        }
    }

    /// Whether the service has been purged, so that only cleanup is left.
    pub fn is_retired(&self) -> bool {
        self.retired.load(Ordering::Acquire)
    }

    /// Whether this node confirms to a strong range's primary that `term` is current. A purged
    /// service never confirms a term, because its layout is not updated from the cluster map.
    #[doc(hidden)]
    pub fn confirms(&self, range: PartitionId, term: u64) -> bool {
        !self.is_retired() && self.coordination.confirms(range, term)
    }

    /// Marks the service as purged.
    pub fn retire(&self) {
        self.retired.store(true, Ordering::Release);
    }

    pub(crate) fn note_activity(&self) {
        // Write the flag only if it is not set yet, so that executors do not contend for its cache
        // line.
        if !self.active.load(Ordering::Relaxed) {
            self.active.store(true, Ordering::Relaxed);
        }
    }

    /// Whether the service has run a command or merged rows since the last call.
    pub fn take_activity(&self) -> bool {
        self.active.swap(false, Ordering::Relaxed)
    }

    /// The state for comparing the two guest versions of this rollout, if this node has that state.
    pub fn guard(&self, rollout: u64) -> Option<Arc<Guard>> {
        let guards = self.guards.lock();
        guards.iter().find(|one| one.rollout() == rollout).cloned()
    }

    /// Returns this rollout's [`Guard`], and calls `new` to create it if there is none.
    pub fn guard_or(&self, rollout: u64, new: impl FnOnce() -> Guard) -> Arc<Guard> {
        let mut guards = self.guards.lock();
        if let Some(guard) = guards.iter().find(|one| one.rollout() == rollout) {
            return Arc::clone(guard);
        }
        let guard = Arc::new(new());
        guards.push(Arc::clone(&guard));
        guard
    }

    /// The guard of the rollout that deployed the version which `last` replaces.
    pub fn guard_before(&self, last: &Rollout) -> Option<Arc<Guard>> {
        let guards = self.guards.lock();
        guards.iter().rfind(|one| one.precedes(last)).cloned()
    }

    /// Keeps a rollback from restoring the rows of a strong service that have this hash.
    pub(crate) fn forbid_undo(&self, hash: u64) {
        for guard in self.guards.lock().iter() {
            guard.undo().finalize(self.placement.atomic_group(hash));
        }
    }

    /// Drops the guards whose recorded writes can no longer be restored, given the last rollout.
    pub fn prune_guards(&self, last: &Rollout) {
        let before = self.guard_before(last).map(|one| one.rollout());
        self.guards.lock().retain(|one| match one.rollout() {
            id if id == last.id => last.stage != Stage::Finalized,
            // The caller's cluster map may be outdated.
            id => id > last.id || Some(id) == before,
        });
    }

    /// Drops all rollout guards, because nothing can be rolled back any more.
    pub fn drop_guard(&self) {
        self.guards.lock().clear();
    }

    /// The static files of the versions whose pages may still be open, latest first.
    #[doc(hidden)]
    pub fn kept_files(&self) -> Vec<Arc<Files>> {
        self.kept_files.lock().clone()
    }

    /// Replaces the [kept files](Self::kept_files).
    #[doc(hidden)]
    pub fn set_kept_files(&self, files: Vec<Arc<Files>>) {
        *self.kept_files.lock() = files;
    }

    /// The loaded version with this digest, if any.
    pub fn guest_version(&self, digest: &str) -> Option<Arc<GuestVersion>> {
        let known = self.known();
        let mut guest_versions = known.guest_versions.iter();
        guest_versions
            .find(|guest_version| guest_version.guest.digest() == digest)
            .cloned()
    }

    /// Whether a loaded version has internal or sensitive commands. Such a guest keeps data from
    /// its clients, so only users who could deploy another guest may see its rows.
    #[doc(hidden)]
    pub fn hides_rows(&self) -> bool {
        let hides = |(name, one): (&String, &Policy)| {
            one.is_sensitive || one.visibility == Visibility::Internal && !shared::is_command(name)
        };
        let mut versions = self.guest_versions().into_iter();
        versions.any(|one| one.guest.manifest().policies.iter().any(hides))
    }

    /// All loaded versions.
    pub fn guest_versions(&self) -> Vec<Arc<GuestVersion>> {
        self.known().guest_versions.clone()
    }

    /// Unloads all guest versions except the base version and those with these digests. A vnode
    /// that still runs an unloaded version keeps it alive.
    pub fn retain(&self, digests: &BTreeSet<String>) {
        let known = &mut *self.known.write();
        known.guest_versions.retain(|version| {
            digests.contains(version.guest.digest()) || *version.digest() == known.base
        });
    }

    /// Adds a guest version, unless it is already loaded.
    pub fn add(&self, guest: Arc<Guest>) -> Arc<GuestVersion> {
        self.known.write().add(&guest)
    }

    /// Creates a guest version without adding it to the service, for example for a shadow run.
    /// Commands that the service does not already have are left out.
    pub fn beside(&self, guest: Arc<Guest>) -> Arc<GuestVersion> {
        self.known().version_of(&guest, 0)
    }

    /// The counters of every version that was ever loaded.
    pub fn counters(&self) -> Vec<Arc<Counters>> {
        self.known().counters.clone()
    }

    /// Every command of any version, indexed by command number.
    pub fn commands(&self) -> Vec<CommandSpec> {
        self.known().commands.clone()
    }

    /// The number of commands that have been assigned a numeric id in this service.
    pub fn command_count(&self) -> u16 {
        u16::try_from(self.known().commands.len()).unwrap_or(u16::MAX)
    }

    /// The number of the command called `name`, if the service has such a command.
    pub fn command_number(&self, name: &str) -> Option<u16> {
        let known = self.known();
        let mut commands = known.commands.iter();
        u16::try_from(commands.position(|command| command.name == name)?).ok()
    }

    /// The number of consecutive partitions that store each key. It is 1 in a strong service, which
    /// replicates a single partition to several nodes.
    pub fn n(&self) -> u16 {
        self.n.load(Ordering::Relaxed)
    }

    /// Whether any loaded version exports lifecycle hooks.
    pub fn has_lifecycle(&self) -> bool {
        let known = self.known();
        let mut guest_versions = known.guest_versions.iter();
        guest_versions.any(|guest_version| guest_version.guest.has_lifecycle())
    }

    fn known(&self) -> RwLockReadGuard<'_, Known> {
        self.known.read()
    }
}

impl Known {
    fn timeout(&self) -> Duration {
        settings::request_timeout(&self.settings, self.request_timeout)
    }

    fn configure(&self, guest: &Arc<Guest>) -> Arc<Guest> {
        guest.configured_with(&self.name, &self.settings, &self.secrets)
    }

    /// Replaces every loaded version by a copy with the present settings and secrets.
    fn reconfigure(&mut self) {
        (self.field_names).update(FieldNames::read(&self.settings.config));
        let (replication, within) = (settings::replication(&self.settings), self.timeout());
        let copy = |version: &Arc<GuestVersion>| {
            let guest = (self.configure(&version.guest), self.field_names.clone());
            Arc::new(version.reconfigured(guest, replication, within))
        };
        self.guest_versions = self.guest_versions.iter().map(copy).collect();
    }

    /// Adds a version unless it is already loaded, and assigns numbers to its new commands.
    fn add(&mut self, guest: &Arc<Guest>) -> Arc<GuestVersion> {
        let mut versions = self.guest_versions.iter();
        if let Some(version) = versions.find(|one| one.guest.digest() == guest.digest()) {
            return Arc::clone(version);
        }
        for spec in &guest.descriptor().commands {
            if !self.commands.iter().any(|known| known.name == spec.name) {
                self.commands.push(spec.clone());
            }
        }
        let version = self.version_of(guest, self.executors);
        self.guest_versions.push(Arc::clone(&version));
        self.counters.push(Arc::clone(version.counters()));
        version
    }

    fn version_of(&self, guest: &Arc<Guest>, executors: usize) -> Arc<GuestVersion> {
        Arc::new(GuestVersion::new(
            (self.configure(guest), self.field_names.clone()),
            &self.commands,
            settings::replication(&self.settings),
            self.timeout(),
            executors,
        ))
    }
}
