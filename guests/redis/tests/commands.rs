//! Tests behaviour that the differential test in `tests/it/redis` cannot compare with Redis: time,
//! order, randomness and this guest's own limits.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

use std::collections::BTreeSet;
use std::time::Duration;

use guest_sdk::testing::{TestVnode, sorted};
use guest_sdk::{Reply, Vnode};
use redis_guest::Redis;

fn shown(reply: &Reply) -> String {
    match reply {
        Reply::Nil => "nil".into(),
        Reply::Int(number) => number.to_string(),
        Reply::Double(number) => number.to_string(),
        Reply::Error(error) => error.code().into(),
        Reply::Array(items) | Reply::Set(items) => {
            items.iter().map(shown).collect::<Vec<_>>().join(" ")
        }
        other => String::from_utf8_lossy(other.as_bytes().unwrap()).into(),
    }
}

/// Runs commands that are separated by `; `, and returns the last reply on one line.
fn run(redis: &mut TestVnode<Redis>, commands: &str) -> String {
    let replies: Vec<_> = commands.split("; ").map(|command| redis.call(command)).collect();
    shown(&replies.into_iter().next_back().unwrap().unwrap_or_else(Reply::Error))
}

fn check(cases: &[(&str, &str)]) {
    for (commands, expected) in cases {
        assert_eq!(
            run(&mut TestVnode::new().single(), commands),
            *expected,
            "{commands}"
        );
    }
}

#[test]
fn a_key_keeps_its_ttl_when_updated_and_expires_on_time() {
    let mut redis = TestVnode::<Redis>::new().single();
    run(
        &mut redis,
        "SET a 1 EX 10; INCR a; APPEND a 0; SET a 5 KEEPTTL; RENAME a string",
    );
    run(
        &mut redis,
        "RPUSH b 1; PEXPIRE b 10000; RPOPLPUSH b b; LPUSH b 2; COPY b list",
    );
    redis.advance(Duration::from_millis(8499));
    assert_eq!(run(&mut redis, "PTTL string"), "1501");
    assert_eq!(run(&mut redis, "TTL list"), "2");
    redis.advance(Duration::from_millis(1501));
    assert_eq!(run(&mut redis, "EXISTS string list b"), "0");
    assert_eq!(run(&mut redis, "LPUSH list 1; TTL list"), "-1");
}

#[test]
fn small_collections_return_members_in_the_same_order_as_redis() {
    check(&[
        ("HSET h z 1 a 2 m 3; HSET h z 4; HKEYS h", "z a m"),
        (
            "HSET h z 1 a 2; HDEL h z; HSET h z 3; HSCAN h 0 COUNT 1",
            "0 a 2 z 3",
        ),
        ("SADD s 10 -3 2; SMEMBERS s", "-3 2 10"),
        ("ZADD z 1 a 2 b 3 c; ZRANGE z (a [c BYLEX", "b c"),
        ("ZADD z 2 a 1.5 b; ZSCAN z 0", "0 b 1.5 a 2"),
    ]);
}

#[test]
fn incrbyfloat_adds_with_extended_precision() {
    check(&[
        ("SET n 0.1; INCRBYFLOAT n 0.2", "0.3"),
        ("SET n 5.0e3; INCRBYFLOAT n 2.0e2", "5200"),
        (
            "SET n 9007199254740992; INCRBYFLOAT n 1",
            "9007199254740993",
        ),
        ("INCRBYFLOAT n -1e-30", "0"),
        ("INCRBYFLOAT n 3e-5000", "ERR"),
        ("INCRBYFLOAT n 1e4932; STRLEN n", "4933"),
        ("INCRBYFLOAT n 1e4932; INCRBYFLOAT n 1e4932", "ERR"),
        ("INCRBYFLOAT n 1e99999999999999999999", "ERR"),
    ]);
}

#[test]
fn blocking_commands_wait_only_if_there_is_nothing_to_pop() {
    let commands = [
        "BLPOP none l 1.5",
        "BRPOP l 1.5",
        "BLMPOP 1.5 2 none l LEFT",
        "BLMOVE l other LEFT RIGHT 1.5",
        "BRPOPLPUSH l other 1.5",
        "BZPOPMIN none z 1.5",
        "BZPOPMAX z 1.5",
        "BZMPOP 1.5 1 z MIN",
    ];
    assert_eq!(
        commands.map(|command| command.split(' ').next().unwrap()),
        Redis::WAITS
    );
    for command in commands {
        let mut redis = TestVnode::<Redis>::new().single();
        assert_eq!(run(&mut redis, command), "nil");
        assert_eq!(redis.waited(), Some(Duration::from_millis(1500)));
        assert!(run(&mut redis, &format!("RPUSH l it; ZADD z 1 it; {command}")).contains("it"));
        assert_eq!(redis.waited(), None);
    }
}

#[test]
fn srandmember_and_spop_sample_from_all_existing_members() {
    let mut redis = TestVnode::<Redis>::new();
    let members: BTreeSet<_> = (0..600).map(|n| format!("member:{n}")).collect();
    for member in &members {
        redis.call(["SADD", "s", member]).unwrap();
    }
    let mut pick =
        |command| sorted(&redis.call(command).unwrap()).into_iter().collect::<BTreeSet<_>>();
    assert_eq!(pick("SRANDMEMBER s -20000"), members);
    let distinct = pick("SRANDMEMBER s 599");
    assert!(distinct.len() == 599 && distinct.is_subset(&members));
    assert_ne!(pick("SRANDMEMBER s 10"), pick("SRANDMEMBER s 10"));
    let popped = pick("SPOP s 250");
    assert_eq!(
        (popped.len(), &members - &popped),
        (250, pick("SMEMBERS s"))
    );
}

#[test]
fn huge_counts_and_offsets_from_clients_cause_no_huge_allocation() {
    check(&[
        ("SADD s a; SRANDMEMBER s -9223372036854775807", "TOOBIG"),
        ("SADD s a; SRANDMEMBER s 9223372036854775807", "a"),
        ("SETRANGE s 536870000 x", "ERR"),
        ("SETRANGE s 2000000 x", "TOOBIG"),
        ("SETRANGE s 100000 x; LCS s s", "TOOBIG"),
        ("RPUSH l a; LPOP l 9223372036854775807", "a"),
        ("ZUNION 9223372036854775807 z", "ERR"),
    ]);
}

#[test]
fn memory_usage_command_estimates_the_stored_size_within_ten_percent() {
    let mut redis = TestVnode::<Redis>::new();
    run(
        &mut redis,
        &format!("RPUSH l{}", " 0123456789".repeat(10_000)),
    );
    let estimate: usize = run(&mut redis, "MEMORY USAGE l SAMPLES 0").parse().unwrap();
    let stored: usize = redis.rows().values().map(Vec::len).sum();
    assert!(
        estimate.abs_diff(stored) < stored / 10,
        "{estimate} of {stored}"
    );
    assert_eq!(run(&mut redis, "MEMORY USAGE missing"), "nil");
}

#[test]
fn unsupported_commands_return_a_not_supported_error() {
    let mut redis = TestVnode::<Redis>::new();
    for name in Redis::YIELDS {
        let error = redis.call([name, "key"]).unwrap_err();
        assert!(
            error.message().starts_with(&format!("{name} is not supported")),
            "{error}"
        );
    }
    let error = redis.call("XADD s * a 1").unwrap_err();
    assert_eq!(
        error.message(),
        "XADD is not supported: the redis service has no streams"
    );
}
