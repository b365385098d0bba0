//! Checks that a guest's `merge` is commutative, associative and idempotent, using values that the
//! guest wrote on different simulated nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use vnode_protocol::descriptor::MergePolicy;
use vnode_wasm::Guest;

use super::Verdict;
use super::rig::{Plan, Rig};
use super::script::{Commands, preview};

/// Maximum sample values per key.
const VALUES_MAX: usize = 6;
/// Number of nodes that write concurrently.
const WRITERS: u64 = 3;

/// Checks that `merge` is commutative, associative and idempotent.
pub(super) fn laws(guest: &Arc<Guest>, commands: &Commands<'_>) -> Result<Verdict, String> {
    if guest.descriptor().merge != MergePolicy::Custom {
        let why = "the guest does not merge concurrent values itself";
        return Ok(Verdict::Skipped(why.into()));
    }
    check(guest, &samples(guest, commands)?)
}

/// Collects the values that independent nodes write under each key.
fn samples(
    guest: &Arc<Guest>,
    commands: &Commands<'_>,
) -> Result<BTreeMap<Vec<u8>, Vec<Vec<u8>>>, String> {
    let mut samples: BTreeMap<Vec<u8>, Vec<Vec<u8>>> = BTreeMap::new();
    for writer in 0..WRITERS {
        let plan = Plan {
            actor: 1000 * (writer + 1),
            ..Plan::USUAL
        };
        let mut rig = Rig::new(guest, plan)?;
        let mut steps = commands.writes_of(writer);
        // Each writer runs the commands in a different order.
        let middle = steps.len() * usize::try_from(writer).unwrap_or(0) / 3;
        steps.rotate_left(middle);
        for (nth, step) in steps.iter().enumerate() {
            rig.play(step);
            // For the first writer, sample the stored values after every step. For the other
            // writers, sample only after every second step and after the last step.
            if nth % 2 == 0 || writer == 0 || nth + 1 == steps.len() {
                for ((_, key), values) in rig.values()? {
                    let known = samples.entry(key).or_default();
                    for value in values {
                        if !known.contains(&value) && known.len() < per_writer(writer) {
                            known.push(value);
                        }
                    }
                }
            }
        }
    }
    Ok(samples)
}

/// Returns the maximum number of sampled values per key once writer number `writer` has run. The
/// limit grows with that number, so that early writers leave room for later ones.
fn per_writer(writer: u64) -> usize {
    VALUES_MAX * usize::try_from(writer + 1).unwrap_or(1) / 3
}

fn check(guest: &Guest, samples: &BTreeMap<Vec<u8>, Vec<Vec<u8>>>) -> Result<Verdict, String> {
    let budget = guest.limits().command_budget;
    let (mut values, mut laws) = (0, 0);
    for (key, known) in samples {
        values += known.len();
        let join = |values: [&[u8]; 2]| {
            guest
                .join(key, &values, budget)
                .map_err(|error| format!("merge of {}: {error}", shown(&values)))
        };
        for a in known {
            equal(
                &join([a, a])?,
                a,
                &[a, a],
                "merging a value with itself changes the value",
            )?;
            laws += 1;
            for b in known {
                let ab = join([a, b])?;
                equal(&ab, &join([b, a])?, &[a, b], "merge is not commutative")?;
                laws += 1;
                for c in known {
                    let left = join([&ab, c])?;
                    let right = join([a, &join([b, c])?])?;
                    equal(&left, &right, &[a, b, c], "merge is not associative")?;
                    let three = guest
                        .join(key, &[a, b, c], budget)
                        .map_err(|error| error.to_string())?;
                    equal(
                        &left,
                        &three,
                        &[a, b, c],
                        "merging three values at once gives a different result than merging them \
                         in pairs",
                    )?;
                    laws += 2;
                }
            }
        }
    }
    Ok(match values {
        0 => Verdict::Skipped("no command stored a value".into()),
        _ => Verdict::Passed(format!(
            "{values} values of {} keys, {laws} equations",
            samples.len()
        )),
    })
}

fn equal(one: &[u8], other: &[u8], values: &[&[u8]], otherwise: &str) -> Result<(), String> {
    if one == other {
        return Ok(());
    }
    Err(format!(
        "{otherwise}: merging {} gives two different results, {} and {}",
        shown(values),
        preview(one),
        preview(other)
    ))
}

fn shown(values: &[&[u8]]) -> String {
    values
        .iter()
        .map(|value| preview(value))
        .collect::<Vec<_>>()
        .join(", ")
}
