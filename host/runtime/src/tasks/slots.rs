//! Starts the attempts of one service's due tasks, within the limits on concurrent attempts.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::sleep;
use vnode::service::Service;
use vnode::tasks::TaskRequest;
use vnode_replica::tasks::{Action, StoredTask, TaskVersion};

use super::endpoints::{Added, Endpoint, Endpoints};
use super::{RETRY_AFTER_MS, attempt, leads, request_listing};
use crate::Runtime;

/// The maximum number of concurrent attempts of timers, and separately of messages.
const COMMAND_SLOTS: usize = 256;
/// How often reading a queued HTTP request is tried before the request gives up its slot. Its vnode
/// then offers it again when its lease expires.
const READS_MAX: usize = 20;

/// Limits how many tasks of one kind a service runs concurrently.
pub(super) struct Slots {
    runtime: Arc<Runtime>,
    service: Arc<Service>,
    commands: Arc<Semaphore>,
    /// The HTTP requests that are waiting or in progress. The `bool` says whether an earlier
    /// attempt may have been made. A waiting request is kept without its body, which is read from
    /// the store again when the request starts.
    requests: Mutex<Endpoints<TaskVersion, bool>>,
}

impl Slots {
    pub(super) fn new(runtime: &Arc<Runtime>, service: &Arc<Service>) -> Arc<Slots> {
        Arc::new(Slots {
            runtime: Arc::clone(runtime),
            service: Arc::clone(service),
            commands: Arc::new(Semaphore::new(COMMAND_SLOTS)),
            requests: Mutex::default(),
        })
    }

    /// Starts an attempt to run a task. For a timer or a message, this call waits until the
    /// concurrency limit allows the attempt. For an HTTP request it does not wait: the request is
    /// queued by endpoint, so that it does not delay requests to other endpoints.
    pub(super) async fn start(
        self: &Arc<Self>,
        (stored, identity): (StoredTask, Option<u64>),
        is_repeat: bool,
    ) {
        if let Action::Http { request, .. } = &stored.task.action {
            let (settings, version) = (self.service.settings(), stored.version);
            // Requests to URLs that are no longer allowed share a queue, and fail at once.
            let prefix = settings.endpoints.prefix_of(&request.url);
            let endpoint = Endpoint::from(prefix.unwrap_or_default());
            let added = self.requests.lock().add(&endpoint, version, is_repeat);
            if added == Added::Started {
                self.spawn_request((endpoint, version, is_repeat), Some(stored));
            }
            return;
        }
        let permit = Arc::clone(&self.commands).acquire_owned().await;
        let slots = Arc::clone(self);
        tokio::spawn(async move {
            attempt::run(
                &slots.runtime,
                &slots.service,
                (stored, identity),
                is_repeat,
            )
            .await;
            drop(permit);
        });
    }

    /// Spawns a task that sends an HTTP request for which a concurrency slot is reserved, and then
    /// gives the slot to the next waiting request.
    fn spawn_request(
        self: &Arc<Self>,
        (endpoint, version, is_repeat): (Endpoint, TaskVersion, bool),
        stored: Option<StoredTask>,
    ) {
        let slots = Arc::clone(self);
        tokio::spawn(async move {
            let stored = match stored {
                Some(stored) => Some(stored),
                None => slots.read_again(version).await,
            };
            if let Some(stored) = stored {
                attempt::run(&slots.runtime, &slots.service, (stored, None), is_repeat).await;
            }
            let mut requests = slots.requests.lock();
            requests.finish(&endpoint, version);
            while let Some(next) = requests.start_next() {
                slots.spawn_request(next, None);
            }
        });
    }

    /// Re-reads a task that was delayed by the limit on concurrent attempts. Returns `None` if the
    /// task has changed or cannot be read, or if this node no longer dispatches it.
    async fn read_again(&self, version: TaskVersion) -> Option<StoredTask> {
        let Slots {
            runtime, service, ..
        } = self;
        for _ in 0..READS_MAX {
            let view = runtime.view();
            let range = view.ring().size().range_of(version.id.hash);
            if runtime.router.is_draining() || !leads(&view, service, range) {
                return None;
            }
            match request_listing(runtime, service, range, &TaskRequest::Get(version.id)).await {
                Ok(listing) => return listing.tasks.into_iter().find(|one| one.version == version),
                Err(_) => sleep(Duration::from_millis(RETRY_AFTER_MS)).await,
            }
        }
        None
    }
}
