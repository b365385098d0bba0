//! `host import` from a real redis-server.

use std::process::{Child, Output, Stdio};

use serde_json::{Value, json};
use tests::resp::{Client, Reply, encode};
use tests::{Gate, Node, RedisServer, eventually, text};

use super::{primary, run, sharded, single};
use crate::strong::retry;

/// The number of list items that an import reads per request.
const PAGE: i64 = 1000;

fn start(node: &Node, url: &str, flags: &[&str]) -> Child {
    let endpoint = format!("http://{}", node.http);
    let mut command = tests::command();
    command.args(["-e", &endpoint, "--format", "json", "import", url]);
    command.args(flags).env_remove("REDISCLI_AUTH");
    let command = command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command.spawn().unwrap()
}

fn summary(output: &Output, exit_code: i32) -> Value {
    assert_eq!(output.status.code(), Some(exit_code), "{}", text(output));
    serde_json::from_slice(&output.stdout).unwrap()
}

fn import(node: &Node, url: &str, flags: &[&str], exit_code: i32) -> Value {
    let output = start(node, url, flags).wait_with_output().unwrap();
    summary(&output, exit_code)
}

/// The sorted key names in one section of an import summary.
fn names(part: &Value) -> Vec<&str> {
    let keys = part["keys"].as_array().into_iter().flatten();
    let mut names: Vec<&str> = keys.map(|key| key["key"].as_str().unwrap()).collect();
    names.sort_unstable();
    names
}

fn fill(client: &mut Client, command: &str, key: &str, words: impl Iterator<Item = String>) {
    let words: Vec<String> = [command.into(), key.into()]
        .into_iter()
        .chain(words)
        .collect();
    assert!(client.call(&words).int() > 0);
}

/// A key's type, expiry and content, in a form that does not depend on the server.
fn content(client: &mut Client, key: &[u8]) -> (Reply, Reply, Vec<Vec<u8>>) {
    let mut ask = |command: &str, rest: &str| {
        let rest = rest.split_whitespace().map(str::as_bytes);
        client.call(
            &[command.as_bytes(), key]
                .into_iter()
                .chain(rest)
                .collect::<Vec<_>>(),
        )
    };
    let bytes = |reply| match reply {
        Reply::Bulk(bytes) => bytes,
        other => panic!("{other:?}"),
    };
    let (kind, expiry) = (ask("TYPE", ""), ask("PEXPIRETIME", ""));
    let items = match kind.text().as_str() {
        "none" => Vec::new(),
        "string" => vec![ask("GET", "")],
        "hash" => ask("HGETALL", "").items(),
        "list" => ask("LRANGE", "0 -1").items(),
        "set" => ask("SMEMBERS", "").items(),
        _ => ask("ZRANGE", "0 -1 WITHSCORES").items(),
    };
    let mut words: Vec<Vec<u8>> = items.into_iter().map(bytes).collect();
    match kind.text().as_str() {
        "hash" => words.as_chunks_mut::<2>().0.sort(),
        "set" => words.sort(),
        "zset" => {
            for [_, score] in words.as_chunks_mut().0 {
                let number: f64 = str::from_utf8(score).unwrap().parse().unwrap();
                *score = number.to_be_bytes().into();
            }
        }
        _ => {}
    }
    (kind, expiry, words)
}

fn assert_same(source: &RedisServer, node: &Node) {
    let (mut from, mut to) = (source.client(), node.client());
    assert_eq!(retry(node, "DBSIZE"), from.run("DBSIZE"));
    for key in from.run("KEYS *").items() {
        let Reply::Bulk(key) = key else { panic!() };
        let is_same = content(&mut from, &key) == content(&mut to, &key);
        assert!(is_same, "{} differs", key.escape_ascii());
    }
}

/// An import of one list with a TTL, paused after its first page.
struct PausedImport {
    source: RedisServer,
    gate: Gate,
    import: Child,
}

impl PausedImport {
    fn begin(node: &Node) -> Option<PausedImport> {
        let source = RedisServer::start(&[])?;
        let mut client = source.client();
        (0..3).for_each(|page| append_page(&mut client, page));
        assert_eq!(run(&mut client, "EXPIRE long 9999"), "1");
        let gate = Gate::before("LRANGE", source.address);
        gate.allow(1);
        let url = format!("redis://{}", gate.address);
        let import = start(node, &url, &["--timeout", "180s"]);
        // Wait for the request for the second page, which the import sends only after it has
        // written the first.
        gate.await_held();
        assert_eq!(retry(node, "LLEN long"), Reply::Int(PAGE));
        Some(PausedImport {
            source,
            gate,
            import,
        })
    }

    /// Sends SIGINT and waits for the import to exit.
    ///
    /// The import handles the signal asynchronously. To keep it from finishing first, this function
    /// appends a page to the source list each time it lets the import read a page.
    fn interrupt(&mut self) {
        tests::signal("INT", &self.import.id().to_string());
        let mut client = self.source.client();
        eventually("the import to exit", || {
            append_page(&mut client, 0);
            self.gate.allow(1);
            self.import.try_wait().unwrap()
        });
    }

    fn finish(self, exit_code: i32) -> (Value, RedisServer) {
        self.gate.open();
        let output = self.import.wait_with_output().unwrap();
        (summary(&output, exit_code), self.source)
    }
}

fn append_page(client: &mut Client, page: i64) {
    let items = (page * PAGE..(page + 1) * PAGE).map(|n| n.to_string());
    fill(client, "RPUSH", "long", items);
}

#[test]
fn import_copies_every_type_with_its_expiry_and_does_not_modify_the_source() {
    let Some(source) = RedisServer::start(&[]) else {
        return;
    };
    let mut from = source.client();
    let odd: &[u8] = b"\xff\0\r\n{a}}";
    let key = |kind: &str| [kind.as_bytes(), odd].concat();
    from.pipeline(&[
        encode(&[b"SET".as_slice(), b"", b""]),
        encode(&[b"SET".as_slice(), &key("s"), &odd.repeat(100_000)]),
        encode(&[b"HSET".as_slice(), &key("h"), odd, b"", b"", odd]),
        encode(&[b"RPUSH".as_slice(), &key("l"), odd, b"", odd]),
        encode(&[b"SADD".as_slice(), &key("e"), odd, b""]),
        encode(&[
            b"ZADD".as_slice(),
            &key("z"),
            b"-inf",
            odd,
            b"5e-324",
            b"",
            b"0.1",
            b"a",
        ]),
    ]);
    for n in 0..600 {
        run(&mut from, &format!("SET n{n} {n} PX {}", 9_000_000 + n));
    }
    // The length of this list is chosen so that it ends exactly at a page boundary of the import.
    let numbers = || (0..1999).map(|n| n.to_string());
    fill(&mut from, "RPUSH", "list", numbers());
    fill(&mut from, "SADD", "set", numbers());
    fill(
        &mut from,
        "HSET",
        "hash",
        numbers().flat_map(|n| [format!("f{n}"), n]),
    );
    let scored = (0..1999).flat_map(|n| [(f64::from(n) / 7.0).to_string(), format!("m{n}")]);
    fill(&mut from, "ZADD", "zset", scored);
    run(
        &mut from,
        "EXPIRE list 9001; EXPIRE set 9002; EXPIRE hash 9003; EXPIRE zset 9004",
    );
    let changes = |client: &mut Client| {
        let info = client.run("INFO persistence").text();
        let line = info.lines().find(|line| line.starts_with("rdb_changes"));
        line.unwrap().to_owned()
    };
    let before = changes(&mut from);

    let cluster = sharded(1);
    let summary = import(cluster.node(1), &source.url(), &[], 0);
    let by_type = json!({"string": 602, "hash": 2, "list": 2, "set": 2, "zset": 2});
    assert_eq!(summary["copied_by_type"], by_type);
    assert_eq!(summary["skipped"], json!({}));
    assert_same(&source, cluster.node(1));
    assert_eq!(changes(&mut from), before);
}

#[test]
fn import_lists_skipped_keys_and_overwrites_only_with_replace() {
    let Some(source) = RedisServer::start(&[]) else {
        return;
    };
    let (mut from, huge) = (source.client(), "x".repeat((1 << 20) + 1));
    let long_key = "k".repeat(5000);
    run(&mut from, "XADD events * a 1; RPUSH taken new; SET fine 1");
    from.call(&["SET", "huge", &huge]);
    from.call(&["SET", &long_key, "1"]);
    // The import writes the first pages of this list before it finds that the last item is too
    // large.
    let items = (0..1500).map(|n| n.to_string()).chain([huge]);
    fill(&mut from, "RPUSH", "late", items);
    run(&mut from, "SELECT 3; SET elsewhere 1");
    let cluster = super::serving(tests::Cluster::of_redis(
        1,
        "single",
        &["--value-bytes-max", "1MiB"],
    ));
    let (node, url) = (cluster.node(1), source.url());
    let mut to = node.client();
    run(&mut to, "RPUSH taken old");

    let summary = import(node, &url, &[], 0);
    let skipped = &summary["skipped"];
    let stream = json!([{"key": "events", "detail": "stream"}]);
    assert_eq!(skipped["unsupported_type"]["keys"], stream);
    assert_eq!(names(&skipped["too_large"]), ["huge", &long_key, "late"]);
    assert_eq!(names(&skipped["exists"]), ["taken"]);
    assert_eq!(summary["other_databases"], json!({"3": 1}));
    assert_eq!(run(&mut to, "LRANGE taken 0 -1"), "[old]");
    assert_eq!(run(&mut to, "DBSIZE"), "2");

    run(&mut to, "SET late old");
    let printed = node.must(&["import", &url, "--replace"]);
    for part in [
        "copied 2 keys",
        "\"events\"  stream",
        "database 3",
        "\"late\"",
    ] {
        assert!(printed.contains(part), "{printed}");
    }
    assert_eq!(run(&mut to, "LRANGE taken 0 -1"), "[new]");
    assert_eq!(run(&mut to, "GET late"), "old");
    assert_eq!(run(&mut to, "DBSIZE"), "3");

    node.must(&["service", "deploy", "redis", "--as", "other"]);
    import(node, &format!("{url}/3"), &["--service", "other"], 0);
    assert_eq!(run(&mut to, "OTHER.KEYS *"), "[elsewhere]");
    import(node, &format!("{url}/3"), &["--into-db", "3"], 0);
    assert_eq!(run(&mut to, "SELECT 3; KEYS *"), "[elsewhere]");
}

#[test]
fn a_redis_list_import_survives_losing_the_primary_and_the_connection() {
    let mut cluster = single(3);
    let victim = primary(&cluster, "long");
    let Some(held) = PausedImport::begin(cluster.node(victim)) else {
        return;
    };
    cluster.kill(victim);
    let (summary, source) = held.finish(0);
    assert_eq!(summary["copied"], 1);
    assert_same(&source, cluster.node(victim % 3 + 1));
}

#[test]
fn the_next_import_recopies_a_key_left_incomplete_by_a_killed_import() {
    let cluster = single(1);
    let node = cluster.node(1);
    let Some(mut first) = PausedImport::begin(node) else {
        return;
    };
    first.import.kill().unwrap();
    first.import.wait().unwrap();
    let source = first.source;
    run(&mut node.client(), "SET vnode-import:lease other");
    let refusal = import(node, &source.url(), &[], 5);
    assert!(refusal["detail"].to_string().contains("another import"));
    run(&mut node.client(), "PEXPIRE vnode-import:lease 300");
    run(&mut source.client(), "LTRIM long 0 9");
    let summary = import(node, &source.url(), &[], 0);
    assert_eq!(names(&summary["leftovers_removed"]), ["long"]);
    assert_same(&source, node);
}

#[test]
fn import_removes_a_key_that_it_cannot_copy_completely() {
    let cluster = single(1);
    let node = cluster.node(1);
    for (action, exit_code, reason) in [
        ("DEL long", 0, Some("vanished")),
        ("LPOP long", 1, Some("changed")),
        ("CONFIG SET requirepass x; CLIENT KILL TYPE normal", 1, None),
        ("interrupt", 1, None),
    ] {
        let Some(mut held) = PausedImport::begin(node) else {
            return;
        };
        match action {
            "interrupt" => held.interrupt(),
            _ => drop(run(&mut held.source.client(), action)),
        }
        let (summary, _) = held.finish(exit_code);
        assert_eq!(summary["finished"], reason.is_some(), "{action}");
        if let Some(reason) = reason {
            assert_eq!(names(&summary["skipped"][reason]), ["long"]);
        }
        assert_eq!(run(&mut node.client(), "KEYS *"), "[]", "{action}");
    }
}

#[test]
fn import_reports_a_partly_copied_key_when_the_target_node_dies() {
    let mut cluster = single(1);
    let Some(mut held) = PausedImport::begin(cluster.node(1)) else {
        return;
    };
    cluster.kill(1);
    // Interrupt the import, which would otherwise retry for minutes.
    held.interrupt();
    assert_eq!(names(&held.finish(1).0["incomplete"]), ["long"]);
}

#[test]
fn import_refuses_invalid_sources_and_targets_and_prints_no_password() {
    let Some(source) = RedisServer::start(&["--requirepass", "se/cret"]) else {
        return;
    };
    let acl = "ACL SETUSER reader on >se/cret ~* +@read +info +select";
    let setup = format!("AUTH se/cret; {acl}; SELECT 1; HSET h a 1");
    assert_eq!(run(&mut source.client(), &setup), "1");
    let bus = tests::Starter::reserve_ports().to_string();
    let clustered = RedisServer::start(&["--cluster-enabled", "yes", "--cluster-port", &bus]);
    let cluster = single(2);
    let (node, at) = (cluster.node(1), source.address);
    let good = format!("redis://reader:se%2Fcret@{at}/1");
    let through_source = format!("--node={at}");
    for (url, flag, exit_code, words) in [
        (source.url(), "--replace", 1, "NOAUTH"),
        (
            format!("redis://:cret@{at}"),
            "--replace",
            1,
            "rejected the user name or password",
        ),
        (
            format!("redis://:se/cret@{at}"),
            "--replace",
            2,
            "not a Redis URL",
        ),
        (
            clustered.as_ref().unwrap().url(),
            "--replace",
            5,
            "Redis Cluster",
        ),
        (
            format!("redis://{}", node.resp),
            "--replace",
            5,
            "target cluster",
        ),
        (
            format!("redis://{}", cluster.node(2).resp),
            "--replace",
            5,
            "target cluster",
        ),
        (good.clone(), "--service=absent", 1, "no service"),
        (good.clone(), &through_source, 1, "cannot reach"),
        (good.clone(), "--replace", 0, "\"copied\": 1"),
    ] {
        let output = start(node, &url, &[flag]).wait_with_output().unwrap();
        let printed = text(&output);
        assert_eq!(output.status.code(), Some(exit_code), "{printed}");
        assert!(
            printed.contains(words) && !printed.contains("cret"),
            "{printed}"
        );
    }
    assert_eq!(run(&mut node.client(), "KEYS *"), "[h]");
}
