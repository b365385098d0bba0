//! Runs one replay of a workflow, and implements the WIT interface `workflows` for any guest.

use std::cell::RefCell;
use std::task::Poll;

use serde::Serialize;

use crate::app::{App, values};
use crate::app_bindings::exports::vnode::host::workflows as wit;
use crate::door::Export;
use crate::procedure::{Executor, Slot};
use crate::{Reply, Result, Vnode, resp};

thread_local! {
    /// The steps of the workflow whose code is running; `None` outside a workflow.
    static STEPS: RefCell<Option<Steps>> = const { RefCell::new(None) };
    /// The workflow that the host has started last.
    static CURRENT: RefCell<Option<Run>> = const { RefCell::new(None) };
}

#[derive(Default)]
struct Steps {
    /// The slot of each step, by number.
    slots: Vec<Slot>,
    /// The changes to report to the host when the current call returns.
    begun: Vec<wit::Step>,
    abandoned: Vec<u32>,
    /// Why the workflow's result cannot be stored.
    crash: Option<String>,
}

/// Begins a step of the running workflow. Returns its number, and where its result arrives.
pub(super) fn begin(step: wit::Step) -> Result<(u32, Slot)> {
    STEPS.with_borrow_mut(|steps| {
        let steps = steps.as_mut().ok_or("only a workflow can await a step")?;
        let number = u32::try_from(steps.slots.len()).map_err(|_| "too many steps")?;
        let slot = Slot::default();
        steps.slots.push(slot.clone());
        steps.begun.push(step);
        Ok((number, slot))
    })
}

pub(super) fn abandon(number: u32) {
    STEPS.with_borrow_mut(|steps| steps.iter_mut().for_each(|all| all.abandoned.push(number)));
}

/// Encodes the value that the running workflow has returned. If serde cannot encode it, the
/// workflow becomes stuck until a fix is deployed. An error would fail it for good.
pub fn encode_result(value: &impl Serialize) -> Reply {
    let encoded = serde_json::to_value(value).map(values::to_reply);
    encoded.unwrap_or_else(|error| {
        let crash = format!(
            "its result cannot be encoded as JSON: {error}; change the type that the workflow \
             returns, and deploy again"
        );
        STEPS.with_borrow_mut(|steps| steps.get_or_insert_default().crash = Some(crash));
        Reply::Nil
    })
}

/// One replay of a workflow.
pub(crate) struct Run {
    executor: Executor<'static, Result<Reply>>,
    slots: Vec<Slot>,
}

impl Run {
    pub(crate) fn start(app: &App, name: &str, args: Vec<Vec<u8>>) -> (Run, wit::Progress) {
        let run = app.workflow(name).map(|workflow| workflow.procedure.run);
        let mut run = Run {
            executor: Executor::new(async move { run.ok_or("no such workflow")?(args).await }),
            slots: Vec::new(),
        };
        let progress = run.advance();
        (run, progress)
    }

    pub(crate) fn resume(&mut self, step: u32, result: Vec<u8>) -> wit::Progress {
        if let Some(slot) = self.slots.get(step as usize) {
            slot.fill(result);
        }
        self.advance()
    }

    fn advance(&mut self) -> wit::Progress {
        STEPS.set(Some(Steps {
            slots: std::mem::take(&mut self.slots),
            ..Steps::default()
        }));
        let output = self.executor.run();
        let steps = STEPS.take().unwrap_or_default();
        self.slots = steps.slots;
        wit::Progress {
            begun: steps.begun,
            abandoned: steps.abandoned,
            state: match (steps.crash, output) {
                (Some(reason), _) => wit::State::Crashed(reason),
                (None, Poll::Pending) => wit::State::Waiting,
                (None, Poll::Ready(result)) => wit::State::Finished(resp::encode(result)),
            },
        }
    }
}

impl<E: Export> wit::Guest for E {
    fn describe_workflows() -> Vec<wit::Declaration> {
        let declarations = E::Vnode::APP.all_workflows().map(|workflow| {
            let procedure = workflow.procedure.declaration();
            wit::Declaration {
                name: procedure.name,
                summary: procedure.summary,
                syntax: procedure.syntax,
                arity: procedure.arity,
                retention_ms: crate::effects::milliseconds(workflow.retention),
            }
        });
        declarations.collect()
    }

    fn start(name: String, args: Vec<Vec<u8>>) -> wit::Progress {
        let (run, progress) = Run::start(&E::Vnode::APP, &name, args);
        CURRENT.set(Some(run));
        progress
    }

    fn resume(step: u32, outcome: Vec<u8>) -> wit::Progress {
        let progress = CURRENT.with_borrow_mut(|run| Some(run.as_mut()?.resume(step, outcome)));
        progress.unwrap_or_else(|| wit::Progress {
            begun: Vec::new(),
            abandoned: Vec::new(),
            state: wit::State::Crashed("no workflow has started".into()),
        })
    }
}
