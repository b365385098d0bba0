//! Runs the guest's side of a procedure, one round at a time.
//!
//! A procedure stays suspended in its instance between rounds. Guest memory is only a cache, so the
//! host also keeps a [`Log`], from which another instance can reach the same point.

mod comparison;

use std::sync::Arc;
use std::time::Duration;

use vnode_wasm::GuestError;
use vnode_wasm::app::{Call, Context, Input, ProcedureInstance, Step};

pub use self::comparison::Candidate;
use crate::guest_version::GuestVersion;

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
    /// The calls of each finished round, with their results.
    pub rounds: Vec<(Vec<Call>, Vec<Vec<u8>>)>,
}

impl Log {
    /// Runs round `round`, which counts from 0, in an instance that has run the earlier ones.
    fn run(
        &self,
        instance: &mut ProcedureInstance,
        round: usize,
        is_quiet: bool,
    ) -> Result<Step, GuestError> {
        match round.checked_sub(1).and_then(|last| self.rounds.get(last)) {
            None => instance.start((self.id, &self.name), &self.input, is_quiet),
            Some((_, results)) => instance.resume((self.id, round), results, is_quiet),
        }
    }

    /// Brings an instance that does not know the procedure to the end of the last finished round.
    fn replay(&self, instance: &mut ProcedureInstance, budget: Duration) -> Result<(), GuestError> {
        for (round, (logged, _)) in self.rounds.iter().enumerate() {
            instance.enter(&self.context, budget);
            let step = self.run(instance, round, true)?;
            if !matches!(&step, Step::Waiting(calls) if comparison::are_alike(calls, logged)) {
                return Err(GuestError::Contract(format!(
                    "{} made other calls when it was replayed; a procedure must not depend on \
                     global variables or on the order of a hash map",
                    self.name
                )));
            }
        }
        Ok(())
    }
}

/// One guest version's run of a procedure.
pub struct Execution {
    version: Arc<GuestVersion>,
    /// Whether the guest's log lines are dropped.
    is_quiet: bool,
    place: Place,
}

/// Where a procedure is suspended.
enum Place {
    /// It has not started, has finished, or has lost its instance.
    Nowhere,
    Shared {
        executor: usize,
        /// Tells the executor's current instance from its earlier ones.
        generation: u64,
        id: u64,
        context: Arc<Context>,
    },
    Private(Box<ProcedureInstance>),
}

impl Execution {
    /// A run that has not started.
    pub fn new(version: Arc<GuestVersion>) -> Execution {
        Execution {
            version,
            is_quiet: false,
            place: Place::Nowhere,
        }
    }

    /// The guest version.
    pub fn version(&self) -> &Arc<GuestVersion> {
        &self.version
    }

    /// Runs the next round within `budget`, in the instance that the procedures of an executor
    /// share.
    ///
    /// # Errors
    /// If the guest fails, which another procedure in the instance may have caused.
    pub fn step_shared(
        &mut self,
        log: &Log,
        executor: usize,
        budget: Duration,
    ) -> Result<Step, GuestError> {
        let (version, was) = (
            &self.version,
            std::mem::replace(&mut self.place, Place::Nowhere),
        );
        let slot = version.procedures.slot(executor);
        let mut slot = slot.ok_or_else(|| GuestError::Contract("no such executor".into()))?;
        let mut instance = match slot.instance.take() {
            Some(instance) => instance,
            None => {
                slot.generation += 1;
                Box::new(ProcedureInstance::new(&version.guest, 0, budget)?)
            }
        };
        if !matches!(was, Place::Shared { generation, .. } if generation == slot.generation) {
            log.replay(&mut instance, budget)?;
        }
        instance.enter(&log.context, budget);
        let step = log.run(&mut instance, log.rounds.len(), self.is_quiet)?;
        version.note_shared_memory(instance.memory_bytes());
        slot.instance = Some(instance);
        if matches!(step, Step::Waiting(_)) {
            self.place = Place::Shared {
                executor,
                generation: slot.generation,
                id: log.id,
                context: Arc::clone(&log.context),
            };
        }
        Ok(step)
    }

    /// Runs the next round with the budget of a command, in an instance of its own.
    ///
    /// # Errors
    /// If the guest fails.
    pub fn step_private(&mut self, log: &Log) -> Result<Step, GuestError> {
        let budget = self.version.guest.limits().command_budget;
        let mut instance = match self.leave() {
            Some(instance) => instance,
            None => {
                let guest = &self.version.guest;
                let mut instance = Box::new(ProcedureInstance::new(guest, 0, budget)?);
                log.replay(&mut instance, budget)?;
                instance
            }
        };
        instance.enter(&log.context, budget);
        let step = log.run(&mut instance, log.rounds.len(), self.is_quiet)?;
        match matches!(step, Step::Waiting(_)) {
            true => self.place = Place::Private(instance),
            false => self.version.procedures.offer(instance),
        }
        Ok(step)
    }

    /// Frees the procedure's memory in the guest. Its next step replays its log.
    pub fn unload(&mut self) {
        self.leave();
    }

    /// Removes the procedure from a shared instance, or returns its private one.
    fn leave(&mut self) -> Option<Box<ProcedureInstance>> {
        /// Dropping a suspended procedure only runs its destructors.
        const CANCEL_BUDGET: Duration = Duration::from_millis(5);
        match std::mem::replace(&mut self.place, Place::Nowhere) {
            Place::Nowhere => None,
            Place::Private(instance) => Some(instance),
            Place::Shared {
                executor,
                generation,
                id,
                context,
            } => {
                let mut slot = self.version.procedures.slot(executor)?;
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

impl Drop for Execution {
    fn drop(&mut self) {
        self.leave();
    }
}
