use super::*;

/// `PUT` takes a ticket as its second argument, and `GET` returns tickets.
fn renames() -> Renames {
    let set = |names: &str| BTreeSet::from_iter(names.split(' ').map(String::from));
    let ticket = || RenamedType {
        fields: [set("id subject parent"), set("id headline parent")],
        required: [set("id"), set("id")],
        names: vec![["subject", "headline"].map(String::from)],
    };
    Renames {
        arguments: [("PUT".into(), [(1, vec![ticket()])].into())].into(),
        replies: [("GET".into(), vec![ticket()])].into(),
    }
}

fn argument(json: &str) -> String {
    let args = renames().complete_arguments("PUT", &[json.into(), json.into()]);
    let [key, ticket] = <[_; 2]>::try_from(args.unwrap()).unwrap();
    assert_eq!(key, json.as_bytes());
    String::from_utf8(ticket).unwrap()
}

fn reply(command: &str, reply: &str) -> String {
    let mut bytes = Vec::from(reply);
    renames().complete_reply(command, &mut bytes);
    String::from_utf8(bytes).unwrap()
}

#[test]
fn a_record_of_either_version_gets_the_other_name() {
    for (sent, received) in [
        (
            r#"{"id":1,"subject":"é"}"#,
            r#"{"id":1,"subject":"é","headline":"é"}"#,
        ),
        (
            r#"{"headline":[],"id":1}"#,
            r#"{"headline":[],"subject":[],"id":1}"#,
        ),
        (
            r#"[0, {"parent":{"id":1,"subject":2} ,"id":3}, 4]"#,
            r#"[0,{"parent":{"id":1,"subject":2,"headline":2},"id":3},4]"#,
        ),
        (
            r#"{"id":123456789012345678901234567890,"subject":0.10}"#,
            r#"{"id":123456789012345678901234567890,"subject":0.10,"headline":0.10}"#,
        ),
    ] {
        assert_eq!(argument(sent), received);
    }
}

#[test]
fn nested_renamed_fields_are_copied_only_once() {
    let json = |name: &str, depth| {
        format!(r#"{{"id":1,"{name}":"#).repeat(depth) + "0" + &"}".repeat(depth)
    };
    let (old, new) = (json("subject", 20), json("headline", 20));
    let both = format!(r#"{{"id":1,"subject":{old},"headline":{new}}}"#);
    assert_eq!(argument(&json("subject", 21)), both);

    let member = |name: &str| format!("${}\r\n{name}\r\n", name.len());
    let id = member("id") + ":1\r\n";
    let map = |name, depth| format!("%2\r\n{id}{}", member(name)).repeat(depth) + "_\r\n";
    let [old, new] = ["subject", "headline"].map(|name| member(name) + &map(name, 3));
    assert_eq!(
        reply("GET", &map("subject", 4)),
        format!("%3\r\n{id}{old}{new}")
    );
}

#[test]
fn other_values_stay_as_they_are() {
    let deep = format!("{}{}", "[".repeat(10_000), "]".repeat(10_000));
    for json in [
        r#"{"id":1}"#,
        r#"{"subject":"no id"}"#,
        r#"{"id":1,"subject":"another type","to":2}"#,
        r#"{"id":1,"subject":1,"headline":2}"#,
        r#"["{\"id\":1,\"subject\":2}"]"#,
        r#"{"id":1,"subject":"#,
        "",
        &deep,
    ] {
        assert_eq!(argument(json), json);
    }
    assert_eq!(renames().complete_arguments("GET", &[]), None);
}

#[test]
fn replies_get_the_other_name_in_maps_and_verbatim_json() {
    let members = "$2\r\nid\r\n:1\r\n$7\r\nsubject\r\n:2\r\n";
    let map = format!("*1\r\n%2\r\n{members}");
    let completed = format!("*1\r\n%3\r\n{members}$8\r\nheadline\r\n:2\r\n");
    assert_eq!(reply("get", &map), completed);
    assert_eq!(reply(ATOMIC, &map), completed);
    assert_eq!(reply("PUT", &map), map);

    let verbatim = |json: &str| format!("={}\r\ntxt:{json}\r\n", json.len() + 4);
    let json = r#"{"id":1,"headline":2}"#;
    assert_eq!(
        reply("GET", &verbatim(json)),
        verbatim(r#"{"id":1,"headline":2,"subject":2}"#)
    );
    let text = format!("${}\r\n{json}\r\n", json.len());
    assert_eq!(reply("GET", &text), text);
}
