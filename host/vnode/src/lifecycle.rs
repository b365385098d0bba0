//! The lifecycle of a vnode's guest: start, restart after a failure, upgrade and stop.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vnode_wasm::{GuestError, Hook, Instance};

use super::failure::Failure;
use super::guard::{Assignment, Candidate};
use super::guest_version::GuestVersion;
use super::{Guest, TERMINATE_WITHIN, Vnode};

impl Vnode {
    /// Switches to another guest version, and starts it now if `starts` is set.
    ///
    /// # Errors
    /// If the new version does not start. The vnode then keeps the old version.
    pub fn take_over(
        &mut self,
        guest_version: Arc<GuestVersion>,
        starts: bool,
    ) -> Result<(), String> {
        self.assign(Assignment::plain(guest_version), starts)
    }

    /// Like [`take_over`](Self::take_over), with an optional guard.
    ///
    /// # Errors
    /// If the assigned version does not start. The vnode then keeps its previous assignment.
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

    /// Replaces the assignment of a vnode whose guest is stopped, and returns the previous one.
    fn replace_assignment(&mut self, assignment: Assignment) -> Result<Assignment, String> {
        let (Guest::Ended(mut state)
        | Guest::Down {
            state: Some(mut state),
            ..
        }) = self.take_guest()
        else {
            return Err("the vnode is shutting down".into());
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

    /// Starts the instances of a stopped guest. Returns an error if the assigned guest version
    /// fails to start.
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

    /// Records that the guest is about to run, so that it does not count as idle.
    pub(super) fn note_use(&mut self) {
        self.used = true;
        self.service.note_activity();
    }

    /// Whether the guest is running and has been unused since the previous check.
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

    /// Makes the vnode refuse commands until another guest version is assigned. Used when the vnode
    /// is running the wrong guest version.
    pub fn withhold(&mut self, why: &str) {
        (self.guard, self.candidate) = (None, None);
        self.end_shadow();
        self.stop_instance();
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

    /// Calls the guest's `terminate` hook, if it has one, with a time limit of `budget`.
    pub fn terminate(&mut self, reason: &str, budget: Duration) {
        let budget = budget.min(self.budget());
        if let Guest::Running(instance) = &mut self.guest {
            instance.terminate(reason, budget);
        }
    }

    /// Notifies the guest of a change by calling its lifecycle hook, if it has one, with a time
    /// limit of `budget`. Starts the guest if necessary. If the guest does not start or fails in
    /// the hook, the change counts as accepted.
    ///
    /// # Errors
    /// If the guest refuses the change.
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

    /// Starts the guest if a start is due. Returns whether the guest is running.
    pub fn try_start(&mut self) -> bool {
        self.instance().is_ok()
    }

    /// The time budget of one command.
    pub(super) fn budget(&self) -> Duration {
        self.guest_version.guest.limits().command_budget
    }

    /// Returns the running instance, starting it first if a start is due.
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
                    "vnode does not start; refusing its commands until a retry succeeds"
                );
            }
        }
        match &mut self.guest {
            Guest::Running(instance) => Ok(instance),
            Guest::Ended(_) => Err(Failure::Usage("the vnode has stopped".into())),
            Guest::Down { why, .. } => Err(Failure::Down {
                partition: self.partition,
                service: self.service.placement.service.clone(),
                why: why.clone(),
            }),
        }
    }

    /// Counts a guest failure and stops the instance. The next command starts a new instance on the
    /// same state.
    pub(super) fn drop_instance(&mut self, error: &GuestError, budget: Duration) {
        if self.needs_more_time(error, budget) {
            self.overruns += 1;
            return self.stop_instance();
        }
        self.traps += 1;
        self.report_failure(self.serving(), error);
        tracing::warn!(
            service = self.service.name(),
            partition = %self.partition,
            version = &**self.serving().version(),
            %error,
            backtrace = error.backtrace().map(tracing::field::display),
            "guest failed; restarting its instance"
        );
        self.stop_instance();
    }

    /// Counts a guest failure in the metrics, and logs it for `host logs`.
    pub(super) fn report_failure(&self, version: &GuestVersion, error: &GuestError) {
        self.service.guest_stats.count_failure(error);
        let partition = self.partition.number();
        self.service.log.trap(partition, version.version(), error);
    }

    /// Stops the instance and keeps its state.
    pub(super) fn stop_instance(&mut self) {
        self.guest = match self.take_guest() {
            Guest::Running(instance) => Guest::Ended(Box::new(instance.into_state())),
            // During a guarded rollout, the new version may have served commands while the old
            // version was down. The next command restarts both versions.
            Guest::Down {
                state: Some(state), ..
            } if self.candidate.is_some() && !self.withheld => Guest::Ended(state),
            other => other,
        };
        if let Some(candidate) = &mut self.candidate {
            candidate.stop();
        }
    }

    /// Moves the guest out, leaving a placeholder that the caller must replace.
    pub(super) fn take_guest(&mut self) -> Guest {
        let none = Guest::Down {
            state: None,
            why: "starting".into(),
            since: Instant::now(),
        };
        std::mem::replace(&mut self.guest, none)
    }
}
