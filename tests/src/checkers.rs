//! Records client operations and checks the resulting history for eight consistency properties.
//!
//! The checkers do not depend on a host, socket or runtime, so they work for both simulations and
//! real processes. A [`Recorder`] produces a [`History`]. If a check fails, the history is saved to
//! a file, which can be loaded and checked again.
//!
//! | | Checker | Property |
//! | --- | --- | --- |
//! | C1 | [`AckedSet`] | the final set has every acknowledged element, and only added elements |
//! | C2 | [`Lineage`] | a write disappears only if a later write read it |
//! | C3 | [`Counter`] | each increment ran once |
//! | C4 | [`Linearizable`] | a register behaves as if it had one copy |
//! | C5 | [`Sessions`] | read-your-writes and monotonic reads |
//! | C6 | [`Convergence`] | replicas are equal, cluster maps are equal, and no hint is left |
//! | C7 | [`Ledger`] | no vnode ran a command twice |
//! | C8 | [`Serial`] | commands on one tag are linearizable and atomic |
//!
//! Start with `history.rs` for the recorded data, and `acked_set.rs` for a typical checker.

mod acked_set;
mod ancestry;
mod convergence;
mod counter;
mod history;
mod ledger;
mod lineage;
mod linearizable;
mod recorder;
mod serial;
mod sessions;

use std::fmt::{self, Display};

pub use self::acked_set::{AckedSet, Element};
pub use self::convergence::{Convergence, Expected, NodeState, Replica};
pub use self::counter::{Counter, OutOfBounds, TooHigh};
pub use self::history::{Action, Answer, History, Operation, Outcome};
pub use self::ledger::{Ledger, Row, Twice};
pub use self::lineage::{Lineage, Version};
pub use self::linearizable::{Linearizable, STEPS_MAX, Violation};
pub use self::recorder::{Recorder, Ticket};
pub use self::serial::{Serial, VaultCall, VaultCommand, VaultOutcome, VaultState};
pub use self::sessions::{Regression, Sessions};

/// The maximum number of violations of each kind that [`Verdict::explanation`] lists. The totals
/// still include the unlisted ones.
pub const EXPLAINED_MAX: usize = 10;

/// A checker's conclusion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Judgement {
    /// The history is non-empty and satisfies the property.
    Holds,
    /// The history violates the property.
    Violated,
    /// No violation was found, but evidence is missing or the search gave up. This is not a pass.
    Undecided,
}

impl Display for Judgement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Judgement::Holds => "ok",
            Judgement::Violated => "VIOLATED",
            Judgement::Undecided => "undecided",
        })
    }
}

/// The result of a checker. `Display` gives a one-line summary with its name, judgement and counts.
pub trait Verdict: Display {
    /// Whether the property holds.
    fn judgement(&self) -> Judgement;

    /// Lists the violations or missing evidence, one case per line. At most [`EXPLAINED_MAX`] cases
    /// of each kind are listed. Empty if the property holds.
    fn explanation(&self) -> String;

    /// Fails the test with the explanation, unless the property holds.
    #[track_caller]
    fn require(&self) {
        let holds = self.judgement() == Judgement::Holds;
        assert!(holds, "{self}\n{}", self.explanation());
    }
}

/// Fails the test unless all verdicts hold. On failure, saves the history to a file that the
/// message names.
#[track_caller]
pub fn require(history: &History, verdicts: &[&dyn Verdict]) {
    let is_bad = |verdict: &&&dyn Verdict| verdict.judgement() != Judgement::Holds;
    let bad: Vec<String> = verdicts
        .iter()
        .filter(is_bad)
        .map(|verdict| format!("{verdict}\n{}", verdict.explanation()))
        .collect();
    if !bad.is_empty() {
        let file = tempfile::Builder::new().suffix(".jsonl").tempfile();
        let path = file.and_then(|file| Ok(file.keep()?.1));
        let path = path.expect("a file for the history");
        history.save(&path).expect("the history is written");
        let (note, why, path) = (&history.note, bad.concat(), path.display());
        panic!("{note}\n{why}the history is in {path}");
    }
}

/// Builds the text of an explanation.
#[derive(Default)]
struct Lines(String);

impl Lines {
    /// Appends the number of cases of one kind, and lists the first [`EXPLAINED_MAX`].
    fn cases(&mut self, what: &str, cases: impl ExactSizeIterator<Item = String>) {
        let count = cases.len();
        if count == 0 {
            return;
        }
        self.line(&format!("{what}: {count}"));
        for case in cases.take(EXPLAINED_MAX) {
            self.line(&format!("  {case}"));
        }
        if count > EXPLAINED_MAX {
            self.line(&format!("  and {} more", count - EXPLAINED_MAX));
        }
    }

    fn line(&mut self, line: &str) {
        self.0.push_str(line);
        self.0.push('\n');
    }

    fn text(self) -> String {
        self.0
    }
}
