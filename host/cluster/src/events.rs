//! The feed of cluster events as this node sees them: members, plans and transfers.
//!
//! Recent events are retained, so that a client that subscribes late still sees them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::watch;

/// The number of events retained.
const KEPT_MAX: usize = 1000;

/// A cluster event.
#[derive(Clone, Debug, Serialize)]
pub struct Event {
    /// The event's sequence number, one higher than that of the previous event.
    pub id: u64,
    /// When the event happened, as RFC 3339.
    pub at: String,
    /// `member`, `claimant`, `plan`, `transfer`, `rollout` or `trap`.
    pub kind: &'static str,
    /// A human-readable description.
    pub text: String,
    /// The node that the event concerns.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The map's epoch after the event.
    pub epoch: u64,
}

/// The recent events, oldest first.
pub struct Feed {
    kept: Mutex<VecDeque<Arc<Event>>>,
    last: watch::Sender<u64>,
}

impl Default for Feed {
    fn default() -> Feed {
        Feed {
            kept: Mutex::default(),
            last: watch::Sender::new(0),
        }
    }
}

impl Feed {
    /// Appends an event and logs it.
    #[allow(
        clippy::disallowed_methods,
        reason = "the wall-clock timestamp of an event is only displayed, so it cannot affect a \
                  simulation"
    )]
    pub fn add(&self, kind: &'static str, node: Option<&str>, epoch: u64, text: String) {
        tracing::info!(kind, epoch, "{text}");
        let mut kept = self.kept.lock();
        let id = *self.last.borrow() + 1;
        if kept.len() >= KEPT_MAX {
            kept.pop_front();
        }
        kept.push_back(Arc::new(Event {
            id,
            at: humantime::format_rfc3339_millis(SystemTime::now()).to_string(),
            kind,
            text,
            node: node.map(str::to_owned),
            epoch,
        }));
        self.last.send_replace(id);
    }

    /// The retained events with an id greater than `id`.
    pub fn since(&self, id: u64) -> Vec<Arc<Event>> {
        let kept = self.kept.lock();
        kept.iter().filter(|event| event.id > id).cloned().collect()
    }

    /// Watches the id of the latest event.
    pub fn last(&self) -> watch::Receiver<u64> {
        self.last.subscribe()
    }
}
