//! The metric of the overloads that the node's status reports.

use std::fmt;

use vnode_runtime::Runtime;

use super::family::Exposition;
use crate::health::overload::{CODES, problems};

pub(super) fn encode(runtime: &Runtime, out: &mut Exposition<'_>) -> fmt::Result {
    let problems = problems(runtime);
    let series = CODES.map(|code| {
        let current = problems.iter().filter(|problem| problem.code == code);
        ([("problem", code)], current.count())
    });
    let help = "Number of problems of each kind in which a queue or quota keeps refusing or \
                delaying work";
    out.gauges("overloaded", help)?.extend(series)
}
