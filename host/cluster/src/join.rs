//! Joins another cluster.
//!
//! The node asks a member to admit it under a new member number. Once that is committed, it stops
//! its one-node Raft group and starts an empty log under the new number, which the new claimant
//! fills. The new cluster id is on disk before the old log is removed, so a crash leaves the node
//! in one of the two clusters.
//!
//! The response may be lost, or the node may crash before it arrives. The join request is therefore
//! persisted first, and the node resumes the join when that cluster dials it.

mod admission;
mod discovery;
mod member_file;
mod orphan;
mod probe;
mod relocation;
mod remote;
mod replacement;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use vnode_ring::service::Mode;
use vnode_ring::{
    Change, ClusterId, ClusterMap, MapChange, MapError, MemberStatus, NodeName, Staged,
};

pub(crate) use self::admission::admit;
pub use self::admission::{JoinCredentials, NotAdmitted};
pub use self::discovery::{Decision, Discovery, Target};
#[doc(hidden)]
pub use self::member_file::MemberFile;
pub(crate) use self::orphan::OrphanState;
pub(crate) use self::probe::Introduction;
pub use self::probe::{Prober, Reply, Survey};
pub(crate) use self::relocation::Relocations;
pub(crate) use self::remote::RemoteNode;
pub(crate) use self::replacement::{LostVoter, Replacement, answer_replacement};
use crate::cluster::{Cluster, ClusterError, PROPOSE_WITHIN, Vnodes};
use crate::failpoint::failpoint;
use crate::hello::DialError;
use crate::raft::Consensus;
use crate::raft::voters::VOTERS_MAX;
use crate::rpc::{About, Answer, ControlRequest};
use crate::standing::{Asked, Standing};
use crate::tls::Tls;

/// Timeout of a join request: slightly longer than the member's own proposal timeout.
const JOIN_WITHIN: Duration = Duration::from_secs(6);
/// How long a newly admitted node waits for the Raft leader to send the cluster map. After a
/// timeout the join still succeeds, and the map arrives later.
const MAP_WITHIN: Duration = Duration::from_secs(3);
/// How long a node that restarted during a join keeps trying to reach a member.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);
/// How long a node that cancels its join tries to reach a member that can remove the staged join.
const GIVE_UP_WITHIN: Duration = Duration::from_secs(8);
/// How long `host cluster join` waits for the cluster to notice that this node's previous run has
/// stopped, and to elect another leader. It is less than the command's default timeout.
const REPLACE_WITHIN: Duration = Duration::from_secs(8);
/// Delay before retrying a join request or a fetch of the cluster map.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Why a node did not join.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// No member could be reached at the address.
    #[error(transparent)]
    Dial(#[from] DialError),
    /// The member does not respond.
    #[error("{address} does not respond; the node may be stopped or unreachable")]
    Silent {
        /// The member's address.
        address: String,
    },
    /// The cluster map rejected the join.
    #[error("{0}")]
    Refused(MapError),
    /// The contacted member could not commit this node's join.
    #[error("{address} cannot admit this node to its cluster: {why}")]
    Failed {
        /// The member's address.
        address: String,
        /// The reason that the member reported.
        why: String,
    },
    /// This node is already in a cluster with other members.
    #[error(
        "this node is in a cluster with {others} other members; leave that cluster first with \
         `host cluster leave`"
    )]
    HasMembers {
        /// The number of other members.
        others: usize,
    },
    /// This node is already a member of that cluster.
    #[error("this node is already a member of the target cluster")]
    AlreadyMember,
    /// This node was removed from the target cluster and still has rows. Joining with those rows
    /// could bring back keys that the cluster has deleted since the removal.
    #[error(
        "this node was removed from that cluster and still has rows, which could bring back \
         deleted keys; to rejoin, start the node with an empty data directory"
    )]
    Removed,
    /// This node is already joining a cluster.
    #[error(
        "this node is already joining a cluster; wait until `host cluster status` lists the node, \
         or cancel the join with `host cluster leave`"
    )]
    Joining,
    /// The address is this node's own.
    #[error(
        "{address} is this node's own address; give the address of a member of the other cluster"
    )]
    Itself {
        /// The address that was given.
        address: String,
    },
    /// This node's replica count differs from the cluster's.
    #[error(transparent)]
    OtherReplicas(#[from] OtherReplicas),
    /// This node's rows of a service cannot be merged with the cluster's, because one side has
    /// purged the service.
    #[error(
        "this node's rows of {service} cannot be merged into the cluster, because the service was \
         purged on one side; run `host service remove {service} --purge --yes` on this node, or \
         join with an empty data directory"
    )]
    Purged {
        /// The service.
        service: String,
    },
    /// Rows of a strong service cannot be merged with another cluster's.
    #[error(
        "this node's rows cannot be merged into the cluster, because {service} is a strong service \
         on this node or in the cluster; join the other nodes to this node instead, or join with \
         an empty data directory"
    )]
    Strong {
        /// The service.
        service: String,
    },
    /// The cluster has users, and this node did not present valid admin credentials.
    #[error(
        "the target cluster requires an admin's credentials to join: {why}; set VNODE_TOKEN, or \
         VNODE_USER and VNODE_PASSWORD"
    )]
    Denied {
        /// What is wrong with the credentials.
        why: String,
    },
    /// The joining node has users but the cluster has none, so the node's rows would lose their
    /// access control.
    #[error(
        "this node has users but the target cluster has none; add an admin to that cluster first"
    )]
    Unprotected,
    /// This node's disk or Raft instance failed.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
}

impl JoinError {
    /// Whether a later attempt may succeed without any change of settings.
    pub fn is_transient(&self) -> bool {
        match self {
            JoinError::Dial(error) => error.is_transient(),
            JoinError::Silent { .. }
            | JoinError::Failed { .. }
            | JoinError::Refused(MapError::Resize(_)) => true,
            _ => false,
        }
    }
}

/// Two nodes disagree on a service's replica count, so one would miss writes made through the
/// other.
#[derive(Debug, thiserror::Error)]
#[error(
    "{service} has n={theirs} in the cluster and n={ours} on this node; start this node with \
     --n {theirs} (or n = {theirs} in [service.{service}]), or change the cluster's value with \
     `host service set {service} --n {ours}`"
)]
pub struct OtherReplicas {
    service: String,
    theirs: u16,
    ours: u16,
}

/// Whether the settings of `service` come from each node's command-line flags rather than from the
/// cluster map.
fn follows_flags(map: &ClusterMap, service: &str) -> bool {
    let entry = map.services().get(service);
    entry.is_none_or(|entry| entry.is_hosted() && !entry.pinned)
}

/// Fails if this node's `services` and users cannot become part of the cluster with map `theirs`.
fn check_mergeable(
    services: &[String],
    ours: &ClusterMap,
    theirs: &ClusterMap,
    has_rows: bool,
) -> Result<(), JoinError> {
    let is_purged = |service: &&String| {
        let generation = ours.services().get(service).map_or(0, |one| one.generation);
        let mut members = theirs.members().values();
        match theirs.services().get(service) {
            Some(entry) => has_rows && (!entry.is_hosted() || entry.generation != generation),
            // A purge increments the service's generation. If a cluster that still runs the service
            // adopted this node's generation, its existing rows would become invisible.
            None => generation > 0 && members.any(|one| theirs.runs(one, service)),
        }
    };
    if let Some(service) = services.iter().find(is_purged).cloned() {
        return Err(JoinError::Purged { service });
    }
    let is_strong = |service: &&String| {
        let entries = [ours, theirs].map(|map| map.services().get(service));
        (entries.iter().flatten()).any(|entry| entry.settings.mode != Mode::Causal)
    };
    if has_rows && let Some(service) = services.iter().find(is_strong).cloned() {
        return Err(JoinError::Strong { service });
    }
    match !ours.users().is_empty() && theirs.users().is_empty() {
        true => Err(JoinError::Unprotected),
        false => Ok(()),
    }
}

/// Fetches the ring size and hash function from the member at `address`.
///
/// # Errors
/// When no member responds at that address.
pub async fn ring_at(
    address: &str,
    name: &NodeName,
    tls: Option<&Tls>,
) -> Result<(vnode_ring::RingSize, vnode_ring::HashId), JoinError> {
    let about = RemoteNode::find(address, name, tls).await?.about().await?;
    Ok((about.map.ring().size(), about.map.ring().hash()))
}

impl Cluster {
    /// Sets the credentials with which this node asks to join a cluster that has users.
    pub fn set_join_credentials(&self, credentials: Option<JoinCredentials>) {
        *self.join_credentials.lock() = credentials;
    }

    /// Joins the cluster of the member whose peer address is `address`, as a member that owns no
    /// partitions yet. If this node `has_rows`, it keeps them. Returns once the new cluster's map
    /// is known, or the wait for it has timed out.
    ///
    /// If the cluster has a member of this name that is not running, this node replaces it.
    ///
    /// # Errors
    /// See [`JoinError`]. The node then stays in its old cluster, and joins later if it was in fact
    /// admitted.
    pub async fn join(self: &Arc<Self>, address: &str, has_rows: bool) -> Result<(), JoinError> {
        // Take the lock so that only one join runs at a time, and so that this node admits no other
        // node while it is joining.
        let _exclusive = self.joining.write().await;
        failpoint("join-begun");
        let cluster = self.enter(address, has_rows, REPLACE_WITHIN).await?;
        // Wait for the new cluster's map. Otherwise the caller would read the map of the old
        // cluster.
        let mut maps = self.maps();
        let here = maps.wait_for(|map| map.as_ref().is_some_and(|map| map.cluster() == cluster));
        let has_arrived = timeout(MAP_WITHIN, here).await.is_ok();
        if !has_arrived && let Some(about) = self.about_at(address).await {
            self.learn_from_peer(about.map);
        }
        Ok(())
    }

    /// Like [`Cluster::join`], for a node that does not accept links from members yet. The node
    /// fetches the cluster map itself before this function returns.
    ///
    /// # Errors
    /// See [`JoinError`].
    pub async fn join_at_start(
        self: &Arc<Self>,
        address: &str,
        has_rows: bool,
    ) -> Result<(), JoinError> {
        let _exclusive = self.joining.write().await;
        // Pass a zero `retry_for`, so that `enter` does not retry. The caller retries instead, and
        // between attempts tells clients what the node is waiting for.
        self.enter(address, has_rows, Duration::ZERO).await?;
        let mut contacts = vec![address.to_owned()];
        contacts.extend(self.awaits());
        Ok(self.fetch_map(&contacts).await?)
    }

    /// Asks the cluster to admit this node, and then switches to that cluster's Raft log. The
    /// caller must have locked `joining`. If this node replaces a member of the same name and
    /// cannot do so yet, the request is retried for `retry_for`.
    async fn enter(
        self: &Arc<Self>,
        address: &str,
        has_rows: bool,
        retry_for: Duration,
    ) -> Result<ClusterId, JoinError> {
        let map = self.map();
        let others = self.consensus().others();
        if [&self.card.addresses.peer, &self.card.addresses.http].contains(&&address.to_owned()) {
            let address = address.to_owned();
            return Err(JoinError::Itself { address });
        }
        let remote = RemoteNode::find(address, &self.name, self.me.tls()).await?;
        let about = remote.about().await?;
        if self.me.cluster() == Some(about.map.cluster()) {
            return Err(JoinError::AlreadyMember);
        }
        if map.as_ref().map(|map| map.cluster()) != self.me.cluster() {
            return Err(JoinError::Joining);
        }
        if others > 0 {
            return Err(JoinError::HasMembers { others });
        }
        let was_in = |standing: &Standing| standing.rows_from.contains(&about.map.cluster());
        if has_rows && was_in(self.standing().now()) {
            return Err(JoinError::Removed);
        }
        if let Some(ours) = &map {
            let services = self.replicas_under(ours).into_keys();
            check_mergeable(&Vec::from_iter(services), ours, &about.map, has_rows)?;
        }
        self.compare_replicas(&about)?;
        let cluster = about.map.cluster();
        let number = self.number_in(cluster);
        let since = self
            .request_join(&remote, &about, number, retry_for)
            .await?;
        failpoint("let-in");
        // Fetch the cluster's state again, because replacing a member may have started a new
        // recovery epoch.
        let about = remote.about().await?;
        // Check the cluster id, because the contacted member may have joined another cluster
        // meanwhile and admitted this node to that cluster.
        if about.map.cluster() != cluster {
            return Err(
                remote.failed("the contacted node has joined another cluster; try again".into())
            );
        }
        self.begin_log(&about, number, since).await?;
        self.announce(0, &format!("has asked to join cluster {cluster}"));
        Ok(cluster)
    }

    /// The replica count `n` of each service on this node. It comes from the node's flags if the
    /// service is configured by flags, and otherwise from `map`.
    pub(crate) fn replicas_under(&self, map: &ClusterMap) -> BTreeMap<String, u16> {
        let hosted = map.services().hosted().into_iter();
        let agreed = hosted.map(|(name, entry)| (name.to_owned(), entry.settings.replicas()));
        let own = self.replicas.clone().into_iter();
        let own = own.filter(|(service, _)| follows_flags(map, service));
        agreed.chain(own).collect()
    }

    /// Fails if the member described by `about` uses a different replica count `n` than this node
    /// for any service.
    pub(crate) fn compare_replicas(&self, about: &About) -> Result<(), OtherReplicas> {
        for (service, &ours) in &self.replicas {
            if follows_flags(&about.map, service)
                && let Some(&theirs) = about.replicas.get(service)
                && theirs != ours
            {
                let service = service.clone();
                return Err(OtherReplicas {
                    service,
                    theirs,
                    ours,
                });
            }
        }
        Ok(())
    }

    /// Resumes a join whose outcome this node never learned, if the target cluster has since
    /// dialled this node and lists it as a member.
    pub(crate) async fn resume_join(self: &Arc<Self>, vnodes: &impl Vnodes) {
        let Some(missed_by) = self.me.missed_by().take() else {
            return;
        };
        let asked = self.standing().now().asked.clone();
        let Some(asked) = asked.filter(|asked| asked.cluster == missed_by) else {
            return orphan::note_unexpected_call(self, missed_by);
        };
        if self.joining.try_read().is_err() || self.consensus().others() > 0 {
            return;
        }
        for address in &asked.contacts {
            if let Ok(remote) = RemoteNode::open(address, &self.name, self.me.tls()).await
                && let Ok(about) = remote.about().await
                && about.lists(&self.name, self.number_in(asked.cluster))
            {
                // Check for unmergeable rows before suspending writes, so that a node that cannot
                // join does not have its writes suspended on every attempt.
                let suspension = match vnodes.holds_hints() {
                    true => None,
                    false => Some(vnodes.suspend_for_join().await),
                };
                // Check again for unmergeable rows, now that writes are suspended, because such
                // rows may have been written since the join request. On a standalone node,
                // `holds_hints` is true if there are rows that cannot be merged into the cluster.
                if suspension.is_none() || vnodes.holds_hints() {
                    return tracing::warn!(
                        "cannot resume the interrupted join, because this node has rows that cannot \
                         be merged; run `host cluster join {address}` for details"
                    );
                }
                match self.join(address, false).await {
                    Ok(()) => return,
                    Err(error) => {
                        tracing::warn!(%error, "cannot resume the interrupted cluster join; retrying")
                    }
                }
            }
        }
    }

    /// The member number that this node uses when it joins `cluster`. Every attempt uses the same
    /// number, because an earlier attempt may have succeeded unnoticed. The number is unique
    /// because it is derived from two random values.
    fn number_in(&self, cluster: ClusterId) -> u64 {
        let own = self.consensus().number();
        let (halves, _) = cluster.0.as_chunks();
        halves
            .iter()
            .fold(own, |number, half| number ^ u64::from_le_bytes(*half))
    }

    /// Sends the join request. Returns the epoch at which this node became a member.
    async fn request_join(
        &self,
        remote: &RemoteNode,
        about: &About,
        number: u64,
        retry_for: Duration,
    ) -> Result<u64, JoinError> {
        let ring = self.maps.borrow().as_ref().map(|map| map.ring().clone());
        let Some(ring) = ring else {
            return Err(remote.failed("this node has not loaded its own ring yet".into()));
        };
        let mut card = self.card.clone();
        card.number = number;
        let (size, hash) = (ring.size(), ring.hash());
        let namesake = about.map.members().get(&self.name);
        if namesake.is_some_and(|me| me.status != MemberStatus::Joining && me.card.number == number)
        {
            // An earlier join attempt has already succeeded. Do not propose the join again, which
            // would be refused during a resize.
            return Ok(about.map.epoch());
        }
        let replaces = namesake.is_some_and(|old| old.status != MemberStatus::Joining);
        let request = if replaces {
            ControlRequest::Replace(Replacement { card, size, hash })
        } else {
            let asked = Asked {
                cluster: about.map.cluster(),
                contacts: about.addresses_except(&self.name),
            };
            let noted = self
                .standing()
                .change(|standing| standing.asked = Some(asked));
            noted.map_err(ClusterError::from)?;
            ControlRequest::Propose(Box::new(self.proposal(MapChange::JoinStaged {
                node: self.name.clone(),
                card,
                size,
                hash,
                location: self.location.clone(),
            })))
        };
        let request = match self.join_credentials.lock().clone() {
            Some(credentials) if !about.map.users().is_empty() => {
                ControlRequest::WithCredentials(credentials, request.encode())
            }
            _ => request,
        };
        let deadline = Instant::now() + retry_for;
        let answer = loop {
            match remote.rpc(&request, JOIN_WITHIN).await? {
                Answer::NotYet(_) if Instant::now() < deadline => sleep(RETRY_DELAY).await,
                answer => break answer,
            }
        };
        match answer {
            Answer::Proposed(Ok(epoch)) => Ok(epoch),
            Answer::Proposed(Err(error)) => Err(JoinError::Refused(error)),
            Answer::Denied(why) => Err(JoinError::Denied { why }),
            Answer::Failed(why) | Answer::NotYet(why) if replaces => Err(remote.failed(format!(
                "{} is already a member and cannot be replaced now: {why}",
                self.name
            ))),
            Answer::Failed(why) => Err(remote.failed(why)),
            _ => Err(remote.failed(format!(
                "the join was not confirmed within {PROPOSE_WITHIN:?} and may still be staged; \
                 check `host cluster plan` on the contacted node before trying again"
            ))),
        }
    }

    /// Replaces this node's Raft instance with a new one that has an empty log. The new instance
    /// belongs to the cluster that `about` describes, and has the member number `number`.
    pub(crate) async fn begin_log(
        self: &Arc<Self>,
        about: &About,
        number: u64,
        since: u64,
    ) -> Result<(), ClusterError> {
        let id = about.map.cluster();
        self.standing().change(|standing| {
            if standing.cluster != id {
                standing.offered.clear();
                standing.log_era_before = None;
            } else if standing.contacts.is_empty() {
                standing.log_era_before = Some(standing.log_era);
            }
            standing.cluster = id;
            standing.number = number;
            standing.since = since;
            standing.contacts = about.addresses_except(&self.name);
            standing.asked = None;
            standing.hearsay = None;
            (standing.era, standing.log_era) = (about.era, about.era);
        })?;
        self.consensus().stop().await;
        self.me.set_cluster(Some(id));
        self.orphan.clear();
        for (node, member) in about.map.members() {
            self.peers.set_address(node, &member.card.addresses.peer);
        }
        Ok(self.start_consensus().await?)
    }

    /// Peer addresses of the cluster that this node is joining. Empty once this node has applied
    /// its own join from the Raft log.
    pub fn awaits(&self) -> Vec<String> {
        self.standing().now().contacts.clone()
    }

    /// Whether this node joined its current cluster rather than founding it.
    pub fn has_joined(&self) -> bool {
        self.standing().now().since > 0
    }

    /// Whether this node is the only member of a cluster that it founded.
    pub fn is_standalone(&self) -> bool {
        !self.has_joined() && self.consensus().others() == 0
    }

    /// Whether this node's join is fully reflected in Raft. Until then the cluster tolerates fewer
    /// failures than its size suggests. The conditions are:
    /// - this node has received the log;
    /// - it is a voter, unless the cluster has enough voters;
    /// - no replaced member is still a voter.
    pub fn is_established(&self) -> bool {
        let Some(map) = self.map().filter(|_| self.awaits().is_empty()) else {
            return false;
        };
        let me = map.members().get(&self.name);
        if !me.is_some_and(|me| me.status.claims()) {
            return true;
        }
        // This node must also know the cluster's feature level, or it would refuse requests to
        // replace a member. It learns the level when another member reports its version.
        let mut others = map.members().keys().filter(|node| **node != self.name);
        let knows_level =
            map.members().len() == 1 || others.any(|node| self.host_version(node).is_some());
        let voters = self.voters();
        knows_level
            && voters.len() == self.consensus().voters().len()
            && (voters.contains(&self.name) || voters.len() >= VOTERS_MAX)
    }

    /// Whether this node's join is staged but not yet committed by an operator.
    pub fn is_joining(&self) -> bool {
        let map = self.map();
        let map = map.filter(|map| Some(map.cluster()) == self.me.cluster());
        match map.as_ref().and_then(|map| map.members().get(&self.name)) {
            Some(me) => me.status == MemberStatus::Joining,
            None => !self.awaits().is_empty(),
        }
    }

    /// Cancels this node's pending join. The node stops, and restarts as a standalone cluster with
    /// its old rows, whether or not the members are reachable. Returns whether a member confirmed
    /// the cancellation, or `None` if the join has been committed meanwhile and cannot be
    /// cancelled.
    pub async fn give_up_joining(&self) -> Option<bool> {
        let addresses = self.addresses_of_others();
        if timeout(GIVE_UP_WITHIN, self.is_admitted(&addresses)).await == Ok(true) {
            return None;
        }
        let staged = Staged {
            node: self.name.clone(),
            change: Change::Leave,
        };
        let taken_back = timeout(GIVE_UP_WITHIN, self.stage_through_any(&addresses, staged)).await;
        self.gives_up.store(true, Ordering::Relaxed);
        Some(taken_back.unwrap_or(false))
    }

    /// Whether this node's join has been committed, according to the first member that responds.
    async fn is_admitted(&self, addresses: &[String]) -> bool {
        for address in addresses {
            if let Some(about) = self.about_at(address).await {
                let me = about.map.members().get(&self.name);
                return me.is_some_and(|me| me.status != MemberStatus::Joining);
            }
        }
        false
    }

    /// Stages a change through the first of `addresses` that accepts it. Returns whether any did.
    async fn stage_through_any(&self, addresses: &[String], staged: Staged) -> bool {
        let rpc = ControlRequest::PassOn(Box::new(self.proposal(MapChange::ChangeStaged(staged))));
        for address in addresses {
            if let Ok(remote) = RemoteNode::open(address, &self.name, self.me.tls()).await
                && let Ok(Answer::Proposed(Ok(_))) = remote.rpc(&rpc, JOIN_WITHIN).await
            {
                return true;
            }
        }
        false
    }

    /// Fetches the map of the cluster that this node was joining when it stopped. The claimant
    /// cannot send it, because this node does not accept connections yet.
    pub(crate) async fn fetch_map(&self, contacts: &[String]) -> Result<(), ClusterError> {
        let until = Instant::now() + ANSWER_WITHIN;
        while Instant::now() < until {
            for address in contacts {
                if let Some(about) = self.about_at(address).await {
                    self.learn_from_peer(about.map);
                    if self.map().map(|map| map.cluster()) == self.me.cluster() {
                        return Ok(());
                    }
                }
            }
            sleep(RETRY_DELAY).await;
        }
        Err(ClusterError::NobodyAnswers {
            contacts: contacts.to_vec(),
        })
    }

    /// Fetches the cluster's state from `address`; `None` if that fails or the node is in another
    /// cluster.
    pub(crate) async fn about_at(&self, address: &str) -> Option<About> {
        let remote = RemoteNode::open(address, &self.name, self.me.tls())
            .await
            .ok()?;
        let about = remote.about().await.ok()?;
        (Some(about.map.cluster()) == self.me.cluster()).then_some(about)
    }

    /// Clears the contact addresses and removes older Raft logs, once the current log has applied
    /// this node's join. Does nothing if the node's member number has changed meanwhile, because
    /// the log of the new membership must not be removed.
    pub(crate) fn note_arrival(&self, consensus: &Consensus) -> Result<(), ClusterError> {
        let (number, epoch) = (consensus.number(), consensus.epoch());
        let mut standing = self.standing();
        let now = standing.now();
        if now.number != number || epoch < now.since {
            return Ok(());
        }
        if now.hearsay.as_ref().is_some_and(|map| map.epoch() <= epoch) {
            standing.change(|standing| standing.hearsay = None)?;
        }
        if !standing.now().contacts.is_empty() {
            standing.change(|standing| standing.contacts.clear())?;
            crate::damage::note_caught_up(&self.directory);
            // Hold the lock while removing the old Raft logs, so that no new join can create a log
            // meanwhile.
            standing.now().remove_other_logs(&self.directory);
        }
        Ok(())
    }

    /// Records that this node may have rows from `cluster`, which prevents it from rejoining with
    /// those rows after being removed. Pass `None` to record that the node has no rows at all.
    pub(crate) fn has_rows_from(&self, cluster: Option<ClusterId>) -> Result<(), ClusterError> {
        let noted = self.standing().change(|standing| match cluster {
            Some(cluster) => standing.rows_from.extend([cluster]),
            None => standing.rows_from.clear(),
        });
        Ok(noted?)
    }

    /// Discards the cluster's state after this node has ceased to be a member. The next start
    /// founds a new cluster.
    pub(crate) async fn forget_cluster(&self) {
        self.consensus().stop().await;
        let alone = Standing::alone(&mut self.rng.lock());
        let mut standing = self.standing();
        let next = alone.after_leaving(standing.now());
        // If this write fails, the node learns from its peers at the next start that it was
        // removed.
        if standing.change(|standing| *standing = next).is_ok() {
            standing.now().remove_other_logs(&self.directory);
        }
    }
}
