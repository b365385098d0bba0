//! Tests how the pages of large collections are stored and reclaimed.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

use std::collections::BTreeSet;
use std::time::Duration;

use guest_sdk::Reply;
use guest_sdk::testing::TestVnode;
use redis_guest::Redis;

type Vnode = TestVnode<Redis>;

const HOUR: Duration = Duration::from_secs(3600);
/// For each collection type, the command that adds entries and the command that counts them. Every
/// add command accepts pairs of numbers as its arguments.
const TYPES: [(&str, &str); 4] = [
    ("HSET", "HLEN"),
    ("RPUSH", "LLEN"),
    ("SADD", "SCARD"),
    ("ZADD", "ZCARD"),
];

fn fill(redis: &mut Vnode, add: &str, key: &[u8], pairs: usize) -> Reply {
    let numbers = (0..2 * pairs).map(|n| format!("{n:040}").into_bytes());
    let words: Vec<_> = [add.into(), key.to_vec()].into_iter().chain(numbers).collect();
    redis.call(&words[..]).unwrap()
}

fn run(redis: &mut Vnode, commands: &str) {
    for command in commands.split("; ") {
        redis.call(command).unwrap();
    }
}

#[test]
fn every_way_of_removing_a_collection_reclaims_all_its_rows() {
    let endings = [
        ("DEL k", Duration::ZERO),
        ("UNLINK k", Duration::ZERO),
        ("SUNIONSTORE k missing", Duration::ZERO),
        ("RENAME k other; DEL other", Duration::ZERO),
        ("COPY k other; RENAME other k; DEL k", Duration::ZERO),
        ("SET k v; DEL k", HOUR),
        ("EXPIRE k 100", HOUR),
        ("EXPIRE k -1", HOUR),
        ("RENAME k other; EXPIRE other 100", HOUR),
        ("FLUSHALL", HOUR),
    ];
    for (add, _) in TYPES {
        for (ending, delay) in endings {
            for age in [Duration::ZERO, 100 * HOUR] {
                let mut redis = Vnode::new().single();
                fill(&mut redis, add, b"k", 5000);
                redis.advance(age);
                assert!(
                    redis.rows().len() > 256,
                    "{add}: the test needs more pages than one reclaim step deletes"
                );
                run(&mut redis, ending);
                redis.advance(delay);
                assert_eq!(redis.rows().len(), 0, "{add}; {ending}");
                assert_eq!(redis.dead_letters(), []);
            }
        }
    }
}

#[test]
fn shrinking_a_collection_frees_its_storage_pages_immediately() {
    let mut redis = Vnode::new();
    fill(&mut redis, "RPUSH", b"list", 5000);
    fill(&mut redis, "ZADD", b"zset", 5000);
    run(
        &mut redis,
        "LTRIM list 4000 4002; ZREMRANGEBYRANK zset 2 -2",
    );
    // The sorted set is built anew, and a timer that is due at once frees its old pages.
    redis.advance(Duration::ZERO);
    assert_eq!(
        redis.rows().into_keys().collect::<Vec<_>>(),
        [b"list", b"zset"]
    );
    run(&mut redis, "LPOP list 3; ZPOPMAX zset 3");
    assert_eq!(redis.rows().len(), 0);
}

#[test]
fn timers_that_clean_up_deleted_collections_leave_live_collections_unchanged() {
    let mut redis = Vnode::new().single();
    fill(&mut redis, "HSET", b"old", 500);
    let content = redis.call("HGETALL old").unwrap();
    run(
        &mut redis,
        "COPY old copy; RENAME old new; EXPIRE new 10; PERSIST new",
    );
    fill(&mut redis, "SADD", b"old", 500);
    let rows = redis.rows();
    redis.advance(48 * HOUR);
    assert_eq!(redis.rows(), rows);
    run(&mut redis, "DEL old copy");
    redis.advance(HOUR);
    assert_eq!(redis.call("HGETALL new").unwrap(), content);
    assert_eq!(redis.call("DBSIZE").unwrap(), 1);
}

#[test]
fn reclaim_command_with_forged_arguments_deletes_no_live_data() {
    let mut redis = Vnode::new().single();
    fill(&mut redis, "HSET", b"k", 500);
    // Simulate a client that forges a collection's metadata. Store a string that decodes as an
    // owner row, and a second key that looks like one of its pages. The forged key must be as long
    // as a real page prefix. The shortest private key gives that length.
    let length = redis.rows().keys().map(Vec::len).filter(|length| *length > 1).min().unwrap();
    let forged = format!("{:-<length$}", "{k}forged");
    redis.call([b"SET", forged.as_bytes(), b"\x01k\x04gone\x00"]).unwrap();
    run(&mut redis, &format!("SET {forged}-page v"));
    let rows = redis.rows();
    for row in rows.keys() {
        for end in 0..=row.len() {
            for key in [&b"k"[..], b"other"] {
                assert_eq!(redis.call([b"RECLAIM", key, &row[..end]]).unwrap(), 0);
            }
        }
    }
    redis.advance(HOUR);
    assert_eq!(redis.rows(), rows);
}

#[test]
fn collection_keys_are_binary_safe() {
    let keys: [&[u8]; 6] = [b"", b"a}b", b"{}x", b"{", b"\xff\x00\r\n", &[b'k'; 4096]];
    for (add, count) in TYPES {
        let mut redis = Vnode::new();
        let lengths = keys.map(|key| fill(&mut redis, add, key, 300));
        redis.advance(HOUR);
        assert_eq!(redis.call("KEYS *").unwrap().items().len(), keys.len());
        for (key, length) in keys.into_iter().zip(lengths) {
            assert_eq!(redis.call([count.as_bytes(), key]).unwrap(), length);
            assert_eq!(redis.call([b"DEL", key]).unwrap(), 1);
        }
        redis.advance(Duration::ZERO);
        assert_eq!(redis.rows().len(), 0);
    }
}

#[test]
fn collections_accept_members_close_to_the_row_size_limit() {
    let mut redis = Vnode::new();
    let members: Vec<_> = (b'a'..=b'h').map(|byte| vec![byte; 1_000_000]).collect();
    for member in &members {
        redis.call([&b"ZADD"[..], b"zset", b"1", member]).unwrap();
        redis.call([&b"HSET"[..], b"hash", member, b"v"]).unwrap();
        redis.call([&b"RPUSH"[..], b"list", b"short", member]).unwrap();
    }
    for (rank, member) in members.iter().enumerate() {
        assert_eq!(
            redis.call([&b"ZRANK"[..], b"zset", member]).unwrap(),
            Reply::count(rank)
        );
        assert_eq!(redis.call([&b"HGET"[..], b"hash", member]).unwrap(), "v");
        assert_eq!(
            redis.call([&b"LPOS"[..], b"list", member]).unwrap(),
            Reply::count(2 * rank + 1)
        );
    }
    assert!(["zset", "hash", "list"].iter().all(|key| redis.value(key).unwrap().len() < 500));
    let rows = redis.rows();
    let refused = redis.call([&b"RPUSH"[..], b"list", b"fits", &vec![0; 32 << 20]]);
    assert_eq!(refused.unwrap_err().code(), "TOOBIG");
    assert!(redis.rows() == rows);
}

#[test]
fn sorted_set_members_with_long_common_prefixes_use_a_bounded_number_of_rows() {
    let mut redis = Vnode::new();
    let member = |n: usize| format!("{}{n:03}", "-".repeat(100_000));
    for n in 0..100 {
        redis.call(["ZADD", "z", "0", &member(n)]).unwrap();
    }
    assert_eq!(redis.call(["ZRANK", "z", &member(77)]).unwrap(), 77);
    assert!(redis.rows().len() < 350);
}

#[test]
fn sscan_returns_every_member_that_stays_in_the_set_during_the_scan() {
    let mut redis = Vnode::new();
    let mut stayers: BTreeSet<_> = (0..1000).map(|n| format!("stays:{n}").into_bytes()).collect();
    for member in &stayers {
        redis.call([&b"SADD"[..], b"s", member]).unwrap();
    }
    let mut cursor = b"0".to_vec();
    for step in 0.. {
        let reply = redis.call([&b"SSCAN"[..], b"s", &cursor]).unwrap();
        assert!(reply.items()[1].items().len() <= 11);
        for member in reply.items()[1].items() {
            stayers.remove(member.as_bytes().unwrap());
        }
        cursor = reply.items()[0].as_bytes().unwrap().to_vec();
        if cursor == b"0" {
            break;
        }
        for n in 0..20 {
            run(
                &mut redis,
                &format!("SADD s {step}:{n}; SREM s {}:{n}", step - 30),
            );
        }
    }
    assert_eq!(stayers.len(), 0);
}

#[test]
fn operations_on_large_sets_agree_with_their_definitions() {
    let mut redis = Vnode::new().single();
    for (key, numbers) in [("a", 0..3000), ("b", 2000..6000), ("few", 2990..3010)] {
        let members = Vec::from_iter(numbers.map(|n| format!("m{n}")));
        run(&mut redis, &format!("SADD {key} {}", members.join(" ")));
    }
    let cases = [
        ("SUNIONSTORE to a b", 6000),
        ("SINTERCARD 2 a b", 1000),
        ("SINTERCARD 2 a few", 10),
        ("SDIFFSTORE to a b", 2000),
        ("ZINTERSTORE z 2 a b", 1000),
        ("ZUNIONSTORE z 2 a b WEIGHTS 1 2", 6000),
        ("ZCOUNT z 3 3", 1000),
        ("ZRANK z m2000", 5000),
    ];
    for (command, expected) in cases {
        assert_eq!(redis.call(command).unwrap(), expected, "{command}");
    }
}

#[test]
fn stream_that_is_named_twice_delivers_each_entry_once() {
    let mut redis = Vnode::new();
    run(
        &mut redis,
        "XADD s 1 f v; XADD s 2 f v; XGROUP CREATE s g 0",
    );
    run(&mut redis, "XREADGROUP GROUP g me COUNT 1 STREAMS s s > >");
    assert_eq!(redis.call("XACK s g 1 2").unwrap(), 2);
}
