//! One transfer that this node sends, while it does: both sides know of it, it keeps to the limits of both, and it ends in good
//! order however it ends.
//!
//! The receiver is asked for a place before the first row. The place lasts for some seconds and is asked for again while rows
//! flow, so that a sender that dies keeps nobody out.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use vnode::failure::Failure;
use vnode_cluster::failpoint;
use vnode_ring::NodeName;
use vnode_runtime::peer::rpc::messages::Receive;
use vnode_runtime::peer::rpc::{self, Rpc};
use vnode_runtime::replication::hints;
use vnode_runtime::replication::transfer::{Amount, Kind, Which};
use vnode_runtime::scheduler::vnodes;

use crate::HandoffManager;
use crate::transfers::Phase;

/// Time for the receiver to answer.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// How often the receiver hears that rows still flow.
const SAY_EVERY: Duration = Duration::from_secs(1);
/// How often one that waits for its turn looks whether its limits have changed.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Why a transfer stopped before its end.
#[derive(Debug)]
pub enum Stop {
    /// There is no room for it now.
    Held(String),
    /// Something went wrong.
    Failed(String),
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Stop {
        Stop::Failed(failure.to_string())
    }
}

/// A transfer that has a place among those that are sent.
pub(crate) struct Sending<'a> {
    handoff: &'a HandoffManager,
    which: Which,
    to: NodeName,
    /// When the receiver last heard of it; none when it never did.
    said: Option<Instant>,
}

impl HandoffManager {
    /// Takes a place here and at the receiver.
    pub(crate) async fn begin_sending(
        &self,
        which: Which,
        to: &NodeName,
        attempt: u64,
        total: Amount,
    ) -> Result<Sending<'_>, Stop> {
        let view = self.runtime.view();
        self.transfers()
            .begin(
                which,
                (view.me(), to),
                attempt,
                total,
                self.runtime.clock.steady_ms(),
            )
            .map_err(Stop::Held)?;
        let mut sending = Sending {
            handoff: self,
            which,
            to: to.clone(),
            said: None,
        };
        sending.say().await?;
        Ok(sending)
    }

    /// Returns whether a transfer may send more, after a moment's wait if it may not: what an operator says meanwhile counts at once.
    pub(crate) async fn may_go_on(&self) -> Result<bool, Stop> {
        let wait = self.transfers().wait(self.runtime.clock.steady_ms());
        let wait = wait.map_err(Stop::Held)?;
        if !wait.is_zero() {
            tokio::time::sleep(wait.min(LOOK_EVERY)).await;
        }
        Ok(wait.is_zero())
    }

    /// A transfer stopped before its end: it waits, and everybody can see why.
    pub(crate) fn stopped(&self, which: Which, stop: Stop) {
        match stop {
            Stop::Held(why) => self
                .transfers()
                .hold(which, why, self.runtime.clock.steady_ms()),
            Stop::Failed(why) => {
                self.log_event(which, &format!("waits: {why}"));
                self.transfers()
                    .fail(which, why, self.runtime.clock.steady_ms());
            }
        }
    }

    /// Takes down what happens to a transfer for those who watch.
    pub(crate) fn log_event(&self, which: Which, what: &str) {
        let (kind, partition) = (which.kind.as_str(), which.partition);
        let to = self.transfers().all().get(&which).map(|one| one.to.clone());
        let node = to.as_ref().map(NodeName::as_str);
        let goes = node.map_or(String::new(), |to| format!(" to {to}"));
        let text = format!("{kind} transfer of partition {partition}{goes} {what}");
        let epoch = self.runtime.view().map().epoch();
        self.runtime
            .cluster
            .feed()
            .add("transfer", node, epoch, text);
    }

    /// Another node wants to send, or goes on sending.
    pub fn receive(&self, said: Receive) -> Result<(), String> {
        let service = |name: &String| self.runtime.registry.stored_as(name);
        let which = Which {
            kind: said.kind,
            partition: said.partition,
            service: said.service.as_ref().and_then(service).map(|one| one.index),
        };
        if said.over {
            self.transfers().received(&said.from, which);
            return Ok(());
        }
        if self.runtime.router.is_draining() {
            return Err("the receiver is shutting down".into());
        }
        if which.kind == Kind::Ownership && !hints::is_incoming(&self.runtime, which.partition) {
            return Err("the receiver does not know of this ownership change yet".into());
        }
        if which.kind == Kind::Ownership
            && let Some(why) = vnodes::lacks_version(&self.runtime, which.partition)
        {
            return Err(why);
        }
        let place = self
            .transfers()
            .receive(&said.from, which, self.runtime.clock.steady_ms());
        failpoint("place-given");
        place
    }

    fn word_of(&self, which: Which, over: bool) -> Rpc {
        let service = which
            .service
            .and_then(|index| self.runtime.service_at(usize::from(index)));
        Rpc::Receive(Receive {
            from: self.runtime.cluster.me().name().clone(),
            kind: which.kind,
            partition: which.partition,
            service: service.map(|service| service.storage_name().to_owned()),
            over,
        })
    }
}

impl Sending<'_> {
    /// The transfer gets further.
    pub(crate) fn enter(&self, phase: Phase) {
        let news = self.handoff.transfers().enter(
            self.which,
            phase,
            self.handoff.runtime.clock.steady_ms(),
        );
        if news {
            let what = format!("is {}", phase.as_str());
            self.handoff.log_event(self.which, &what);
        }
    }

    /// So much has arrived, up to this place. Waits until more may be sent.
    pub(crate) async fn moved(
        &mut self,
        amount: Amount,
        cursor: Option<(u16, Option<Vec<u8>>)>,
    ) -> Result<(), Stop> {
        let handoff = self.handoff;
        handoff.transfers().moved(
            self.which,
            amount,
            cursor,
            handoff.runtime.clock.steady_ms(),
        );
        loop {
            if self.said.is_none_or(|said| said.elapsed() > SAY_EVERY) {
                self.say().await?;
            }
            if handoff.may_go_on().await? {
                return Ok(());
            }
        }
    }

    async fn say(&mut self) -> Result<(), Stop> {
        let word = self.handoff.word_of(self.which, false);
        let deadline = Instant::now() + ANSWER_WITHIN;
        let answer = rpc::request(&self.handoff.runtime, &self.to, &word, deadline).await?;
        answer.map_err(|why| Stop::Held(format!("{}: {why}", self.to)))?;
        self.said = Some(Instant::now());
        Ok(())
    }
}

impl Drop for Sending<'_> {
    fn drop(&mut self) {
        self.handoff.transfers().rest(self.which);
        // There is no tokio runtime any more when the node stops.
        if let (Ok(tasks), Some(_)) = (tokio::runtime::Handle::try_current(), self.said) {
            let runtime = Arc::clone(&self.handoff.runtime);
            let (to, release) = (self.to.clone(), self.handoff.word_of(self.which, true));
            tasks.spawn(async move {
                let deadline = Instant::now() + ANSWER_WITHIN;
                // If this is lost, the permit expires instead.
                drop(rpc::request(&runtime, &to, &release, deadline).await);
            });
        }
    }
}
