//! The conformance checks behind `host check`, which test that a guest follows the host's contract.
//!
//! The guest runs in this process on in-memory vnodes, one for each of eight partitions.
//! - [`rig`] is the in-memory node. It keeps its data in [`rows`], which survives guest restarts.
//! - [`script`] generates calls for every command that the guest's descriptor declares.
//! - [`checks`] and [`merge`] run the calls and compare the results.
//! - [`hazards`] warns about patterns that are allowed but unsafe in a cluster.
//!
//! The checks do not know the correct reply to a command. Instead, each check runs the same
//! commands twice and compares the results. The second run uses another interface, instance, node
//! or order.

mod checks;
mod hazards;
mod merge;
mod rig;
mod rows;
mod script;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use serde::Serialize;
use vnode_wasm::Guest;

pub use self::hazards::warnings;

/// The result of one conformance check.
#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    /// The name of the check.
    pub name: String,
    /// Whether the check passed, failed or was skipped.
    pub outcome: Outcome,
    /// Statistics of the check if it passed, or else the reason why it failed or was skipped.
    pub detail: String,
}

/// The outcome of a conformance check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The guest passed the check.
    Passed,
    /// The guest violated the contract.
    Failed,
    /// The check does not apply to this guest.
    Skipped,
}

/// A check's outcome and detail, without its name.
enum Verdict {
    Passed(String),
    Skipped(String),
}

/// Runs every check.
pub fn check(guest: &Arc<Guest>) -> Vec<Finding> {
    let mut run = match checks::Run::new(guest) {
        Ok(run) => run,
        Err(why) => return vec![finding("start", Err(why))],
    };
    let mut findings = vec![
        finding("descriptor", run.descriptor()),
        finding("arguments", run.arguments()),
        finding("aggregates", run.aggregates()),
    ];
    if run.commands().iter().next().is_none() {
        return findings;
    }
    findings.extend([
        finding("both doors", run.interfaces()),
        finding("determinism", run.determinism()),
        finding("restart", run.restart()),
        finding("handoff", run.handoff()),
        finding("reads do not write", run.reads()),
        finding("many and large rows", run.many_rows()),
        finding("merge laws", merge::laws(guest, &run.commands())),
    ]);
    findings
}

fn finding(name: &str, checked: checks::Checked) -> Finding {
    let (outcome, detail) = match checked {
        Ok(Verdict::Passed(detail)) => (Outcome::Passed, detail),
        Ok(Verdict::Skipped(why)) => (Outcome::Skipped, why),
        Err(why) => (Outcome::Failed, why),
    };
    Finding {
        name: name.to_owned(),
        outcome,
        detail,
    }
}
