//! A data directory that host 0.1.0 wrote opens whole. tests/upgrade/record-data.sh recorded it.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::Value;
use tests::resp::{Client, Reply};
use tests::{Node, Starter, arg, eventually, root};

/// Starts a node on the directory, with the released guests that are stored in it.
fn start(data: &Path, recorded: &Value) -> Node {
    let guests = recorded["members"][0]["guests"].as_array().unwrap().iter();
    let file = |guest: &Value| format!("guests/{}.wasm", guest["digest"].as_str().unwrap());
    let files: Vec<_> = guests.map(|guest| data.join(file(guest))).collect();
    let flags: Vec<_> = files
        .iter()
        .flat_map(|file| ["--vnode", arg(file)])
        .collect();
    Starter::new(&flags).data(data).start()
}

fn sorted(values: Reply) -> Vec<String> {
    let mut values: Vec<_> = values.items().iter().map(Reply::text).collect();
    values.sort();
    values
}

fn assert_replicas_hold(client: &mut Client, key: &str, values: &[&str]) {
    let replicas = client
        .call(&["VNODE.REPLICAS", key, "SERVICE", "kv"])
        .items();
    assert_eq!(replicas.len(), 3);
    for replica in replicas {
        assert_eq!(sorted(replica.items().remove(3)), values, "{key}");
    }
}

fn assert_rows(client: &mut Client) {
    let context_of = |client: &mut Client, key: &str| client.call(&["VGET", key]).items()[0].text();
    let no_history = context_of(client, "never-written").len();
    for layer in ["table", "journal"] {
        for n in 0..50 {
            let key = format!("{layer}:{n}");
            match (layer, n) {
                (_, ..10) | ("table", 11) => assert_replicas_hold(client, &key, &[]),
                ("table", 10) => assert_replicas_hold(client, &key, &["overwritten"]),
                _ => assert_replicas_hold(client, &key, &[&format!("value-{n}")]),
            }
        }
        assert_replicas_hold(client, &format!("{layer}:siblings"), &["left", "right"]);
        assert!(
            context_of(client, &format!("{layer}:0")).len() > no_history,
            "a tombstone is gone"
        );
    }
    assert_eq!(client.run("DBSIZE").int(), 81);
    assert_eq!(client.run("COUNT hits").int(), 42);
}

#[test]
fn a_released_data_directory_opens_whole() {
    let folder = tempfile::tempdir().unwrap();
    let archive = root().join("tests/upgrade/data-0.1.0.tar.gz");
    let unpacked = Command::new("tar")
        .args(["-xzf", arg(&archive)])
        .current_dir(&folder)
        .status();
    assert!(unpacked.unwrap().success());
    let read = |file: &str| fs::read_to_string(folder.path().join(file)).unwrap();
    let recorded: Value = serde_json::from_str(&read("cluster.json")).unwrap();
    let data = folder.path().join("data");

    let node = start(&data, &recorded);
    assert_rows(&mut node.client());
    let view = eventually("the node to announce its new address", || {
        let view = node.json("/v1/cluster");
        (view["members"][0]["addresses"]["peer"] == node.peer.to_string()).then_some(view)
    });
    assert_eq!(view["cluster"], recorded["cluster"]);
    assert_eq!(view["members"].as_array().unwrap().len(), 1);
    // Every logged event, plan ids included, has had the effect that it had in the released host.
    // The two new ones are its address and the adoption of its services.
    eventually("the adoption", || {
        node.json("/v1/services")["services"][0]["id"].as_u64()
    });
    let epoch = node.json("/v1/cluster")["epoch"].take();
    assert_eq!(epoch, recorded["epoch"].as_u64().unwrap() + 2);
    eventually("one copy of each row", || {
        let vnodes = node.json("/v1/vnodes")["vnodes"].take();
        let kv = vnodes
            .as_array()?
            .iter()
            .filter(|one| one["service"] == "kv");
        let rows: u64 = kv.filter_map(|one| one["objects"].as_u64()).sum();
        (rows == 81).then_some(())
    });
    assert!(node.terminate().status.success());

    let node = start(&data, &recorded);
    let mut client = node.client();
    assert_rows(&mut client);
    // A client still holds a context from before the upgrade.
    client.call(&["VPUT", "table:siblings", "merged", read("context").trim()]);
    assert_eq!(
        sorted(client.run("VGET table:siblings").items().remove(1)),
        ["merged"]
    );
    assert_eq!(client.run("INCR hits").int(), 43);
}
