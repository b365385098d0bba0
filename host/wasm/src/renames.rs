//! Connects a guest to the [translation](vnode_protocol::app::renames) of renamed fields.

use std::sync::Arc;

use vnode_protocol::app::additions::Additions;
use vnode_protocol::app::atomic::{self, ATOMIC};
use vnode_protocol::app::evolution::Evolution;
use vnode_protocol::app::renames::{Callee, FieldNames, Renames};
use vnode_queue::commands as queue;
use vnode_ring::service::Settings;
use vnode_workflow::commands as workflow;

use crate::{Guest, ReadableSecrets};

impl Guest {
    /// Translates the values that the guest reads, if other versions name a field differently.
    #[doc(hidden)]
    #[inline]
    pub fn renames(&self) -> Option<&Renames> {
        self.renames.as_deref()
    }

    /// The guest as a rollout from `old` will configure it. That also records the names of renamed
    /// fields, which the checks before the rollout do not find in the settings yet.
    #[doc(hidden)]
    pub fn configured_after(
        self: &Arc<Self>,
        old: &Guest,
        (name, settings): (&str, &Settings),
        secrets: &ReadableSecrets,
    ) -> Arc<Guest> {
        let mut settings = settings.clone();
        let names = FieldNames::update(&settings.config, [old.manifest(), self.manifest()]);
        (settings.config).extend(names.map(|names| (FieldNames::KEY.into(), names)));
        self.configured_with(name, &settings, secrets)
    }

    /// What a comparison of this version's results with those of `old` leaves out or translates.
    #[doc(hidden)]
    pub fn additions_to(&self, old: &Guest) -> Additions {
        let [from, to] = [old, self].map(|one| (&**one.descriptor(), one.manifest()));
        Evolution::of(from, to).additions.in_service(&self.own_name)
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
        Some(name) if command == queue::Command::Status.name() => Callee::QueueStatus(name.into()),
        _ if command == workflow::Command::Status.name() => Callee::WorkflowStatus,
        _ => Callee::One(command.into()),
    }
}
