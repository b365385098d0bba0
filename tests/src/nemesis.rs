//! Fault schedules, generated from a seed before a run begins.
//!
//! A schedule is only data; the simulation or process test that runs it injects the faults. The
//! same seed and limits give the same schedule, so they identify a failing run. Every fault is
//! healed by the end.

mod planning;

use std::fmt::{self, Display};
use std::ops::RangeInclusive;

/// A fault or its repair. Nodes are numbered from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// Kills a node, as `kill -9` or a crash does.
    Kill {
        /// The node.
        node: u32,
    },
    /// Restarts a killed node on the same data.
    Restart {
        /// The node.
        node: u32,
    },
    /// Suspends a node, as `kill -STOP` does.
    Pause {
        /// The node.
        node: u32,
    },
    /// Resumes a paused node.
    Resume {
        /// The number of the node to resume.
        node: u32,
    },
    /// Drops all traffic between two nodes.
    Cut {
        /// The node with the lower number.
        one: u32,
        /// The node with the higher number.
        other: u32,
    },
    /// Drops the traffic from one node to another, in that direction only.
    CutOneWay {
        /// The node whose messages are dropped.
        from: u32,
        /// The node to which the dropped messages are addressed.
        to: u32,
    },
    /// Restores the traffic between two nodes in both directions.
    Heal {
        /// The node with the lower number.
        one: u32,
        /// The node with the higher number.
        other: u32,
    },
    /// Steps a node's wall clock. Its monotonic clock is unaffected.
    ClockStep {
        /// The node.
        node: u32,
        /// The step in milliseconds, relative to the clock's current value.
        by_ms: i64,
    },
}

impl Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::Kill { node } => write!(f, "kill {node}"),
            Fault::Restart { node } => write!(f, "restart {node}"),
            Fault::Pause { node } => write!(f, "pause {node}"),
            Fault::Resume { node } => write!(f, "resume {node}"),
            Fault::Cut { one, other } => write!(f, "cut {one} - {other}"),
            Fault::CutOneWay { from, to } => write!(f, "cut {from} > {to}"),
            Fault::Heal { one, other } => write!(f, "heal {one} - {other}"),
            Fault::ClockStep { node, by_ms } => write!(f, "clock {node} {by_ms:+} ms"),
        }
    }
}

/// A kind of fault. Each is injected and later healed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trouble {
    /// A node is killed, and started again.
    Kill,
    /// A node is paused and later resumed.
    Pause,
    /// The link between two nodes fails. Both can still reach every other node.
    Cut,
    /// The link between two nodes fails in one direction only.
    CutOneWay,
    /// A network partition separates a minority of the nodes from the rest. In half of the cases,
    /// the failed links recover one at a time.
    Split,
    /// A node's clock jumps, and the jump is later undone.
    ClockStep,
}

impl Trouble {
    /// All kinds of fault.
    pub const ALL: [Trouble; 6] = [
        Trouble::Kill,
        Trouble::Pause,
        Trouble::Cut,
        Trouble::CutOneWay,
        Trouble::Split,
        Trouble::ClockStep,
    ];
}

/// The constraints for generating a fault schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The number of nodes. Link failures need at least two nodes, and network partitions at least
    /// three.
    pub nodes: u32,
    /// The time by which all faults are healed, in milliseconds from the start.
    pub length_ms: u64,
    /// The time between the starts of consecutive faults, in milliseconds.
    pub gap_ms: RangeInclusive<u64>,
    /// How long a fault lasts, in milliseconds.
    pub lasts_ms: RangeInclusive<u64>,
    /// The maximum number of nodes that are killed or paused at once.
    pub down_max: u32,
    /// The maximum number of network faults active at once. A network partition counts as one
    /// fault, however many links it affects.
    pub cuts_max: usize,
    /// The largest clock skew in either direction, in milliseconds.
    pub clock_step_ms_max: u32,
    /// The kinds of fault to use. A kind that is listed twice is twice as likely.
    pub troubles: Vec<Trouble>,
}

impl Limits {
    /// The default limits: a one-minute schedule with all kinds of fault. A fault starts every 0.5
    /// to 3 s and lasts 1 to 10 s. At any time, at most one node is down and at most two network
    /// faults are active. Clock skew is at most an hour.
    pub fn new(nodes: u32) -> Limits {
        Limits {
            nodes,
            length_ms: 60_000,
            gap_ms: 500..=3_000,
            lasts_ms: 1_000..=10_000,
            down_max: 1,
            cuts_max: 2,
            clock_step_ms_max: 3_600_000,
            troubles: Trouble::ALL.to_vec(),
        }
    }
}

/// A fault or repair at a given time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Step {
    /// The step's time, in milliseconds from the start.
    pub at_ms: u64,
    /// Whether this step repairs an earlier fault.
    pub heals: bool,
    /// The fault or repair to apply.
    pub fault: Fault,
}

/// All faults of one run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    /// The seed that generated the schedule.
    pub seed: u64,
    /// The limits that the schedule respects.
    pub limits: Limits,
    /// The steps in time order. After the last step, all faults are healed.
    pub steps: Vec<Step>,
}

impl Schedule {
    /// Generates a schedule from `seed` that respects `limits`.
    pub fn new(seed: u64, limits: &Limits) -> Schedule {
        Schedule {
            seed,
            limits: limits.clone(),
            steps: planning::steps(seed, limits),
        }
    }

    /// The number of steps that inject a fault.
    pub fn faults(&self) -> usize {
        self.steps.iter().filter(|step| !step.heals).count()
    }
}

/// Shows the seed and limits, and one line per step.
impl Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "schedule of seed {} within {:?}: {} faults",
            self.seed,
            self.limits,
            self.faults()
        )?;
        for step in &self.steps {
            let (seconds, milliseconds) = (step.at_ms / 1_000, step.at_ms % 1_000);
            writeln!(f, "{seconds:>6}.{milliseconds:03} s  {}", step.fault)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
