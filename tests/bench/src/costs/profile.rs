//! Reads callgrind's profile of one thread, and separates its work from its waiting.

use std::collections::BTreeMap;

/// Instructions and system calls.
type Cost = [u64; 2];

#[derive(Debug, PartialEq)]
struct Call {
    caller: String,
    callee: String,
    count: u64,
    inclusive: Cost,
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct Profile {
    /// Each function's own cost.
    functions: BTreeMap<String, Cost>,
    calls: Vec<Call>,
}

impl Profile {
    pub(super) fn parse(text: &str) -> Profile {
        let mut profile = Profile::default();
        let (mut function, mut callee, mut count) = ("", "", None);
        for line in text.lines() {
            let numbers =
                |text: &str| Vec::from_iter(text.split(' ').map(|n| n.parse().unwrap_or(0)));
            match line.split_once('=') {
                Some(("fn", name)) => function = name,
                Some(("cfn", name)) => callee = name,
                Some(("calls", counts)) => count = Some(numbers(counts)[0]),
                // A position, and the counts without trailing zeros.
                None if line.starts_with(|first| matches!(first, '0'..='9' | '+' | '-' | '*')) => {
                    let cost = [1, 2].map(|at| numbers(line).get(at).copied().unwrap_or(0));
                    if let Some(count) = count.take() {
                        let (caller, callee) = (function.into(), callee.into());
                        profile.calls.push(Call {
                            caller,
                            callee,
                            count,
                            inclusive: cost,
                        });
                    } else {
                        let own = profile.functions.entry(function.into()).or_default();
                        *own = [own[0] + cost[0], own[1] + cost[1]];
                    }
                }
                _ => {}
            }
        }
        profile
    }

    fn calls_of(&self, names: &[&str]) -> u64 {
        self.calls
            .iter()
            .filter(|call| names.contains(&&*call.callee))
            .map(|call| call.count)
            .sum()
    }

    pub(super) fn total(profiles: &[Profile]) -> [f64; 4] {
        let mut total = [0.0; 4];
        for profile in profiles.iter().filter(|p| p.calls_of(&["sched_yield"]) > 0) {
            total[0] += profile.functions.values().map(|cost| cost[0]).sum::<u64>() as f64;
            total[1] += profile.calls_of(&["mi_malloc_aligned"]) as f64;
            total[2] += profile.calls.iter().map(|c| c.inclusive[1]).sum::<u64>() as f64;
            total[3] += profile.calls_of(&["send", "writev"]) as f64;
        }
        total
    }
}
