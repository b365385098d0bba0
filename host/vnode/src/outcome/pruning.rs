//! Removes from a new version's outcome what that version declares to have added.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use vnode_protocol::app::additions::Additions;
use vnode_replica::entities::shared::Update;
use vnode_replica::tables::TableKey;
use vnode_replica::tasks::{Action, Deferred};
use vnode_workflow::pruning;

use super::Outcome;

impl Outcome {
    /// Leaves only what can be compared with the `old` version's outcome. Returns whether that has
    /// changed anything.
    pub(crate) fn prune(&mut self, old: &Outcome, additions: &Additions) -> bool {
        if additions.is_empty() || self == old {
            return false;
        }
        let whole = self.clone();
        if let (Ok(new), Ok(old)) = (&mut self.reply, &old.reply) {
            additions.prune_reply(new, old);
        }
        // The old version may use a table without declaring it.
        let table_of = |key: &Vec<u8>| TableKey::of(key).map(|row| row.table);
        let known = BTreeSet::from_iter(old.effects.keys().filter_map(table_of));
        let is_added = |table: String| additions.has_table(&table) && !known.contains(&table);
        (self.effects).retain(|key, _| !table_of(key).is_some_and(is_added));
        self.deferred.retain(|one| {
            let index = Update::of(one).and_then(|update| update.index.rsplit_once('.'));
            !index.is_some_and(|(table, _)| is_added(table.to_owned()))
        });
        for (key, values) in &mut self.effects {
            for (new, old) in values
                .iter_mut()
                .zip(old.effects.get(key).into_iter().flatten())
            {
                additions.prune(new, old);
                pruning::prune_head(additions, key, new, old);
            }
        }
        // An added shared index must not shift the other effects against their counterparts.
        let mut counterparts = BTreeMap::<_, VecDeque<_>>::new();
        let index_of = |one: &Deferred| Update::of(one).map(|update| update.index.to_owned());
        for old in &old.deferred {
            counterparts
                .entry(index_of(old))
                .or_default()
                .push_back(old);
        }
        for new in &mut self.deferred {
            if let Some(old) = counterparts
                .get_mut(&index_of(new))
                .and_then(VecDeque::pop_front)
            {
                prune_effect(additions, new, old);
            }
        }
        *self != whole
    }
}

fn prune_effect(additions: &Additions, new: &mut Deferred, old: &Deferred) {
    match (new, old) {
        (Deferred::Publish(new), Deferred::Publish(old)) => {
            additions.prune(&mut new.message, &old.message);
        }
        (Deferred::Add(_, new), Deferred::Add(_, old)) => prune_action(additions, new, old),
        _ => {}
    }
}

fn prune_action(additions: &Additions, new: &mut Action, old: &Action) {
    let call = match new {
        Action::Timer { run, .. } | Action::Message { run, .. } => Some(run),
        Action::Http {
            request,
            on_response,
        } => {
            if let Action::Http { request: old, .. } = old {
                additions.prune(&mut request.body, &old.body);
            }
            on_response.as_mut()
        }
    };
    if let Some((new, old)) = call.zip(old.invocation()) {
        additions.prune_arguments(&new.command, &mut new.args, &old.args);
        pruning::prune_attempt(additions, new, old);
    }
}
