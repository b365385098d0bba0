//! The life of a vnode's guest: it starts, fails and is made again, gives way to another version, and ends.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vnode_wasm::{GuestError, Hook, Instance};

use super::failure::Failure;
use super::guard::{Assignment, Candidate};
use super::guest_version::GuestVersion;
use super::{Guest, TERMINATE_WITHIN, Vnode};

impl Vnode {
    /// Goes over to another version, which starts now if the vnode is to serve.
    ///
    /// # Errors
    /// Why that does not start. The vnode runs the old one again then.
    pub fn take_over(
        &mut self,
        guest_version: Arc<GuestVersion>,
        starts: bool,
    ) -> Result<(), String> {
        self.assign(Assignment::plain(guest_version), starts)
    }

    /// [`take_over`](Self::take_over) with a guard.
    ///
    /// # Errors
    /// Why the assigned version does not start. The vnode keeps its last assignment then.
    pub fn assign(&mut self, assignment: Assignment, starts: bool) -> Result<(), String> {
        self.terminate("another version takes over", TERMINATE_WITHIN);
        self.rest();
        let before = self.replace_assignment(assignment)?;
        let was_withheld = std::mem::take(&mut self.withheld);
        if !starts {
            return Ok(());
        }
        let Err(error) = self.start_assigned() else {
            return Ok(());
        };
        self.rest();
        self.replace_assignment(before)?;
        if was_withheld {
            self.withhold(&error.to_string());
        }
        Err(error.to_string())
    }

    /// Gives a vnode whose guest does not run another assignment, and returns the last one.
    fn replace_assignment(&mut self, assignment: Assignment) -> Result<Assignment, String> {
        let (Guest::Ended(mut state)
        | Guest::Down {
            state: Some(mut state),
            ..
        }) = self.take_guest()
        else {
            return Err("the vnode is on its way out".into());
        };
        let candidate = assignment.reference.map(Candidate::beside).map(Box::new);
        let before = Assignment {
            version: std::mem::replace(&mut self.guest_version, assignment.version),
            guard: std::mem::replace(&mut self.guard, assignment.guard),
            reference: std::mem::replace(&mut self.candidate, candidate).map(|one| one.reference),
        };
        state.set_guest(Arc::clone(&self.serving().guest));
        let replica = state.replica_mut();
        replica.set_replicas(self.service.n());
        let idle = self
            .service
            .gaps
            .idle_positions(replica.ring_size(), self.partition);
        replica.set_idle_positions(idle);
        self.guest = Guest::Ended(state);
        Ok(before)
    }

    /// Starts the instances of an ended guest. The error is that of the assigned version.
    fn start_assigned(&mut self) -> Result<(), GuestError> {
        let mut started = Ok(());
        self.guest = match self.take_guest() {
            Guest::Ended(state)
            | Guest::Down {
                state: Some(state), ..
            } => match Instance::start(*state) {
                Ok(instance) => Guest::Running(Box::new(instance)),
                Err(failed) => {
                    let (state, error) = *failed;
                    let why = error.to_string();
                    started = Err(error);
                    Guest::Down {
                        state: Some(Box::new(state)),
                        why,
                        since: Instant::now(),
                    }
                }
            },
            other => other,
        };
        (self.resting, self.used) = (false, true);
        match self.candidate {
            Some(_) => self.start_candidate(),
            None => started,
        }
    }

    /// Notes that the guest is about to run.
    pub(super) fn note_use(&mut self) {
        self.used = true;
        self.service.note_activity();
    }

    /// Whether its guest is running and has not been used since the last call.
    pub fn check_idle(&mut self) -> bool {
        !std::mem::take(&mut self.used) && matches!(self.guest, Guest::Running(_))
    }

    /// Stops a guest that [`check_idle`](Self::check_idle) has found idle, unless it was used
    /// since.
    pub fn stop_if_idle(&mut self) {
        if !self.used && self.shadow.is_none() {
            self.terminate("the instance is idle", TERMINATE_WITHIN);
            self.rest();
        }
    }

    /// Serves nothing until another version takes over: the one that it has is not the one that it is to run.
    pub fn withhold(&mut self, why: &str) {
        (self.guard, self.candidate) = (None, None);
        self.end_shadow();
        self.end();
        if let Guest::Ended(state)
        | Guest::Down {
            state: Some(state), ..
        } = self.take_guest()
        {
            self.guest = Guest::Down {
                state: Some(state),
                why: why.to_owned(),
                since: Instant::now(),
            };
            self.withheld = true;
        }
    }

    /// Tells a guest that listens that it ends in good order, and gives it so much time.
    pub fn terminate(&mut self, reason: &str, budget: Duration) {
        let budget = budget.min(self.budget());
        if let Guest::Running(instance) = &mut self.guest {
            instance.terminate(reason, budget);
        }
    }

    /// Tells a guest that listens what happens to its vnode, and gives it so much time; starts it if need be. A guest that fails at
    /// it, or does not run, agrees.
    ///
    /// # Errors
    /// Its refusal.
    pub fn hear(&mut self, hook: &Hook, budget: Duration) -> Result<(), String> {
        if !self.serving().guest.has_lifecycle() {
            return Ok(());
        }
        let budget = budget.min(self.budget());
        let Ok(instance) = self.instance() else {
            return Ok(());
        };
        instance.hear(hook, budget).unwrap_or_else(|error| {
            self.drop_instance(&error, self.budget());
            Ok(())
        })
    }

    /// Starts the guest if a start is due. Returns whether it runs.
    pub fn try_start(&mut self) -> bool {
        self.instance().is_ok()
    }

    /// Time of one command.
    pub(super) fn budget(&self) -> Duration {
        self.guest_version.guest.limits().command_budget
    }

    /// The running instance, started if that is due.
    pub(super) fn instance(&mut self) -> Result<&mut Instance, Failure> {
        if self.needs_start() {
            self.restarts += u64::from(!self.resting);
            if !self.resting {
                self.service.guest_stats.count_restart();
            }
            if let Err(error) = self.start_assigned() {
                self.report_failure(&self.guest_version, &error);
                tracing::error!(
                    service = self.service.name(),
                    partition = %self.partition,
                    version = &**self.guest_version.version(),
                    %error,
                    backtrace = error.backtrace().map(tracing::field::display),
                    "vnode does not start; its commands are refused and it is tried again"
                );
            }
        }
        match &mut self.guest {
            Guest::Running(instance) => Ok(instance),
            Guest::Ended(_) => Err(Failure::Usage("the vnode has ended".into())),
            Guest::Down { why, .. } => Err(Failure::Down {
                partition: self.partition,
                service: self.service.placement.service.clone(),
                why: why.clone(),
            }),
        }
    }

    /// The guest failed: counts it and ends the instance. The next command has a new one made around the same state.
    pub(super) fn drop_instance(&mut self, error: &GuestError, budget: Duration) {
        if self.needs_more_time(error, budget) {
            self.overruns += 1;
            return self.end();
        }
        self.traps += 1;
        self.report_failure(self.serving(), error);
        tracing::warn!(
            service = self.service.name(),
            partition = %self.partition,
            version = &**self.serving().version(),
            %error,
            backtrace = error.backtrace().map(tracing::field::display),
            "guest failed; its instance is made again"
        );
        self.end();
    }

    /// Counts a failure of a guest for the metrics, and keeps it for `host logs`.
    pub(super) fn report_failure(&self, version: &GuestVersion, error: &GuestError) {
        self.service.guest_stats.count_failure(error);
        let partition = self.partition.number();
        self.service.log.trap(partition, version.version(), error);
    }

    /// Ends the instance and keeps its state.
    pub(super) fn end(&mut self) {
        self.guest = match self.take_guest() {
            Guest::Running(instance) => Guest::Ended(Box::new(instance.into_state())),
            // The candidate may have served alone, and starts again with the next command.
            Guest::Down {
                state: Some(state), ..
            } if self.candidate.is_some() && !self.withheld => Guest::Ended(state),
            other => other,
        };
        if let Some(candidate) = &mut self.candidate {
            candidate.stop();
        }
    }

    /// Takes the guest out, for a moment.
    pub(super) fn take_guest(&mut self) -> Guest {
        let none = Guest::Down {
            state: None,
            why: "starting".into(),
            since: Instant::now(),
        };
        std::mem::replace(&mut self.guest, none)
    }
}
