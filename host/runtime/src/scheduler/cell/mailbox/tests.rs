//! Tests of the order in which a mailbox runs and refuses the commands of several tags.

use std::collections::BTreeMap;
use std::time::Duration;

use proptest::prelude::*;
use vnode::request::{Consistency, Work};

use super::*;
use crate::scheduler::cell::tests::request;

const HOT: u64 = 7;
const TIMEOUT: Duration = Duration::from_secs(3600);

fn commands(hash: u64, ids: std::ops::Range<u64>) -> Requests {
    let command = |id| {
        Box::new(Request {
            hash,
            consistency: Consistency::single(TIMEOUT),
            ..*request(id)
        })
    };
    ids.map(command).collect()
}

/// Runs a turn that has time for `count` requests, and returns them.
fn turn(mailbox: &mut Mailbox, count: usize) -> Requests {
    mailbox.begin_turn(true, Instant::now(), &mut Requests::new());
    let mut taken = mailbox.take_turn();
    let mut left = taken.split_off(count.min(taken.len()));
    mailbox.requeue_checked(&mut left);
    taken
}

#[test]
fn a_flood_for_one_tag_delays_another_tag_by_at_most_three_turns() {
    for (per_turn, flood) in [(1, 200), (1, 5000), (5, 200), (5, 5000), (128, 5000)] {
        let mut mailbox = Mailbox::default();
        mailbox.append(&mut commands(HOT, 0..flood), 10_000, true);
        for light in 100..110 {
            mailbox.append(&mut commands(light, 0..1), 10_000, true);
            let mut turns = (0..3).map(|_| turn(&mut mailbox, per_turn));
            assert!(turns.any(|ran| ran.iter().any(|one| one.hash == light)));
        }
    }
}

#[test]
fn turns_fill_up_again_once_the_guest_is_fast() {
    let mut mailbox = Mailbox::default();
    mailbox.append(&mut commands(HOT, 0..5000), 10_000, true);
    (0..300).for_each(|_| drop(turn(&mut mailbox, 1)));
    (0..8).for_each(|_| drop(turn(&mut mailbox, 128)));
    assert_eq!(turn(&mut mailbox, 128).len(), 128);
}

#[test]
fn a_full_mailbox_refuses_heavy_tags_and_admits_light_ones() {
    for heavy in [1, 4, 20] {
        let (mut mailbox, mut refused) = (Mailbox::default(), 0);
        for hash in (0..heavy).cycle().take(100) {
            refused += mailbox.append(&mut commands(hash, 0..50), 1000, true).len();
            turn(&mut mailbox, 1);
        }
        assert!(refused > 0);
        for light in 100..110 {
            assert!(
                mailbox
                    .append(&mut commands(light, 0..2), 1000, true)
                    .is_empty()
            );
        }
        for light in 200..2000 {
            mailbox.append(&mut commands(light, 0..1), 1000, true);
        }
        assert!((1125..=1250).contains(&mailbox.len()));
    }
}

#[test]
fn a_light_tag_is_admitted_after_a_turn_has_given_a_flood_back_to_a_full_mailbox() {
    let mut mailbox = Mailbox::default();
    for round in 0..200 {
        mailbox.append(&mut commands(HOT, 0..500), 64, true);
        mailbox.begin_turn(true, Instant::now(), &mut Requests::new());
        let mut taken = mailbox.take_turn();
        assert!(
            !mailbox
                .append(&mut commands(HOT, 0..500), 64, true)
                .is_empty()
        );
        mailbox.requeue(&mut taken.split_off(taken.len().min(round % 5)));
        assert!(mailbox.append(&mut commands(1, 0..2), 64, true).is_empty());
        assert!(mailbox.len() <= 400, "one turn and two full mailboxes");
        mailbox.take_if(|one| one.hash == 1);
    }
}

#[test]
fn a_tag_that_arrives_waits_for_at_most_one_slow_command_of_a_flood() {
    for (flood, earlier_turns) in [(30, 2), (200, 2), (200, 3), (200, 4), (200, 5)] {
        let mut mailbox = Mailbox::default();
        mailbox.append(&mut commands(HOT, 0..flood), 10_000, true);
        (0..earlier_turns).for_each(|_| drop(turn(&mut mailbox, 1)));
        mailbox.append(&mut commands(1, 0..1), 10_000, true);
        assert!((0..2).any(|_| turn(&mut mailbox, 1)[0].hash == 1));
    }
}

#[test]
fn flooded_tags_get_equal_shares_of_turns_of_any_length() {
    let (mut mailbox, mut counts) = (Mailbox::default(), BTreeMap::<u64, usize>::new());
    for hash in 0..3 {
        mailbox.append(&mut commands(hash, 0..1000), 10_000, true);
    }
    for length in [1, 2, 4, 8, 1, 1].repeat(50) {
        for one in turn(&mut mailbox, length) {
            *counts.entry(one.hash).or_default() += 1;
        }
    }
    assert!((1..3).all(|hash| counts[&hash].abs_diff(counts[&0]) <= 1));
}

#[test]
fn commands_of_a_service_without_tags_run_in_arrival_order_up_to_the_limit() {
    let mut mailbox = Mailbox::default();
    mailbox.append(&mut commands(HOT, 0..999), 1000, false);
    assert_eq!(
        mailbox
            .append(&mut commands(1, 999..1001), 1000, false)
            .len(),
        1
    );
    mailbox.begin_turn(false, Instant::now(), &mut Requests::new());
    assert!(mailbox.take_turn().iter().map(|one| one.id).eq(0..1000));
}

#[test]
fn commands_that_have_timed_out_leave_at_once_and_none_of_them_runs() {
    let mut mailbox = Mailbox::default();
    mailbox.append(&mut commands(HOT, 0..1000), 10_000, true);
    turn(&mut mailbox, 250);
    let mut patient = commands(1, 0..1);
    patient.extend(commands(HOT, 1000..1001));
    for one in &mut patient {
        one.consistency = Consistency::single(3 * TIMEOUT);
    }
    mailbox.append(&mut patient, 10_000, true);
    let mut late = Requests::new();
    mailbox.begin_turn(true, Instant::now() + 2 * TIMEOUT, &mut late);
    assert_eq!(late.len(), 750);
    assert!(mailbox.take_turn().iter().map(|one| one.id).eq([0, 1000]));
}

#[test]
fn a_stream_of_merges_does_not_starve_the_backlog() {
    let mut mailbox = Mailbox::default();
    mailbox.append(&mut commands(HOT, 0..300), 10_000, true);
    let mut merges = commands(0, 0..1000);
    merges.iter_mut().for_each(|one| one.work = Work::Merge);
    mailbox.append(&mut merges, 10_000, true);
    assert!(turn(&mut mailbox, 2000).iter().any(|one| one.hash == HOT));
}

proptest! {
    /// Each step appends commands for a tag or merges, runs a turn, and may remove some commands.
    #[test]
    fn every_request_leaves_once_and_none_overtakes_its_tag_or_a_merge(
        steps in prop::collection::vec((0..5_u64, 0..200_u64, 0..100_usize, 0..20_u64), 1..40),
    ) {
        const MERGES: u64 = 0;
        let mut mailbox = Mailbox::default();
        let (mut next, mut gone, mut ran) = (0, Vec::new(), Requests::new());
        for (hash, count, per_turn, removed) in steps {
            let mut new = commands(hash, next..next + count);
            next += count;
            if hash == MERGES {
                new.iter_mut().for_each(|one| one.work = Work::Merge);
            }
            gone.extend(mailbox.append(&mut new, 500, true));
            ran.extend(turn(&mut mailbox, per_turn));
            gone.extend(mailbox.take_if(|one| one.hash == removed && one.id % 2 == 0));
            prop_assert_eq!(mailbox.len(), mailbox.iter().count());
        }
        while mailbox.has_work() {
            ran.extend(turn(&mut mailbox, 50));
        }
        let (mut last_of_tag, mut newest) = (BTreeMap::new(), None);
        for one in &ran {
            prop_assert!(last_of_tag.insert(one.hash, one.id) < Some(one.id));
            prop_assert!(one.hash != MERGES || newest < Some(one.id));
            newest = newest.max(Some(one.id));
        }
        let mut ids = Vec::from_iter(ran.iter().chain(&gone).map(|one| one.id));
        ids.sort_unstable();
        prop_assert!(ids.into_iter().eq(0..next));
    }
}
