//! Tests `host export` and `host import FILE`.

use tests::resp::Reply;
use tests::{Cluster, Node};

use super::{export, kv_node, rows};
use crate::strong::{deploy, in_memory};

fn file(text: &str) -> tempfile::TempPath {
    let path = tempfile::NamedTempFile::new().unwrap().into_temp_path();
    std::fs::write(&path, text).unwrap();
    path
}

fn run_all(node: &Node, commands: &[&str]) -> Vec<Reply> {
    let mut client = node.client();
    commands.iter().map(|command| client.run(command)).collect()
}

#[test]
fn exported_binary_keys_and_ttls_can_be_imported_into_a_different_service() {
    let node = kv_node();
    let (key, value) = (&b"\xfe\0key"[..], &b"\xff\n\"value"[..]);
    assert_eq!(node.client().call(&[b"SET", key, value]), Reply::ok());
    run_all(&node, &["SET a 1", "SET b 2 EX 9000", "SET c 3", "DEL c"]);
    let text = export(&node, "kv");
    assert_eq!(text.lines().count(), 5, "{text}");
    assert!(
        text.contains(r#"{"key":"b","value":"2","expires_at_ms":"#),
        "{text}"
    );

    deploy(&node, "kv", &["--as", "copy", "--consistency", "strong"]);
    let path = file(&text);
    let import = ["import", path.to_str().unwrap(), "--service", "copy"];
    assert_eq!(node.must(&import), "imported 3 rows into copy\n");
    let mut client = node.client();
    assert_eq!(
        client.call(&[b"COPY.GET", key]),
        client.call(&[b"KV.GET", key])
    );
    assert!(client.run("COPY.TTL b").int() > 0);
    assert_eq!(client.run("COPY.DBSIZE"), Reply::Int(3));

    run_all(&node, &["COPY.SET a changed", "COPY.SET d 4"]);
    node.refuses(&import, &["has keys already", "--replace"]);
    node.must(&[&import[..], &["--replace"]].concat());
    assert_eq!(
        ["a", "d"].map(|key| client.run(&format!("COPY.GET {key}")).text()),
        ["1", "4"]
    );
}

#[test]
fn importing_a_malformed_export_file_stores_no_rows() {
    let node = kv_node();
    let (header, row) = (
        r#"{"vnode_export":1,"service":"kv","hash":"v1"}"#,
        r#"{"key":"a","value":"1"}"#,
    );
    for (last, words) in [
        (r#"{"key":"b","value":"#, ["line 3", "EOF"]),
        (
            r#"{"key":"b","value":"","schema":99}"#,
            ["line 3", "schema 99"],
        ),
        ("", ["line 2", "truncated"]),
    ] {
        let path = file(&format!("{header}\n{row}\n{last}"));
        node.refuses(&["import", path.to_str().unwrap()], &words);
    }
    node.refuses(&["import", file(row).to_str().unwrap()], &["SERVICE"]);
    node.refuses(&["export", "nothing"], &["there is no service"]);
    assert!(rows(&node, "kv").is_empty());
}

#[test]
fn exported_redis_collections_can_be_imported_only_into_a_service_of_the_same_name() {
    let cluster = Cluster::of_redis(1, "single", &in_memory());
    let node = cluster.node(1);
    let members = Vec::from_iter((0..500).map(|nth| format!("{nth} m{nth}"))).join(" ");
    let fill = [format!("ZADD z {members}"), format!("RPUSH l {members}")];
    let added = run_all(node, &[&fill[0], &fill[1], "HSET h f v"]);
    assert_eq!(added, [500, 1000, 1].map(Reply::Int));
    let reads = ["ZRANGE z 0 -1", "LRANGE l 0 -1", "HGET h f", "DBSIZE"];
    let (wanted, path) = (run_all(node, &reads), file(&export(node, "redis")));
    let path = path.to_str().unwrap();

    node.must(&["service", "remove", "redis", "--purge", "--yes"]);
    deploy(node, "redis", &["--placement", "single"]);
    node.must(&["import", path]);
    assert_eq!(run_all(node, &reads), wanted);
    deploy(node, "redis", &["--as", "other"]);
    node.refuses(&["import", path, "--service", "other"], &["private row"]);
}
