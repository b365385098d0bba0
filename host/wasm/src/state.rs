//! The host's state for one vnode: its [`Replica`], the running command's transaction, and limits.
//!
//! The state outlives the guest's instances: a trap discards the guest's memory but not this state.
//! Nothing reaches the store before [`VnodeState::commit`]. The typed interface buffers its writes
//! in [`writes`], while the batch interface stages them directly in the replica.
//!
//! - [`transaction`] has the store operations of the typed interface.
//! - [`confinement`] keeps a command to its own tags.
//! - [`databases`] gives each numbered database its own keys.
//! - [`dry_run`] lets a second guest run on the same rows without changing them.
//! - [`expiry`] implements deadlines.
//! - [`history`] records commands, and restores rows.
//! - [`range`] implements ordered reads within a tag.
//! - [`deferred`] collects timers, messages and publications.
//! - [`workflow_rows`] reads and writes the logs of workflows.
//! - [`savepoint`] lets several commands share one commit.

mod confinement;
mod databases;
pub(crate) mod deferred;
mod dry_run;
mod expiry;
mod history;
mod range;
mod savepoint;
mod tag_hash;
mod transaction;
mod workflow_rows;
mod writes;

use std::sync::Arc;
use std::time::Duration;

use vnode_replica::{ALL_TAGS, Replica, Update, cursor};
use vnode_ring::{HashId, PartitionId, RingSize, database_key, is_private, private_hash};
use vnode_store::{Commit, Mark, RowKey, Store, StoreError};

use super::budget::Budget;
use super::engine::Limits;
use super::guest::Guest;
use super::guest_log::GuestLog;
use super::imports::{GuestOutput, MemoryLimiter};
use super::random::Random;
use super::refusal::Refusal;
use super::values::Values;

pub(crate) use self::range::KeyRange;
pub(crate) use self::writes::Write;

use self::confinement::Confinement;
use self::databases::Databases;
use self::deferred::Deferrals;
pub use self::deferred::EffectError;
pub use self::dry_run::Written;
pub use self::expiry::{Lifetime, Lifetimes};
use self::savepoint::Uncommitted;
use self::tag_hash::TagHash;
use self::writes::Writes;

/// How one service's keys map to the ring. The same on every node of a cluster.
#[derive(Clone, Debug)]
pub struct Placement {
    /// The service's name, which is hashed together with each key, like a bucket name in Riak.
    pub service: Arc<str>,
    /// How keys are hashed.
    pub hash: HashId,
    /// The number of replicas of each key.
    pub n: u16,
}

impl Placement {
    /// Hash prefix of a stored key.
    #[inline]
    pub fn hash_of(&self, key: &[u8]) -> u64 {
        private_hash(key).unwrap_or_else(|| self.hash.hash(self.service.as_bytes(), key).prefix())
    }

    /// [`hash_of`](Self::hash_of), given its result for any other key that is not private. It is
    /// quicker with single placement.
    #[doc(hidden)]
    #[inline]
    pub fn hash_beside(&self, key: &[u8], other: u64) -> u64 {
        let bucket = self.service.as_bytes();
        private_hash(key).unwrap_or_else(|| self.hash.prefix_beside(bucket, key, other))
    }

    /// The id of the group of rows that can be changed in one atomic commit. Rows in one group stay
    /// together for every ring size.
    #[inline]
    pub fn atomic_group(&self, hash: u64) -> u64 {
        if self.hash == HashId::Single { 0 } else { hash }
    }

    /// What must be watched to hear of each change that a command on the tag with this hash can
    /// read.
    #[doc(hidden)]
    pub fn watched(&self, hash: u64) -> u64 {
        if self.hash == HashId::Single {
            ALL_TAGS
        } else {
            hash
        }
    }

    /// Whether `prefix` contains a whole tag, so that all keys that start with it have the same
    /// hash.
    pub fn has_tag(&self, prefix: &[u8]) -> bool {
        is_private(prefix) || self.hash.keeps_together(prefix)
    }
}

/// A command's range, write permission, timestamp and random seed.
#[derive(Clone, Copy, Debug)]
pub struct Scope {
    /// The range that the command may access, identified by its first replica's partition.
    pub range: PartitionId,
    /// Whether the command may write.
    pub writes: bool,
    /// The wall-clock time on the receiving node, in milliseconds.
    pub now_ms: u64,
    /// The seed of the command's `wasi:random` stream. In a `TypedCommand`, this field instead
    /// holds the `seed` that is passed to the guest in the command's context.
    pub seed: u64,
}

/// One vnode's replica and the command that is running on it.
pub struct VnodeState {
    replica: Replica,
    values: Values,
    placement: Placement,
    node: Arc<str>,
    scope: Scope,
    /// Whether the running guest call contains commands from several vnodes.
    shared: bool,
    pub(super) random: Random,
    /// The seed that determines the iteration order of the guest's hash maps.
    pub(super) hash_seed: u64,
    /// The guest's log lines are dropped.
    pub(super) quiet: bool,
    /// The user who sent the running command.
    pub(super) caller: Option<Arc<str>>,
    pub(super) databases: Databases,
    /// The number of host calls that the running command has made.
    calls: u32,
    /// Size of the largest set of siblings that the running command has read.
    sibling_bytes: usize,
    writes: Writes,
    /// Total size of the keys and objects that the running command or transaction has put into
    /// `writes`, overwritten ones included.
    written_bytes: usize,
    last_tag: TagHash,
    confinement: Confinement,
    deferrals: Deferrals,
    uncommitted: Uncommitted,
    pub(super) memory: MemoryLimiter,
    pub(super) output: GuestOutput,
    /// The buffer for `host logs`, which gets the guest's lines in addition to the node's log.
    pub(super) log: Option<Arc<GuestLog>>,
}

impl VnodeState {
    /// Creates the state of the vnode for `partition` on `node`. `store` holds its rows.
    pub fn new(
        values: Values,
        placement: Placement,
        (ring_size, partition): (RingSize, PartitionId),
        node: Arc<str>,
        store: Box<dyn Store>,
    ) -> Result<VnodeState, StoreError> {
        let replica = Replica::new(ring_size, partition, placement.n, store)?;
        let mut state = VnodeState {
            random: Random::new(replica.first_dot()),
            memory: MemoryLimiter::new(values.guest().limits()),
            replica,
            values,
            placement,
            node,
            scope: Scope {
                range: partition,
                writes: false,
                now_ms: 0,
                seed: 0,
            },
            shared: false,
            hash_seed: 0,
            quiet: false,
            caller: None,
            databases: Databases::default(),
            calls: 0,
            sibling_bytes: 0,
            writes: Writes::default(),
            last_tag: TagHash::default(),
            confinement: Confinement::default(),
            written_bytes: 0,
            deferrals: Deferrals::default(),
            uncommitted: Uncommitted::default(),
            output: GuestOutput::new(),
            log: None,
        };
        state.find_database_order().map(|()| state)
    }

    /// The vnode's rows.
    #[inline]
    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Mutable access to the vnode's replica, for work that runs between commands without a guest.
    #[inline]
    pub fn replica_mut(&mut self) -> &mut Replica {
        &mut self.replica
    }

    pub(super) fn guest(&self) -> &Arc<Guest> {
        self.values.guest()
    }

    /// Switches to another version of the guest. No command may be running.
    pub fn set_guest(&mut self, guest: Arc<Guest>) {
        self.memory = MemoryLimiter::new(guest.limits());
        self.values.set_guest(guest);
    }

    /// Frees resources that only a running instance needs.
    pub(super) fn rest(&mut self) {
        self.values.rest();
    }

    /// How this service's keys map to the ring.
    #[inline]
    pub fn placement(&self) -> &Placement {
        &self.placement
    }

    /// The size of the ring.
    #[inline]
    pub fn ring_size(&self) -> RingSize {
        self.replica.ring_size()
    }

    /// The partition that this vnode serves.
    #[inline]
    pub fn partition(&self) -> PartitionId {
        self.replica.partition()
    }

    /// Name of this node.
    pub fn node(&self) -> &str {
        &self.node
    }

    /// The guest's resource limits.
    #[inline]
    pub fn limits(&self) -> &Limits {
        self.guest().limits()
    }

    /// The size limit of the running command's reply: `reply_bytes_max` plus the size of the
    /// siblings that the command has read. The extra room is needed because replicas in a network
    /// split may together have accepted more than `reply_bytes_max` of siblings.
    pub(super) fn reply_bytes_max(&self) -> usize {
        self.limits()
            .reply_bytes_max
            .saturating_add(self.sibling_bytes)
    }

    pub(super) fn scope(&self) -> &Scope {
        &self.scope
    }

    /// Sets whether the next guest call contains commands from several vnodes.
    #[inline]
    pub fn set_shared(&mut self, shared: bool) {
        self.shared = shared;
    }

    /// Records the guest's log lines in `log`. States that are later created from this state use
    /// the same log.
    pub fn keep_lines_in(&mut self, log: Arc<GuestLog>) {
        self.log = Some(log);
    }

    /// Sets whether the guest's log lines are dropped.
    pub fn set_quiet(&mut self, quiet: bool) {
        self.quiet = quiet;
    }

    /// Selects the hash map seed of the next instance. A value other than 0 changes the iteration
    /// order of the guest's hash maps.
    pub fn set_hash_seed(&mut self, seed: u64) {
        self.hash_seed = seed;
    }

    pub(super) fn is_shared(&self) -> bool {
        self.shared
    }

    /// The next 64 bits of the running call's `wasi:random` stream.
    pub(super) fn random(&mut self) -> u64 {
        self.random.next(&self.scope, self.shared)
    }

    /// Sets the time budget of the next call, including the merges and migrations that it causes.
    pub fn allow(&mut self, budget: Duration) {
        self.values.allow(budget);
    }

    /// The time budget of the running guest call.
    pub(super) fn budget(&self) -> &Budget {
        self.values.budget()
    }

    /// Like [`allow`](Self::allow), but does not reset [`waited`](Self::waited).
    #[inline]
    pub(super) fn renew_budget(&mut self, budget: Duration) {
        self.values.renew_budget(budget);
    }

    /// Sets the time budget for merging and migrating the values of a batch.
    pub fn allow_values(&mut self, budget: Duration) {
        self.values.allow(budget);
    }

    /// How long the last call waited for schema migrations or the store. This time is not
    /// attributed to the guest.
    pub fn waited(&self) -> Duration {
        self.values.waited()
    }

    /// Adds `time` to [`waited`](Self::waited).
    pub(super) fn has_waited(&mut self, time: Duration) {
        self.values.has_waited(time);
    }

    /// Starts a command and discards whatever an earlier one left uncommitted.
    #[inline]
    pub fn begin(&mut self, scope: Scope) {
        self.begin_next(scope);
        self.roll_back();
    }

    /// Starts a command without discarding the previous command's writes, so that both are
    /// committed together.
    #[inline]
    pub(super) fn begin_next(&mut self, scope: Scope) {
        self.scope = scope;
        self.random.begin_command();
        self.databases.current = self.databases.selected;
        self.calls = 0;
        self.sibling_bytes = 0;
    }

    /// Discards all uncommitted writes.
    #[inline]
    pub fn roll_back(&mut self) {
        self.writes.clear();
        self.written_bytes = 0;
        self.deferrals.clear();
        self.uncommitted = Uncommitted::default();
        self.databases.is_swapping = false;
        self.replica.roll_back();
    }

    /// Switches to the scope of another command in the batch. The writes that earlier commands have
    /// staged are kept.
    #[inline]
    pub fn set_scope(&mut self, scope: Scope) {
        self.scope = scope;
    }

    /// Counts one host call by the guest. Fails if the command exceeds `host_calls_max`.
    pub(super) fn count_call(&mut self) -> Result<(), Refusal> {
        let max = self.limits().host_calls_max;
        self.calls = self.calls.saturating_add(1);
        if self.calls > max {
            return Err(Refusal::TooManyCalls { max });
        }
        Ok(())
    }

    /// Appends the committed value of `key` to `out`. Returns false if there is none.
    #[inline]
    pub fn read_committed(
        &mut self,
        hash: u64,
        key: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<bool, Refusal> {
        let row = RowKey { hash, key };
        let Some(object) = self.replica.get(row)? else {
            return Ok(false);
        };
        let life = self.values.read(key, object, self.scope.now_ms, out)?;
        self.observe(row, life)
    }

    /// Stages one write that a guest made through the batch interface. A `None` value deletes the
    /// key.
    pub fn stage(&mut self, hash: u64, key: &[u8], value: Option<&[u8]>) -> Result<(), Refusal> {
        self.stage_for(RowKey { hash, key }, value, Lifetime::Unlimited)
    }

    /// Like [`stage`](Self::stage), with a lifetime for the value.
    pub fn stage_for(
        &mut self,
        row: RowKey<'_>,
        value: Option<&[u8]>,
        lifetime: Lifetime,
    ) -> Result<(), Refusal> {
        let (schema, value) = self.encode_write(row, value, lifetime)?;
        if value.is_none() && self.has_expired(row)? {
            return Ok(());
        }
        let update = Update {
            value: value.as_deref(),
            schema,
            now_ms: self.scope.now_ms,
        };
        Ok(self.replica.stage(row, update)?)
    }

    /// Merges another replica's object into a row, using the guest's merge policy, and stages the
    /// result. Records whether any received value needs migration.
    pub fn merge(&mut self, row: RowKey<'_>, object: &[u8]) -> Result<(), Refusal> {
        let policy = self.guest().descriptor().merge;
        let seen = self.replica.merge(row, object, policy)?;
        self.values.note_received(&seen);
        Ok(())
    }

    /// The current end of the staged writes, for [`unstage`](Self::unstage).
    #[inline]
    pub fn staged(&self) -> Mark {
        self.replica.mark()
    }

    /// Discards what was staged after `mark`.
    #[inline]
    pub fn unstage(&mut self, mark: Mark) {
        self.replica.unstage(mark);
    }

    /// Discards the write to `row` that was staged before position `mark` in the write batch.
    /// Returns `mark`, adjusted for the removal.
    #[inline]
    pub fn forget_staged(&mut self, row: RowKey<'_>, mark: Mark) -> Mark {
        self.replica.unstage_row(row, mark)
    }

    /// Applies the buffered and staged writes atomically. Returns `None` if there are none.
    pub fn commit(&mut self) -> Result<Option<Commit>, StoreError> {
        // A dry run commits nothing, and leaves its writes buffered for `pending_writes` to read.
        if self.replica.is_dry_run() {
            return Ok(None);
        }
        let writes = self.writes.rows().iter();
        let staged = self.replica.stage_objects(
            writes.map(|(at, write)| (cursor::row(at), write.object.as_slice(), write.live)),
        );
        self.writes.clear();
        staged?;
        self.commit_with_deferred()
    }

    /// Refuses a write that the guest is not allowed to make. `hash` is the hash of `key`.
    pub fn check_write(&self, hash: u64, key: &[u8], value: Option<&[u8]>) -> Result<(), Refusal> {
        self.check_sizes(key, value)?;
        self.check_place(hash, key)
    }

    /// Checks the sizes of a key and value. Call it before hashing the key, whose length may be
    /// unbounded.
    fn check_sizes(&self, key: &[u8], value: Option<&[u8]>) -> Result<(), Refusal> {
        let limits = self.limits();
        if !self.scope.writes {
            return Err(Refusal::ReadOnly);
        }
        self.check_key_size(database_key(key).map_or(key, |(_, key)| key).len())?;
        let bytes = value.map_or(0, <[u8]>::len);
        if bytes > limits.value_bytes_max {
            return Err(Refusal::ValueTooBig {
                bytes,
                max: limits.value_bytes_max,
            });
        }
        Ok(())
    }

    fn check_key_size(&self, bytes: usize) -> Result<(), Refusal> {
        let max = self.limits().key_bytes_max;
        if bytes > max {
            return Err(Refusal::KeyTooBig { bytes, max });
        }
        Ok(())
    }

    fn check_place(&self, hash: u64, key: &[u8]) -> Result<(), Refusal> {
        let there = self.ring_size().range_of(hash);
        if there != self.scope.range || !self.may_access_tag(hash) {
            return Err(Refusal::OtherPlace {
                key: String::from_utf8_lossy(key).into_owned(),
                here: self.scope.range,
                there,
            });
        }
        Ok(())
    }
}
