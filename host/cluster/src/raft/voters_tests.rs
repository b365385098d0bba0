//! Example and property tests of the rules for choosing voters.

use super::*;
use proptest::prelude::*;

const LONG: Contact = Contact::Lost(VOTER_UNREACHABLE_MAX);
const SHORT: Contact = Contact::Lost(Duration::from_secs(30));

fn member(status: MemberStatus, location: &str, contact: Contact) -> Member {
    Member {
        status,
        location: (!location.is_empty()).then(|| location.into()),
        contact,
    }
}

fn valid(location: &str) -> Member {
    member(MemberStatus::Valid, location, Contact::Current)
}

fn cluster(members: impl IntoIterator<Item = Member>) -> BTreeMap<u64, Member> {
    (1..).zip(members).collect()
}

fn seats(voters: &[u64], learners: &[u64]) -> Seats {
    Seats {
        leader: voters[0],
        voters: voters.iter().copied().collect(),
        learners: learners.iter().copied().collect(),
        strangers: BTreeSet::new(),
    }
}

fn votes(voters: &[u64]) -> Option<Change> {
    Some(Change::Vote(voters.iter().copied().collect()))
}

#[test]
fn new_member_becomes_a_learner_and_then_a_voter() {
    let members = cluster([valid(""), valid("")]);
    assert_eq!(
        next_change(&seats(&[1], &[]), &members),
        Some(Change::Learn(2))
    );
    assert_eq!(next_change(&seats(&[1], &[2]), &members), votes(&[1, 2]));
    let behind = cluster([valid(""), member(MemberStatus::Valid, "", Contact::Behind)]);
    assert_eq!(next_change(&seats(&[1], &[2]), &behind), None);
    let joining = cluster([
        valid(""),
        member(MemberStatus::Joining, "", Contact::Current),
    ]);
    assert_eq!(
        next_change(&seats(&[1], &[]), &joining),
        Some(Change::Learn(2))
    );
    assert_eq!(next_change(&seats(&[1], &[2]), &joining), None);
}

#[test]
fn dead_voter_is_replaced_by_a_learner_or_else_removed_if_at_least_three_voters_remain() {
    let lost = member(MemberStatus::Valid, "", SHORT);
    for (count, voters, learners, expected) in [
        (6, &[1, 2, 3, 4, 5][..], &[6][..], votes(&[1, 3, 4, 5, 6])),
        (4, &[1, 2, 3, 4], &[], votes(&[1, 3, 4])),
        (4, &[1, 3, 4], &[2], None),
        (3, &[1, 2, 3], &[], None),
    ] {
        let (seats, mut members) = (seats(voters, learners), cluster(vec![valid(""); count]));
        members.insert(2, lost.clone());
        assert_eq!(next_change(&seats, &members), None);
        assert_eq!(next_change_without(&seats, &members, &[2]), expected);
    }
}

#[test]
fn sixth_member_stays_a_raft_learner_when_there_are_five_voters() {
    let members = cluster((0..6).map(|_| valid("")));
    assert_eq!(next_change(&seats(&[1, 2, 3, 4, 5], &[6]), &members), None);
}

#[test]
fn a_leaving_raft_voter_is_replaced_in_a_single_membership_change() {
    for (status, contact) in [
        (MemberStatus::Leaving, Contact::Current),
        (MemberStatus::Exiting, Contact::Current),
        (MemberStatus::Down, SHORT),
    ] {
        let mut members = cluster((0..4).map(|_| valid("")));
        members.insert(2, member(status, "", contact));
        assert_eq!(
            next_change(&seats(&[1, 2, 3], &[4]), &members),
            votes(&[1, 3, 4])
        );
        // If no replacement exists, the voter is still removed, provided that a majority of the
        // remaining voters is reachable.
        members.remove(&4);
        assert_eq!(
            next_change(&seats(&[1, 2, 3], &[]), &members),
            votes(&[1, 3])
        );
    }
}

#[test]
fn leaving_voter_waits_for_a_replacement_that_is_catching_up() {
    let mut members = cluster((0..4).map(|_| valid("")));
    members.insert(2, member(MemberStatus::Leaving, "", Contact::Current));
    members.insert(4, member(MemberStatus::Valid, "", Contact::Behind));
    assert_eq!(
        next_change(&seats(&[1, 2, 3], &[]), &members),
        Some(Change::Learn(4))
    );
    assert_eq!(next_change(&seats(&[1, 2, 3], &[4]), &members), None);
    members.insert(4, member(MemberStatus::Valid, "", SHORT));
    assert_eq!(
        next_change(&seats(&[1, 2, 3], &[4]), &members),
        votes(&[1, 3])
    );
}

#[test]
fn voters_are_not_changed_without_a_reachable_majority() {
    let members = cluster([valid(""), member(MemberStatus::Down, "", LONG), valid("")]);
    assert_eq!(next_change(&seats(&[1, 2], &[3]), &members), None);
}

#[test]
fn voter_is_not_removed_if_that_would_lose_the_majority() {
    // Two of the three voters are reachable. If the leaving voter were removed, only one of the
    // remaining two would be reachable, which is not a majority.
    let members = cluster([
        valid(""),
        member(MemberStatus::Leaving, "", Contact::Current),
        member(MemberStatus::Valid, "", SHORT),
    ]);
    assert_eq!(next_change(&seats(&[1, 2, 3], &[]), &members), None);
}

#[test]
fn last_voter_leaves_only_if_a_learner_replaces_it() {
    let members = cluster([
        member(MemberStatus::Leaving, "", Contact::Current),
        valid(""),
    ]);
    assert_eq!(next_change(&seats(&[1], &[2]), &members), votes(&[2]));
    let alone = cluster([member(MemberStatus::Leaving, "", Contact::Current)]);
    assert_eq!(next_change(&seats(&[1], &[]), &alone), None);
}

#[test]
fn long_unreachable_voter_is_removed_only_if_another_member_replaces_it() {
    let mut members = cluster((0..6).map(|_| valid("")));
    members.insert(3, member(MemberStatus::Valid, "", SHORT));
    let seats_now = seats(&[1, 2, 3, 4, 5], &[6]);
    assert_eq!(next_change(&seats_now, &members), None);
    members.insert(3, member(MemberStatus::Valid, "", LONG));
    assert_eq!(next_change(&seats_now, &members), votes(&[1, 2, 4, 5, 6]));
    members.remove(&6);
    assert_eq!(next_change(&seats(&[1, 2, 3, 4, 5], &[]), &members), None);
}

#[test]
fn voters_spread_over_locations_without_demoting_the_leader() {
    let members = cluster(["a", "a", "a", "b", "b", "c"].map(valid));
    assert_eq!(
        next_change(&seats(&[1, 2, 3, 4], &[5, 6]), &members),
        votes(&[1, 2, 3, 4, 6])
    );
    assert_eq!(
        next_change(&seats(&[1, 2, 3, 4, 5], &[6]), &members),
        votes(&[1, 2, 4, 5, 6])
    );
    assert_eq!(
        next_change(&seats(&[3, 1, 2, 4, 5], &[6]), &members),
        votes(&[1, 3, 4, 5, 6])
    );
    assert_eq!(next_change(&seats(&[1, 2, 4, 5, 6], &[3]), &members), None);
}

#[test]
fn reachable_voters_that_left_the_cluster_still_count_towards_the_raft_majority() {
    let members = cluster([valid("")]);
    let mut seats = seats(&[1, 8, 9], &[]);
    assert_eq!(next_change(&seats, &members), None);
    seats.strangers.insert(8);
    assert_eq!(next_change(&seats, &members), votes(&[1, 8]));
}

#[test]
fn former_members_are_removed_from_raft() {
    let members = cluster([valid("")]);
    assert_eq!(
        next_change(&seats(&[1], &[2]), &members),
        Some(Change::Forget(2))
    );
    // A non-member that still votes is first demoted to a learner.
    let members = cluster([valid(""), valid(""), valid("")]);
    assert_eq!(
        next_change(&seats(&[1, 2, 3, 9], &[]), &members),
        votes(&[1, 2, 3])
    );
}

fn any_member() -> impl Strategy<Value = Member> {
    let status = prop_oneof![
        6 => Just(MemberStatus::Valid),
        1 => Just(MemberStatus::Joining),
        1 => Just(MemberStatus::Leaving),
        1 => Just(MemberStatus::Exiting),
        1 => Just(MemberStatus::Down),
    ];
    let contact = prop_oneof![5 => Just(Contact::Current), 1 => Just(Contact::Behind), 1 => Just(SHORT), 1 => Just(LONG)];
    (status, "[abc]?", contact)
        .prop_map(|(status, location, contact)| member(status, &location, contact))
}

prop_compose! {
    /// Generates a cluster in which some members are voters or learners. Raft may also list nodes
    /// that are no longer members.
    fn any_cluster()(
        members in prop::collection::btree_map(0_u64..12, any_member(), 1..10),
        roles in prop::collection::btree_map(0_u64..14, prop::bool::weighted(0.6), 1..12),
        leader in 0_u64..12,
    ) -> (Seats, BTreeMap<u64, Member>) {
        let pick = |votes: bool| roles.iter().filter(|(_, role)| **role == votes).map(|(id, _)| *id).collect();
        let mut seats = Seats { leader, voters: pick(true), learners: pick(false), strangers: BTreeSet::new() };
        seats.voters.insert(leader);
        seats.learners.remove(&leader);
        (seats, members)
    }
}

fn perform(seats: &mut Seats, change: &Change) {
    match change {
        Change::Learn(id) => assert!(seats.learners.insert(*id)),
        Change::Forget(id) => assert!(seats.learners.remove(id)),
        Change::Vote(voters) => {
            let left: Vec<u64> = seats.voters.difference(voters).copied().collect();
            seats.learners.extend(left);
            seats.learners.retain(|id| !voters.contains(id));
            seats.voters.clone_from(voters);
        }
    }
}

fn reachable_voters(seats: &Seats, members: &BTreeMap<u64, Member>) -> usize {
    let is_reachable = |id: &&u64| {
        let member = members.get(id);
        let answers = member.is_some_and(|member| !matches!(member.contact, Contact::Lost(_)));
        answers || **id == seats.leader
    };
    seats.voters.iter().filter(is_reachable).count()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn raft_membership_change_swaps_at_most_one_voter_and_keeps_a_reachable_majority((mut seats, members) in any_cluster()) {
        for _ in 0..100 {
            let Some(change) = next_change(&seats, &members) else { break };
            let before = seats.clone();
            perform(&mut seats, &change);
            prop_assert!(reachable_voters(&before, &members) * 2 > before.voters.len(), "no majority of the voters was reachable before the change");
            let after = reachable_voters(&seats, &members) * 2 > seats.voters.len();
            prop_assert!(after, "no majority of the voters is reachable after the change");
            let came: Vec<_> = seats.voters.difference(&before.voters).collect();
            let left: Vec<_> = before.voters.difference(&seats.voters).collect();
            prop_assert!(came.len() <= 1 && left.len() <= 1);
            for id in came {
                prop_assert!(before.learners.contains(id));
                prop_assert_eq!(members[id].status, MemberStatus::Valid);
                prop_assert_eq!(members[id].contact, Contact::Current);
            }
            // The voter set may shrink only if the removed voter is ineligible, or there were too
            // many voters.
            if seats.voters.len() < before.voters.len() {
                let fit = members.get(left[0]).is_some_and(|member| member.status == MemberStatus::Valid);
                prop_assert!(!fit || before.voters.len() > VOTERS_MAX);
            }
            if !seats.voters.contains(&seats.leader) {
                // The leader removed itself, so another voter takes over.
                seats.leader = *seats.voters.iter().find(|id| {
                    members.get(id).is_some_and(|member| !matches!(member.contact, Contact::Lost(_)))
                }).unwrap();
            }
        }
        prop_assert_eq!(next_change(&seats, &members), None, "the set of voters did not converge");
    }

    #[test]
    fn raft_voter_set_converges_to_valid_members_in_different_locations((mut seats, mut members) in any_cluster()) {
        for member in members.values_mut() {
            member.contact = Contact::Current;
        }
        seats.voters.retain(|id| members.contains_key(id));
        seats.leader = *seats.voters.first().unwrap_or_else(|| members.keys().next().unwrap());
        seats.voters.insert(seats.leader);
        seats.learners.remove(&seats.leader);
        let fit = |(_, member): &(&u64, &Member)| member.status == MemberStatus::Valid;
        let valid: BTreeSet<u64> = members.iter().filter(fit).map(|(id, _)| *id).collect();
        prop_assume!(!valid.is_empty());
        while let Some(change) = next_change(&seats, &members) {
            perform(&mut seats, &change);
            seats.leader = *seats.voters.iter().find(|id| members.contains_key(id)).unwrap();
        }
        prop_assert!(seats.voters.is_subset(&valid));
        prop_assert_eq!(seats.voters.len(), valid.len().min(VOTERS_MAX));
        for (id, member) in &members {
            let seated = seats.voters.contains(id) || seats.learners.contains(id);
            prop_assert!(seated || member.status == MemberStatus::Exiting);
        }
        prop_assert!(seats.learners.iter().all(|id| members.contains_key(id)));
        // Check that the voters are balanced: replacing a voter other than the leader with a
        // non-voting member would not spread them more evenly over the locations.
        let votes_at = |location: &Option<String>| seats.voters.iter().filter(|id| members[id].location == *location).count();
        let rest = valid.difference(&seats.voters).map(|id| votes_at(&members[id].location)).min();
        let most = seats.voters.iter().filter(|id| **id != seats.leader).map(|id| votes_at(&members[id].location)).max();
        if let (Some(rest), Some(most)) = (rest, most) {
            prop_assert!(most <= rest + 1, "unbalanced voters: one location has {most} votes, but another has only {rest}");
        }
    }
}
