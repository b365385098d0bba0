//! Becoming a member of another cluster.
//!
//! The node asks a member to be let in under a new number. When that is agreed on, it leaves the consensus of which it was the
//! only member, and begins an empty log under the new number; the new claimant fills it. Which cluster it belongs to is on disk
//! before the old log goes, so a crash at any moment leaves it in one of the two.
//!
//! The answer may be lost, or the node may end before it comes. So whom it asks is on disk first, and when that cluster calls for it, it
//! goes on by itself.

mod admission;
mod discovery;
mod door;
mod member_file;
mod orphan;
mod probe;
mod relocation;
mod replacement;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use vnode_ring::{
    Change, ClusterId, ClusterMap, MapError, MapEvent, MemberStatus, NodeName, Staged,
};

pub use self::admission::{JoinCredentials, NotAdmitted};
pub use self::discovery::{Decision, Discovery, Target};
use self::door::Door;
#[doc(hidden)]
pub use self::member_file::MemberFile;
pub(crate) use self::probe::Introduction;
pub use self::probe::{Prober, Reply, Survey};
pub(crate) use self::relocation::Relocations;
pub(crate) use self::replacement::{LostVoter, Replacement};
use crate::ask::{About, Answer, Ask};
use crate::cluster::{Cluster, ClusterError, PROPOSE_WITHIN, Vnodes};
use crate::failpoint::failpoint;
use crate::hello::DialError;
use crate::raft::Consensus;
use crate::raft::voters::VOTERS_MAX;
use crate::standing::{Asked, Standing};
use crate::tls::Tls;

/// Time for a member to have a join agreed on: a little more than it gives itself.
const JOIN_WITHIN: Duration = Duration::from_secs(6);
/// Time for the claimant to bring the map to a node that was let in. It comes by itself, also later.
const MAP_WITHIN: Duration = Duration::from_secs(3);
/// How long a node that restarts while it joins looks for a member that answers.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);
/// Time for a node that gives up joining to find a member that takes it off its list.
const GIVE_UP_WITHIN: Duration = Duration::from_secs(8);
/// How long `host cluster join` waits for the cluster to notice that this node's previous run has
/// stopped, and to elect another leader. It is less than the command's default timeout.
const REPLACE_WITHIN: Duration = Duration::from_secs(8);
/// Pause between two rounds of asking.
const ASK_PAUSE: Duration = Duration::from_millis(200);

/// Why a node did not join.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The address does not lead to a member.
    #[error(transparent)]
    Dial(#[from] DialError),
    /// There is no answer.
    #[error("{address} does not answer; it may be stopped or cut off")]
    Silent {
        /// Where.
        address: String,
    },
    /// The cluster does not let it in.
    #[error("{0}")]
    Refused(MapError),
    /// The member could not have it agreed on.
    #[error("{address} cannot let this node in: {why}")]
    Failed {
        /// Where.
        address: String,
        /// Why.
        why: String,
    },
    /// A node is in one cluster.
    #[error(
        "this node is in a cluster with {others} other members; let it leave first: `host cluster leave`"
    )]
    HasMembers {
        /// How many others.
        others: usize,
    },
    /// It is in.
    #[error("this node is a member of that cluster already")]
    AlreadyMember,
    /// It was in, and knows nothing of what has happened there since.
    #[error(
        "this node was removed from that cluster and still has rows, which would bring back what was deleted there since; start it with an empty data directory to let it join"
    )]
    Removed,
    /// It is about to be in.
    #[error(
        "this node is joining a cluster already; wait until `host cluster status` shows it, or give that up with `host cluster leave`"
    )]
    Joining,
    /// It would join itself.
    #[error(
        "{address} is this node's own address; give the address of a member of the other cluster"
    )]
    Itself {
        /// Where.
        address: String,
    },
    /// It would keep keys elsewhere than the members.
    #[error(transparent)]
    OtherReplicas(#[from] OtherReplicas),
    /// Its rows of a service would be left behind.
    #[error(
        "this node has rows, and its service {service} cannot be merged with the cluster's because \
         one of them was purged; run `host service remove {service} --purge --yes` on this node, or \
         join with an empty data directory"
    )]
    Purged {
        /// The service.
        service: String,
    },
    /// Rows of a strong service cannot be merged with another cluster's.
    #[error(
        "this node has rows, and {service} is strong here or in that cluster, so they cannot be \
         merged; let the others join this node, or join with an empty data directory"
    )]
    Strong {
        /// The service.
        service: String,
    },
    /// The cluster has users, and this node has no admin's credentials.
    #[error(
        "that cluster admits a node only with an admin's credentials: {why}; set VNODE_TOKEN, or \
         VNODE_USER and VNODE_PASSWORD"
    )]
    Denied {
        /// What is wrong with them.
        why: String,
    },
    /// Its rows would lose their protection.
    #[error("this node has users and that cluster has none; add an admin there first")]
    Unprotected,
    /// This node's disk or consensus fails.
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

/// Two nodes disagree on how many replicas a key has, so that one would miss what is written through the other.
#[derive(Debug, thiserror::Error)]
#[error(
    "{service} has n={theirs} in the cluster and n={ours} on this node; start it with --n {theirs}, or with n = {theirs} in [service.{service}]; to change it, run `host service set {service} --n {ours}`"
)]
pub struct OtherReplicas {
    service: String,
    theirs: u16,
    ours: u16,
}

/// Whether the flags of a node decide the settings of a service that it names.
fn follows_flags(map: &ClusterMap, service: &str) -> bool {
    let entry = map.services().get(service);
    entry.is_none_or(|entry| entry.is_hosted() && !entry.pinned)
}

/// What the ring of the cluster is to which a member's address belongs.
///
/// # Errors
/// When nobody answers there.
pub async fn ring_at(
    address: &str,
    name: &NodeName,
    tls: Option<&Tls>,
) -> Result<(vnode_ring::RingSize, vnode_ring::HashId), JoinError> {
    let about = Door::find(address, name, tls).await?.about().await?;
    Ok((about.map.ring().size(), about.map.ring().hash()))
}

impl Cluster {
    /// Asks to be let into the cluster of the member at `address` (for other nodes), and becomes a member that owns nothing.
    /// What this node holds stays on its disk, if it `has_rows`. Returns when it knows the map of its cluster, or should have known it.
    ///
    /// If the cluster has a member of this name that is not running, this node takes its place.
    ///
    /// # Errors
    /// See [`JoinError`]; the node then is where it was, and joins later if it was let in all the same.
    pub async fn join(self: &Arc<Self>, address: &str, has_rows: bool) -> Result<(), JoinError> {
        // One after the other, and nobody is let in meanwhile.
        let _one = self.joining.write().await;
        failpoint("join-begun");
        let cluster = self.enter(address, has_rows, REPLACE_WITHIN).await?;
        // Whoever asked for this goes on with the cluster, and would find the one that this node has left.
        let mut maps = self.maps();
        let here = maps.wait_for(|map| map.as_ref().is_some_and(|map| map.cluster() == cluster));
        let has_arrived = timeout(MAP_WITHIN, here).await.is_ok();
        if !has_arrived && let Some(about) = self.about_at(address).await {
            self.learn_by_hearsay(about.map);
        }
        Ok(())
    }

    /// Like [`Cluster::join`], for a node that does not accept links from members yet. It fetches
    /// the map itself, and knows it on return.
    ///
    /// # Errors
    /// See [`JoinError`].
    pub async fn join_at_start(
        self: &Arc<Self>,
        address: &str,
        has_rows: bool,
    ) -> Result<(), JoinError> {
        let _one = self.joining.write().await;
        // The caller retries, and tells clients what the node is waiting for.
        self.enter(address, has_rows, Duration::ZERO).await?;
        let mut contacts = vec![address.to_owned()];
        contacts.extend(self.awaits());
        Ok(self.ask_for_map(&contacts).await?)
    }

    /// Gets this node admitted and switches to the cluster's log. The caller holds `joining`.
    /// A replacement that is not possible yet is retried for `patience`.
    async fn enter(
        self: &Arc<Self>,
        address: &str,
        has_rows: bool,
        patience: Duration,
    ) -> Result<ClusterId, JoinError> {
        let map = self.map();
        let others = self.consensus().others();
        if [&self.card.addresses.peer, &self.card.addresses.http].contains(&&address.to_owned()) {
            let address = address.to_owned();
            return Err(JoinError::Itself { address });
        }
        let door = Door::find(address, &self.name, self.me.tls()).await?;
        let about = door.about().await?;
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
        if let Some(service) = self.purged_elsewhere(&about.map, has_rows) {
            return Err(JoinError::Purged { service });
        }
        if let Some(service) = self.strong_on_either_side(&about.map).filter(|_| has_rows) {
            return Err(JoinError::Strong { service });
        }
        if map.is_some_and(|map| !map.users().is_empty()) && about.map.users().is_empty() {
            return Err(JoinError::Unprotected);
        }
        self.compare_replicas(&about)?;
        let cluster = about.map.cluster();
        let number = self.number_in(cluster);
        let since = self.ask_to_join(&door, &about, number, patience).await?;
        failpoint("let-in");
        // A replacement may have begun a new era.
        let about = door.about().await?;
        // The member may have gone to another cluster itself, and this node with it.
        if about.map.cluster() != cluster {
            return Err(door.failed("it has joined another cluster meanwhile; try again".into()));
        }
        self.begin_log(&about, number, since).await?;
        let text = format!("{} asks to join cluster {cluster}", self.name);
        self.feed.add("member", Some(self.name.as_str()), 0, text);
        Ok(cluster)
    }

    /// The replicas of each service on this node: those of its flags where they apply, and
    /// otherwise those of the map.
    pub(crate) fn replicas_under(&self, map: &ClusterMap) -> BTreeMap<String, u16> {
        let hosted = map.services().hosted().into_iter();
        let agreed = hosted.map(|(name, entry)| (name.to_owned(), entry.settings.replicas()));
        let own = self.replicas.clone().into_iter();
        let own = own.filter(|(service, _)| follows_flags(map, service));
        agreed.chain(own).collect()
    }

    /// A service of this node whose rows the other cluster would not take, because one of the two
    /// has purged it.
    fn purged_elsewhere(&self, theirs: &ClusterMap, has_rows: bool) -> Option<String> {
        let ours = self.map()?;
        self.replicas_under(&ours).into_keys().find(|service| {
            let generation = ours.services().get(service).map_or(0, |one| one.generation);
            match theirs.services().get(service) {
                Some(entry) => has_rows && (!entry.is_hosted() || entry.generation != generation),
                // Adopted with this node's generation, it would hide the rows that they have.
                None => {
                    generation > 0
                        && theirs
                            .members()
                            .values()
                            .any(|one| theirs.runs(one, service))
                }
            }
        })
    }

    /// A service of this node that is not causal in one of the two clusters.
    fn strong_on_either_side(&self, theirs: &ClusterMap) -> Option<String> {
        let ours = self.map()?;
        self.replicas_under(&ours).into_keys().find(|service| {
            let mut entries = [&ours, theirs]
                .into_iter()
                .filter_map(|map| map.services().get(service));
            entries.any(|entry| entry.settings.mode != vnode_ring::service::Mode::Causal)
        })
    }

    /// Refuses to work with a member that has another n for a service of this node.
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

    /// Goes on with a join of whose outcome this node has not heard, if that cluster calls for it and has let it in.
    pub(crate) async fn resume_join(self: &Arc<Self>, vnodes: &impl Vnodes) {
        let Some(missed_by) = self.me.missed_by().take() else {
            return;
        };
        let asked = self.standing().now().asked.clone();
        let Some(asked) = asked.filter(|asked| asked.cluster == missed_by) else {
            return self.note_unexpected_call(missed_by);
        };
        if self.joining.try_read().is_err() || self.consensus().others() > 0 {
            return;
        }
        for address in &asked.contacts {
            if let Ok(door) = Door::open(address, &self.name, self.me.tls()).await
                && let Ok(about) = door.about().await
                && about.lists(&self.name, self.number_in(asked.cluster))
            {
                // Checked first too, so that a node which cannot join is not suspended each time.
                let suspension = match vnodes.holds_hints() {
                    true => None,
                    false => Some(vnodes.suspend_for_join().await),
                };
                // On a lone node these are rows that cannot follow it, and that may be newer than
                // its request. Other rows were no hindrance.
                if suspension.is_none() || vnodes.holds_hints() {
                    return tracing::warn!(
                        "an interrupted join does not continue, because this node has rows that \
                         cannot follow it; `host cluster join {address}` says what to do"
                    );
                }
                match self.join(address, false).await {
                    Ok(()) => return,
                    Err(error) => {
                        tracing::warn!(%error, "a join that was interrupted does not go on yet")
                    }
                }
            }
        }
    }

    /// The number of this node's membership of another cluster. It asks for the same each time: it may have been let in and not have
    /// heard so. Nobody else has it, since all that it is made of was drawn.
    fn number_in(&self, cluster: ClusterId) -> u64 {
        let own = self.consensus().number();
        let (halves, _) = cluster.0.as_chunks();
        halves
            .iter()
            .fold(own, |number, half| number ^ u64::from_le_bytes(*half))
    }

    /// Returns the epoch since which this node is a member.
    async fn ask_to_join(
        &self,
        door: &Door,
        about: &About,
        number: u64,
        patience: Duration,
    ) -> Result<u64, JoinError> {
        let ring = self.maps.borrow().as_ref().map(|map| map.ring().clone());
        let Some(ring) = ring else {
            return Err(door.failed("this node does not know its own ring yet".into()));
        };
        let mut card = self.card.clone();
        card.number = number;
        let (size, hash) = (ring.size(), ring.hash());
        let namesake = about.map.members().get(&self.name);
        if namesake.is_some_and(|me| me.status != MemberStatus::Joining && me.card.number == number)
        {
            // An earlier attempt succeeded. A new proposal would be refused during a resize.
            return Ok(about.map.epoch());
        }
        let replaces = namesake.is_some_and(|old| old.status != MemberStatus::Joining);
        let request = if replaces {
            Ask::Replace(Replacement { card, size, hash })
        } else {
            let asked = Asked {
                cluster: about.map.cluster(),
                contacts: about.addresses_except(&self.name),
            };
            let noted = self
                .standing()
                .change(|standing| standing.asked = Some(asked));
            noted.map_err(ClusterError::from)?;
            Ask::Propose(Box::new(self.proposal(MapEvent::JoinStaged {
                node: self.name.clone(),
                card,
                size,
                hash,
                location: self.location.clone(),
            })))
        };
        let request = self.with_credentials(request, &about.map);
        let deadline = Instant::now() + patience;
        let answer = loop {
            match door.ask(&request, JOIN_WITHIN).await? {
                Answer::NotYet(_) if Instant::now() < deadline => sleep(ASK_PAUSE).await,
                answer => break answer,
            }
        };
        match answer {
            Answer::Proposed(Ok(epoch)) => Ok(epoch),
            Answer::Proposed(Err(error)) => Err(JoinError::Refused(error)),
            Answer::Denied(why) => Err(JoinError::Denied { why }),
            Answer::Failed(why) | Answer::NotYet(why) if replaces => Err(door.failed(format!(
                "{} is a member already and cannot be replaced now: {why}",
                self.name
            ))),
            Answer::Failed(why) => Err(door.failed(why)),
            _ => Err(door.failed(format!(
                "it was not confirmed within {PROPOSE_WITHIN:?} and may be staged yet; see `host cluster plan` there before trying again"
            ))),
        }
    }

    /// Leaves the consensus in which this node is for that of the cluster, with an empty log, under the number it was let in by.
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
        self.orphaned.store(false, Ordering::Relaxed);
        self.lost_membership.store(false, Ordering::Relaxed);
        for (node, member) in about.map.members() {
            self.peers.set_address(node, &member.card.addresses.peer);
        }
        Ok(self.start_consensus().await?)
    }

    /// The addresses of members of the cluster that this node has asked to join, until its own log has come to that.
    pub fn awaits(&self) -> Vec<String> {
        self.standing().now().contacts.clone()
    }

    /// Whether this node was let into the cluster in which it is, and did not begin it.
    pub fn has_joined(&self) -> bool {
        self.standing().now().since > 0
    }

    /// Whether this node is the only member of a cluster that it founded.
    pub fn is_standalone(&self) -> bool {
        !self.has_joined() && self.consensus().others() == 0
    }

    /// Whether the consensus has absorbed this node's join: the node has the log, it votes if a
    /// seat is free, and no replaced member still has a vote. Until then the cluster tolerates
    /// fewer failures than its size suggests.
    pub fn is_established(&self) -> bool {
        let Some(map) = self.map().filter(|_| self.awaits().is_empty()) else {
            return false;
        };
        let me = map.members().get(&self.name);
        if !me.is_some_and(|me| me.status.claims()) {
            return true;
        }
        // A replacement needs the feature level, which comes with another member's version.
        let mut others = map.members().keys().filter(|node| **node != self.name);
        let knows_level =
            map.members().len() == 1 || others.any(|node| self.host_version(node).is_some());
        let voters = self.voters();
        knows_level
            && voters.len() == self.consensus().voters().len()
            && (voters.contains(&self.name) || voters.len() >= VOTERS_MAX)
    }

    /// Whether this node has asked to join a cluster, and nobody has committed that.
    pub fn is_joining(&self) -> bool {
        let map = self.map();
        let map = map.filter(|map| Some(map.cluster()) == self.me.cluster());
        match map.as_ref().and_then(|map| map.members().get(&self.name)) {
            Some(me) => me.status == MemberStatus::Joining,
            None => !self.awaits().is_empty(),
        }
    }

    /// Takes back that this node asked to join: it ends, and when it is started again it is a cluster of its own that has what it
    /// had. Whether the other members listen or not; says whether one has agreed. None if they have let it in meanwhile, which it does
    /// not know yet: then there is nothing to take back.
    pub async fn give_up_joining(&self) -> Option<bool> {
        let addresses = self.addresses_of_others();
        if timeout(GIVE_UP_WITHIN, self.is_let_in(&addresses)).await == Ok(true) {
            return None;
        }
        let staged = Staged {
            node: self.name.clone(),
            change: Change::Leave,
        };
        let taken_back = timeout(GIVE_UP_WITHIN, self.tell_one(&addresses, staged)).await;
        self.gives_up.store(true, Ordering::Relaxed);
        Some(taken_back.unwrap_or(false))
    }

    /// Whether the first member that answers says that this node is one, too.
    async fn is_let_in(&self, addresses: &[String]) -> bool {
        for address in addresses {
            if let Some(about) = self.about_at(address).await {
                let me = about.map.members().get(&self.name);
                return me.is_some_and(|me| me.status != MemberStatus::Joining);
            }
        }
        false
    }

    /// Whether a member at one of these addresses has a change agreed on.
    async fn tell_one(&self, addresses: &[String], staged: Staged) -> bool {
        let ask = Ask::PassOn(Box::new(self.proposal(MapEvent::ChangeStaged(staged))));
        for address in addresses {
            if let Ok(door) = Door::open(address, &self.name, self.me.tls()).await
                && let Ok(Answer::Proposed(Ok(_))) = door.ask(&ask, JOIN_WITHIN).await
            {
                return true;
            }
        }
        false
    }

    /// Gets the map of the cluster that this node was joining when it ended. The claimant cannot bring it: nobody is let in yet.
    pub(crate) async fn ask_for_map(&self, contacts: &[String]) -> Result<(), ClusterError> {
        let until = Instant::now() + ANSWER_WITHIN;
        while Instant::now() < until {
            for address in contacts {
                if let Some(about) = self.about_at(address).await {
                    self.learn_by_hearsay(about.map);
                    if self.map().map(|map| map.cluster()) == self.me.cluster() {
                        return Ok(());
                    }
                }
            }
            sleep(ASK_PAUSE).await;
        }
        Err(ClusterError::NobodyAnswers {
            contacts: contacts.to_vec(),
        })
    }

    /// What the node at that address says of this node's cluster.
    pub(crate) async fn about_at(&self, address: &str) -> Option<About> {
        let door = Door::open(address, &self.name, self.me.tls()).await.ok()?;
        let about = door.about().await.ok()?;
        (Some(about.map.cluster()) == self.me.cluster()).then_some(about)
    }

    /// Once the log has come to where this membership began, nobody need be asked for the map at a start any more, and older logs may go.
    /// Not when the node has begun another one meanwhile, whose log would go instead.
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
            // While nobody can begin another membership.
            self.forget_others(standing.now());
        }
        Ok(())
    }

    /// Takes down that this node may have rows from that cluster, to which it does not bring them back should it be removed; or that
    /// it has none at all.
    pub(crate) fn has_rows_from(&self, cluster: Option<ClusterId>) -> Result<(), ClusterError> {
        let noted = self.standing().change(|standing| match cluster {
            Some(cluster) => standing.rows_from.extend([cluster]),
            None => standing.rows_from.clear(),
        });
        Ok(noted?)
    }

    /// This node is no member any more: what it knows of the cluster goes, and the next start begins a new one.
    pub(crate) async fn forget_cluster(&self) {
        self.consensus().stop().await;
        let alone = self.alone();
        let mut standing = self.standing();
        let next = alone.after_leaving(standing.now());
        // What cannot be forgotten now is when the node starts: it is no member, as the others say.
        if standing.change(|standing| *standing = next).is_ok() {
            self.forget_others(standing.now());
        }
    }
}
