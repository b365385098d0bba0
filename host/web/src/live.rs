//! The live queries of this node. Equal queries share one task, which runs the query again whenever
//! something that it has read changes, and keeps only the newest answer.

mod patch;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::task::{AbortHandle, spawn_local};
use tokio::time::{Instant, sleep, timeout_at};
use vnode::memory_budget::{MemoryBudget, Reservation};
use vnode_protocol::app::Visibility;
use vnode_ring::backoff::Backoff;
use vnode_runtime::pubsub::Dependencies;
use vnode_runtime::router::procedure::{self, Input, Invoke, Liveness, QueryRun};

use crate::refusal::{Refusal, Shown};
use crate::{Web, exchange};

/// A node's limits on distinct queries, on the total size of their values, and on concurrent runs.
const QUERIES_MAX: usize = 65_536;
const VALUES_BYTES_MAX: usize = 256 << 20;
const RUNS_MAX: usize = 256;
/// Values up to this size are always admitted, so that large ones cannot starve them.
const SMALL_BYTES: usize = 4 << 10;
/// The backoff between failed runs, and how long runs may fail before watchers get the error.
const BACKOFF: Backoff = Backoff::from_millis(20, 1000);
const REPORT_AFTER: Duration = Duration::from_secs(5);

/// An encoded end user, or `None` for a client that has not signed in.
pub(crate) type Caller = Option<Arc<str>>;

/// The call that a client watches.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Question {
    pub(crate) service: String,
    pub(crate) name: String,
    pub(crate) args: Vec<Vec<u8>>,
}

/// Identifies a query by its call and, unless all users share the result, its user.
type Key = (Arc<Question>, Option<Caller>);

/// The running queries of this node.
pub(crate) struct Live {
    queries: Mutex<BTreeMap<Key, (Arc<Query>, AbortHandle)>>,
    running: Semaphore,
    values: MemoryBudget,
    next_watcher: AtomicU64,
    runs: AtomicU64,
}

struct Query {
    key: Key,
    /// The user as whom the query runs: its first watcher. Other users share the result only if the
    /// guest has not read the caller's identity.
    caller: Caller,
    dependencies: Arc<Dependencies>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    answer: Option<Arc<Answer>>,
    /// The sequence number of the latest refresh request that a run has served.
    served: u64,
    watchers: BTreeMap<u64, Arc<Notify>>,
    /// The watchers that must be woken after the next run, even if its answer is the same.
    waiting: BTreeMap<u64, Arc<Notify>>,
}

/// The result of a run.
pub(crate) struct Answer {
    /// A value in JSON, or an error.
    pub(crate) result: Result<String, Shown>,
    pub(crate) audience: Audience,
    /// The last patch that a watcher has needed, and the answer to which it applies.
    patch: Mutex<(Weak<Answer>, Option<Arc<str>>)>,
    _memory: Option<Reservation>,
}

impl Answer {
    /// A value whose readers have already been authorised.
    pub(crate) fn public(value: String) -> Answer {
        Answer {
            result: Ok(value),
            audience: Audience {
                visibility: Visibility::Anonymous,
                only: None,
            },
            patch: Mutex::default(),
            _memory: None,
        }
    }

    /// This value as a patch of an earlier one, if that is shorter.
    pub(crate) fn patch_of(&self, base: &Arc<Answer>) -> Option<Arc<str>> {
        let (old, new) = (base.result.as_ref().ok()?, self.result.as_ref().ok()?);
        let mut last = self.patch.lock();
        if last.0.as_ptr() != Arc::as_ptr(base) {
            *last = (Arc::downgrade(base), patch::encode(old, new).map(Arc::from));
        }
        last.1.clone()
    }
}

/// Who may see an answer.
#[derive(Clone, PartialEq)]
pub(crate) struct Audience {
    /// The query's visibility in that run; `Internal` if it no longer exists.
    pub(crate) visibility: Visibility,
    /// The only user who may see the answer, if the guest has read the caller's identity.
    pub(crate) only: Option<Caller>,
}

/// One watcher of a query. The query stops when its last watcher is dropped.
pub(crate) struct Subscription {
    web: Arc<Web>,
    query: Arc<Query>,
    number: u64,
    wake: Arc<Notify>,
}

/// Where and for whom a query is started.
pub(crate) struct Starter<'a> {
    pub(crate) caller: &'a Caller,
    pub(crate) address: IpAddr,
    /// The executor of the calling task.
    pub(crate) executor: usize,
    /// Notified when there is a new answer.
    pub(crate) wake: &'a Arc<Notify>,
}

impl Default for Live {
    fn default() -> Live {
        Live {
            queries: Mutex::default(),
            running: Semaphore::new(RUNS_MAX),
            values: MemoryBudget::new(VALUES_BYTES_MAX),
            next_watcher: AtomicU64::new(0),
            runs: AtomicU64::new(0),
        }
    }
}

impl Live {
    /// The number of distinct queries, and of their runs so far.
    pub(crate) fn figures(&self) -> (usize, u64) {
        (self.queries.lock().len(), self.runs.load(Relaxed))
    }

    /// An empty reservation for the members of a channel, or for the one with this address.
    pub(crate) fn reserve_members(&self, address: Option<IpAddr>) -> Reservation {
        self.values.reserve(address)
    }

    /// Reserves memory for a value, on the account of the address that has started its query.
    fn reserve(&self, address: IpAddr, bytes: usize) -> Result<Option<Reservation>, Refusal> {
        if bytes <= SMALL_BYTES {
            return Ok(None);
        }
        let mut memory = self.values.reserve(Some(address));
        memory
            .grow(bytes)
            .then_some(Some(memory))
            .ok_or_else(Refusal::busy)
    }
}

impl Subscription {
    /// Joins the query that all users share, or the one of this user if it `is_personal`.
    pub(crate) fn new(
        web: &Arc<Web>,
        (question, is_personal): (&Arc<Question>, bool),
        starter: &Starter<'_>,
    ) -> Result<Subscription, Refusal> {
        let key = (
            Arc::clone(question),
            is_personal.then(|| starter.caller.clone()),
        );
        let mut queries = web.live.queries.lock();
        if queries.len() >= QUERIES_MAX && !queries.contains_key(&key) {
            return Err(Refusal::busy());
        }
        let (query, _) = queries.entry(key).or_insert_with_key(|key| {
            let query = Arc::new(Query {
                key: key.clone(),
                caller: starter.caller.clone(),
                dependencies: Arc::new(web.runtime.pubsub.dependencies()),
                state: Mutex::default(),
            });
            let place = (starter.address, starter.executor);
            let task = spawn_local(Arc::clone(&query).follow(Arc::clone(web), place));
            (query, task.abort_handle())
        });
        let number = web.live.next_watcher.fetch_add(1, Relaxed);
        query
            .state
            .lock()
            .watchers
            .insert(number, Arc::clone(starter.wake));
        Ok(Subscription {
            web: Arc::clone(web),
            query: Arc::clone(query),
            number,
            wake: Arc::clone(starter.wake),
        })
    }

    pub(crate) fn question(&self) -> &Arc<Question> {
        &self.query.key.0
    }

    pub(crate) fn dependencies(&self) -> &Dependencies {
        &self.query.dependencies
    }

    /// Returns the newest answer, and the latest refresh request that it reflects. If that is
    /// earlier than `awaited`, the watcher is woken after the next run.
    pub(crate) fn answer(&self, awaited: u64) -> Option<(Arc<Answer>, u64)> {
        let mut state = self.query.state.lock();
        if state.served < awaited {
            state.waiting.insert(self.number, Arc::clone(&self.wake));
        }
        Some((Arc::clone(state.answer.as_ref()?), state.served))
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let (mut queries, mut state) = (self.web.live.queries.lock(), self.query.state.lock());
        state.watchers.remove(&self.number);
        state.waiting.remove(&self.number);
        if state.watchers.is_empty()
            && let Some((_, task)) = queries.remove(&self.query.key)
        {
            task.abort();
        }
    }
}

impl Query {
    async fn follow(self: Arc<Self>, web: Arc<Web>, place: (IpAddr, usize)) {
        // When the runs began to fail, and how many have.
        let (mut served, mut outage) = (0, None::<(Instant, u32)>);
        let mut renewal = None;
        loop {
            let requested = self.dependencies.requested_after(served);
            match (outage, renewal) {
                (Some((_, failures)), _) => sleep(BACKOFF.after(failures)).await,
                (None, Some(at)) => timeout_at(at, requested).await.unwrap_or_default(),
                (None, None) => requested.await,
            }
            let permit = web.live.running.acquire().await;
            served = self.dependencies.begin_run();
            let run = Arc::new(QueryRun::new(&self.dependencies));
            let (result, audience, is_complete) = Box::pin(self.run(&web, &run, place)).await;
            renewal = run.renewal();
            drop(permit);
            outage = (!is_complete).then(|| match outage {
                None => (Instant::now(), 1),
                Some((since, failures)) => (since, failures.saturating_add(1)),
            });
            if outage.is_none_or(|(since, _)| since.elapsed() > REPORT_AFTER) {
                self.publish(&web, (result, audience), served);
            }
        }
    }

    /// Runs the query once. The returned flag is false if the run must be retried even though no
    /// data changes.
    async fn run(
        &self,
        web: &Web,
        run: &Arc<QueryRun>,
        (address, executor): (IpAddr, usize),
    ) -> (Found, Audience, bool) {
        let (
            sites,
            Question {
                service,
                name,
                args,
            },
        ) = (web.sites(), &*self.key.0);
        let Some((site, target, visibility)) = sites.public(service, name) else {
            let audience = Audience {
                visibility: Visibility::Internal,
                only: None,
            };
            return (Err(Refusal::not_found()), audience, true);
        };
        let invoke = Invoke {
            target,
            input: Input::Args(args.clone()),
            caller: self.caller.clone(),
            address: Some(address),
            token: None,
            executor: Some(executor),
            exchange: None,
            liveness: Liveness::Query(Arc::clone(run)),
        };
        web.live.runs.fetch_add(1, Relaxed);
        let value = exchange::value(
            procedure::serve(&web.runtime, invoke).await,
            site.manifest(),
        );
        let memory = web
            .live
            .reserve(address, value.as_ref().map_or(0, String::len));
        let (found, is_complete) = match memory {
            _ if run.is_incomplete() => (Err(Refusal::unavailable()), false),
            Err(busy) => (Err(busy), false),
            Ok(memory) => (value.map(|value| (value, memory)), true),
        };
        let only = (is_complete && run.is_personal()).then(|| self.caller.clone());
        (found, Audience { visibility, only }, is_complete)
    }

    fn publish(&self, web: &Web, (found, audience): (Found, Audience), served: u64) {
        let mut state = self.state.lock();
        let is_same = state.answer.as_ref().is_some_and(|old| {
            old.audience == audience
                && match (&old.result, &found) {
                    (Ok(old), Ok((new, _))) => old == new,
                    (Err(old), Err(new)) => new.is_shown_as(old),
                    _ => false,
                }
        });
        state.served = served;
        let waiting = std::mem::take(&mut state.waiting);
        if is_same {
            return waiting.values().for_each(|wake| wake.notify_one());
        }
        let (result, memory) = match found {
            Ok((value, memory)) => (Ok(value), memory),
            Err(refusal) => (Err(refusal.show(web, Some(&self.key.0.service))), None),
        };
        state.answer = Some(Arc::new(Answer {
            result,
            audience,
            patch: Mutex::default(),
            _memory: memory,
        }));
        state.watchers.values().for_each(|wake| wake.notify_one());
    }
}

/// A run's value in JSON with its memory reservation, or its error.
type Found = Result<(String, Option<Reservation>), Refusal>;
