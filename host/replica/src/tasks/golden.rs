//! Golden tests for the rows of tasks, their identities, and the records that contain tasks.

#[path = "../../../../tests/golden/vectors.rs"]
mod vectors;

use vnode_ring::strong::{decode, encode};

use self::vectors::Vectors;
use super::{
    Action, Cause, CleanupStep, Deferred, Descendants, HttpRequest, Invocation, Kind, Outboxes,
    Record, Records, Row, Task, TaskId,
};
use crate::history::{self, RowChange, Source};

fn assert_bytes(kind: &str, bytes: &[u8]) {
    Vectors::load("tasks.txt").assert_bytes(kind, bytes);
}

fn id(kind: Kind) -> TaskId {
    TaskId {
        hash: 10,
        kind,
        queue: 11,
        seq: 12,
        nonce: 13,
    }
}

fn actions() -> [Action; 3] {
    let run = || Invocation {
        command: "RUN".into(),
        args: vec![b"k".into()],
    };
    let request = HttpRequest {
        method: "POST".into(),
        url: "u".into(),
        headers: vec![("h".into(), "v".into())],
        body: b"b".into(),
    };
    [
        Action::Timer {
            name: b"t".into(),
            at_ms: 250,
            every_ms: Some(50),
            run: run(),
        },
        Action::Message {
            service: "s".into(),
            run: run(),
        },
        Action::Http {
            request,
            on_response: Some(run()),
        },
    ]
}

#[test]
fn task_rows_with_and_without_the_identity_field_match_golden_bytes() {
    assert_bytes("row-key", &id(Kind::Message).key());
    for action in actions() {
        let kind = action.kind().name();
        let task = Task {
            due_ms: Some(300),
            set_ms: 200,
            attempts: 2,
            rejections: 1,
            error: "no".into(),
            is_sequenced: true,
            action,
        };
        for (suffix, identity) in [("", None), ("-identity", Some(0x0102_0304_0506_0708))] {
            let bytes = encode(&Row {
                task: task.clone(),
                identity,
                trace: None,
            });
            assert_bytes(&format!("row-{kind}{suffix}"), &bytes);
            let read: Row = decode(&bytes).unwrap();
            assert_eq!((&read.task, read.identity), (&task, identity));
        }
    }
}

#[test]
fn task_ids_derived_from_a_message_match_golden_bytes() {
    let cause = Cause::of_message(1, 2);
    assert_bytes("cause", &cause.0.to_le_bytes());
    let mut descendants = Descendants::new(Some(cause));
    let kinds = [Kind::Timer, Kind::Message, Kind::Http, Kind::Http];
    let identities = kinds.map(|kind| descendants.next(id(kind)).unwrap().to_le_bytes());
    assert_bytes("descendants", identities.as_flattened());
}

#[test]
fn cleanup_steps_and_their_answers_match_golden_bytes() {
    let (next, before_ms) = (Some(id(Kind::Message)), 9);
    let records = || vec![decode::<Record>(b"\x01r").unwrap()];
    assert_bytes("cleanup-outboxes", &encode(&CleanupStep::Outboxes(next)));
    let after = b"a".into();
    assert_bytes(
        "cleanup-find",
        &encode(&CleanupStep::Find { after, before_ms }),
    );
    let remove = CleanupStep::Remove {
        records: records(),
        before_ms,
    };
    assert_bytes("cleanup-remove", &encode(&remove));
    let queues = [(1, 2)].into();
    assert_bytes(
        "cleanup-outboxes-answer",
        &encode(&Some(Outboxes { queues, next })),
    );
    let found = Records {
        old: records(),
        has_newer: true,
        next: Some(b"n".into()),
    };
    assert_bytes("cleanup-find-answer", &encode(&found));
}

#[test]
fn a_record_of_the_history_matches_golden_bytes() {
    let [timer, ..] = actions();
    let call = history::Call {
        caller: Some("u".into()),
        version: "v".into(),
        reply: b"r".into(),
        effects: vec![Deferred::Add(0, timer)],
        ..history::Call::of_host(Source::Erase, vec![b"a".into()], 6)
    };
    let row = RowChange {
        key: b"k".into(),
        before: None,
        after: Some(b"o".into()),
    };
    let record = history::Record {
        transaction: None,
        time_ms: 1,
        hash: 2,
        offset: 3,
        part: (4, 5),
        call,
        rows: vec![row],
    };
    assert_bytes("history-record", &encode(&record));
}
