//! The commands that the host adds to a guest with workflows. They run on the primary of a
//! workflow's id, and are replicated, guarded and backed up like the guest's own.

use vnode_protocol::app::Visibility;
use vnode_protocol::app::host_commands::SIGNAL;
use vnode_protocol::descriptor::{Aggregate, CommandKind, CommandSpec, KeyRange, Quorum};

/// One of the commands that all workflows share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    /// Sends an event.
    Signal,
    /// Requests cancellation.
    Cancel,
    /// See [`Log::retry`](crate::Log::retry).
    Retry,
    /// Ends a workflow without running its code.
    Terminate,
    /// Replies with the state and the result.
    Status,
    /// Replies with the encoded [`Log`](crate::Log), or from feature level 4 on with its head and
    /// one step.
    Show,
    /// Replies with the encoded [`Head`](crate::Head) of each workflow.
    List,
    /// Replies with the encoded log of each workflow that has not finished. A large log comes
    /// without its entries.
    Unfinished,
    /// Records the end of an attempt; see [`tasks`](crate::tasks).
    Step,
    /// Advances a workflow whose time has come, or removes a finished one.
    Wake,
}

impl Command {
    /// All of them.
    pub const ALL: [Command; 10] = {
        use Command::{
            Cancel, List, Retry, Show, Signal, Status, Step, Terminate, Unfinished, Wake,
        };
        [
            Signal, Cancel, Retry, Terminate, Status, Show, List, Unfinished, Step, Wake,
        ]
    };

    /// The command with this name in upper case.
    pub fn named(name: &str) -> Option<Command> {
        Command::ALL.into_iter().find(|one| one.name() == name)
    }

    /// Its name.
    pub fn name(self) -> &'static str {
        self.row().0
    }

    /// Who may call it.
    pub fn visibility(self) -> Visibility {
        match self {
            Command::Signal | Command::Cancel | Command::Retry | Command::Status => {
                Visibility::Trusted
            }
            _ => Visibility::Internal,
        }
    }

    /// Its entry in the descriptor.
    pub fn spec(self) -> CommandSpec {
        let (name, kind, arity, syntax, summary) = self.row();
        spec(name.into(), kind, (arity, syntax.into()), summary.into())
    }

    #[rustfmt::skip]
    fn row(self) -> (&'static str, CommandKind, i32, &'static str, &'static str) {
        use CommandKind::{Coverage, Read, Write};
        match self {
            Command::Signal => (SIGNAL, Write, 4, "id event payload", "Send an event to a workflow"),
            Command::Cancel => ("WORKFLOW.CANCEL", Write, 2, "id", "Cancel a workflow"),
            Command::Retry => ("WORKFLOW.RETRY", Write, 2, "id", "Continue a stuck or failed workflow"),
            Command::Terminate => ("WORKFLOW.TERMINATE", Write, -2, "id [force]", "End a workflow at once"),
            Command::Status => ("WORKFLOW.STATUS", Read, 2, "id", "The state and result of a workflow"),
            Command::Show => ("WORKFLOW.SHOW", Read, -2, "id [step]", "The log of a workflow"),
            Command::List => ("WORKFLOW.LIST", Coverage, 1, "", "All workflows"),
            Command::Unfinished => ("WORKFLOW.UNFINISHED", Coverage, 1, "", "The logs of unfinished workflows"),
            Command::Step => ("WORKFLOW.STEP", Write, -5, "id step attempt result [delay [unsent]]", "Record an attempt"),
            Command::Wake => ("WORKFLOW.WAKE", Write, -2, "id [stuck]", "Continue a workflow"),
        }
    }
}

/// The descriptor entry of a command whose first argument, if it has any, is a workflow's id.
pub fn spec(
    name: String,
    kind: CommandKind,
    (arity, syntax): (i32, String),
    summary: String,
) -> CommandSpec {
    let covers = kind == CommandKind::Coverage;
    CommandSpec {
        name,
        summary,
        syntax,
        arity,
        kind,
        keys: (!covers).then(|| KeyRange {
            first: 1,
            last: 1,
            step: 1,
            prefix: String::new(),
        }),
        blind: false,
        aggregate: if covers {
            Aggregate::Concat
        } else {
            Aggregate::Single
        },
        quorum: Quorum::default(),
    }
}
