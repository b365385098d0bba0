//! Runs the guest's side of a procedure, one round at a time.
//!
//! A procedure stays suspended in its instance between rounds. Guest memory is only a cache, so the
//! host also keeps a [`Log`], from which another instance can reach the same point.

mod comparison;
mod course;
mod example;
mod pruning;
mod renaming;
mod request;
mod resync;

use std::sync::Arc;
use std::time::Duration;

use vnode_protocol::app::additions::Additions;
use vnode_wasm::app::{Call, Context, Input, Operation, OwnInstance, ProcedureInstance, Progress};
use vnode_wasm::{Budget, Guest, GuestError, thread_cpu_time};

pub use self::comparison::Candidate;
use self::course::Course;
use crate::guest_version::GuestVersion;

/// A replay lets its executor do other work after this time.
const REPLAY_SLICE: Duration = Duration::from_millis(2);
/// A procedure whose rounds each take less than this is fit for a shared instance.
const LIGHT_ROUND: Duration = Duration::from_millis(15);

/// Everything that determines a procedure's next step.
#[derive(Clone)]
pub struct Log {
    /// Identifies the procedure on this node.
    pub id: u64,
    /// The procedure's name.
    pub name: String,
    /// Its arguments or request.
    pub input: Input,
    /// Its time, randomness and caller.
    pub context: Arc<Context>,
    /// The finished rounds, except those that were dropped.
    pub rounds: Vec<Round>,
    /// The number of dropped rounds.
    pub dropped: usize,
    /// What may differ between the steps of the two versions that share the log under a guard.
    pub additions: Option<Arc<Additions>>,
    /// Whether all versions that share the log have called `usage.keep-caches`.
    pub keeps_caches: bool,
}

/// What a procedure has asked for in one round, and what it was resumed with.
#[derive(Clone, Default)]
pub struct Round {
    /// The operations that it has begun.
    pub operations: Vec<Operation>,
    /// The calls that it has made.
    pub calls: Vec<Call>,
    /// The results for its next round.
    pub results: Vec<Vec<u8>>,
    /// When those arrived, if the procedure's clock advances with them.
    pub now_ms: Option<u64>,
}

impl Log {
    /// Whether the procedure can be replayed.
    pub fn is_whole(&self) -> bool {
        self.dropped == 0
    }

    /// Frees the rounds. From then on, the procedure depends on its instance.
    pub fn drop_rounds(&mut self) {
        self.dropped += std::mem::take(&mut self.rounds).len();
    }

    fn check_whole(&self) -> Result<(), GuestError> {
        let why = "another procedure failed in the instance that this one shared, and this one is \
                   too long to replay in a new instance";
        self.is_whole()
            .then_some(())
            .ok_or_else(|| GuestError::Contract(why.into()))
    }
}

/// One guest version's run of a procedure.
pub struct Execution {
    version: Arc<GuestVersion>,
    /// Whether the guest's log lines are dropped.
    is_quiet: bool,
    place: Place,
    course: Course,
    /// Whether a round in an instance of its own has exceeded [`LIGHT_ROUND`].
    is_heavy: bool,
    has_blocked: bool,
    slowest_round: Duration,
    /// Whether other procedures have used its private instance before.
    is_in_spare: bool,
}

/// Where a procedure is suspended.
enum Place {
    /// It has not started, has finished, or has lost its instance.
    Nowhere,
    Shared {
        slot: usize,
        /// Tells the slot's current instance from its earlier ones.
        generation: u64,
        id: u64,
        context: Arc<Context>,
    },
    Private(Box<OwnInstance>),
}

impl Execution {
    /// A run that has not started.
    pub fn new(version: Arc<GuestVersion>) -> Execution {
        Execution {
            version,
            is_quiet: false,
            place: Place::Nowhere,
            course: Course::default(),
            is_heavy: false,
            has_blocked: false,
            slowest_round: Duration::ZERO,
            is_in_spare: false,
        }
    }

    /// A run that has replayed the finished rounds of a whole log in an instance of its own.
    ///
    /// # Errors
    /// If the guest fails.
    pub fn replayed(version: Arc<GuestVersion>, log: &Log) -> Result<Execution, GuestError> {
        let budget = version.guest.limits().command_budget;
        let mut instance = Box::new(own_instance(&version.guest, 0)?);
        let mut execution = Execution::new(version);
        // If the replay diverges from the log, this loop ends, and the next step finishes the
        // replay.
        while execution.course.is_replaying(log) {
            let runner = (&*execution.version, &mut *instance);
            if execution.course.run(log, runner, budget, true)?.is_some() {
                return Err(GuestError::Contract(
                    "the procedure finished earlier in its replay than in its first run".into(),
                ));
            }
        }
        execution.place = Place::Private(instance);
        Ok(execution)
    }

    /// The guest version.
    pub fn version(&self) -> &Arc<GuestVersion> {
        &self.version
    }

    /// Whether the procedure has begun an operation.
    pub fn is_concurrent(&self) -> bool {
        self.course.is_concurrent()
    }

    /// Whether its replay has made requests that differ from those in the log. Its rounds then no
    /// longer match the log's, so it cannot be compared with another version round by round.
    pub fn has_left_log(&self) -> bool {
        self.course.has_left_log()
    }

    /// See [`Cursor::drawn`](vnode_wasm::app::Cursor::drawn).
    #[doc(hidden)]
    pub fn drawn(&self) -> u64 {
        self.course.drawn()
    }

    /// Whether it has made a blocking call, which a shared instance would refuse.
    pub fn has_blocked(&self) -> bool {
        self.has_blocked
    }

    /// Whether an instance holds the procedure, so that its next round needs no replay.
    pub fn is_suspended(&self) -> bool {
        !matches!(self.place, Place::Nowhere)
    }

    /// The memory of the procedure's own instance, if it has one.
    pub fn private_bytes(&self) -> Option<usize> {
        match &self.place {
            Place::Private(instance) => Some(instance.memory_bytes()),
            _ => None,
        }
    }

    /// The CPU time of the slowest round in the last [private step](Self::step_private). Unlike
    /// the step's duration, it includes neither the start of an instance nor waits for a core.
    #[doc(hidden)]
    pub fn slowest_round(&self) -> Duration {
        self.slowest_round
    }

    /// Runs the next round within `budget`, in the shared instance of a slot of the pool. Returns
    /// `None` if it has only replayed a part of the log, and must be called again.
    ///
    /// # Errors
    /// If the guest fails, which another procedure in the instance may have caused.
    pub fn step_shared(
        &mut self,
        log: &Log,
        slot: usize,
        budget: Duration,
    ) -> Result<Option<Progress>, GuestError> {
        let (version, was) = (
            &self.version,
            std::mem::replace(&mut self.place, Place::Nowhere),
        );
        let shared = version.procedures.slot(slot);
        let mut shared = shared.ok_or_else(|| GuestError::Contract("no such executor".into()))?;
        shared.generation += u64::from(shared.instance.is_none());
        if !matches!(was, Place::Shared { generation, .. } if generation == shared.generation) {
            log.check_whole()?;
            self.course = Course::default();
        }
        let mut instance = match shared.instance.take() {
            Some(instance) => instance,
            None => Box::new(ProcedureInstance::new(&version.guest, 0, budget)?),
        };
        let slice = Budget::new(REPLAY_SLICE);
        let progress = loop {
            let runner = (&**version, &mut *instance);
            let progress = self.course.run(log, runner, budget, self.is_quiet)?;
            if instance.has_refused_to_block() {
                shared.instance = Some(instance);
                let why = "the procedure made a blocking call, but has run for too long to be \
                           replayed on a thread of its own";
                return Err(GuestError::Contract(why.into()));
            }
            if progress.is_some() || slice.left().is_none() {
                break progress;
            }
        };
        version.note_shared_memory(instance.memory_bytes());
        shared.instance = Some(instance);
        if progress.as_ref().is_none_or(Progress::is_waiting) {
            self.place = Place::Shared {
                slot,
                generation: shared.generation,
                id: log.id,
                context: Arc::clone(&log.context),
            };
        }
        Ok(progress)
    }

    /// Runs the next round within `budget`, in an instance of its own. A concurrent
    /// procedure may wait for long, so it then leaves that instance if it can return to `slot`.
    ///
    /// # Errors
    /// If the guest fails.
    pub fn step_private(
        &mut self,
        log: &Log,
        slot: Option<usize>,
        budget: Duration,
    ) -> Result<Progress, GuestError> {
        if !matches!(self.place, Place::Private(_)) && log.is_whole() {
            self.leave();
            let spare = self.version.procedures.take_spare();
            self.is_in_spare = spare.is_some();
            self.course = Course::default();
            let spare = spare.map(|one| OwnInstance::new(&self.version.guest, one));
            self.place = spare.map_or(Place::Nowhere, |one| Place::Private(Box::new(one)));
        }
        self.slowest_round = Duration::ZERO;
        let stepped = self.run_private(log, slot, budget);
        // The trap may be due to state that earlier procedures left in a reused instance, which
        // must not make this procedure fail.
        let has_trapped = !matches!(stepped, Ok(_) | Err(GuestError::Deadline));
        match has_trapped && log.is_whole() && std::mem::take(&mut self.is_in_spare) {
            true => self.run_private(log, slot, budget),
            false => stepped,
        }
    }

    fn run_private(
        &mut self,
        log: &Log,
        slot: Option<usize>,
        budget: Duration,
    ) -> Result<Progress, GuestError> {
        let mut instance = match self.leave() {
            Some(instance) => instance,
            None => {
                log.check_whole()?;
                self.course = Course::default();
                Box::new(own_instance(&self.version.guest, 0)?)
            }
        };
        let progress = loop {
            let begun = thread_cpu_time();
            let runner = (&*self.version, &mut *instance);
            let progress = self.course.run(log, runner, budget, self.is_quiet);
            let used = thread_cpu_time().saturating_sub(begun);
            self.slowest_round = self.slowest_round.max(used);
            self.is_heavy |= used >= LIGHT_ROUND;
            if let Some(progress) = progress? {
                break progress;
            }
        };
        self.has_blocked |= instance.has_blocked();
        // Moving needs a replay. A procedure that has diverged from its log stays here, because it
        // would diverge again.
        let is_movable =
            !self.is_heavy && !self.has_blocked && log.is_whole() && !self.has_left_log();
        let can_return = self.is_concurrent() && slot.is_some() && is_movable;
        if progress.is_waiting() && !can_return {
            self.place = Place::Private(instance);
        } else if let Some(mut instance) = instance.into_shared()
            && (!progress.is_waiting() || instance.cancel(log.id).is_ok())
        {
            self.version.procedures.offer(instance, slot);
        }
        Ok(progress)
    }

    /// Frees the procedure's memory in the guest. Its next step replays its log.
    pub fn unload(&mut self) {
        self.leave();
    }

    /// Removes the procedure from a shared instance, or returns its private one.
    fn leave(&mut self) -> Option<Box<OwnInstance>> {
        /// Dropping a suspended procedure only runs its destructors.
        const CANCEL_BUDGET: Duration = Duration::from_millis(5);
        match std::mem::replace(&mut self.place, Place::Nowhere) {
            Place::Nowhere => None,
            Place::Private(instance) => Some(instance),
            Place::Shared {
                slot,
                generation,
                id,
                context,
            } => {
                let mut slot = self.version.procedures.slot(slot)?;
                let is_current = slot.generation == generation;
                slot.instance.take_if(|instance| {
                    is_current && {
                        instance.enter(&context, CANCEL_BUDGET);
                        instance.cancel(id).is_err()
                    }
                });
                None
            }
        }
    }
}

/// A new instance. A `hash_seed` other than 0 changes the iteration order of its hash maps.
fn own_instance(guest: &Guest, hash_seed: u64) -> Result<OwnInstance, GuestError> {
    let instance = ProcedureInstance::new(guest, hash_seed, guest.limits().command_budget)?;
    Ok(OwnInstance::new(guest, instance))
}

impl Drop for Execution {
    fn drop(&mut self) {
        self.leave();
    }
}
