//! Compares two JSON Schemas by their types and fields. Bounds, patterns and formats are left to
//! the guard.

use std::collections::{BTreeMap, BTreeSet};
use std::ptr;

use serde_json::Value;

use super::{Change, Evolution, paired};
use crate::app::Manifest;
use crate::app::renames::RenamedType;

/// The schema of any value, which also stands for a type that is not described.
pub(super) static ANY: Value = Value::Bool(true);

/// The keyword with which the schema of a table's records gives the stored name of each field that
/// has been renamed.
pub(super) const RENAMED: &str = "x-renamed";

/// Guests write the schemas, and references can make a small one expand without end.
const DEPTH_MAX: usize = 32;
const STEPS_MAX: usize = 1 << 20;
const CHANGES_MAX: usize = 1000;
const TEXT_CHARS_MAX: usize = 200;

/// Who writes a value, and who reads it.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Flow {
    /// Old callers send it to the new version.
    Input,
    /// The new version sends it to old callers.
    Reply,
    /// Each version reads what the other has stored.
    Record,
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
    manifests: [&'a Manifest; 2],
    /// The old and the new name of each renamed field in the tables compared so far.
    renamed: BTreeSet<[&'a str; 2]>,
    steps: usize,
}

/// The comparison of one pair of schemas.
struct Walk<'a> {
    flow: Flow,
    roots: [&'a Value; 2],
    /// Ends recursion, and reports a named type only once.
    seen: BTreeSet<[*const Value; 2]>,
    depth: usize,
    renamed: Vec<RenamedType>,
}

impl<'a> Comparer<'a> {
    pub(super) fn new(manifests: [&'a Manifest; 2]) -> Comparer<'a> {
        Comparer {
            found: Evolution::default(),
            subject: String::new(),
            manifests,
            renamed: BTreeSet::new(),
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

    /// Compares the old and the new schema of the value that `path` names. Returns the types in
    /// it that have a renamed field of a table.
    pub(super) fn compare(
        &mut self,
        flow: Flow,
        path: &str,
        roots: [&'a Value; 2],
    ) -> Vec<RenamedType> {
        let mut walk = Walk {
            flow,
            roots,
            seen: BTreeSet::new(),
            depth: 0,
            renamed: Vec::new(),
        };
        self.compare_types(&mut walk, path, roots);
        walk.renamed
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
                (Flow::Reply, _, false) => Some("its callers do not expect that"),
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
                    self.compare_fields(walk, path, [before, schema]);
                    self.compare_members(walk, path, [before, schema]);
                }
            }
        }
        walk.depth -= 1;
    }

    fn compare_fields(&mut self, walk: &mut Walk<'a>, path: &str, objects: [&'a Value; 2]) {
        let ([old, new], flow) = (objects, walk.flow);
        // A renamed field of a record is compared under the name that it is stored with.
        let [from, to] = walk
            .roots
            .map(|root| root.get(RENAMED).filter(|_| path.is_empty()));
        let sides = [(old, from), (new, to)];
        let required = sides.map(|(object, renamed)| {
            let names = list(object, "required").iter().filter_map(Value::as_str);
            BTreeSet::from_iter(names.map(|name| stored_name(renamed, name)))
        });
        let fields = sides.map(|(object, renamed)| {
            properties(object).map(move |(name, field)| (stored_name(renamed, name), field))
        });
        if from != to {
            self.note_renames(sides);
        }
        let renamed = match flow {
            Flow::Record => Vec::new(),
            Flow::Input | Flow::Reply => self.renames_in(objects),
        };
        walk.renamed.extend(renamed_type(objects, &renamed));
        for (name, fields) in paired(fields) {
            self.steps += 1;
            let dot = if path.is_empty() { "" } else { "." };
            let path = format!("{path:.TEXT_CHARS_MAX$}{dot}{name:.TEXT_CHARS_MAX$}");
            let [was_required, is_required] = required.each_ref().map(|all| all.contains(name));
            let lacking = match flow {
                Flow::Input => Some("calls without it will be refused; give it a default"),
                Flow::Record => Some("records without it become unreadable; give it a default"),
                Flow::Reply if self.manifests.iter().any(|one| one.has_workflows()) => Some(
                    "a running workflow cannot replay a stored reply that lacks it; give it a \
                     default",
                ),
                Flow::Reply => None,
            };
            let lacking = lacking.filter(|_| is_required && !was_required);
            let additions = &mut self.found.additions;
            match fields {
                [None, Some(new)] if *old == ANY => {
                    additions.undescribed.insert(name.to_owned());
                    self.compare_types(walk, &path, [&ANY, new]);
                }
                [None, _] => {
                    additions.requires_new_replies |= is_required && flow == Flow::Reply;
                    self.add_field(flow, name);
                    let refused =
                        is_closed(old).then_some("the old version refuses unknown fields");
                    self.note(&format!("field {path} is added"), lacking.or(refused));
                }
                [_, None] => {
                    let harm = match flow {
                        Flow::Input => (renamed.iter().any(|[old, _]| *old == name))
                            .then_some("a value that is sent under this name will be lost"),
                        Flow::Reply => Some("its callers may need it"),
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
        for names in paired(names).into_values() {
            if let [Some(old), Some(new)] = names
                && old != new
            {
                self.renamed.insert([old, new]);
                self.note(&format!("field {old} is now {new}"), None);
            }
        }
    }

    /// The renamed fields of tables that an object loses under one name and gains under the other.
    fn renames_in(&self, objects: [&Value; 2]) -> Vec<[&'a str; 2]> {
        let owners = |name: &str| {
            objects.map(|one| {
                one.get("properties")
                    .is_some_and(|all| all.get(name).is_some())
            })
        };
        let moves =
            |[old, new]: &[&str; 2]| owners(old) == [true, false] && owners(new) == [false, true];
        self.renamed.iter().copied().filter(moves).collect()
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
                let shared = || {
                    manifest
                        .definitions
                        .get(reference.strip_prefix("#/$defs/")?)
                };
                let target = root.pointer(reference.strip_prefix('#')?).or_else(shared)?;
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

/// `None` unless both versions drop unknown fields. A strict type would refuse the second name, and
/// one that keeps unknown fields could pass on an outdated value under it.
fn renamed_type(objects: [&Value; 2], names: &[[&str; 2]]) -> Option<RenamedType> {
    let drops_unknown = |object: &&Value| object.get("additionalProperties").is_none();
    (!names.is_empty() && objects.iter().all(drops_unknown)).then(|| RenamedType {
        fields: objects.map(|one| properties(one).map(|(name, _)| name.clone()).collect()),
        required: objects.map(|one| {
            let names = list(one, "required").iter().filter_map(Value::as_str);
            names.map(String::from).collect()
        }),
        names: names.iter().map(|pair| pair.map(String::from)).collect(),
    })
}

fn list<'a>(schema: &'a Value, keyword: &str) -> &'a [Value] {
    match schema.get(keyword) {
        Some(Value::Array(items)) => items,
        Some(one) => std::slice::from_ref(one),
        None => &[],
    }
}

fn properties(schema: &Value) -> impl Iterator<Item = (&String, &Value)> {
    let fields = schema.get("properties").and_then(Value::as_object);
    fields.into_iter().flatten()
}

fn stored_name<'a>(renamed: Option<&'a Value>, name: &'a str) -> &'a str {
    renamed
        .and_then(|all| all.get(name)?.as_str())
        .unwrap_or(name)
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
