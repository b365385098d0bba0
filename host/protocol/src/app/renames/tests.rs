use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::app::Table;

/// A version that calls the stored field `subject` by `name`. `PUT` takes a key and `argument`,
/// and returns a list of tickets.
fn version(name: &str, argument: Schema) -> Manifest {
    let ticket = json!({
        "type": "object",
        "properties": {name: {"type": "string"}, "parent": {"$ref": "#/$defs/Ticket"}},
    });
    let mut record = ticket.clone();
    if name != "subject" {
        record["x-renamed"] = json!({name: "subject"});
    }
    let signature = Signature {
        parameters: vec![
            ("key".into(), json!({"type": "string"})),
            ("body".into(), argument),
        ],
        reply: json!({"type": "array", "items": ticket_type()}),
    };
    let indexes = Vec::new();
    Manifest {
        signatures: [("PUT".into(), signature)].into(),
        definitions: [("Ticket".into(), ticket)].into(),
        tables: [("tickets".into(), Table { record, indexes })].into(),
        ..Manifest::default()
    }
}

fn ticket_type() -> Schema {
    json!({"$ref": "#/$defs/Ticket"})
}

fn renames(argument: Schema) -> Renames {
    Renames::of(&version("title", argument), &FieldNames::default()).unwrap()
}

/// What the guest reads, if it is sent `json` as both its key and its argument.
fn read(renames: &Renames, json: &str) -> String {
    let Some(args) = renames.arguments("put", &[json, json]) else {
        return json.into();
    };
    assert_eq!(args[0], json.as_bytes());
    String::from_utf8(args[1].clone()).unwrap()
}

#[test]
fn only_the_key_of_a_renamed_field_changes() {
    let renames = renames(ticket_type());
    for (sent, expected) in [
        (r#"{"subject":"subject"}"#, r#"{"title":"subject"}"#),
        (
            r#" { "n": 12345678901234567890.50, "subject" : "é" } "#,
            r#" { "n": 12345678901234567890.50, "title" : "é" } "#,
        ),
        (
            r#"{"parent":{"subject":"a"},"subject":"b"}"#,
            r#"{"parent":{"title":"a"},"title":"b"}"#,
        ),
    ] {
        assert_eq!(read(&renames, sent), expected);
    }
    for unchanged in [
        r#"{"subject":"a","title":"b"}"#,
        r#"{"other":{"subject":"a"}}"#,
        r#"{"title":"{\"subject\":1}"}"#,
        r#"[{"subject":"a"}]"#,
        r#"{"subject":"#,
        "subject",
    ] {
        assert_eq!(
            renames.arguments("PUT", &["", unchanged]),
            None,
            "{unchanged}"
        );
    }
}

#[test]
fn the_declared_type_decides_which_objects_are_translated() {
    let (ticket, text) = (ticket_type(), json!({"type": "string"}));
    let mail = json!({"properties": {"kind": {"enum": ["mail"]}, "subject": text}});
    let tagged = json!({"properties": {"kind": {"const": "ticket"}, "title": text}});
    let strict = json!({"properties": {"title": text}, "additionalProperties": false});
    let loose = json!({"properties": {"title": text}, "additionalProperties": {}});
    let map = json!({"type": "object", "additionalProperties": ticket});
    let nullable = json!({"anyOf": [{"type": "null"}, {"enum": ["none"]}, ticket]});
    let private = json!({"$ref": "#/$defs/Own", "$defs": {"Own": strict}});
    let pair = json!({"prefixItems": [mail, ticket]});
    let union = json!({"oneOf": [mail, tagged]});
    // `S` stays `subject`, and `T` becomes `title`.
    for (schema, value) in [
        (&strict, r#"{"T":"a"}"#),
        (&private, r#"{"T":"a"}"#),
        (&nullable, r#"{"T":"a"}"#),
        (&map, r#"{"S":{"T":"a"}}"#),
        (&pair, r#"[{"S":"a"},{"T":"b"}]"#),
        (&union, r#"{"S":"a","kind":"mail"}"#),
        (&union, r#"{"T":"a","kind":"ticket"}"#),
        (
            &json!({"anyOf": [ticket, {"type": "object"}]}),
            r#"{"S":"a"}"#,
        ),
        (&json!({}), r#"{"S":"a"}"#),
        (&loose, r#"{"S":"a"}"#),
    ] {
        let spell = |renamed| value.replace('S', "subject").replace('T', renamed);
        let received = read(&renames(schema.clone()), &spell("subject"));
        assert_eq!(received, spell("title"), "{schema}");
    }
}

#[test]
fn each_version_reads_the_names_of_all_the_others() {
    let names = ["subject", "headline", "überschrift"];
    let versions = names.map(|name| version(name, ticket_type()));
    let mut config = BTreeMap::new();
    for [old, new] in versions.array_windows() {
        let updated = FieldNames::update(&config, [old, new]).unwrap();
        config.insert(FieldNames::KEY.to_owned(), updated);
        assert_eq!(FieldNames::update(&config, [new, old]), None);
    }
    for (own, manifest) in names.iter().zip(&versions) {
        let renames = Renames::of(manifest, &FieldNames::read(&config)).unwrap();
        for sent in ["subject", "headline", r"\u00fcberschrift"] {
            let received: Schema = read(&renames, &format!(r#"{{"{sent}":1}}"#))
                .parse()
                .unwrap();
            assert_eq!(received, json!({*own: 1}));
        }
    }
    let oldest = Renames::of(&versions[0], &FieldNames::read(&config)).unwrap();
    let both = r#"{"headline":1,"überschrift":2}"#;
    assert_eq!(read(&oldest, both), r#"{"subject":1,"überschrift":2}"#);
}

#[test]
fn a_guest_needs_no_translation_without_another_name_for_a_field() {
    let mut old = version("subject", ticket_type());
    assert!(Renames::of(&old, &FieldNames::default()).is_none());
    assert_eq!(FieldNames::update(&BTreeMap::new(), [&old, &old]), None);

    // After a rollback, the name is used for a new field.
    let names = FieldNames::default().with(&version("title", ticket_type()));
    old.tables.get_mut("tickets").unwrap().record["properties"]["title"] = json!({});
    assert!(Renames::of(&old, &names).is_none());
}

#[test]
fn a_record_may_be_a_union() {
    let mut manifest = version("title", ticket_type());
    let variants = json!([{"properties": {"other": {}}}, ticket_type()]);
    manifest.tables.get_mut("tickets").unwrap().record =
        json!({"oneOf": variants, "x-renamed": {"title": "subject"}});
    let renames = Renames::of(&manifest, &FieldNames::default()).unwrap();
    assert_eq!(read(&renames, r#"{"subject":1}"#), r#"{"title":1}"#);
}

#[test]
fn replies_are_translated_as_maps_and_as_json() {
    let renames = renames(json!({}));
    let reply = |callee: &Callee, value: Value| {
        let translated = renames.reply(callee, &resp(&value))?;
        Some(Value::parse(&translated, &ReplyLimits::default()).unwrap())
    };
    let map = |name: &str| Value::Array(vec![Value::Map(vec![(Value::bulk(name), Value::Int(1))])]);
    let text = |name: &str| format!(r#"[{{"{name}":1}}]"#);
    let json = |name: &str| Value::Verbatim {
        format: *b"txt",
        text: text(name),
    };

    let put = Callee::One("PUT".into());
    assert_eq!(reply(&put, map("subject")), Some(map("title")));
    assert_eq!(reply(&put, json("subject")), Some(json("title")));
    assert_eq!(reply(&put, Value::bulk(text("subject"))), None);
    assert_eq!(reply(&put, Value::error("ERR", "subject")), None);

    let status = |name| Value::Verbatim {
        format: *b"txt",
        text: format!(r#"{{"subject":1,"result":{}}}"#, text(name)),
    };
    assert_eq!(
        reply(&Callee::QueueStatus("PUT".into()), status("subject")),
        Some(status("title"))
    );

    let replies = |name| Value::Array(vec![map(name), map("subject"), json(name)]);
    let transaction = Callee::Several(
        ["PUT", "OTHER", "PUT"]
            .map(|name| Callee::One(name.into()))
            .into(),
    );
    assert_eq!(
        reply(&transaction, replies("subject")),
        Some(replies("title"))
    );
}

fn resp(value: &Value) -> Vec<u8> {
    let mut bytes = Vec::new();
    value.encode(Protocol::Resp3, &mut bytes);
    bytes
}

/// The keys that a guest reads in the event `gift`, and in the result of the workflow `SEASON`,
/// which must be the same.
fn keys_read(manifest: &Manifest, sent: &[&str]) -> Vec<String> {
    let renames = Renames::of(manifest, &FieldNames::default()).unwrap();
    let read = |callee, value: Value| match renames.reply(&callee, &resp(&value)) {
        Some(bytes) => Value::parse(&bytes, &ReplyLimits::default()).unwrap(),
        None => value,
    };
    let json = Schema::from_iter(sent.iter().map(|key| (*key, 1)));
    let event = read(Callee::Event("gift".into()), Value::bulk(json.to_string()));
    let event: BTreeMap<String, u8> = serde_json::from_str(event.as_str().unwrap()).unwrap();

    let result = sent.iter().map(|key| (Value::bulk(*key), Value::Int(1)));
    let status = Value::Map(vec![
        (Value::bulk("workflow"), Value::bulk("SEASON")),
        (Value::bulk("result"), Value::Map(result.collect())),
    ]);
    let Value::Map(status) = read(Callee::WorkflowStatus, status) else {
        panic!("the status is no map");
    };
    let Value::Map(result) = &status[1].1 else {
        panic!("the result is no map");
    };
    let mut keys = Vec::from_iter(
        result
            .iter()
            .map(|(key, _)| key.as_str().unwrap().to_owned()),
    );
    keys.sort();
    assert!(event.keys().eq(&keys), "{event:?} {keys:?}");
    keys
}

/// A version whose record requires `id` and `title`.
fn with_required_fields() -> Manifest {
    let mut manifest = version("title", json!({}));
    let record = &mut manifest.tables.get_mut("tickets").unwrap().record;
    record["properties"]["id"] = json!({});
    record["required"] = json!(["id", "title"]);
    manifest
}

#[test]
fn a_declared_event_or_result_is_translated_by_its_type() {
    let mail = json!({"properties": {"id": {}, "subject": {}}});
    for (reply, sent, read) in [
        (ticket_type(), ["other", "subject"], &["other", "title"][..]),
        (mail, ["id", "subject"], &["id", "subject"]),
        (
            json!({"$defs": {}}),
            ["id", "subject"],
            &["id", "subject", "title"],
        ),
    ] {
        let (mut manifest, parameters) = (with_required_fields(), Vec::new());
        let signature = Signature { parameters, reply };
        let declared = ["event:gift", "result:SEASON"].map(|name| (name.into(), signature.clone()));
        manifest.signatures.extend(declared);
        assert_eq!(keys_read(&manifest, &sent), read);
    }
}

#[test]
fn a_record_in_an_undeclared_event_or_result_is_recognised() {
    let (mut manifest, record) = (with_required_fields(), ["id", "subject"]);
    assert_eq!(keys_read(&manifest, &record), ["id", "subject", "title"]);
    assert_eq!(keys_read(&manifest, &["subject", "to"]), ["subject", "to"]);

    let renames = Renames::of(&manifest, &FieldNames::default()).unwrap();
    let nested = |name: &str| {
        let members = ["id", name].map(|key| (Value::bulk(key), Value::Int(1)));
        resp(&Value::Array(vec![Value::Map(members.into())]))
    };
    let compared = renames.workflow_result("SEASON", &nested("subject"));
    assert_eq!(compared, Some(nested("title")));

    for keeps_unknown in [false, true] {
        let table = manifest.tables.get_mut("tickets").unwrap();
        table.record["additionalProperties"] = keeps_unknown.into();
        assert_eq!(keys_read(&manifest, &record), ["id", "title"]);
        let mail = keys_read(&manifest, &["body", "id", "subject"]);
        assert_eq!(mail, ["body", "id", "subject", "title"]);
    }
}

#[test]
fn endless_types_and_deep_values_are_bounded() {
    let endless = json!({"anyOf": [{"$ref": "#"}, ticket_type()]});
    assert_eq!(
        read(&renames(endless), r#"{"subject":1}"#),
        r#"{"title":1}"#
    );

    let nested = |name: &str, depth| {
        r#"{"parent":"#.repeat(depth) + &json!({name: 1}).to_string() + &"}".repeat(depth)
    };
    let renames = renames(ticket_type());
    assert_eq!(
        read(&renames, &nested("subject", 120)),
        nested("title", 120)
    );
    assert_eq!(
        read(&renames, &nested("subject", 2000)),
        nested("subject", 2000)
    );
}

proptest! {
    #[test]
    fn a_translation_changes_no_value_and_can_be_undone(
        texts in prop::collection::vec(".*|subject|title", 1..6),
        is_pretty: bool,
    ) {
        let chain = |name: &str| {
            let link = |parent, text| json!({name: text, "parent": parent, "x": {"title": text}});
            let value = texts.iter().fold(Schema::Null, link);
            if is_pretty { format!("{value:#}") } else { value.to_string() }
        };
        let [old, new] = ["subject", "title"].map(|name| version(name, ticket_type()));
        let names = FieldNames::default().with(&new);
        let [old, new] = [old, new].map(|one| Renames::of(&one, &names).unwrap());
        let received = read(&new, &chain("subject"));
        let parse = |json: &str| json.parse::<Schema>().unwrap();
        prop_assert_eq!(parse(&received), parse(&chain("title")));
        prop_assert_eq!(read(&old, &received), chain("subject"));
    }

    #[test]
    fn malformed_json_stays_malformed(
        text in r#"\{("subject"|"parent"|[{}\[\]:,"\\ 1é]){0,24}"#,
    ) {
        let is_json = |text: &str| text.parse::<Schema>().is_ok();
        prop_assert_eq!(is_json(&read(&renames(ticket_type()), &text)), is_json(&text));
    }
}
