//! Chooses the Raft voters. The next membership change is computed from the known state, without
//! side effects.
//!
//! Up to five valid members vote, spread over the locations; all others are learners. Voters are
//! changed only when necessary, one at a time, and only if a majority is reachable both before and
//! after the change.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use vnode_ring::MemberStatus;

/// The maximum number of voters. Five survive two failures; more would only slow each change.
pub const VOTERS_MAX: usize = 5;
/// A dead voter that has no replacement is removed only if there are more voters than this. Going
/// from three voters to two would gain nothing: two voters tolerate no failure either, and the dead
/// voter could no longer restore the majority by returning.
const VOTERS_MIN: usize = 3;
/// After this time without contact, a voter is replaced by another member, if there is one. Its
/// status is unchanged: only an operator marks a member as down.
pub const VOTER_UNREACHABLE_MAX: Duration = Duration::from_mins(10);

/// A member's reachability, as the leader sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Contact {
    /// The member responds, and its log is nearly up to date.
    Current,
    /// The member responds, but is still catching up on the log.
    Behind,
    /// The member has not responded for this long.
    Lost(Duration),
}

/// The facts about a member that decide whether it votes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The member's status in the map.
    pub status: MemberStatus,
    /// The member's failure domain. Members without a location are treated as being in the same
    /// domain.
    pub location: Option<String>,
    /// The member's reachability.
    pub contact: Contact,
}

/// The current Raft membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Seats {
    /// The Raft leader, which makes the membership changes.
    pub leader: u64,
    /// The voters.
    pub voters: BTreeSet<u64>,
    /// The learners, which receive the log without voting.
    pub learners: BTreeSet<u64>,
    /// The voters and learners that are no longer cluster members but still respond.
    pub strangers: BTreeSet<u64>,
}

/// One change of the Raft membership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Add this member as a learner.
    Learn(u64),
    /// Set the voters. The change adds at most one voter and removes at most one. A removed voter
    /// becomes a learner.
    Vote(BTreeSet<u64>),
    /// Remove this learner, which is no longer a cluster member.
    Forget(u64),
}

/// The next change to make; `None` if no change is needed or possible now.
#[must_use]
pub fn next_change(seats: &Seats, members: &BTreeMap<u64, Member>) -> Option<Change> {
    next_change_without(seats, members, &[])
}

/// Like [`next_change`], but replaces or removes the `dead` voters without waiting for
/// [`VOTER_UNREACHABLE_MAX`].
pub(crate) fn next_change_without(
    seats: &Seats,
    members: &BTreeMap<u64, Member>,
    dead: &[u64],
) -> Option<Change> {
    let view = View {
        seats,
        members,
        dead,
    };
    if !view.majority_is_reachable(&seats.voters) {
        return None;
    }
    view.vote()
        .or_else(|| view.learn())
        .or_else(|| view.forget())
}

struct View<'a> {
    seats: &'a Seats,
    members: &'a BTreeMap<u64, Member>,
    dead: &'a [u64],
}

impl View<'_> {
    fn vote(&self) -> Option<Change> {
        self.retire()
            .or_else(|| self.replace_dead())
            .or_else(|| self.replace_unreachable())
            .or_else(|| self.resize())
            .or_else(|| self.spread())
            .map(Change::Vote)
    }

    /// Removes a voter that is no longer eligible, and promotes an up-to-date learner in its place
    /// if there is one. Makes no change while a possible replacement is still catching up.
    fn retire(&self) -> Option<BTreeSet<u64>> {
        let unfit = |id: &&u64| !self.may_vote(**id);
        // Remove unreachable voters first, because they make a majority harder to reach. Remove the
        // leader last, because it carries out the changes.
        let order = |id: &&u64| (**id == self.seats.leader, self.is_reachable(**id));
        let leaving = *self.seats.voters.iter().filter(unfit).min_by_key(order)?;
        if let Some(coming) = self.candidate(Some(leaving)) {
            return self.voters_after(Some(leaving), Some(coming));
        }
        if self.has_pending_candidate() {
            return None;
        }
        self.voters_after(Some(leaving), None)
    }

    /// Replaces a dead voter with another member. If there is no replacement the voter is simply
    /// removed, since keeping it would make a majority harder to reach after the next failure.
    fn replace_dead(&self) -> Option<BTreeSet<u64>> {
        let is_gone = |id: &&u64| self.seats.voters.contains(id) && !self.is_reachable(**id);
        let dead = Some(*self.dead.iter().find(is_gone)?);
        match self.candidate(dead) {
            None if self.has_pending_candidate() || self.seats.voters.len() <= VOTERS_MIN => None,
            coming => self.voters_after(dead, coming),
        }
    }

    /// Replaces a voter that has been unreachable for a long time. The number of voters is
    /// unchanged.
    fn replace_unreachable(&self) -> Option<BTreeSet<u64>> {
        let lost_for = |id: &u64| match self.members.get(id)?.contact {
            Contact::Lost(time) if time >= VOTER_UNREACHABLE_MAX => Some((time, Reverse(*id))),
            _ => None,
        };
        let (_, Reverse(lost)) = self.seats.voters.iter().filter_map(lost_for).max()?;
        let coming = self.candidate(Some(lost))?;
        self.voters_after(Some(lost), Some(coming))
    }

    /// Adds a voter if there are too few, or removes one if there are too many.
    fn resize(&self) -> Option<BTreeSet<u64>> {
        if self.seats.voters.len() < VOTERS_MAX {
            return self.voters_after(None, Some(self.candidate(None)?));
        }
        if self.seats.voters.len() > VOTERS_MAX {
            return self.voters_after(Some(self.most_redundant()?), None);
        }
        None
    }

    /// Balances the voters across locations: replaces one voter with a member from a location that
    /// has at least two fewer voters.
    fn spread(&self) -> Option<BTreeSet<u64>> {
        let most_redundant = self.most_redundant()?;
        let coming = self.candidate(Some(most_redundant))?;
        let votes = self.votes_at(coming, None) + 2 <= self.votes_at(most_redundant, None);
        if votes {
            self.voters_after(Some(most_redundant), Some(coming))
        } else {
            None
        }
    }

    /// Adds a reachable member as a learner. Exiting members are included, since they must know the
    /// leader to report that they have left.
    fn learn(&self) -> Option<Change> {
        let is_missing = |id: &&u64| !self.takes_part(**id) && self.is_reachable(**id);
        self.members
            .keys()
            .find(is_missing)
            .copied()
            .map(Change::Learn)
    }

    fn forget(&self) -> Option<Change> {
        let gone = |id: &&u64| !self.members.contains_key(id);
        self.seats
            .learners
            .iter()
            .find(gone)
            .copied()
            .map(Change::Forget)
    }

    /// Picks an up-to-date learner to promote, from the location with the fewest voters. The voter
    /// `leaving` is not counted.
    fn candidate(&self, leaving: Option<u64>) -> Option<u64> {
        let ready = |id: &&u64| self.may_vote(**id) && self.contact(**id) == Some(Contact::Current);
        let order = |id: &u64| (self.votes_at(*id, leaving), *id);
        self.seats
            .learners
            .iter()
            .filter(ready)
            .copied()
            .min_by_key(order)
    }

    /// Whether some reachable member could become a voter once it has caught up.
    fn has_pending_candidate(&self) -> bool {
        let on_its_way = |id: &u64| {
            self.may_vote(*id) && self.is_reachable(*id) && !self.seats.voters.contains(id)
        };
        self.members.keys().any(on_its_way)
    }

    /// The best voter to remove: one in the location with the most voters, preferably unreachable,
    /// and never the leader.
    fn most_redundant(&self) -> Option<u64> {
        let others = self
            .seats
            .voters
            .iter()
            .copied()
            .filter(|id| *id != self.seats.leader);
        others.max_by_key(|id| (self.votes_at(*id, None), !self.is_reachable(*id), *id))
    }

    /// Returns the voter set without `leaving` and with `coming`, or `None` if a majority of that
    /// set is not reachable.
    fn voters_after(&self, leaving: Option<u64>, coming: Option<u64>) -> Option<BTreeSet<u64>> {
        let stay = self
            .seats
            .voters
            .iter()
            .copied()
            .filter(|id| Some(*id) != leaving);
        let voters: BTreeSet<u64> = stay.chain(coming).collect();
        self.majority_is_reachable(&voters).then_some(voters)
    }

    fn majority_is_reachable(&self, voters: &BTreeSet<u64>) -> bool {
        let reachable = voters.iter().filter(|id| self.is_reachable(**id)).count();
        reachable * 2 > voters.len()
    }

    /// The number of voters in the location of `id`, not counting `leaving`.
    fn votes_at(&self, id: u64, leaving: Option<u64>) -> usize {
        let location = |id: u64| {
            self.members
                .get(&id)
                .and_then(|member| member.location.as_ref())
        };
        let counts = |voter: &&u64| Some(**voter) != leaving && location(**voter) == location(id);
        self.seats.voters.iter().filter(counts).count()
    }

    fn takes_part(&self, id: u64) -> bool {
        self.seats.voters.contains(&id) || self.seats.learners.contains(&id)
    }

    fn may_vote(&self, id: u64) -> bool {
        let member = self.members.get(&id);
        member.is_some_and(|member| member.status == MemberStatus::Valid)
    }

    fn contact(&self, id: u64) -> Option<Contact> {
        self.members.get(&id).map(|member| member.contact)
    }

    /// Whether the Raft node `id` responds. The leader always counts as reachable.
    fn is_reachable(&self, id: u64) -> bool {
        let answers = matches!(self.contact(id), Some(Contact::Current | Contact::Behind));
        answers || id == self.seats.leader || self.seats.strangers.contains(&id)
    }
}

#[cfg(test)]
#[path = "voters_tests.rs"]
mod tests;
