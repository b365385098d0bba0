//! Gives access to a runner's guest instances and rows, and runs its guest calls and commits.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vnode_replica::Replica;
use vnode_ring::PartitionId;
use vnode_store::{Commit, RowKey, StoreError};
use vnode_wasm::{GuestError, Instance, Refusal, VnodeState};

use super::{Guest, GuestRunner};
use crate::failure::Failure;
use crate::guest_version::GuestVersion;
use crate::request::Request;
use crate::service::Service;
use crate::spans::Label;

/// A vnode's identity and the guest versions that it runs.
#[derive(Clone, Copy)]
pub(crate) struct Site<'a> {
    pub(crate) service: &'a Service,
    pub(crate) partition: PartitionId,
    /// The assigned version.
    pub(crate) version: &'a Arc<GuestVersion>,
    /// The guest version that serves commands; see [`GuestRunner::serving`].
    pub(crate) serving: &'a Arc<GuestVersion>,
}

impl<'a> Site<'a> {
    /// Describes the span of a command at this vnode.
    pub(crate) fn label(self, command: u16, error: Option<String>) -> Label {
        let command = self.version.command(command).map_or("", |spec| &spec.name);
        let name = format!("vnode {}.{command}", self.service.name());
        Label {
            error,
            ..Label::internal(name)
        }
    }

    /// The rows of a command's declared keys.
    pub(crate) fn declared_rows(self, request: &'a Request) -> impl Iterator<Item = RowKey<'a>> {
        let spec = self.version.command(request.command).into_iter();
        let positions = spec.flat_map(|spec| spec.key_positions(request.words.len()));
        positions.enumerate().map(move |(nth, position)| {
            let key = request.words.get(position);
            let hash = request.hash_of(nth, key, &self.service.placement);
            RowKey { hash, key }
        })
    }
}

/// Why a guest call has no result.
pub(crate) enum Stopped {
    /// No instance is available to run the call.
    Down(Failure),
    /// The guest failed, and its instance must be dropped.
    Guest(GuestError),
    /// The call was aborted without effect, because it needed a disk read and executor threads must
    /// not block.
    Cold,
    /// A read has met a damaged file. The instance must be stopped, because it may have cached
    /// what it concluded from that.
    Damaged(Box<StoreError>),
}

impl From<Failure> for Stopped {
    fn from(failure: Failure) -> Stopped {
        Stopped::Down(failure)
    }
}

impl From<GuestError> for Stopped {
    fn from(error: GuestError) -> Stopped {
        Stopped::Guest(error)
    }
}

impl GuestRunner {
    pub(crate) fn service(&self) -> &Arc<Service> {
        &self.service
    }

    pub(crate) fn partition(&self) -> PartitionId {
        self.partition
    }

    /// Notes that the vnode turns to its next commands, which ends their time in the queue.
    #[inline]
    pub(crate) fn begin_turn(&mut self) {
        self.begun = Instant::now();
    }

    pub(crate) fn begun(&self) -> Instant {
        self.begun
    }

    /// The assigned guest version.
    pub(crate) fn version(&self) -> &Arc<GuestVersion> {
        &self.version
    }

    /// The guest version whose instance holds the vnode's rows. This is the old version while a
    /// guarded rollout compares two versions, and otherwise the assigned version.
    pub(crate) fn serving(&self) -> &Arc<GuestVersion> {
        let candidate = self.candidate.as_ref();
        candidate.map_or(&self.version, |candidate| &candidate.reference)
    }

    /// The time budget of one command.
    pub(crate) fn budget(&self) -> Duration {
        self.version.guest.limits().command_budget
    }

    /// Whether a guest call timed out after being given less than the command's full time budget.
    /// If so, the command must run again on the blocking pool.
    pub(crate) fn needs_more_time(&self, error: &GuestError, budget: Duration) -> bool {
        *error == GuestError::Deadline && budget < self.budget()
    }

    /// Builds the error for a command that the running guest version lacks but another version has.
    pub(crate) fn missing_command(&self) -> Failure {
        let version = &self.version.guest.descriptor().version;
        let partition = self.partition;
        Failure::NotActive(format!(
            "vnode {partition} runs version {version}, which does not have the command"
        ))
    }

    /// The guest's state, unless the vnode is shutting down.
    #[inline]
    pub(crate) fn state(&mut self) -> Option<&mut VnodeState> {
        self.guest.state()
    }

    pub(crate) fn try_state(&mut self) -> Result<&mut VnodeState, Failure> {
        self.state().ok_or(Failure::Draining)
    }

    /// The vnode's rows, unless it is shutting down.
    #[inline]
    pub(crate) fn replica(&mut self) -> Option<&mut Replica> {
        self.state().map(VnodeState::replica_mut)
    }

    pub(crate) fn try_replica(&mut self) -> Result<&mut Replica, Failure> {
        self.replica().ok_or(Failure::Draining)
    }

    /// The actor id under which the vnode writes.
    pub(crate) fn actor(&mut self) -> Option<u64> {
        self.replica().map(|replica| replica.actor())
    }

    pub(crate) fn last_commit(&mut self) -> Option<Commit> {
        self.replica()?.last_commit()
    }

    #[inline]
    fn parts(
        &mut self,
    ) -> (
        Site<'_>,
        &mut Guest,
        Option<&mut Result<Instance, GuestError>>,
    ) {
        let (serving, candidate) = match self.candidate.as_deref_mut() {
            Some(candidate) => (&candidate.reference, candidate.instance.as_mut()),
            None => (&self.version, None),
        };
        let site = Site {
            service: &self.service,
            partition: self.partition,
            version: &self.version,
            serving,
        };
        (site, &mut self.guest, candidate)
    }

    /// The vnode's identity and guest versions (its `Site`), together with its rows.
    #[inline]
    pub(crate) fn split(&mut self) -> (Site<'_>, Option<&mut Replica>) {
        let (site, guest, _) = self.parts();
        (site, guest.state().map(VnodeState::replica_mut))
    }

    /// The serving instance, if it is running.
    #[inline]
    pub(crate) fn running(&mut self) -> Option<(Site<'_>, &mut Instance)> {
        match self.parts() {
            (site, Guest::Running(instance), _) => Some((site, instance)),
            _ => None,
        }
    }

    /// The running instance, if any. Like [`running`](Self::running), but read-only.
    pub(crate) fn peek(&self) -> Option<&Instance> {
        match &self.guest {
            Guest::Running(instance) => Some(instance),
            _ => None,
        }
    }

    /// Whether a rollout is guarded on this vnode: the old version serves, and the new version runs
    /// beside it as the *candidate*.
    pub(crate) fn has_candidate(&self) -> bool {
        self.candidate.is_some()
    }

    pub(super) fn candidate(&self) -> Option<&Instance> {
        self.candidate.as_ref()?.instance.as_ref()?.as_ref().ok()
    }

    /// Whether both the serving guest instance and the instance of the new version under test are
    /// running.
    pub(crate) fn runs_both(&self) -> bool {
        self.peek().is_some() && self.candidate().is_some()
    }

    /// Returns the instance of the new guest version, and the state of the serving instance, which
    /// holds the vnode's rows. Fails if either is unavailable.
    pub(crate) fn both(
        &mut self,
    ) -> Result<(Site<'_>, &mut Instance, &mut VnodeState), GuestError> {
        let (site, guest, candidate) = self.parts();
        match (candidate, guest.state()) {
            (Some(Ok(instance)), Some(rows)) => Ok((site, instance, rows)),
            (Some(Err(error)), Some(_)) => Err(error.clone()),
            _ => Err(GuestError::Contract("the vnode is shutting down".into())),
        }
    }

    /// Whether the vnode's instances can share a guest call with other vnodes.
    pub(crate) fn serves_any(&self) -> bool {
        self.peek().is_some_and(Instance::serves_any)
            && (!self.has_candidate() || self.candidate().is_some_and(Instance::serves_any))
    }

    /// Whether the next guest call is sampled for timing.
    pub(crate) fn is_timed(&mut self) -> bool {
        self.sampler.is_due()
    }

    /// Makes a typed call of the command `number` on the serving instance. If `may_block` is not
    /// set, a read that needs the disk interrupts the call.
    #[inline]
    pub(crate) fn call<T>(
        &mut self,
        number: u16,
        may_block: bool,
        call: impl FnOnce(&mut Instance) -> Result<T, GuestError>,
    ) -> Result<T, Stopped> {
        let is_timed = self.sampler.is_due();
        let instance = self.instance()?;
        let defers = !may_block && instance.state().replica_mut().defer_misses();
        let begun = is_timed.then(Instant::now);
        let result = call(instance);
        // If a read missed the cache, the guest saw an error instead of the row. The command's
        // result is then invalid, regardless of how the guest handled that error.
        if defers && !instance.state().replica_mut().take_misses().is_empty() {
            return Err(Stopped::Cold);
        }
        if let Some(error) = instance.state().interference.damage.take() {
            return Err(Stopped::Damaged(error));
        }
        if let Some(begun) = begun {
            let stats = &self.service.guest_stats;
            stats.record_call(std::iter::once(number), begun.elapsed());
        }
        Ok(result?)
    }

    /// Commits the buffered and staged writes.
    #[inline]
    pub(crate) fn commit(&mut self) -> Result<Option<Commit>, Failure> {
        let commit = self.try_state()?.commit();
        commit.map_err(|error| Failure::of_store(&error, self.partition))
    }

    /// Calls `stage` to stage changes, then commits them. Rolls them back if `stage` fails.
    pub(crate) fn commit_staged<T>(
        &mut self,
        stage: impl FnOnce(&mut Replica) -> Result<T, Refusal>,
    ) -> Result<(T, Option<Commit>), Failure> {
        let state = self.try_state()?;
        state.roll_back();
        let staged = stage(state.replica_mut()).inspect_err(|_| state.roll_back())?;
        Ok((staged, self.commit()?))
    }
}
