//! Compares scripts, functions and the payloads of DUMP.

use tests::RedisServer;

use super::compare::Pair;
use super::wire::Connection;

const LIBRARY: &str = "#!lua name=shop
local function stock(keys) return redis.call('GET', keys[1]) end
redis.register_function{function_name = 'stock', callback = stock, flags = {'no-writes'}}";
const OTHER_LIBRARY: &str = "#!lua name=till
redis.register_function('sell', function(keys, args)
  return redis.call('DECRBY', keys[1], args[1])
end)";

/// Calls `run` with a connection to each server, in each protocol.
fn with_both(run: impl Fn(&mut Connection, &mut Connection)) {
    let Some(server) = RedisServer::start(&[]) else {
        return;
    };
    let cluster = crate::redis::single(1);
    for protocol in ["2", "3"] {
        let mut ours = Connection::new(cluster.node(1).socket());
        let mut redis = Connection::new(server.client().stream().try_clone().unwrap());
        ours.call(&["HELLO", protocol]);
        redis.call(&["HELLO", protocol]);
        run(&mut ours, &mut redis);
    }
}

fn assert_same(commands: &[Vec<&str>]) {
    with_both(|ours, redis| {
        let (ours, redis) = (
            &mut |words: &[Vec<u8>]| ours.call(words),
            &mut |words: &[Vec<u8>]| redis.call(words),
        );
        let mut pair = Pair {
            ours,
            redis,
            queued: Vec::new(),
        };
        let results = commands
            .iter()
            .map(|words| pair.check(&Vec::from_iter(words.iter().map(|word| Vec::from(*word)))));
        let differences = Vec::from_iter(results.filter_map(Result::err));
        assert!(differences.is_empty(), "{}", differences.join("\n"));
    });
}

#[test]
fn scripts_return_and_store_the_same_as_in_redis() {
    let scripts = include_str!("scripts.lua").lines().skip(1);
    let steps = |script| {
        [
            vec!["FLUSHALL"],
            vec!["EVAL", script, "1", "k", "10", "two"],
            vec!["GET", "k"],
        ]
    };
    assert_same(&Vec::from_iter(scripts.flat_map(steps)));
}

#[test]
fn scripts_and_functions_are_managed_as_in_redis() {
    const ONE: &str = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";
    const WRITE: &str = "return redis.call('SET', 'k', 1)";
    let commands: &[&[&str]] = &[
        &["FLUSHALL"],
        &["SCRIPT", "FLUSH"],
        &["FUNCTION", "FLUSH"],
        &["EVALSHA", ONE, "0"],
        &["EVAL", "return 1", "0"],
        &["FLUSHALL"],
        &["EVALSHA_RO", &ONE.to_uppercase(), "0"],
        &["SCRIPT", "EXISTS", ONE, "x"],
        &["SCRIPT", "FLUSH", "ASYNC"],
        &["EVALSHA", ONE, "0"],
        &["SCRIPT", "LOAD", "return 1"],
        &["SCRIPT", "LOAD", "return return"],
        &["SCRIPT", "KILL"],
        &["EVALSHA", ONE, "-1"],
        &["EVALSHA", ONE, "2", "k"],
        &["EVAL_RO", WRITE, "0"],
        &["EVAL", &format!("#!lua flags=no-writes\n{WRITE}"), "0"],
        &["EVAL_RO", "#!lua\nreturn 1", "0"],
        &["EVAL", "#!lua flags=x\nreturn 1", "0"],
        &["EVAL", "#!js\nreturn 1", "0"],
        &["FUNCTION", "LOAD", LIBRARY],
        &["FUNCTION", "LOAD", LIBRARY],
        &["FUNCTION", "LOAD", "REPLACE", LIBRARY],
        &["FUNCTION", "LOAD", &LIBRARY.replace("shop", "copy")],
        &["FUNCTION", "LIST", "WITHCODE"],
        &["FUNCTION", "LOAD", OTHER_LIBRARY],
        &["FUNCTION", "LOAD", "return 1"],
        &["FUNCTION", "LOAD", "#!lua name=empty\nreturn 1"],
        &["FUNCTION", "LIST", "LIBRARYNAME", "t*"],
        &["FUNCTION", "STATS"],
        &["FCALL", "sell", "1", "k", "3"],
        &["FCALL", "sell", "1", "k", "x"],
        &["FCALL_RO", "sell", "1", "k", "3"],
        &["FCALL_RO", "STOCK", "1", "k"],
        &["FUNCTION", "DELETE", "shop"],
        &["FUNCTION", "DELETE", "shop"],
        &["FCALL", "stock", "1", "k"],
    ];
    assert_same(&Vec::from_iter(commands.iter().map(|words| words.to_vec())));
}

#[test]
fn each_server_restores_what_the_other_dumps() {
    let numbers = "0 127 -5 4000 -4000 70000 9000000 3000000000 -9223372036854775808";
    let many = Vec::from_iter((0..600).map(|nth| format!("{nth} member{nth}"))).join(" ");
    let values = [
        ("SET k -70000".to_owned(), "GET k"),
        (format!("SET k {}", "abc".repeat(9000)), "GET k"),
        (
            format!(
                "RPUSH k {numbers} {} {} {many}",
                "x".repeat(200),
                "y".repeat(20_000)
            ),
            "LRANGE k 0 -1",
        ),
        (format!("SADD k {numbers}"), "SORT k"),
        (format!("SADD k {many}"), "SCARD k"),
        ("HSET k a 1 b two".into(), "HGETALL k"),
        (format!("HSET k {many}"), "HGET k 599"),
        ("ZADD k 1.5 a inf b -3 7".into(), "ZRANGE k 0 -1 WITHSCORES"),
        (format!("ZADD k {many}"), "ZRANGE k 0 -1 WITHSCORES"),
        ("PFADD k a b c".into(), "PFCOUNT k"),
        (
            format!("PFADD k {many} {}", many.replace("member", "other")),
            "PFCOUNT k",
        ),
    ];
    let copy = |from: &mut Connection, to: &mut Connection| {
        for (write, read) in &values {
            from.call(&["FLUSHALL"]);
            from.call(&Vec::from_iter(write.split(' ')));
            let payload = from.call(&["DUMP", "k"]);
            to.call(&[
                &b"RESTORE"[..],
                b"k",
                b"0",
                payload.bulk().unwrap(),
                b"REPLACE",
            ]);
            let read = Vec::from_iter(read.split(' '));
            assert_eq!(to.call(&read), from.call(&read), "{write:.40}");
        }
        from.call(&["FUNCTION", "LOAD", "REPLACE", LIBRARY]);
        let payload = from.call(&["FUNCTION", "DUMP"]);
        to.call(&[
            &b"FUNCTION"[..],
            b"RESTORE",
            payload.bulk().unwrap(),
            b"FLUSH",
        ]);
        assert_eq!(
            to.call(&["FUNCTION", "LIST"]),
            from.call(&["FUNCTION", "LIST"])
        );
    };
    with_both(|ours, redis| {
        copy(ours, redis);
        copy(redis, ours);
    });
}
