//! Removes from a new version's outcome what that version declares to have added.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use vnode_protocol::app::additions::Additions;
use vnode_protocol::app::renames::Callee;
use vnode_replica::entities::shared::Update;
use vnode_replica::tables::TableKey;
use vnode_replica::tasks::{Action, Deferred};
use vnode_workflow::pruning;

use super::Outcome;

impl Outcome {
    /// Leaves only what can be compared with the `old` version's outcome. Returns whether that has
    /// changed anything. `callee` says what has replied.
    pub(crate) fn prune(
        &mut self,
        old: &Outcome,
        additions: &Additions,
        callee: impl FnOnce() -> Callee,
    ) -> bool {
        if additions.is_empty() || self == old {
            return false;
        }
        let whole = self.clone();
        if let (Ok(new), Ok(old)) = (&mut self.reply, &old.reply) {
            additions.prune_result(new, old, |renames, reply| renames.reply(&callee(), reply));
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
        self.deferred = align(additions, std::mem::take(&mut self.deferred), &old.deferred);
        *self != whole
    }
}

/// Prunes each effect against its counterpart in the old version. An update of a shared index is
/// paired with the update of the same entries. If the index's copy of a record gains or loses a
/// field, rewriting an unchanged record updates the index in only one version. So unpaired updates
/// of an index are tolerated if only one of the two versions has them.
fn align(additions: &Additions, new: Vec<Deferred>, old: &[Deferred]) -> Vec<Deferred> {
    let mut unpaired = BTreeMap::<_, VecDeque<_>>::new();
    let entries_of = |one: &Deferred| Update::of(one).map(|update| update.entries());
    for one in new {
        unpaired.entry(entries_of(&one)).or_default().push_back(one);
    }
    let pairs = Vec::from_iter(old.iter().map(|old| {
        (
            unpaired
                .get_mut(&entries_of(old))
                .and_then(VecDeque::pop_front),
            old,
        )
    }));
    let only_new = Vec::from_iter(unpaired.into_values().flatten());
    let only_old = pairs
        .iter()
        .filter(|(new, _)| new.is_none())
        .map(|(_, old)| *old);
    let disputed = &indexes_of(only_new.iter()) & &indexes_of(only_old);
    let is_excused = |one: &Deferred| {
        Update::of(one).is_some_and(|one| one.sets_entries() && !disputed.contains(one.index))
    };
    let aligned = pairs.into_iter().filter_map(|(new, old)| match new {
        Some(mut new) => {
            prune_effect(additions, &mut new, old);
            Some(new)
        }
        None => is_excused(old).then(|| old.clone()),
    });
    aligned
        .chain(only_new.iter().filter(|one| !is_excused(one)).cloned())
        .collect()
}

fn indexes_of<'a>(effects: impl Iterator<Item = &'a Deferred>) -> BTreeSet<&'a str> {
    effects
        .filter_map(Update::of)
        .map(|one| one.index)
        .collect()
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
        Action::Timer { run, .. } => Some((None, run)),
        Action::Message { service, run } => Some((Some(service.as_str()), run)),
        Action::Http {
            request,
            on_response,
        } => {
            if let Action::Http { request: old, .. } = old {
                additions.prune(&mut request.body, &old.body);
            }
            on_response.as_mut().map(|run| (None, run))
        }
    };
    if let Some(((service, new), old)) = call.zip(old.invocation()) {
        additions.prune_call((service, &new.command), &mut new.args, &old.args);
        pruning::prune_attempt(additions, new, old);
    }
}
