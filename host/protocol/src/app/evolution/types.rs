//! Compares two JSON Schemas by their types and fields. Bounds, patterns and formats matter only
//! in the result of a workflow or a queue. A deploy checks the other stored values themselves.

use std::collections::{BTreeMap, BTreeSet};
use std::ptr;

use serde_json::Value;

use super::{Change, Evolution, paired};
use crate::app::Manifest;
use crate::app::schema::{
    RENAMED, field, list, may_be_object, properties, resolve, stored_name, tags, takes,
};

/// The schema of any value, which also stands for a type that is not described.
pub(super) static ANY: Value = Value::Bool(true);

/// Guests write the schemas, and references can make a small one expand without end.
const DEPTH_MAX: usize = 32;
const STEPS_MAX: usize = 1 << 20;
const CHANGES_MAX: usize = 1000;
const TEXT_CHARS_MAX: usize = 200;

const REFUSES_STORED: &str =
    "a workflow or a queue may have stored a value that the new type refuses";

/// Who writes a value, and who reads it.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Flow {
    /// Old callers send it to the new version.
    Input,
    /// The new version sends it to old callers.
    Reply,
    /// The result of a workflow or a queue's item: a reply that the new version may find stored.
    Result,
    /// Each version reads what the other has stored.
    Record,
}

/// Who sends the input of a call, and reads its reply.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Callers {
    /// Only the service itself.
    Internal,
    /// Also clients and other services.
    Clients,
    /// The HTTP clients of a route, which may submit a form.
    Web,
}

/// A JSON type, with the literal or tag that narrows it. That is empty if there is none.
type Kind<'a> = (&'a str, String);
/// The alternatives of a schema.
type Variants<'a> = BTreeMap<Kind<'a>, Vec<&'a Value>>;

/// Collects the differences between two versions.
pub(super) struct Comparer<'a> {
    pub(super) found: Evolution,
    /// What the next changes belong to.
    pub(super) subject: String,
    /// Who calls that subject.
    pub(super) callers: Callers,
    manifests: [&'a Manifest; 2],
    /// The old and the new name of each renamed field in the tables compared so far.
    pub(super) renamed: BTreeSet<[&'a str; 2]>,
    /// The names that a table passes from one of its fields to another.
    reused: BTreeSet<&'a str>,
    steps: usize,
}

/// The comparison of one pair of schemas.
struct Walk<'a> {
    flow: Flow,
    roots: [&'a Value; 2],
    /// Ends recursion, and reports a named type only once.
    seen: BTreeSet<[*const Value; 2]>,
    depth: usize,
}

impl<'a> Comparer<'a> {
    pub(super) fn new(manifests: [&'a Manifest; 2]) -> Comparer<'a> {
        Comparer {
            found: Evolution::default(),
            subject: String::new(),
            callers: Callers::Clients,
            manifests,
            renamed: BTreeSet::new(),
            reused: BTreeSet::new(),
            steps: 0,
        }
    }

    pub(super) fn note(&mut self, what: &str, harm: Option<&'static str>) {
        let printable = |text: &str| {
            let letters = text.chars().filter(|letter| !letter.is_control());
            letters.take(TEXT_CHARS_MAX).collect()
        };
        // Harmful changes get twice the limit, so that harmless ones cannot crowd them out.
        if self.found.changes.len() < CHANGES_MAX << u8::from(harm.is_some()) {
            let (subject, what) = (printable(&self.subject), printable(what));
            self.found.changes.push(Change {
                subject,
                what,
                harm,
            });
        }
    }

    pub(super) fn add_field(&mut self, flow: Flow, name: &str) {
        let additions = &mut self.found.additions;
        additions.fields.insert(name.to_owned());
        if flow == Flow::Input {
            let inputs = additions.inputs.entry(self.subject.clone()).or_default();
            inputs.insert(name.to_owned());
        }
    }

    /// Whether replies may be stored in the steps of workflows.
    fn has_workflows(&self) -> bool {
        self.manifests.iter().any(|one| one.has_workflows())
    }

    /// Compares the old and the new schema of the value that `path` names.
    pub(super) fn compare(&mut self, flow: Flow, path: &str, roots: [&'a Value; 2]) {
        let mut walk = Walk {
            flow,
            roots,
            seen: BTreeSet::new(),
            depth: 0,
        };
        self.compare_types(&mut walk, path, roots);
    }

    fn compare_types(&mut self, walk: &mut Walk<'a>, path: &str, [old, new]: [&'a Value; 2]) {
        let ([old_root, new_root], [old_manifest, new_manifest]) = (walk.roots, self.manifests);
        let old = self.variants(old, old_root, old_manifest);
        let new = self.variants(new, new_root, new_manifest);
        let Some(new) = new.filter(|_| walk.depth < DEPTH_MAX) else {
            return;
        };
        if let Some(old) = old.as_ref().filter(|old| !old.keys().eq(new.keys())) {
            let harm = match (walk.flow, covers(&new, old), covers(old, &new)) {
                (Flow::Input, false, _) => Some("some calls that are valid now will be refused"),
                (Flow::Reply | Flow::Result, _, false) => Some("its callers do not expect that"),
                (Flow::Reply, false, _) if self.has_workflows() => Some(REFUSES_STORED),
                (Flow::Result, false, _) => Some(REFUSES_STORED),
                (Flow::Record, false, _) => Some("stored records may become unreadable"),
                (Flow::Record, _, false) => Some("a rollback could not read the new records"),
                _ => None,
            };
            let place = if path.is_empty() { "the record" } else { path };
            let (from, to) = (describe(old), describe(&new));
            self.note(&format!("{place} changes from {from} to {to}"), harm);
        }
        walk.depth += 1;
        for (kind, schemas) in &new {
            for (nth, &schema) in schemas.iter().enumerate() {
                let before = match &old {
                    None => Some(&ANY),
                    Some(old) => old.get(kind).and_then(|all| all.get(nth).copied()),
                };
                if let Some(before) = before
                    && walk.seen.insert([before, schema].map(ptr::from_ref))
                {
                    if walk.flow == Flow::Result && *before != ANY {
                        for keyword in tightened(before, schema) {
                            let what = format!("{path} gets a stricter {keyword}");
                            self.note(&what, Some(REFUSES_STORED));
                        }
                    }
                    self.compare_fields(walk, path, [before, schema], [old.as_ref(), Some(&new)]);
                    self.compare_members(walk, path, [before, schema]);
                }
            }
        }
        walk.depth -= 1;
    }

    /// Compares two objects, each of which is a variant of its version's union.
    fn compare_fields(
        &mut self,
        walk: &mut Walk<'a>,
        path: &str,
        objects: [&'a Value; 2],
        [old_union, new_union]: [Option<&Variants<'a>>; 2],
    ) {
        let ([old, new], flow) = (objects, walk.flow);
        let [from, to] = walk
            .roots
            .map(|root| root.get(RENAMED).filter(|_| path.is_empty()));
        let sides = [(old, from), (new, to)];
        if from != to {
            self.note_renames(sides);
        }
        let renamed = match flow {
            Flow::Record => BTreeMap::new(),
            Flow::Input | Flow::Reply | Flow::Result => self.renames_in(objects),
        };
        // A renamed field is compared under its stored name in a record, and under its old name in
        // a call.
        let key = |stored_names, name: &'a str| match renamed.iter().find(|(_, new)| **new == name)
        {
            Some((&old, _)) => old,
            None => stored_name(stored_names, name),
        };
        let required = sides.map(|(object, stored_names)| {
            let names = list(object, "required").iter().filter_map(Value::as_str);
            BTreeSet::from_iter(names.map(|name| key(stored_names, name)))
        });
        let fields = sides.map(|(object, stored_names)| {
            properties(object).map(move |(name, field)| (key(stored_names, name), field))
        });
        for (name, fields) in paired(fields) {
            self.steps += 1;
            let dot = if path.is_empty() { "" } else { "." };
            let path = format!("{path:.TEXT_CHARS_MAX$}{dot}{name:.TEXT_CHARS_MAX$}");
            let [was_required, is_required] = required.each_ref().map(|all| all.contains(name));
            let lacking = match flow {
                Flow::Input => Some("calls without it will be refused; give it a default"),
                Flow::Record => Some("records without it become unreadable; give it a default"),
                Flow::Reply if self.has_workflows() => Some(
                    "a running workflow cannot replay a stored reply that lacks it; give it a \
                     default",
                ),
                Flow::Reply => None,
                Flow::Result => {
                    Some("the results that are already stored lack it; give it a default")
                }
            };
            let lacking = lacking.filter(|_| is_required && !was_required);
            // A type that is derived from the record cannot be told from an unrelated one, and a
            // missed reuse would mix up two fields' values. So each type with the name counts.
            if flow != Flow::Record && fields[1].is_some() && self.reused.contains(name) {
                let harm = "values that were sent or stored for the other field would end up in \
                            it; choose a name that the table has never used";
                self.note(
                    &format!("field {path} may now be another field"),
                    Some(harm),
                );
            }
            if let Some(new_name) = renamed.get(name) {
                let is_readable =
                    is_translated(new_name, old, old_union) && is_translated(name, new, new_union);
                self.note_new_name(flow, &path, new_name, is_readable);
            }
            let additions = &mut self.found.additions;
            match fields {
                [None, Some(new)] if *old == ANY => {
                    additions.undescribed.insert(name.to_owned());
                    self.compare_types(walk, &path, [&ANY, new]);
                }
                [None, _] => {
                    additions.requires_new_replies |=
                        is_required && matches!(flow, Flow::Reply | Flow::Result);
                    self.add_field(flow, name);
                    let refused =
                        is_closed(old).then_some("the old version refuses unknown fields");
                    self.note(&format!("field {path} is added"), lacking.or(refused));
                }
                [_, None] => {
                    let harm = match flow {
                        Flow::Input => None,
                        Flow::Reply | Flow::Result => Some("its callers may need it"),
                        Flow::Record if !dot.is_empty() => Some("the records lose it"),
                        Flow::Record => Some(
                            "the records lose it; to keep it under another name, declare that in \
                             the table's `renamed`",
                        ),
                    };
                    let removed = self.found.removed.entry(self.subject.clone()).or_default();
                    if flow == Flow::Record && removed.len() < CHANGES_MAX {
                        removed.insert(path.clone());
                    }
                    self.note(&format!("field {path} is removed"), harm);
                }
                [Some(old), Some(new)] => {
                    additions.common.insert(name.to_owned());
                    if lacking.is_some() {
                        self.note(&format!("field {path} becomes required"), lacking);
                    }
                    self.compare_types(walk, &path, [old, new]);
                }
            }
        }
    }

    /// Notes the fields of a record that keep their stored name and get another name in the code.
    fn note_renames(&mut self, sides: [(&'a Value, Option<&'a Value>); 2]) {
        let names = sides.map(|(object, renamed)| {
            properties(object).map(move |(name, _)| (stored_name(renamed, name), name))
        });
        let fields = paired(names);
        for (stored, names) in &fields {
            if let [Some(old), Some(new)] = *names
                && old != new
            {
                self.renamed.insert([old, new]);
                self.note(&format!("field {old} is now {new}"), None);
            }
            let is_of_other = |name: &str| {
                let mut others = fields.iter().filter(|(other, _)| *other != stored);
                others.any(|(other, [old, _])| *other == name || old.is_some_and(|old| old == name))
            };
            if let [old, Some(new)] = *names
                && old != Some(new)
                && is_of_other(new)
            {
                self.reused.insert(new);
            }
        }
    }

    /// The new name of each renamed field of a table, if an object loses the old name and gains
    /// the new one. The host [translates](crate::app::renames) these.
    fn renames_in(&self, objects: [&Value; 2]) -> BTreeMap<&'a str, &'a str> {
        let moves = |name: &str, owners: [bool; 2]| {
            !self.reused.contains(name) && objects.map(|one| field(one, name).is_some()) == owners
        };
        let renamed = self.renamed.iter().map(|&[old, new]| (old, new));
        renamed
            .filter(|(old, new)| moves(old, [true, false]) && moves(new, [false, true]))
            .collect()
    }

    /// Notes that a field of an argument or a reply gets the name `new`.
    fn note_new_name(&mut self, flow: Flow, path: &str, new: &str, is_readable: bool) {
        let harm = match (flow, self.callers) {
            _ if !is_readable => Some(
                "the other version would lose its value, because its type keeps unknown fields or \
                 is a union without a tag; add a new field instead",
            ),
            (Flow::Reply, Callers::Clients | Callers::Web) => {
                Some("its clients must read the new name")
            }
            (Flow::Result, Callers::Clients | Callers::Web) => {
                Some("its clients must read the new name, and the old one in a stored result")
            }
            (Flow::Input, Callers::Web) => {
                Some("JSON may still use the old name, but a form must send the new one")
            }
            _ => None,
        };
        if flow == Flow::Input && harm.is_some() {
            self.add_field(flow, new);
        }
        self.note(&format!("field {path} is now {new}"), harm);
    }

    /// Compares the members of lists, maps and tuples.
    fn compare_members(&mut self, walk: &mut Walk<'a>, path: &str, [old, new]: [&'a Value; 2]) {
        for keyword in ["items", "additionalProperties"] {
            if let Some(member) = new.get(keyword) {
                let members = [old.get(keyword).unwrap_or(&ANY), member];
                self.compare_types(walk, &format!("{path}[]"), members);
            }
        }
        for (nth, member) in list(new, "prefixItems").iter().enumerate() {
            let members = [list(old, "prefixItems").get(nth).unwrap_or(&ANY), member];
            self.compare_types(walk, &format!("{path}[{nth}]"), members);
        }
    }

    /// Resolves references and unions. `None` if the schema may admit any value.
    fn variants(
        &mut self,
        schema: &'a Value,
        root: &'a Value,
        manifest: &'a Manifest,
    ) -> Option<Variants<'a>> {
        let (mut variants, mut unvisited) = (Variants::new(), vec![schema]);
        let mut resolved = BTreeSet::new();
        while let Some(schema) = unvisited.pop() {
            if self.steps > STEPS_MAX {
                return None;
            }
            let union = list(schema, "anyOf").iter().chain(list(schema, "oneOf"));
            let kinds = kinds_of(schema);
            self.steps += 1 + kinds.len() + properties(schema).count() + union.clone().count();
            if let Some(reference) = schema.get("$ref").and_then(Value::as_str) {
                let target = resolve(reference, root, &manifest.definitions)?;
                unvisited.extend(resolved.insert(reference).then_some(target));
            } else if kinds.is_empty() {
                union.clone().next()?;
                unvisited.extend(union.rev());
            } else {
                (kinds.into_iter()).for_each(|kind| variants.entry(kind).or_default().push(schema));
            }
        }
        Some(variants)
    }
}

/// Whether the host translates `key` for a reader of `object`, which is one of these variants.
fn is_translated(key: &str, object: &Value, union: Option<&Variants<'_>>) -> bool {
    let is_distinct = |other: &Value| {
        tags(object).any(|(name, tag)| tags(other).any(|one| one.0 == name && one.1 != tag))
    };
    let mut variants = union.into_iter().flat_map(|all| all.values().flatten());
    !variants.any(|one| may_be_object(one) && !is_distinct(one) && takes(one, key))
}

/// The constraints with which `new` may refuse a value that `old` admits.
fn tightened(old: &Value, new: &Value) -> impl Iterator<Item = &'static str> {
    const LOWER: [&str; 4] = ["minimum", "exclusiveMinimum", "minLength", "minItems"];
    const UPPER: [&str; 4] = ["maximum", "exclusiveMaximum", "maxLength", "maxItems"];
    const EXACT: [&str; 3] = ["pattern", "format", "multipleOf"];
    let keywords = LOWER.into_iter().chain(UPPER).chain(EXACT);
    keywords.filter(
        move |keyword| match [old, new].map(|one| one.get(keyword)) {
            [_, None] => false,
            [None, Some(_)] => true,
            [Some(old), Some(new)] if LOWER.contains(keyword) => new.as_f64() > old.as_f64(),
            [Some(old), Some(new)] if UPPER.contains(keyword) => new.as_f64() < old.as_f64(),
            [Some(old), Some(new)] => new != old,
        },
    )
}

fn is_closed(object: &Value) -> bool {
    object.get("additionalProperties") == Some(&Value::Bool(false))
}

fn kinds_of(schema: &Value) -> Vec<Kind<'_>> {
    let literals = list(schema, "enum").iter().chain(schema.get("const"));
    let literals = Vec::from_iter(literals.map(|one| match one {
        Value::String(text) => ("string", format!("\"{text:.TEXT_CHARS_MAX$}\"")),
        Value::Number(number) if number.is_f64() => ("number", number.to_string()),
        Value::Number(number) => ("integer", number.to_string()),
        Value::Bool(truth) => ("boolean", truth.to_string()),
        Value::Null => ("null", String::new()),
        Value::Array(_) => ("array", String::new()),
        Value::Object(_) => ("object", String::new()),
    }));
    if !literals.is_empty() {
        return literals;
    }
    let (types, tag) = (list(schema, "type").iter(), tag_of(schema));
    let kind = |name| {
        (
            name,
            tag.clone().filter(|_| name == "object").unwrap_or_default(),
        )
    };
    types.filter_map(Value::as_str).map(kind).collect()
}

/// What tells an object from the others of its union: a constant field, or serde's single field.
fn tag_of(object: &Value) -> Option<String> {
    let mut constants = properties(object).filter_map(|(_, field)| field.get("const")?.as_str());
    let is_wrapper = is_closed(object) && properties(object).count() == 1;
    let wrapped = properties(object).next().filter(|_| is_wrapper);
    let tag = constants
        .next()
        .or(wrapped.map(|(name, _)| name.as_str()))?;
    Some(format!("{{{tag:.TEXT_CHARS_MAX$}}}"))
}

/// Whether `wide` admits every kind of value that `narrow` does.
fn covers(wide: &Variants<'_>, narrow: &Variants<'_>) -> bool {
    let has_all = |name| wide.contains_key(&(name, String::new()));
    narrow.keys().all(|kind| {
        wide.contains_key(kind) || has_all(kind.0) || kind.0 == "integer" && has_all("number")
    })
}

fn describe(variants: &Variants<'_>) -> String {
    let kinds = variants.keys();
    let names = kinds.map(|(name, literal)| if literal.is_empty() { *name } else { literal });
    Vec::from_iter(names).join(" | ")
}
