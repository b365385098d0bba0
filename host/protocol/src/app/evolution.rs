//! Compares the tables, signatures and routes of two versions of an application.

#[cfg(test)]
mod tests;
mod types;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use self::types::{ANY, Callers, Comparer, Flow};
use super::additions::Additions;
use super::binding::Binding;
use super::host_commands::{EVENT_PREFIX, PUSH_SUFFIX, RESULT_PREFIX};
use super::renames::{FieldNames, Renames};
use super::{Manifest, Route, Signature, Visibility};
use crate::descriptor::changes::admits;
use crate::descriptor::{CommandSpec, Descriptor};

/// The declarations of one version.
pub type Version<'a> = (&'a Descriptor, &'a Manifest);

/// How an application changes from one version to another.
#[derive(Debug, Default)]
pub struct Evolution {
    /// The changes. Those of one subject are adjacent.
    pub changes: Vec<Change>,
    /// What a guard leaves out of its comparisons.
    pub additions: Additions,
    /// The paths of the fields that each subject's records lose.
    removed: BTreeMap<String, BTreeSet<String>>,
}

/// One difference between the declarations. Its texts have no control characters.
#[derive(Debug)]
pub struct Change {
    /// A call's name, or a text like `table issues` or `route GET /issues`.
    pub subject: String,
    /// What has changed, such as `field due is added`.
    pub what: String,
    /// Why the change is not safe, if it is not.
    pub harm: Option<&'static str>,
}

impl Evolution {
    /// Compares two versions. [`Changes`](crate::descriptor::changes::Changes) has the commands that
    /// only one of them declares.
    pub fn of(old: Version<'_>, new: Version<'_>) -> Evolution {
        let manifests = [old.1, new.1];
        let mut comparer = Comparer::new(manifests);
        compare_tables(&mut comparer, manifests);
        for spec in &new.0.commands {
            if let Some((_, before)) = old.0.command(&spec.name) {
                let is_queue = old
                    .0
                    .command(&format!("{}{PUSH_SUFFIX}", spec.name))
                    .is_some();
                let reply = if is_queue { Flow::Result } else { Flow::Reply };
                compare_calls(&mut comparer, manifests, [before, spec], reply);
            }
        }
        compare_events(&mut comparer, manifests);
        compare_routes(&mut comparer, manifests);
        if !comparer.renamed.is_empty() {
            let names = FieldNames::default().with(new.1);
            let additions = &mut comparer.found.additions;
            additions.renames = Renames::of(old.1, &names);
            additions.service.clone_from(&new.0.name);
        }
        comparer.found
    }

    /// The paths of the fields that a table loses, such as `lines[].sku`, by their stored names.
    #[doc(hidden)]
    pub fn removed_fields(&self, table: &str) -> impl Iterator<Item = &String> {
        self.removed
            .get(&format!("table {table}"))
            .into_iter()
            .flatten()
    }
}

/// Pairs the values of two maps by their keys.
fn paired<K: Ord, V>(
    [old, new]: [impl IntoIterator<Item = (K, V)>; 2],
) -> BTreeMap<K, [Option<V>; 2]> {
    let mut pairs = BTreeMap::from_iter(old.into_iter().map(|(key, one)| (key, [Some(one), None])));
    for (key, one) in new {
        let [_, second] = pairs.entry(key).or_default();
        *second = Some(one);
    }
    pairs
}

fn compare_tables<'a>(comparer: &mut Comparer<'a>, manifests: [&'a Manifest; 2]) {
    let [had_tables, _] = manifests.map(|one| !one.tables.is_empty());
    for (name, tables) in paired(manifests.map(|one| &one.tables)) {
        comparer.subject = format!("table {name}");
        match tables {
            [None, _] if had_tables => {
                comparer.note("added", None);
                comparer.found.additions.tables.insert(name.clone());
                continue;
            }
            // Earlier SDKs declare no tables, so the old version may well have this one.
            [None, _] => comparer.note("newly declared", None),
            [_, None] if is_of_shared_index(name, manifests) => continue,
            [_, None] => comparer.note("no longer declared", Some("its records may go unread")),
            [Some(old), Some(new)] => {
                let indexes = [old, new].map(|one| one.indexes.iter().map(|name| (name, ())));
                for (index, pair) in paired(indexes) {
                    match pair {
                        [None, _] => comparer.note(&format!("index {index} is added"), None),
                        [_, None] => comparer.note(&format!("index {index} is dropped"), None),
                        _ => {}
                    }
                }
            }
        }
        let records = tables.map(|table| table.map_or(&ANY, |one| &one.record));
        comparer.compare(Flow::Record, "", records);
    }
}

/// The Python SDK before 0.1.4 also describes the entries of shared indexes as tables.
fn is_of_shared_index(name: &str, [old, _]: [&Manifest; 2]) -> bool {
    let mut tables = old.tables.iter();
    name == "vnode.entries"
        || tables.any(|(table, one)| {
            one.indexes
                .iter()
                .any(|index| name == format!("{table}.{index}"))
        })
}

fn compare_calls<'a>(
    comparer: &mut Comparer<'a>,
    manifests: [&'a Manifest; 2],
    [old, new]: [&CommandSpec; 2],
    reply: Flow,
) {
    let name = &new.name;
    comparer.subject.clone_from(name);
    let [from, to] = manifests.map(|one| one.policy(name).visibility);
    if from != to {
        let harm = (to < from).then_some("some of its callers will be refused");
        comparer.note(&format!("{from:?} becomes {to:?}").to_lowercase(), harm);
    }
    let [before, Some(after)] = manifests.map(|one| one.signatures.get(name)) else {
        return;
    };
    let earlier = before.map(|one| one.parameters.as_slice());
    let [old_manifest, manifest] = manifests;
    let own_routes = old_manifest
        .routes
        .iter()
        .filter(|one| one.procedure == *name);
    let bindings = Vec::from_iter(own_routes.filter_map(|route| route.binding.as_ref()));
    let is_handler = |route: &Route| route.procedure == *name && route.binding.is_none();
    comparer.callers = match (manifest.routes.iter().any(is_handler), from) {
        (true, _) => Callers::Web,
        (false, Visibility::Internal) if bindings.is_empty() => Callers::Internal,
        (false, _) => Callers::Clients,
    };
    if comparer.callers == Callers::Web {
        compare_requests(comparer, earlier.unwrap_or_default(), after);
    } else {
        compare_arguments(comparer, earlier, after, &bindings);
        let fewest = old.arity.unsigned_abs().saturating_sub(1) as usize;
        let most = earlier
            .map(<[_]>::len)
            .or((old.arity > 0).then_some(fewest));
        if let Some(most) = most.filter(|_| admits(old.arity, new.arity))
            && (old.arity != new.arity || most < after.parameters.len())
        {
            let arguments = &mut comparer.found.additions.arguments;
            arguments.insert(name.clone(), fewest..=most);
        }
    }
    let replies = [before.map_or(&ANY, |one| &one.reply), &after.reply];
    comparer.compare(reply, "reply", replies);
    if let Some(results) = declared_by_both(manifests, &format!("{RESULT_PREFIX}{name}")) {
        comparer.compare(Flow::Result, "result", results);
    }
}

/// A workflow stores each event that it receives, and the new version reads it again in a replay.
fn compare_events<'a>(comparer: &mut Comparer<'a>, manifests: [&'a Manifest; 2]) {
    let [_, new] = manifests;
    comparer.callers = Callers::Clients;
    for name in new.signatures.keys() {
        if let Some(event) = name.strip_prefix(EVENT_PREFIX)
            && let Some(payloads) = declared_by_both(manifests, name)
        {
            comparer.subject = format!("event {event}");
            comparer.compare(Flow::Input, "payload", payloads);
        }
    }
}

/// The old and the new type of an event or of a workflow's result.
fn declared_by_both<'a>(manifests: [&'a Manifest; 2], name: &str) -> Option<[&'a Value; 2]> {
    let [old, new] = manifests.map(|one| one.signatures.get(name));
    Some([&old?.reply, &new?.reply])
}

/// Arguments are positional, except in a route that is bound to the command. The arity tells
/// whether an added one is optional.
fn compare_arguments<'a>(
    comparer: &mut Comparer<'a>,
    old: Option<&'a [(String, Value)]>,
    new: &'a Signature,
    bindings: &[&Binding],
) {
    let is_sent_by_name = |name: &str| {
        let mut parameters = bindings.iter().flat_map(|one| &one.parameters);
        parameters.any(|one| one.name == name && !one.is_in_path)
    };
    for (position, (name, schema)) in new.parameters.iter().enumerate() {
        match old.map(|all| all.get(position)) {
            None => comparer.compare(Flow::Input, name, [&ANY, schema]),
            Some(None) => comparer.note(&format!("argument {name} is added"), None),
            Some(Some((old_name, old_schema))) => {
                if old_name != name {
                    let harm = is_sent_by_name(old_name)
                        .then_some("the clients of its route must send the new name");
                    comparer.note(&format!("argument {old_name} is now {name}"), harm);
                }
                comparer.compare(Flow::Input, name, [old_schema, schema]);
            }
        }
    }
    for (name, _) in old.unwrap_or_default().iter().skip(new.parameters.len()) {
        let harm = Some("calls that pass it will be refused");
        comparer.note(&format!("argument {name} is removed"), harm);
    }
}

/// A route has named parameters: its `body`, and each `?name` of its query.
fn compare_requests<'a>(
    comparer: &mut Comparer<'a>,
    old: &'a [(String, Value)],
    new: &'a Signature,
) {
    for (name, schema) in &new.parameters {
        let before = old.iter().find(|(other, _)| other == name);
        match (before, name.strip_prefix('?')) {
            (None, Some(field)) => {
                let harm = schema.get("default").is_none();
                let harm = harm.then_some("requests without it will be refused");
                comparer.note(&format!("parameter {name} is added"), harm);
                comparer.add_field(Flow::Input, field);
            }
            _ => {
                let schemas = [before.map_or(&ANY, |one| &one.1), schema];
                comparer.compare(Flow::Input, name, schemas);
            }
        }
    }
}

fn compare_routes(comparer: &mut Comparer<'_>, manifests: [&Manifest; 2]) {
    let routes = manifests.map(|one| one.routes.iter());
    let routes = routes.map(|all| all.map(|one| ((one.path.shape(), &one.method), one)));
    let refused = Some("its clients will be refused");
    for pair in paired(routes).into_values() {
        let (route, what, harm) = match pair {
            [None, Some(new)] => (new, "added", None),
            [Some(old), None] => (old, "removed", refused),
            [Some(old), Some(new)] => match (old.is_anonymous, new.is_anonymous) {
                (false, true) => (new, "now open to anyone", None),
                (true, false) => (new, "now needs a signed-in user", refused),
                _ => continue,
            },
            [None, None] => continue,
        };
        comparer.subject = format!("route {} {}", route.method, route.path);
        comparer.note(what, harm);
    }
}
