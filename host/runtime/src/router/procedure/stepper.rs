//! Decides where a procedure's guest code runs.
//!
//! It normally runs on the executor, in an instance that it shares with other procedures. If it
//! fails there, for whatever reason, it is replayed on a thread and in an instance of its own. Only
//! a failure there counts, so one procedure cannot fail another.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep, sleep_until};
use vnode::guest_version::GuestVersion;
use vnode::procedure::{Execution, Log};
use vnode::service::Service;
use vnode_wasm::GuestError;
use vnode_wasm::app::{Step, watch_identity};

use crate::blocking::{HOST_STACK_BYTES, run_on_own_thread};

/// How long a procedure may block an executor (invariant 5).
const INLINE_BUDGET: Duration = Duration::from_millis(20);
/// How long a waiting procedure keeps an instance of its own that others need, at least.
const KEEP_FOR: Duration = Duration::from_millis(50);

/// Takes the steps of one guest version.
pub(super) struct Stepper<'a> {
    service: &'a Arc<Service>,
    number: u16,
    /// The address of a web client.
    address: Option<IpAddr>,
    /// The executor whose shared instance may be used.
    executor: Option<usize>,
    version: Arc<GuestVersion>,
    /// `None` while another thread has it.
    execution: Option<Execution>,
    /// Held while the procedure or its thread has an instance of its own.
    permit: Option<Arc<OwnedSemaphorePermit>>,
    time_in_guest: Duration,
    /// Whether the guest has asked who its user is.
    is_personal: bool,
}

impl<'a> Stepper<'a> {
    pub(super) fn new(
        service: &'a Arc<Service>,
        number: u16,
        (address, executor): (Option<IpAddr>, Option<usize>),
        execution: Execution,
    ) -> Stepper<'a> {
        let version = Arc::clone(execution.version());
        Stepper {
            service,
            number,
            address,
            executor: executor.filter(|_| !version.procedures.is_isolated(number)),
            version,
            execution: Some(execution),
            permit: None,
            time_in_guest: Duration::ZERO,
            is_personal: false,
        }
    }

    pub(super) fn version(&self) -> &GuestVersion {
        &self.version
    }

    pub(super) fn time_in_guest(&self) -> Duration {
        self.time_in_guest
    }

    pub(super) fn is_personal(&self) -> bool {
        self.is_personal
    }

    /// Runs the next round, and then waits if the service has used up its CPU quota.
    pub(super) async fn step(&mut self, log: &Arc<Log>) -> Result<Step, GuestError> {
        let done = match self.step_shared(log) {
            Some(done) => done,
            None => Box::pin(self.step_private(log)).await?,
        };
        self.time_in_guest += done.took;
        self.is_personal |= done.is_personal;
        if let Some(until) = done.throttled_until {
            sleep_until(until).await;
        }
        done.step
    }

    pub(super) fn has_own_instance(&self) -> bool {
        self.permit.is_some()
    }

    /// Gives up the instance of a waiting procedure once others need it. It first waits as long as
    /// the replay will take, so that short waits cause none.
    pub(super) async fn yield_instance(&mut self) {
        let pause = KEEP_FOR.max(self.time_in_guest);
        while self.has_own_instance() {
            sleep(pause).await;
            if self.version.procedures.is_crowded() {
                self.execution.iter_mut().for_each(Execution::unload);
                self.permit = None;
            }
        }
    }

    fn step_shared(&mut self, log: &Log) -> Option<Metered> {
        let (executor, execution) = (self.executor?, self.execution.as_mut()?);
        let budget = INLINE_BUDGET.min(self.version.guest.limits().command_budget);
        let done = metered(self.service, || {
            execution.step_shared(log, executor, budget)
        });
        if done.step.is_err() {
            self.version.procedures.isolate(self.number);
            self.executor = None;
        }
        self.executor.map(|_| done)
    }

    async fn step_private(&mut self, log: &Arc<Log>) -> Result<Metered, GuestError> {
        let execution = self.execution.take();
        let mut execution = execution.unwrap_or_else(|| Execution::new(Arc::clone(&self.version)));
        let (log, service) = (Arc::clone(log), Arc::clone(self.service));
        let work = move || {
            (
                metered(&service, || execution.step_private(&log)),
                execution,
            )
        };
        let (done, execution) = self.on_own_thread(work).await?;
        self.execution = Some(execution);
        if done.step.is_err() || done.took > INLINE_BUDGET {
            self.version.procedures.isolate(self.number);
        }
        Ok(done)
    }

    /// Runs guest code off the executor. The pool bounds the number of such threads.
    pub(super) async fn on_own_thread<T: Send + 'static>(
        &mut self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, GuestError> {
        if self.permit.is_none() {
            let client = self.address.map(|address| address.to_string());
            // Calls that have no address take turns by procedure.
            let client = client.unwrap_or_else(|| self.number.to_string());
            let pool = &self.version.procedures;
            self.permit = pool.private_permit(&client).await.map(Arc::new);
        }
        let permit = self.permit.clone();
        let stack_bytes = self.version.guest.limits().stack_bytes_max + HOST_STACK_BYTES;
        let done = run_on_own_thread(("procedure", Some(stack_bytes)), move || (work(), permit).0);
        (done.await).map_err(|error| GuestError::Contract(error.to_string()))
    }
}

/// A step, and what was observed while the guest took it.
struct Metered {
    step: Result<Step, GuestError>,
    took: Duration,
    /// Until when the service's CPU quota delays the procedure.
    throttled_until: Option<Instant>,
    is_personal: bool,
}

fn metered(service: &Service, step: impl FnOnce() -> Result<Step, GuestError>) -> Metered {
    let (timer, begun) = (service.quota().start_timer(|| true), Instant::now());
    let ((step, is_personal), now) = (watch_identity(step), Instant::now());
    Metered {
        step,
        took: now - begun,
        throttled_until: timer.and_then(|timer| service.quota().charge(timer, now)),
        is_personal,
    }
}
