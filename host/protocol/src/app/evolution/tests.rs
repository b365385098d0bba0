//! The column "The plan" of the table of changes in the guide to rollouts.

use serde_json::json;

use super::*;
use crate::app::pattern::Pattern;
use crate::app::renames::Callee;
use crate::app::{Route, Table};
use crate::descriptor::{Aggregate, CommandKind, KeyRange, MergePolicy, Quorum};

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

/// A version whose command takes and returns the record of a table with these fields.
fn with_record(fields: &str, renamed: Value, visibility: Visibility) -> Declared {
    let mut record = object(fields);
    let mut declared = call(2, &[("ticket", record.clone())], record.clone());
    record["x-renamed"] = renamed;
    declared.1.tables = table("t", record, &[]).1.tables;
    let policy = declared.1.policies.entry("FILE".into()).or_default();
    policy.visibility = visibility;
    declared
}

#[test]
fn a_renamed_field_in_a_call_harms_only_the_clients_that_read_it() {
    let listed = "field subject is now title; field ticket.subject is now title; \
                  field reply.subject is now title";
    for (visibility, mark) in [(Visibility::Internal, ""), (Visibility::Public, "!")] {
        let old = with_record("subject:string", json!({}), visibility);
        let new = with_record("title:string", json!({"title": "subject"}), visibility);
        assert_eq!(plan(&old, &new), format!("{listed}{mark}"));

        let additions = evolve(&old, &new).additions;
        assert!(!additions.requires_new_replies());
        let [sent, read] = [r#"{"title":"a"}"#, r#"{"subject":"a"}"#];
        for (callee, head, old, agrees) in [
            ((None, "FILE"), &[][..], read, true),
            ((None, "FILE"), &[], sent, true),
            ((None, "FILE"), &[], r#"{"subject":"b"}"#, false),
            ((None, "WORKFLOW.SIGNAL"), &["id", "event"], read, true),
            (
                (Some("Tracker"), "VNODE.ATOMIC"),
                &["3", "FILE.PUSH", "queue:FILE", "{}"],
                read,
                true,
            ),
            ((Some("archive"), "FILE"), &[], read, false),
        ] {
            let args = |last| Vec::from_iter(head.iter().chain([&last]).map(|one| Vec::from(*one)));
            let mut new = args(sent);
            additions.prune_call(callee, &mut new, &args(old));
            assert_eq!(new == args(old), agrees, "{callee:?} {old}");
        }
    }
}

#[test]
fn a_renamed_field_may_change_its_place_in_a_reply() {
    let old = with_record("id:integer to:integer", json!({}), Visibility::Public);
    let new = with_record(
        "at:integer id:integer",
        json!({"at": "to"}),
        Visibility::Public,
    );
    let (additions, before) = (
        evolve(&old, &new).additions,
        b"%2\r\n$2\r\nid\r\n:1\r\n$2\r\nto\r\n:2\r\n",
    );
    for (value, agrees) in [(2, true), (3, false)] {
        let mut reply = format!("%2\r\n$2\r\nat\r\n:{value}\r\n$2\r\nid\r\n:1\r\n").into_bytes();
        let callee = Callee::One("FILE".into());
        additions.prune_result(&mut reply, before, |all, reply| all.reply(&callee, reply));
        assert_eq!(reply == before, agrees);
    }
}

#[test]
fn the_order_of_a_map_without_a_renamed_field_is_compared() {
    let old = with_record("to:integer", json!({}), Visibility::Public);
    let new = with_record("at:integer", json!({"at": "to"}), Visibility::Public);
    let ranking = |[a, b]: [&str; 2]| format!("%2\r\n+{a}\r\n:1\r\n+{b}\r\n:1\r\n").into_bytes();
    let (before, mut reply) = (ranking(["ann", "bob"]), ranking(["bob", "ann"]));
    evolve(&old, &new)
        .additions
        .prune_reply(&mut reply, &before);
    assert_ne!(reply, before);
}

#[test]
fn events_and_results_are_compared_if_both_versions_declare_them() {
    for (name, new, expected) in [
        (
            "event:paid",
            "a:number b?:string",
            "field payload.b is added",
        ),
        (
            "event:paid",
            "a:number b:string",
            "field payload.b is added!",
        ),
        (
            "result:FILE",
            "a:string",
            "result.a changes from number to string!",
        ),
    ] {
        let undeclared = call(1, &[], json!({}));
        let [old, new] = ["a:number", new].map(|fields| {
            let (mut declared, parameters) = (call(1, &[], json!({})), Vec::new());
            let reply = object(fields);
            (declared.1.signatures).insert(name.into(), Signature { parameters, reply });
            declared
        });
        assert_eq!(plan(&old, &new), expected);
        assert_eq!(plan(&undeclared, &new), "");
    }
}

#[test]
fn a_stricter_bound_is_harmful_in_the_result_of_a_workflow() {
    let version = |name: &str, keyword: &str, bound: &Value| {
        let (mut declared, parameters) = (call(1, &[], json!({})), Vec::new());
        let reply = json!({"type": "array", "items": {"type": "string", keyword: bound}});
        (declared.1.signatures).insert(name.into(), Signature { parameters, reply });
        declared
    };
    for (keyword, [wide, narrow], is_ordered) in [
        ("maxLength", [json!(9), json!(5)], true),
        ("minLength", [json!(1), json!(2)], true),
        ("pattern", [json!("^a"), json!("^b")], false),
    ] {
        let plan =
            |name, old, new| plan(&version(name, keyword, old), &version(name, keyword, new));
        let harm = format!("result[] gets a stricter {keyword}!");
        assert_eq!(plan("result:FILE", &wide, &narrow), harm);
        assert_eq!(plan("result:FILE", &narrow, &wide).is_empty(), is_ordered);
        assert_eq!(plan("result:FILE", &wide, &wide), "");
        assert_eq!(plan("FILE", &wide, &narrow), "");
    }
}

#[test]
fn the_reply_of_a_queue_is_a_stored_result() {
    let [mut old, new] =
        [9, 5].map(|most| call(1, &[], json!({"type": "number", "maximum": most})));
    assert_eq!(plan(&old, &new), "");
    let mut push = old.0.commands[0].clone();
    push.name = "FILE.PUSH".into();
    old.0.commands.push(push);
    assert_eq!(plan(&old, &new), "reply gets a stricter maximum!");
}

#[test]
fn a_narrower_reply_is_harmful_if_a_workflow_may_have_stored_one() {
    let [mut old, new] = ["a:number|null", "a:number"].map(|one| call(1, &[], object(one)));
    let change = "reply.a changes from null | number to number";
    assert_eq!(plan(&old, &new), change);
    old.1.workflows.insert("SEASON".into(), 0);
    assert_eq!(plan(&old, &new), format!("{change}!"));
}

#[test]
fn a_rename_that_the_host_cannot_translate_is_harmful() {
    let tagged = |mut object: Value, tag: &str| {
        object["properties"]["kind"] = json!({"enum": [tag]});
        object
    };
    let loose = |mut ticket: Value| {
        ticket["additionalProperties"] = true.into();
        ticket
    };
    let mail = object("subject:string");
    let arguments: [(&dyn Fn(Value) -> Value, bool); 4] = [
        (&loose, true),
        (&|ticket| json!({"anyOf": [ticket, mail]}), true),
        (
            &|ticket| json!({"anyOf": [ticket, object("to:string")]}),
            false,
        ),
        (
            &|ticket| json!({"anyOf": [tagged(ticket, "ticket"), tagged(mail.clone(), "mail")]}),
            false,
        ),
    ];
    for (argument, is_harmful) in arguments {
        let [old, new] = ["subject", "title"].map(|name| {
            let fields = format!("{name}?:string");
            let mut declared = with_record(&fields, json!({name: "subject"}), Visibility::Internal);
            let signature = declared.1.signatures.get_mut("FILE").unwrap();
            signature.parameters[0].1 = argument(object(&fields));
            declared
        });
        let plan = plan(&old, &new);
        assert_eq!(plan.contains('!'), is_harmful, "{plan}");
    }
}

#[test]
fn a_renamed_field_keeps_the_checks_of_its_type() {
    let old = with_record("subject?:string", json!({}), Visibility::Internal);
    let new = with_record(
        "title?:number",
        json!({"title": "subject"}),
        Visibility::Internal,
    );
    assert!(plan(&old, &new).contains("ticket.subject changes from string to number!"));
}

#[test]
fn a_name_that_passes_to_another_field_is_harmful_in_a_call() {
    let old = with_record("a?:string b?:string", json!({}), Visibility::Internal);
    let swapped = json!({"a": "b", "b": "a"});
    let plan = plan(
        &old,
        &with_record("a?:string b?:string", swapped, Visibility::Internal),
    );
    assert!(
        plan.contains("field ticket.a may now be another field!"),
        "{plan}"
    );

    let version = |fields, renamed| with_record(fields, renamed, Visibility::Internal);
    let renamed = version("b?:string", json!({"b": "a"}));
    let reusing = version("a?:string b?:string", json!({"a": "a2", "b": "a"}));
    assert!(self::plan(&renamed, &reusing).contains("field ticket.a may now be another field!"));
}

#[test]
fn a_renamed_argument_is_harmful_if_a_route_takes_it_by_name() {
    let version = |name, path| {
        let key = json!({"type": "string", "pattern": "^desk:"});
        let text = json!({"type": "string"});
        let (mut descriptor, mut manifest) = call(3, &[("key", key), (name, text)], json!({}));
        descriptor.commands[0].keys = Some(KeyRange {
            first: 1,
            last: 1,
            step: 1,
            prefix: String::new(),
        });
        let route = Route::new("POST", Pattern::parse(path).unwrap(), "FILE".into(), true);
        manifest.routes.push(route);
        let manifest = manifest.finish(&descriptor).unwrap();
        (descriptor, manifest)
    };
    let in_body = plan(&version("a", "/{desk}"), &version("b", "/{desk}"));
    assert_eq!(in_body, "argument a is now b!");
    let in_path = plan(&version("a", "/{desk}/{a}"), &version("b", "/{desk}/{b}"));
    assert_eq!(in_path, "argument a is now b");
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
