use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::*;

/// The faults that are active at one moment.
#[derive(Debug, Default, PartialEq, Eq)]
struct ActiveFaults {
    killed: BTreeSet<u32>,
    paused: BTreeSet<u32>,
    cut: BTreeSet<(u32, u32)>,
    clocks: BTreeMap<u32, i64>,
}

impl ActiveFaults {
    /// Applies a step, and asserts that it is valid in the current state.
    fn apply(&mut self, step: &Step) {
        let pair = |one: u32, other: u32| (one.min(other), one.max(other));
        let (killed, paused, cut) = (&mut self.killed, &mut self.paused, &mut self.cut);
        let sound = match step.fault {
            Fault::Kill { node } => !paused.contains(&node) && killed.insert(node),
            Fault::Restart { node } => killed.remove(&node),
            Fault::Pause { node } => !killed.contains(&node) && paused.insert(node),
            Fault::Resume { node } => paused.remove(&node),
            Fault::Cut { one, other } => one < other && cut.insert((one, other)),
            Fault::CutOneWay { from, to } => from != to && cut.insert(pair(from, to)),
            Fault::Heal { one, other } => cut.remove(&(one, other)),
            Fault::ClockStep { node, by_ms } => {
                let off = self.clocks.entry(node).or_default();
                *off += by_ms;
                match *off {
                    0 => step.heals && self.clocks.remove(&node).is_some(),
                    _ => !step.heals,
                }
            }
        };
        assert!(sound, "{step:?} with {self:?}");
    }
}

fn limits() -> impl Strategy<Value = Limits> {
    let kinds = prop::collection::vec(prop::sample::select(&Trouble::ALL[..]), 1..8);
    let lasts = prop_oneof![0..3_u64, 0..5_000_u64];
    let longer = prop_oneof![0..3_u64, 0..20_000_u64];
    let times = (0..3_000_u64, 0..3_000_u64, lasts, longer);
    (1..8_u32, 0..4_u32, 0..4_usize, kinds, times).prop_map(
        |(nodes, down_max, cuts_max, troubles, (gap, more, lasts, longer))| Limits {
            nodes,
            length_ms: 40_000,
            gap_ms: gap..=gap + more,
            lasts_ms: lasts..=lasts + longer,
            down_max,
            cuts_max,
            clock_step_ms_max: 5_000,
            troubles,
        },
    )
}

proptest! {
    #[test]
    fn fault_schedule_respects_its_limits_and_heals_every_fault(
        seed in any::<u64>(),
        limits in limits(),
    ) {
        let schedule = Schedule::new(seed, &limits);
        let mut active = ActiveFaults::default();
        let mut before = 0;
        for step in &schedule.steps {
            prop_assert!(before <= step.at_ms && step.at_ms <= limits.length_ms);
            before = step.at_ms;
            active.apply(step);
            let down = active.killed.len() + active.paused.len();
            prop_assert!(down <= limits.down_max as usize);
            prop_assert!(active.clocks.values().all(|off| off.abs() <= 5_000));
            let nodes = active.killed.iter().chain(&active.paused).chain(active.clocks.keys());
            prop_assert!(nodes.into_iter().all(|node| (1..=limits.nodes).contains(node)));
        }
        prop_assert_eq!(active, ActiveFaults::default());
    }
}

#[test]
fn equal_seeds_give_equal_fault_schedules_and_different_seeds_do_not() {
    let limits = Limits::new(5);
    assert_eq!(Schedule::new(7, &limits), Schedule::new(7, &limits));
    assert_ne!(Schedule::new(7, &limits), Schedule::new(8, &limits));
}

#[test]
fn default_fault_schedules_include_every_kind_of_fault() {
    let mut kinds = BTreeSet::new();
    for seed in 0..20 {
        let schedule = Schedule::new(seed, &Limits::new(5));
        assert!(schedule.faults() >= 15, "{schedule}");
        for step in &schedule.steps {
            let text = step.fault.to_string();
            let kind = text.split(' ').next().unwrap().to_owned();
            kinds.insert(if text.contains('>') {
                "one way".into()
            } else {
                kind
            });
        }
    }
    let all = [
        "clock", "cut", "heal", "kill", "one way", "pause", "restart", "resume",
    ];
    assert!(kinds.iter().eq(all.iter()), "{kinds:?}");
}

#[test]
fn network_split_cuts_only_links_between_the_minority_and_the_majority() {
    let limits = Limits {
        troubles: vec![Trouble::Split],
        cuts_max: 1,
        ..Limits::new(5)
    };
    let schedule = Schedule::new(3, &limits);
    let mut sizes = BTreeSet::new();
    let mut active = ActiveFaults::default();
    for step in &schedule.steps {
        active.apply(step);
        let whole = |node: &u32| {
            !active
                .cut
                .iter()
                .any(|(one, other)| one == node || other == node)
        };
        sizes.insert((1..=5).filter(whole).count());
        // Splitting five nodes cuts at most six links, which happens with two nodes on one side and
        // three on the other.
        assert!(active.cut.len() <= 6, "{active:?}");
    }
    assert!(sizes.contains(&0) && sizes.contains(&5), "{sizes:?}");
}

/// Pins the schedule of one seed, because seeds in bug reports must stay reproducible.
#[test]
fn fault_schedule_for_a_fixed_seed_matches_the_recorded_text() {
    let limits = Limits {
        length_ms: 8_000,
        ..Limits::new(3)
    };
    assert_eq!(
        Schedule::new(1, &limits).to_string(),
        "schedule of seed 1 within Limits { nodes: 3, length_ms: 8000, gap_ms: 500..=3000, lasts_ms: 1000..=10000, \
         down_max: 1, cuts_max: 2, clock_step_ms_max: 3600000, \
         troubles: [Kill, Pause, Cut, CutOneWay, Split, ClockStep] }: 3 faults\n     \
         2.905 s  pause 3\n     \
         3.850 s  cut 1 - 2\n     \
         5.518 s  cut 1 > 3\n     \
         6.762 s  heal 1 - 3\n     \
         8.000 s  resume 3\n     \
         8.000 s  heal 1 - 2\n"
    );
}
