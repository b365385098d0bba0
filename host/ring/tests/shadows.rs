//! Tests how the results of shadow runs are counted and evaluated.
#![allow(
    clippy::indexing_slicing,
    clippy::unwrap_used,
    reason = "a panic fails the test"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proptest::collection::vec;
use proptest::prelude::*;
use vnode_ring::rollout::shadow::{
    Compared, Difference, Expected, FailureBudget, Side, Tally, Throttle, breach, slower,
};
use vnode_ring::rollout::times::Times;

fn seen(command: &str, compared: u64, differ: u64) -> BTreeMap<String, Compared> {
    let tally = Tally {
        compared,
        differ,
        replies: differ,
        ..Tally::default()
    };
    let example = (differ > 0).then(|| Difference {
        command: command.into(),
        key: "k7".into(),
        what: Side::Reply,
        running: "6".into(),
        shadow: "5".into(),
    });
    let compared = Compared {
        tally,
        example,
        ..Compared::default()
    };
    BTreeMap::from([(command.to_owned(), compared)])
}

#[test]
fn rollback_reason_names_the_differing_command_and_gives_an_example() {
    let mut all = seen("ADD", 1_000_000, 0);
    all.extend(seen("GET", 40, 4));
    let why = breach(&all, &Expected::Nothing, 1).unwrap();
    assert_eq!(
        why,
        "4 of 40 GET results differed from the old version (for GET k7, the new version answers 6 \
         and the old version answers 5)"
    );
}

#[test]
fn expected_or_rare_differences_between_guest_versions_do_not_cause_a_rollback() {
    let all = seen("GET", 40, 4);
    assert_eq!(breach(&all, &Expected::Anything, 0), None);
    let of = |name: &str| Expected::Of(BTreeSet::from([name.to_owned()]));
    assert_eq!(breach(&all, &of("get"), 0), None);
    assert!(breach(&all, &of("SET"), 0).is_some());
    assert_eq!(breach(&all, &Expected::Nothing, 100), None);
    assert!(breach(&all, &Expected::Nothing, 99).is_some());
    assert_eq!(
        breach(&seen("GET", 2, 2), &Expected::Nothing, 0),
        None,
        "two differences are too few for a breach"
    );
}

/// Builds comparison results for GET calls. Each pair has one call's durations in the two versions,
/// in nanoseconds.
fn timed(pairs: &[(u64, u64)]) -> BTreeMap<String, Compared> {
    let mut compared = Compared::default();
    for (running, shadow) in pairs {
        compared.running.add(Duration::from_nanos(*running));
        compared.shadow.add(Duration::from_nanos(*shadow));
    }
    BTreeMap::from([("GET".to_owned(), compared)])
}

#[test]
fn new_version_is_reported_as_too_slow_if_most_calls_of_a_command_are_slower() {
    let three_times = timed(&[(60_000, 20_000); 500]);
    assert_eq!(
        slower(&three_times, 250).unwrap(),
        "the p5 duration of GET calls is 61.4 us in the new version, compared with 20.5 us in the \
         old version"
    );
    assert_eq!(slower(&three_times, 310), None);
    assert_eq!(
        slower(&timed(&[(60_000, 20_000); 499]), 250),
        None,
        "too few calls to compare"
    );
    let fast = timed(&[(960, 100); 500]);
    assert_eq!(slower(&fast, 250), None, "slower, but within the margin");
    let busy = timed(&[(7_700, 3_100); 5_000]);
    assert_eq!(
        slower(&busy, 200),
        None,
        "too little for a client to notice"
    );
    let half = [vec![(190_000, 3_000); 260], vec![(3_000, 3_000); 240]].concat();
    let why = slower(&timed(&half), 250).unwrap();
    assert!(why.starts_with("the p50 duration of GET"), "{why}");
    let some = [vec![(190_000, 3_000); 240], vec![(3_000, 3_000); 260]].concat();
    assert_eq!(
        slower(&timed(&some), 250),
        None,
        "fewer than half of the calls are slow"
    );
    let beyond = timed(&[(1_000_000_000, 1_000); 500]);
    assert!(slower(&beyond, 2_000).is_some());
    assert_eq!(
        slower(&beyond, 200_000_000),
        None,
        "a huge threshold disables the check"
    );
}

/// These durations were measured for two versions with the same logic. The version on the canaries
/// has cold caches: half of its calls take about 2.5 times as long, but its fastest calls are no
/// slower.
#[test]
fn new_guest_version_is_not_reported_as_too_slow_if_only_cold_caches_slow_it_down() {
    let seen = [
        (2_400, 1_500),
        (3_700, 1_600),
        (5_700, 2_500),
        (8_300, 3_400),
        (11_800, 5_000),
    ];
    let pairs: Vec<_> = seen.into_iter().cycle().take(500).collect();
    assert_eq!(slower(&timed(&pairs), 250), None);
}

proptest! {
    #[test]
    fn merged_histograms_give_the_percentiles_of_all_calls(
        one in vec(1..u64::MAX / 2048, 1..200),
        other in vec(1..2_000_000_u64, 1..200),
        percent in 0..=100_u64,
    ) {
        let times = |calls: &[u64]| {
            let mut times = Times::default();
            calls.iter().for_each(|ns| times.add(Duration::from_nanos(*ns)));
            times
        };
        let both = times(&one).and(&times(&other));
        let mut all = [one, other].concat();
        all.sort_unstable();
        prop_assert_eq!(both.count(), all.len() as u64);
        let rank = (all.len() as u64 * percent).div_ceil(100).max(1) - 1;
        let is = all[usize::try_from(rank).unwrap()];
        let reported = u64::try_from(both.within(percent).unwrap().as_nanos()).unwrap();
        prop_assert!(reported >= is && reported - is <= is / 16, "{reported} for {is}");
    }
}

#[test]
fn mirroring_commands_to_a_new_version_stops_after_repeated_failures_but_not_occasional_ones() {
    let mut patience = FailureBudget::default();
    for _ in 0..100 {
        patience.fail();
        assert!(!patience.is_over());
        patience.succeed(1000);
    }
    (0..3).for_each(|_| patience.fail());
    assert!(patience.is_over());
    patience.succeed(1_000_000);
    assert!(
        patience.is_over(),
        "an exhausted failure budget stays exhausted"
    );
}

proptest! {
    /// The rollback decision depends only on the total counts, not on how they were split into
    /// partial reports.
    #[test]
    fn rollback_decision_does_not_depend_on_how_mismatch_counts_are_split_across_reports(
        parts in vec((0_u64..50, 0_u64..50), 1..6),
        per_mille in 0_u64..1000,
    ) {
        let parts: Vec<_> = parts.into_iter().map(|(compared, differ)| seen("GET", compared + differ, differ)).collect();
        let whole: u64 = parts.iter().map(|part| part["GET"].tally.compared).sum();
        let differ: u64 = parts.iter().map(|part| part["GET"].tally.differ).sum();
        let joined = parts.into_iter().fold(Compared::default(), |all, mut part| {
            all.and(part.remove("GET").unwrap_or_default())
        });
        prop_assert_eq!((joined.tally.compared, joined.tally.differ), (whole, differ));
        let joined = BTreeMap::from([("GET".to_owned(), joined)]);
        let judged = breach(&joined, &Expected::Nothing, per_mille);
        prop_assert_eq!(judged.is_some(), differ >= 3 && differ * 1000 > whole * per_mille);
    }

    /// For any arrival pattern, the throttle admits at most `per_second` commands in each second.
    #[test]
    fn the_throttle_admits_at_most_its_limit_in_each_second(
        per_second in 0_u32..20,
        calls in vec((0_u64..2, 0_usize..10), 1..60),
    ) {
        let mut pace = Throttle::new(per_second);
        let mut taken: BTreeMap<u64, (usize, usize)> = BTreeMap::new();
        let mut second = 1;
        for (later, wanted) in calls {
            second += later;
            let now = pace.take(second, wanted);
            let (took, asked) = taken.entry(second).or_default();
            *took += now;
            *asked += wanted;
        }
        for (took, asked) in taken.values() {
            prop_assert_eq!(*took, (*asked).min(per_second as usize));
        }
    }
}
