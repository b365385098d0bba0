//! Golden tests for the bytes that replicas exchange and that clients keep. Each private format is
//! tested in a `golden` module beside its code.

#[path = "../../../tests/golden/vectors.rs"]
mod vectors;

use sha2::{Digest, Sha256};
use vnode_cluster::features::FeatureLevel;
use vnode_ring::{
    Actor, ClientContext, Context, Dot, HashId, Hlc, Object, ObjectRef, RingSize, Tree,
};

use crate::args::CommandArgs;
use crate::op::{Op, Serial};
use crate::replica::{self, Fetched, Summed};
use crate::request::{Held, Request, Work};

use self::vectors::Vectors;

fn assert_bytes(kind: &str, bytes: &[u8]) {
    Vectors::load("replicas.txt").assert_bytes(kind, bytes);
}

fn dot(seq: u64) -> Dot {
    let actor = Actor(0x0102_0304_0506_0700 + seq);
    Dot { actor, seq }
}

/// Encodes an object with these concurrent versions, each a schema and a value.
fn object(versions: &[(u32, Option<&str>)]) -> Vec<u8> {
    let mut object = Object::default();
    for (seq, &(schema, value)) in (250..).zip(versions) {
        let stamp = Hlc::next(Hlc(0), 1_700_000_000_000 + seq);
        let value = (schema, value.map(Vec::from));
        object
            .put(&Context::default(), dot(seq), stamp, value)
            .unwrap();
    }
    let mut bytes = Vec::new();
    object.encode(&mut bytes);
    assert_eq!(Object::decode(&bytes).unwrap(), object);
    bytes
}

#[test]
fn encoded_objects_and_their_digests_match_golden_bytes() {
    for (kind, bytes) in [
        ("value", object(&[(1, Some("one"))])),
        ("tombstone", object(&[(1, None)])),
        (
            "siblings",
            object(&[(1, Some("")), (7, Some("two")), (1, None)]),
        ),
    ] {
        assert_bytes(&format!("object-{kind}"), &bytes);
        let digest = ObjectRef::parse(&bytes).unwrap().digest();
        assert_bytes(&format!("digest-{kind}"), &digest.to_le_bytes());
    }
}

#[test]
fn causal_context_tokens_match_golden_bytes() {
    for (kind, own) in [("token", None), ("token-own", Some(dot(3)))] {
        let context = [dot(1), dot(300)].into_iter().collect();
        let context = ClientContext { context, own };
        let token = context.to_token(b"key");
        assert_bytes(kind, &token);
        assert_eq!(ClientContext::from_token(&token, b"key").unwrap(), context);
    }
}

#[test]
fn key_hashes_match_golden_bytes() {
    assert_bytes("hash-v1", &HashId::V1.hash(b"kv", b"key").0);
    assert_bytes("hash-v1-tagged", &HashId::V1.hash(b"kv", b"a{tag}b").0);
    assert_bytes("hash-etf-sha1", &HashId::EtfSha1.hash(b"kv", b"key").0);
}

#[test]
fn hash_tree_root_and_leaves_match_golden_bytes() {
    let size = RingSize::new(8).unwrap();
    let mut tree = Tree::new(size, size.at(3));
    for (leaf, value) in [(0, Some("one")), (0, Some("two")), (700, None)] {
        let (first, _) = tree.leaf_range(leaf).unwrap();
        let hash = first + u64::from(value == Some("two"));
        let bytes = object(&[(1, value)]);
        let row = (&ObjectRef::parse(&bytes).unwrap()).into();
        tree.update(hash, b"key", None, Some(row));
    }
    let leaves = tree.leaves().unwrap();
    let mut answer = replica::DONE.to_vec();
    leaves.encode(&mut answer);
    assert_bytes("tree-root", &leaves.root().to_le_bytes());
    assert_bytes("tree-leaves-sha256", &Sha256::digest(&answer));
    assert!(matches!(replica::leaves(&answer), Some(Summed::Leaves(read)) if read == *leaves));
}

#[test]
fn replica_requests_and_replies_match_golden_bytes() {
    assert_bytes("held", &Held { hash: 1, digest: 2 }.to_bytes());
    assert_bytes(
        "page-checksum",
        &replica::page_checksum(b"rows").to_le_bytes(),
    );
    assert_bytes("done-traced", &replica::done(Some("1.2.3")));

    let fetched = replica::fetched(b"+\xff\xff\xff\xff\0\0\0\0\x02\0\0\0ab", 3).unwrap();
    assert_eq!(
        *fetched,
        [Fetched::Same, Fetched::Nothing, Fetched::Object(b"ab")]
    );
    let page = replica::page(b"+\x04\0\0\0nextrows");
    assert_eq!(page, Some((&b"rows"[..], &b"next"[..])));
    let (rows, next) = replica::listed(b"+\x01\0\0\0n\x09\0\0\0\0\0\0\0\x01\0\0\0k").unwrap();
    assert_eq!((rows, next), ([(b"k".to_vec(), 9)].into(), &b"n"[..]));
    assert!(matches!(replica::leaves(b"+"), Some(Summed::NotYet)));
    assert!(matches!(replica::leaves(b"+12345678"), Some(Summed::Same)));
}

#[test]
fn strong_replication_messages_match_golden_bytes() {
    use vnode_ring::strong::{Answer, Batch, Body, Page, Position, Report, Request, Span, encode};

    let at = |number| Position { term: 5, number };
    let batches = vec![Batch {
        position: at(9),
        rows: b"ab"[..].into(),
    }];
    let append = Body::Append {
        from: at(8),
        batches: batches.clone(),
        settled: 4,
    };
    let spans = vec![Span {
        from: b"a".into(),
        until: Some(b"b".into()),
    }];
    let page = Page {
        spans,
        rows: b"cd".into(),
    };
    let overwrite = Body::Overwrite {
        batches,
        page,
        position: Some(at(10)),
    };
    for (kind, body) in [
        ("strong-probe", Body::Probe),
        ("strong-summarize", Body::Summarize),
        ("strong-append", append),
        ("strong-overwrite", overwrite),
    ] {
        assert_bytes(
            kind,
            &encode(&Request {
                term: 7,
                seq: 2,
                body,
            }),
        );
    }
    let report = Answer::Report(Report {
        position: Some(at(9)),
        trusted: true,
    });
    let answers = [
        Answer::Failed,
        report,
        Answer::Summary(b"ab".into()),
        Answer::Again,
        Answer::Installed,
    ];
    assert_bytes("strong-answers", &encode(&answers));
}

#[test]
fn encoded_task_origins_and_ids_match_golden_bytes() {
    use std::iter::empty;

    use vnode_replica::tasks::{Cause, Chain, Kind, TaskId, TaskVersion, Ticket};

    use crate::origin::{Origin, Trigger};
    use crate::tasks::identified_listing_of;

    let (vectors, identity) = (Vectors::load("tasks.txt"), 0x0102_0304_0506_0708);
    let id = TaskId {
        hash: 10,
        kind: Kind::Message,
        queue: 11,
        seq: 12,
        nonce: 13,
    };
    let task = Trigger::Task(TaskVersion { id, digest: 14 });
    vectors.assert_bytes(
        "origin-task",
        task.words(FeatureLevel::V3, None, empty()).get(0),
    );
    let in_chain = task.words(FeatureLevel::V4, Some(Chain::new(9)), empty());
    vectors.assert_bytes("origin-chained", in_chain.get(0));
    let ticket = Ticket {
        stream: 1,
        seq: 2,
        nonce: 3,
        attempt: 4,
    };
    for (kind, ticket) in [("origin-message", None), ("origin-ticket", Some(ticket))] {
        let origin = Origin::Message(ticket);
        vectors.assert_bytes(kind, origin.words(empty()).get(0));
        let caused =
            Trigger::Message(ticket, Some(Cause(identity))).words(FeatureLevel::V3, None, empty());
        vectors.assert_bytes(&format!("{kind}-cause"), caused.get(0));
    }

    let (_, words) = Serial::IdentifiedTasks(b"").encode(|| FeatureLevel::V3);
    vectors.assert_bytes("identities-request", words.get(1));
    let answer = b"+\0\x01\x05\x01\x01\xfd\x08\x07\x06\x05\x04\x03\x02\x01\0";
    vectors.assert_bytes("identities-answer", answer);
    for (answer, expected) in [
        (&answer[..], vec![Some((identity, None))]),
        (&answer[..4], vec![]),
    ] {
        let (listing, identities) = identified_listing_of(answer).unwrap();
        assert_eq!((listing.more_at_ms, identities), (Some(5), expected));
    }
}

#[test]
fn serial_requests_match_golden_bytes_below_and_at_level_4() {
    let claim = |is_sensitive| Serial::Claim {
        reply: b"x",
        is_sensitive,
    };
    for (kind, op) in [
        ("claim", claim(false)),
        ("sensitive", claim(true)),
        ("watch", Serial::Watch { key: b"x" }),
        ("tasks", Serial::Tasks(b"x", None)),
        ("delayed", Serial::Tasks(b"x", Some(7))),
        ("identified", Serial::IdentifiedTasks(b"x")),
        ("census", Serial::Census),
        ("cleanup", Serial::Cleanup(b"x")),
        ("backup", Serial::Backup(b"x")),
        ("history", Serial::History(b"x")),
    ] {
        for (number, level) in [(3, FeatureLevel::V3), (4, FeatureLevel::V4)] {
            let mut request = Request::sample(Work::Command, &[]);
            (request.work, request.words) = op.encode(|| level);
            let tag = request.wire_tag();
            let words = Vec::from_iter(request.words.iter()).join(&b' ');
            assert_bytes(
                &format!("serial-{kind}-{number}"),
                &[&[tag][..], &words].concat(),
            );

            let mut received = Request::sample(Work::Command, &[]);
            received.words = CommandArgs::copy(request.words.iter());
            received.set_wire_tag(tag).unwrap();
            assert_eq!(received.work, request.work);
            assert!(matches!(Op::of(&received), Op::Serial(read) if read == op));
        }
    }
}
