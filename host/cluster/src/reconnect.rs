//! The link to one peer: dialled on first use, and redialled whenever it breaks.
//!
//! A background task maintains the link, and callers read its state. Callers wait only for the
//! first dial, or for the redial after a stable link broke. At other times a link that is not open
//! is known to be broken, and calls fail at once.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rand::RngExt;
use rand::rngs::SmallRng;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{Instant, sleep, timeout_at};
use vnode_ring::NodeName;
use vnode_ring::backoff::Backoff;

use super::hello::{self, DialError, Me};
use super::link::{Ended, Link};
use super::peers::Verdict;
use super::wire::{Purpose, WireError};

/// The pause between dials. Jitter shortens it by up to half.
pub(super) const BACKOFF: Backoff = Backoff::from_millis(50, 1000);

/// A link that stayed open for less than this duration counts as a failed dial.
const STEADY_AFTER: Duration = Duration::from_secs(1);

/// How long the first attempts to dial a peer may fail before a warning is logged. The peer may
/// still be starting or joining.
const FIRST_LINK_GRACE: Duration = Duration::from_secs(5);

/// Counts how often the link to a node has ended. The count rises before the next link opens.
/// Clones share the count.
#[derive(Clone, Debug, Default)]
pub struct Disconnections(Arc<DisconnectionLog>);

#[derive(Debug, Default)]
struct DisconnectionLog {
    count: AtomicU64,
    last_outage: Mutex<Option<Instant>>,
}

impl Disconnections {
    /// The current count.
    #[must_use]
    pub fn get(&self) -> u64 {
        self.0.count.load(Ordering::Acquire)
    }

    /// When the node last became unreachable: it was found down, or its link ended while it was up.
    #[must_use]
    pub fn last_outage(&self) -> Option<Instant> {
        *self.0.last_outage.lock()
    }

    /// Records that the node has become unreachable.
    pub fn begin_outage(&self) {
        *self.0.last_outage.lock() = Some(Instant::now());
    }

    /// Counts one more disconnection.
    pub fn increment(&self) {
        self.0.count.fetch_add(1, Ordering::Release);
    }
}

/// The state of one peer, shared by callers and by its reconnect loop.
pub(super) struct Peer {
    name: NodeName,
    address: watch::Sender<String>,
    state: watch::Sender<State>,
    /// Signals that the link is needed for the first time, or that the backoff should be skipped.
    dial_now: Notify,
    is_down: AtomicBool,
    disconnections: Disconnections,
}

#[derive(Clone)]
enum State {
    /// No caller has needed the link yet.
    Unused,
    /// A dial is in progress, and callers wait for it.
    Dialling,
    Open(Arc<Link>),
    /// The link is down for the given reason, and calls fail at once.
    Broken(Arc<str>),
}

impl Peer {
    pub(super) fn new(name: NodeName, address: &str, disconnections: Disconnections) -> Peer {
        Peer {
            name,
            address: watch::Sender::new(address.to_owned()),
            state: watch::Sender::new(State::Unused),
            dial_now: Notify::new(),
            is_down: AtomicBool::new(false),
            disconnections,
        }
    }

    /// Sets the peer's address, and redials if it has changed.
    pub(super) fn move_to(&self, address: &str) {
        self.address.send_if_modified(|old| {
            let moved = *old != address;
            if moved {
                address.clone_into(old);
            }
            moved
        });
    }

    /// Records the failure detector's verdict. While the peer is down, `link` fails at once.
    pub(super) fn set_verdict(&self, verdict: Verdict) {
        let is_down = verdict == Verdict::Down;
        if !self.is_down.swap(is_down, Ordering::Relaxed) && is_down {
            self.disconnections.begin_outage();
        }
    }

    fn note_disconnection(&self) {
        if !self.is_down.load(Ordering::Relaxed) {
            self.disconnections.begin_outage();
        }
        self.disconnections.increment();
    }

    /// Skips the current backoff.
    pub(super) fn dial_now(&self) {
        self.dial_now.notify_one();
    }

    /// Starts the link's first connection attempt, unless one has already been made.
    pub(super) fn want(&self) {
        if matches!(*self.state.borrow(), State::Unused) {
            self.dial_now.notify_one();
        }
    }

    /// Closes the link permanently, after its reconnect loop has stopped.
    pub(super) fn close(&self, why: &str) {
        self.note_disconnection();
        self.state.send_replace(State::Broken(why.into()));
    }

    /// The link, if it is open.
    pub(super) fn open_link(&self) -> Option<Arc<Link>> {
        match &*self.state.borrow() {
            State::Open(link) => Some(Arc::clone(link)),
            State::Unused | State::Dialling | State::Broken(_) => None,
        }
    }

    pub(super) fn is_broken(&self) -> bool {
        matches!(*self.state.borrow(), State::Broken(_))
    }

    /// Returns the link, waiting for a dial in progress. The error explains why there is no link.
    pub(super) async fn link(&self, deadline: Instant) -> Result<Arc<Link>, Arc<str>> {
        if self.is_down.load(Ordering::Relaxed) {
            return Err("the node is unresponsive and is considered down".into());
        }
        let mut state = match &*self.state.borrow() {
            State::Open(link) => return Ok(Arc::clone(link)),
            State::Broken(why) => return Err(Arc::clone(why)),
            State::Unused | State::Dialling => self.state.subscribe(),
        };
        self.want();
        let dialled = |state: &State| matches!(state, State::Open(_) | State::Broken(_));
        let settled = timeout_at(deadline, state.wait_for(dialled)).await;
        match settled.map(|state| state.map(|state| state.clone())) {
            Ok(Ok(State::Open(link))) => Ok(link),
            Ok(Ok(State::Broken(why))) => Err(why),
            _ => Err("the connection is still being set up".into()),
        }
    }
}

/// Maintains the link to a peer until the future is dropped. Whenever the peer closes a stable
/// link, sends the peer's name to `gone`. Notifies `opened` whenever the link opens.
pub(super) async fn maintain(
    me: Arc<Me>,
    peer: Arc<Peer>,
    (gone, opened): (mpsc::Sender<NodeName>, Arc<Notify>),
    rng: SmallRng,
) {
    let task = ReconnectLoop {
        me,
        peer,
        gone,
        opened,
        rng,
        quiet_until: None,
        logged: None,
    };
    task.run().await;
}

/// The task that dials and redials one peer.
struct ReconnectLoop {
    me: Arc<Me>,
    peer: Arc<Peer>,
    gone: mpsc::Sender<NodeName>,
    opened: Arc<Notify>,
    rng: SmallRng,
    /// Failed dials are not logged until this time.
    quiet_until: Option<Instant>,
    /// The last dial error logged since the link was last open, kept so that the same error is not
    /// logged repeatedly.
    logged: Option<DialError>,
}

impl ReconnectLoop {
    async fn run(mut self) {
        let mut moved = self.peer.address.subscribe();
        self.peer.dial_now.notified().await;
        self.peer.state.send_replace(State::Dialling);
        self.quiet_until = Some(Instant::now() + FIRST_LINK_GRACE);
        // Number of failed dials since the link was last stable.
        let mut failures = 0;
        loop {
            let address = moved.borrow_and_update().clone();
            match self.dial(&address).await {
                Ok(link) => {
                    let since = Instant::now();
                    (self.quiet_until, self.logged) = (None, None);
                    self.peer.state.send_replace(State::Open(Arc::clone(&link)));
                    self.opened.notify_one();
                    let ended = tokio::select! { biased;
                        ended = link.ended() => Some(ended),
                        _ = moved.changed() => None,
                    };
                    self.peer.note_disconnection();
                    let was_steady = since.elapsed() >= STEADY_AFTER;
                    failures = if was_steady { 0 } else { failures };
                    if was_steady && is_broken_off(ended.as_ref()) {
                        let _ = self.gone.try_send(self.peer.name.clone());
                    }
                    let (state, at_once) = after_link(ended, was_steady);
                    self.peer.state.send_replace(state);
                    if at_once {
                        continue;
                    }
                }
                Err(error) => {
                    self.mark_broken(error);
                }
            }
            failures += 1;
            tokio::select! { biased;
                () = sleep(self.pause(failures)) => {}
                () = self.peer.dial_now.notified() => {}
                _ = moved.changed() => {}
            }
        }
    }

    async fn dial(&self, address: &str) -> Result<Arc<Link>, DialError> {
        let hello = self
            .me
            .hello(Purpose::Control, Some(self.peer.name.clone()));
        let dialled = hello::dial(address, &hello, self.me.tls()).await?;
        tracing::info!(node = %self.peer.name, address, "connected");
        Ok(Arc::new(Link::open(dialled.stream)))
    }

    fn mark_broken(&mut self, error: DialError) {
        let why = error.to_string().into();
        self.peer.state.send_replace(State::Broken(why));
        let is_quiet = self.quiet_until.is_some_and(|until| Instant::now() < until);
        if !is_quiet && self.logged.as_ref() != Some(&error) {
            tracing::warn!(node = %self.peer.name, %error, "cannot connect to the node; retrying");
            self.logged = Some(error);
        }
    }

    /// Returns an exponential backoff with jitter. The jitter keeps nodes from all redialling a
    /// recovered peer at the same time.
    fn pause(&mut self, failures: u32) -> Duration {
        BACKOFF
            .after(failures)
            .mul_f64(self.rng.random_range(0.5..=1.0))
    }
}

/// Whether the peer closed or reset the connection, which suggests that its process has exited.
/// `ended` is `None` if this node dropped the link because the peer's address changed.
fn is_broken_off(ended: Option<&Ended>) -> bool {
    matches!(
        ended,
        Some(Ended::Closed | Ended::Wire(WireError::Broken(_) | WireError::FrameCut { .. }))
    )
}

/// The peer's state after its link has ended, and whether to redial at once. `ended` is `None` if
/// this node dropped the link because the peer's address changed.
fn after_link(ended: Option<Ended>, was_steady: bool) -> (State, bool) {
    match ended {
        None => (State::Dialling, true),
        // The peer has probably restarted, so redial at once and let callers wait for that one
        // attempt.
        Some(Ended::Closed | Ended::Wire(_)) if was_steady => (State::Dialling, true),
        // Fail calls at once rather than let them wait for an unresponsive peer. If the link had
        // been stable, still redial immediately, in case the peer is already back.
        Some(ended) => (State::Broken(ended.to_string().into()), was_steady),
    }
}
