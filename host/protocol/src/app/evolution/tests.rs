//! The column "The plan" of the table of changes in the guide to rollouts.

use serde_json::json;

use super::*;
use crate::app::pattern::Pattern;
use crate::app::{Route, Table};
use crate::descriptor::{Aggregate, CommandKind, MergePolicy, Quorum};

type Declared = (Descriptor, Manifest);

/// A schema in short form, such as `id:integer due?:string|null`.
fn object(fields: &str) -> Value {
    let mut schema = json!({"type": "object", "properties": {}, "required": []});
    for (name, types) in fields.split(' ').filter_map(|one| one.split_once(':')) {
        let types = Vec::from_iter(types.split('|'));
        schema["properties"][name.trim_end_matches('?')] = json!({"type": types});
        if !name.ends_with('?') {
            schema["required"].as_array_mut().unwrap().push(name.into());
        }
    }
    schema
}

fn call(arity: i32, parameters: &[(&str, Value)], reply: Value) -> Declared {
    let spec = CommandSpec {
        name: "FILE".into(),
        summary: String::new(),
        syntax: String::new(),
        arity,
        kind: CommandKind::Write,
        keys: None,
        blind: false,
        aggregate: Aggregate::Single,
        quorum: Quorum::default(),
    };
    let descriptor = Descriptor {
        name: "tracker".into(),
        version: "1".into(),
        schema_reads_from: 1,
        schema_writes: 1,
        merge: MergePolicy::LastWrite,
        commands: vec![spec],
        quorum: Quorum::default(),
    };
    let parameters = Vec::from_iter(parameters.iter().map(|(n, s)| (n.to_string(), s.clone())));
    let signatures = [("FILE".into(), Signature { parameters, reply })].into();
    (
        descriptor,
        Manifest {
            signatures,
            ..Manifest::default()
        },
    )
}

fn table(name: &str, record: Value, indexes: &[&str]) -> Declared {
    let mut declared = call(1, &[], json!({}));
    let indexes = indexes.iter().map(ToString::to_string).collect();
    declared
        .1
        .tables
        .insert(name.into(), Table { record, indexes });
    declared
}

fn evolve(old: &Declared, new: &Declared) -> Evolution {
    Evolution::of((&old.0, &old.1), (&new.0, &new.1))
}

/// The changes, with `!` after each harmful one.
fn plan(old: &Declared, new: &Declared) -> String {
    let changes = evolve(old, new).changes.into_iter();
    Vec::from_iter(changes.map(|one| one.what + one.harm.map_or("", |_| "!"))).join("; ")
}

#[test]
fn the_harm_of_a_changed_field_depends_on_who_reads_it() {
    let places: [fn(Value) -> Declared; 3] = [
        |schema| table("issues", schema, &[]),
        |schema| call(2, &[("issue", schema)], json!({})),
        |schema| call(1, &[], json!({"type": "array", "items": schema})),
    ];
    // Whether the change is harmful in a record, an argument and a reply.
    for (new, words, harms) in [
        ("a?:number b?:string", "b is added", [false, false, false]),
        ("a?:number b:string", "b is added", [true, true, false]),
        ("", "a is removed", [true, false, true]),
        ("b?:number", "a is removed", [true, false, true]),
        ("a?:string", "number to string", [true, true, true]),
        ("a?:integer", "number to integer", [true, true, false]),
        ("a?:number|null", "to null | number", [true, false, true]),
        ("a:number", "", [true, true, false]),
    ] {
        let plans = places.map(|place| plan(&place(object("a?:number")), &place(object(new))));
        assert!(plans.iter().all(|plan| plan.contains(words)), "{plans:?}");
        assert_eq!(plans.map(|plan| plan.contains('!')), harms, "{new}");
    }
}

#[test]
fn a_field_cannot_be_added_to_a_record_that_refuses_unknown_ones() {
    let mut strict = object("a:string b:string");
    strict["additionalProperties"] = false.into();
    let more = table("t", object("a:string b:string c?:string"), &[]);
    assert_eq!(plan(&table("t", strict, &[]), &more), "field c is added!");
}

#[test]
fn arguments_are_compared_by_position() {
    let (text, number) = (json!({"type": "string"}), json!({"type": "number"}));
    let of = |arity, all: &[(&str, Value)]| call(arity, all, json!({}));
    let one = of(2, &[("a", text.clone())]);
    let two = of(-2, &[("a", text.clone()), ("b", text.clone())]);
    assert_eq!(plan(&one, &two), "argument b is added");
    assert_eq!(
        evolve(&one, &two).additions.old_counts("file"),
        Some(&(1..=1))
    );
    assert_eq!(plan(&two, &one), "argument b is removed!");
    assert_eq!(plan(&one, &of(2, &[("b", text)])), "argument a is now b");
    assert_eq!(
        plan(&one, &of(2, &[("a", number)])),
        "a changes from string to number!"
    );
    assert!(evolve(&two, &two).additions.is_empty());
}

#[test]
fn a_declared_rename_of_a_field_is_listed_and_harmless() {
    let named = |name: &str| {
        let mut record = object(&format!("{name}:string"));
        record["x-renamed"] = json!({name: "subject"});
        table("t", record, &[])
    };
    let plain = table("t", object("subject:string"), &[]);
    let (headline, title) = (named("headline"), named("title"));
    assert_eq!(plan(&plain, &headline), "field subject is now headline");
    assert_eq!(plan(&headline, &title), "field headline is now title");
    assert_eq!(plan(&title, &plain), "field title is now subject");
    assert_eq!(plan(&title, &title), "");
}

#[test]
fn a_renamed_field_in_a_call_is_harmful_and_gets_both_names() {
    let version = |name: &str, unknown_fields: Option<bool>| {
        let mut record = object(&format!("id:integer {name}?:string"));
        if let Some(are_kept) = unknown_fields {
            record["additionalProperties"] = are_kept.into();
        }
        let mut declared = call(2, &[("ticket", record.clone())], record.clone());
        record["x-renamed"] = json!({name: "subject"});
        declared.1.tables = table("t", record, &[]).1.tables;
        declared
    };
    let renames = |unknown_fields| {
        let [old, new] = ["subject", "title"].map(|name| version(name, unknown_fields));
        Evolution::renames((&old.0, &old.1), (&new.0, &new.1))
    };
    let plan = plan(&version("subject", None), &version("title", None));
    assert!(plan.contains("field ticket.subject is removed!"), "{plan}");

    let (both, sent) = (renames(None).unwrap(), r#"{"id":1,"subject":"a"}"#);
    let received = both.complete_arguments("FILE", &[sent.into()]).unwrap();
    assert_eq!(received, [br#"{"id":1,"subject":"a","title":"a"}"#]);
    assert!(both.replies.contains_key("FILE"));
    assert!(renames(Some(true)).is_none() && renames(Some(false)).is_none());
}

#[test]
fn a_renamed_index_table_or_route_is_one_removed_and_one_added() {
    let of = |name, index| table(name, object("a:string"), &[index]);
    assert_eq!(
        plan(&of("t", "x"), &of("t", "y")),
        "index x is dropped; index y is added"
    );
    assert_eq!(
        plan(&of("t", "x"), &of("u", "x")),
        "no longer declared!; added"
    );
    let route = |path: &str, is_anonymous| {
        let (mut declared, path) = (of("t", "x"), Pattern::parse(path).unwrap());
        declared.1.routes = vec![Route::new("GET", path, "FILE".into(), is_anonymous)];
        declared
    };
    assert_eq!(
        plan(&route("/a", true), &route("/b", true)),
        "removed!; added"
    );
    assert_eq!(
        plan(&route("/{a}", false), &route("/{b}", true)),
        "now open to anyone"
    );
}

#[test]
fn references_are_followed_through_unions_and_recursion() {
    let tree = |name: &str, fields| {
        let (mut node, own) = (object(fields), json!({"$ref": format!("#/$defs/{name}")}));
        node["properties"]["parent"] = json!({"anyOf": [own, {"type": "null"}]});
        node["properties"]["loop"] = json!({"$ref": "#/$defs/Loop"});
        let named = json!({name: node, "Loop": {"$ref": "#/$defs/Loop"}});
        table("t", json!({"$ref": own["$ref"], "$defs": named}), &[])
    };
    let (old, new) = (tree("Node", ""), tree("Renamed", "\x1bx?:string"));
    assert_eq!(plan(&old, &new), "field x is added");
}

#[test]
fn any_field_of_a_type_that_was_not_described_may_be_new() {
    let (old, new) = (call(1, &[], json!({})), call(1, &[], object("a:string")));
    let (
        Evolution {
            changes, additions, ..
        },
        mut reply,
    ) = (evolve(&old, &new), r#"{"a":1}"#.into());
    additions.prune_text(&mut reply, "{}");
    assert!(changes.is_empty() && reply == "{}" && !additions.is_new_input("FILE", "a"));
}

#[test]
fn no_table_counts_as_added_if_the_old_version_declares_none() {
    let new = table("t", object(""), &[]);
    let olds = [call(1, &[], json!({})), table("u", object(""), &[])];
    assert_eq!(
        olds.map(|old| evolve(&old, &new).additions.has_table("t")),
        [false, true]
    );
}

#[test]
fn a_name_that_the_old_version_has_elsewhere_is_new_only_to_the_call_that_gains_it() {
    let of = |input| call(2, &[("filter", object(input))], object("title:string"));
    let additions = evolve(&of(""), &of("title?:string due?:string")).additions;
    let uses = [("FILE", "title"), ("OTHER", "title"), ("OTHER", "due")];
    assert_eq!(
        uses.map(|(call, name)| additions.is_new_input(call, name)),
        [true, false, true]
    );
}
