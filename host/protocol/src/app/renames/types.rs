//! Follows a value through its JSON Schema, to find the declared type of each part.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value as Schema;

use crate::app::schema::{
    RENAMED, field, list, may_be_object, properties, resolve, stored_name, tags, takes,
};
use crate::app::{Manifest, Table};

/// Bounds the recursion through recursive types. `serde_json` has the same limit.
const DEPTH_MAX: usize = 128;
/// Guests write the schemas. A union with more parts than this is treated as undescribed.
const PARTS_MAX: usize = 1024;

type Definitions = BTreeMap<String, Schema>;

/// The type of one part of a value.
pub(super) struct Type<'a> {
    /// The alternatives, without references and unions.
    variants: Vec<&'a Schema>,
    root: &'a Schema,
    definitions: &'a Definitions,
    depth: usize,
    source: Source,
}

/// How the type of a value is known.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Source {
    /// A signature declares it.
    Declared,
    /// It is unknown, so any object in it that has the required fields of a table's record counts
    /// as one. That may be wrong, so its key is kept if possible, and the other name is added.
    Guessed,
    /// Like `Guessed`, but the key is replaced, because the value is only compared.
    GuessedForComparison,
}

impl<'a> Type<'a> {
    /// The type of a whole value. `None` if the schema does not describe it.
    pub(super) fn of(root: &'a Schema, definitions: &'a Definitions) -> Option<Type<'a>> {
        let outer = Type {
            variants: Vec::new(),
            root,
            definitions,
            depth: 0,
            source: Source::Declared,
        };
        outer.inner(vec![root])
    }

    /// The type of a value that may have one of these [`records`] anywhere in it.
    pub(super) fn guessed(
        records: &'a Schema,
        definitions: &'a Definitions,
        source: Source,
    ) -> Option<Type<'a>> {
        Some(Type {
            source,
            ..Type::of(records, definitions)?
        })
    }

    /// Whether a renamed field must keep its key beside the new one. A record that refuses or
    /// stores unknown fields cannot have both, so an object with no other fields loses the old key.
    pub(super) fn keeps_keys(&self, has_only_its_fields: impl FnOnce() -> bool) -> bool {
        let ignores_unknown = |one: &&Schema| one.get("additionalProperties").is_none();
        self.source == Source::Guessed
            && (self.variants.iter().all(ignores_unknown) || !has_only_its_fields())
    }

    /// The type of an array's item.
    pub(super) fn item(&self, nth: usize) -> Option<Type<'a>> {
        let item = |one: &&'a Schema| list(one, "prefixItems").get(nth).or(one.get("items"));
        self.part(item)
    }

    /// Narrows the type to the variants that an object may have. `text_of` returns one of its
    /// members if that is a string, as the tag of a union is. `has` tells whether it has a field
    /// under any name.
    pub(super) fn object(
        &self,
        text_of: impl Fn(&str) -> Option<String>,
        has: impl Fn(&str) -> bool,
    ) -> Type<'a> {
        let may_match = |variant: &&Schema| {
            let differs = |(name, tag)| text_of(name).is_some_and(|actual| actual != tag);
            let mut required = list(variant, "required").iter().filter_map(Schema::as_str);
            may_be_object(variant)
                && !tags(variant).any(differs)
                && (self.source == Source::Declared || required.all(&has))
        };
        Type {
            variants: self.variants.iter().copied().filter(may_match).collect(),
            ..*self
        }
    }

    /// The type of an object's member.
    pub(super) fn member(&self, name: &str) -> Option<Type<'a>> {
        let member = |one: &&'a Schema| field(one, name).or(one.get("additionalProperties"));
        self.part(member)
    }

    /// Whether a variant has a field of this name.
    pub(super) fn declares(&self, name: &str) -> bool {
        self.variants.iter().any(|one| field(one, name).is_some())
    }

    /// Whether some variant [takes] a key as it is. A guessed variant is a table's record, in which
    /// another name of a field is never an unknown field.
    pub(super) fn takes(&self, key: &str) -> bool {
        match self.source {
            Source::Declared => self.variants.iter().any(|one| takes(one, key)),
            Source::Guessed | Source::GuessedForComparison => self.declares(key),
        }
    }

    fn part(&self, of_variant: impl Fn(&&'a Schema) -> Option<&'a Schema>) -> Option<Type<'a>> {
        self.inner(match self.source {
            Source::Declared => self.variants.iter().filter_map(of_variant).collect(),
            Source::Guessed | Source::GuessedForComparison => vec![self.root],
        })
    }

    fn inner(&self, mut unvisited: Vec<&'a Schema>) -> Option<Type<'a>> {
        let (mut variants, mut references) = (Vec::new(), BTreeSet::new());
        for _ in 0..PARTS_MAX {
            let Some(schema) = unvisited.pop() else {
                let depth = self.depth + 1;
                return (depth <= DEPTH_MAX && !variants.is_empty()).then_some(Type {
                    variants,
                    depth,
                    ..*self
                });
            };
            let others = unvisited.len();
            let parts = ["anyOf", "oneOf", "allOf"].map(|keyword| list(schema, keyword));
            unvisited.extend(parts.into_iter().flatten());
            let is_union = unvisited.len() > others;
            if let Some(reference) = schema.get("$ref").and_then(Schema::as_str) {
                let target = resolve(reference, self.root, self.definitions)?;
                unvisited.extend(references.insert(reference).then_some(target));
            } else if *schema != false && (!is_union || schema.get("properties").is_some()) {
                variants.push(schema);
            }
        }
        None
    }
}

/// The stored name of each field of a table, whose record may be a union.
pub(super) fn stored_names<'a>(
    table: &'a Table,
    definitions: &'a Definitions,
) -> BTreeMap<&'a str, &'a str> {
    let variants = Type::of(&table.record, definitions).map(|one| one.variants);
    let names = variants.into_iter().flatten().flat_map(properties);
    names
        .map(|(name, _)| (&**name, stored_name(table.record.get(RENAMED), name)))
        .collect()
}

/// The union of the records that have a field with one of these names.
pub(super) fn records(manifest: &Manifest, names: &BTreeSet<&str>) -> Schema {
    let tables = manifest.tables.values();
    let types = tables.filter_map(|table| Type::of(&table.record, &manifest.definitions));
    let variants = types.flat_map(|one| one.variants);
    let affected = variants.filter(|one| names.iter().any(|name| field(one, name).is_some()));
    serde_json::json!({"anyOf": Vec::from_iter(affected)})
}

/// Whether an object anywhere in a schema has a field with one of these names.
pub(super) fn has_field(root: &Schema, definitions: &Definitions, names: &BTreeSet<&str>) -> bool {
    let (mut unvisited, mut references) = (vec![root], BTreeSet::new());
    while let Some(schema) = unvisited.pop() {
        if properties(schema).any(|(name, _)| names.contains(&**name)) {
            return true;
        }
        let reference = schema.get("$ref").and_then(Schema::as_str);
        let reference = reference.filter(|one| references.insert(*one));
        unvisited.extend(reference.and_then(|one| resolve(one, root, definitions)));
        match schema {
            Schema::Object(members) => unvisited.extend(members.values()),
            Schema::Array(items) => unvisited.extend(items),
            _ => {}
        }
    }
    false
}
