//! Connects a guest to the [translation](vnode_protocol::app::renames) of renamed fields.

use vnode_protocol::app::atomic::{self, ATOMIC};
use vnode_protocol::app::renames::{Callee, Renames};
use vnode_queue::commands as queue;
use vnode_workflow::commands as workflow;

use crate::Guest;

impl Guest {
    /// Translates the values that the guest reads, if other versions name a field differently.
    #[doc(hidden)]
    #[inline]
    pub fn renames(&self) -> Option<&Renames> {
        self.renames.as_deref()
    }

    /// What replies to a procedure's or a workflow's call. `None` for another service, whose types
    /// the guest does not declare.
    #[doc(hidden)]
    pub fn callee(&self, service: Option<&str>, command: &str, args: &[Vec<u8>]) -> Option<Callee> {
        let is_own = service.is_none_or(|name| name.eq_ignore_ascii_case(&self.own_name));
        is_own.then(|| match command {
            ATOMIC => {
                let commands = atomic::commands(args).into_iter().flatten();
                Callee::Several(commands.map(callee_of).collect())
            }
            _ => callee_of((command, args)),
        })
    }
}

fn callee_of((command, args): atomic::Command<'_>) -> Callee {
    match args.first().and_then(|key| queue::name_in(key)) {
        Some(name) if command == queue::Command::Status.name() => Callee::Status(name.into()),
        _ if command == workflow::Command::Status.name() => Callee::Workflow,
        _ => Callee::One(command.into()),
    }
}
