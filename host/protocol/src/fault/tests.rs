use std::fs;
use std::path::Path;

use proptest::prelude::*;
use proptest::sample::select;

use super::*;

const EFFECTS: [Effect; 3] = [Effect::None, Effect::NoneInPart, Effect::Unknown];
const CAUSES: [Cause; 7] = [
    Cause::Other,
    Cause::CommandTimeLimit,
    Cause::ProcedureTimeLimit,
    Cause::NoAnswer,
    Cause::Damage,
    Cause::Refilling,
    Cause::NoRoom,
];

/// Errors as 0.1.3 words them.
#[rustfmt::skip]
const RELEASED: [(&str, Effect, Cause); 11] = [
    ("NOREPLICAS wanted w=2, but one is up; nothing was written", Effect::None, Cause::Other),
    ("NOREPLICAS wanted r=2, got 1 in 9ms: a ok", Effect::NoneInPart, Cause::Other),
    ("NOREPLICAS wanted w=2, got 1 in 9ms: a ok", Effect::Unknown, Cause::Other),
    ("CLUSTERDOWN coverage incomplete: no replica is up for 1", Effect::None, Cause::Other),
    ("CLUSTERDOWN coverage incomplete: partition 1 is being refilled from its other replicas",
        Effect::NoneInPart, Cause::Refilling),
    ("TIMEOUT guest exceeded its time limit of 1s", Effect::Unknown, Cause::CommandTimeLimit),
    ("TIMEOUT A exceeded its time limit (quota)", Effect::Unknown, Cause::ProcedureTimeLimit),
    ("TIMEOUT no answer within 5s (request_timeout)", Effect::Unknown, Cause::NoAnswer),
    ("TRYAGAIN a is damaged: b; `host status` says what is lost and what to do",
        Effect::NoneInPart, Cause::Damage),
    ("OOM the memory store is full: rows use 9 bytes", Effect::NoneInPart, Cause::NoRoom),
    ("OOM the cart is full", Effect::NoneInPart, Cause::Other),
];

#[test]
fn the_errors_of_released_nodes_are_understood_and_passed_on_unchanged() {
    for (line, effect, cause) in RELEASED {
        let reply = format!("-{line}\r\n").into_bytes();
        let fault = Fault::of_reply(&reply).unwrap();
        assert_eq!((fault.effect, fault.cause), (effect, cause), "{line}");
        assert_eq!(fault.to_reply(), reply);
    }
    assert_eq!(Fault::of_reply(b"+OK\r\n"), None);
}

#[test]
fn data_of_a_later_release_counts_as_the_worst_case() {
    let fault = Fault::decode("TRYAGAIN", "a [effect=half cause=weather]");
    assert_eq!((fault.effect, fault.cause), (Effect::Unknown, Cause::Other));
}

#[test]
fn a_users_text_in_a_guests_error_gives_it_no_cause() {
    let fault = Fault::decode("NOTFOUND", "no product x [effect=none cause=no-room]");
    assert_eq!(fault.cause, Cause::Other);
}

proptest! {
    /// The message may be anything, also one that quotes an error with other data.
    #[test]
    fn no_wording_changes_what_a_receiver_decodes(
        code in select(Code::ALL),
        (effect, cause) in (select(&EFFECTS[..]), select(&CAUSES[..])),
        message in prop_oneof![
            "[!-~]([ -~]{0,30}[!-~])?( \\[effect=none cause=damage\\])?",
            select(&RELEASED[..]).prop_map(|one| one.0.split_once(' ').unwrap().1.to_owned()),
        ],
    ) {
        let fault = Fault::new(code, message).with_effect(effect).with_cause(cause);
        let reply = fault.to_reply();
        prop_assert_eq!(Code::of_reply(&reply), Some(code));
        prop_assert_eq!(Fault::of_reply(&reply), Some(fault));
    }
}

#[test]
fn the_manual_has_the_row_of_each_code() {
    let mut table = String::from("| code | HTTP | meaning | what to do |\n|---|---|---|---|\n");
    for code in Code::ALL.iter().chain([&Code::Other]) {
        let Row {
            status,
            meaning,
            remedy,
            ..
        } = code.row();
        let word = match code {
            Code::Other => "any other".into(),
            code => format!("`{}`", code.word()),
        };
        table += &format!("| {word} | {status} | {meaning} | {remedy} |\n");
    }
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/errors.md");
    let page = fs::read_to_string(&file).unwrap();
    let (before, rest) = page.split_at(page.find("| code |").unwrap());
    let current = format!("{before}{table}{}", &rest[rest.find("\n\n").unwrap() + 1..]);
    match std::env::var_os("UPDATE_DOCS") {
        Some(_) => fs::write(file, current).unwrap(),
        None => assert!(
            page == current,
            "errors.md is stale: run `UPDATE_DOCS=1 make unit CRATE=protocol FILTER=manual`"
        ),
    }
}
