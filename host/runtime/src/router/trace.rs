//! Records which vnodes took part in a traced command.

use parking_lot::Mutex;
use tokio::time::Instant;
use vnode::failure::Failure;
use vnode::trace::{Step, first_word, untraced};
use vnode_ring::{PartitionId, Role};

use crate::Runtime;
use crate::router::coverage::Covered;

/// Collects the trace steps of one command.
#[derive(Default)]
pub(crate) struct Recorder(Mutex<Vec<Step>>);

impl Recorder {
    fn add(&self, step: Step) {
        let mut steps = self.0.lock();
        steps.push(step);
    }

    /// The trace steps, in the order in which their responses arrived.
    pub(crate) fn into_steps(self) -> Vec<Step> {
        self.0.into_inner()
    }
}

fn outcome(answer: &Result<Vec<u8>, Failure>) -> String {
    match answer {
        Err(failure) => failure.code().to_owned(),
        Ok(reply) => match reply.split_first() {
            Some((b'-', _)) => first_word(reply),
            _ => "ok".into(),
        },
    }
}

/// Records the trace steps in the answer to a traced request, and returns the reply without them.
pub(crate) fn record_answer(
    runtime: &Runtime,
    recorder: &Recorder,
    partition: PartitionId,
    begun: Instant,
    answer: Result<Vec<u8>, Failure>,
) -> Result<Vec<u8>, Failure> {
    let answer = match answer.map(|answer| untraced(&answer)) {
        Ok((reply, steps)) if !steps.is_empty() => {
            for step in steps {
                recorder.add(step);
            }
            return Ok(reply);
        }
        other => other.map(|(reply, _)| reply),
    };
    // The request never reached a vnode, so record a step for its intended target.
    let view = runtime.view();
    let holders = view.holders(partition, 1);
    let found = holders.first().and_then(|holder| {
        let node = view.nodes().get(usize::from(holder.node))?;
        Some((node.clone(), holder.role))
    });
    if let Some((node, role)) = found {
        recorder.add(Step {
            node,
            partition: partition.number(),
            role,
            outcome: outcome(&answer),
            took: begun.elapsed(),
            version: None,
            part: None,
        });
    }
    answer
}

/// Records a vnode's part of a coverage command, with the guest version of its last page.
pub(crate) fn record_part(
    recorder: &Recorder,
    (covered, version): (Covered, String),
    begun: Instant,
    part: (Vec<u8>, usize),
) {
    recorder.add(Step {
        node: covered.node.clone(),
        partition: covered.partition.number(),
        role: Role::Primary,
        outcome: "ok".into(),
        took: begun.elapsed(),
        version: Some(version.into()),
        part: Some(part),
    });
}
