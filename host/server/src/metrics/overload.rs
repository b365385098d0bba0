//! The metric of the overloads that the node's status reports.

use std::fmt;

use prometheus_client::encoding::DescriptorEncoder;
use vnode_runtime::Runtime;

use super::family::{gauges, int};
use crate::health::overload::{CODES, problems};

pub(super) fn encode(runtime: &Runtime, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let problems = problems(runtime);
    let series = CODES.map(|code| {
        let current = problems.iter().filter(|problem| problem.code == code);
        ([("problem", code)], int(current.count()))
    });
    let help = "Number of problems of each kind in which a queue or quota keeps refusing or \
                delaying work";
    gauges(encoder, "overloaded", help, series)
}
