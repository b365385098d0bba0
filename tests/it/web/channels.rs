//! Channels, and version 2 of the socket protocol.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use tests::site::Site;
use tests::socket::Socket;
use tests::{Cluster, eventually};

use super::{cluster_of, desk};
use crate::overload::problem;
use crate::strong::{await_in_sync, deploy, in_memory};

fn join(site: &Site, user: &str, room: &str) -> Socket {
    let token = site.call("desk/TOKEN", &json!([user, 3600])).json()["value"].take();
    let mut socket = Socket::open(site);
    socket.send(&json!({"auth": token}));
    socket.send(&json!({"id": 1, "service": "desk", "join": "ENTER", "args": [room]}));
    socket
}

/// Reads until the list has exactly these members and states.
fn await_members(socket: &mut Socket, wanted: &Value) {
    loop {
        let message = socket.receive();
        let members = message["value"].as_array().into_iter().flatten();
        let states = members.map(|one| (one["member"].as_str().unwrap(), one["state"].clone()));
        if Value::from_iter(states) == *wanted {
            return;
        }
    }
}

fn await_error(socket: &mut Socket, code: &str) {
    while socket.receive()["error"]["code"] != code {}
}

#[test]
fn a_member_leaves_with_its_permission_its_token_its_socket_or_its_node() {
    let mut cluster = cluster_of(3, "desk", &in_memory());
    let sites = Vec::from_iter(cluster.nodes().map(Site::of));
    let mut ada = join(&sites[0], "ada", "tea");
    let mut bob = join(&sites[1], "bob", "tea");
    let mut eve = join(&sites[1], "eve", "jam");
    await_members(&mut eve, &json!({"eve": null}));
    bob.send(&json!({"id": 1, "state": "typing"}));
    let (both, alone) = (json!({"ada": null, "bob": "typing"}), json!({"ada": null}));
    await_members(&mut ada, &both);
    await_members(&mut bob, &both);

    for (state, code) in [
        (json!("x".repeat(2000)), "TOOBIG"),
        (json!([u64::MAX]), "INVALID"),
    ] {
        bob.send(&json!({"id": 1, "state": state}));
        await_error(&mut bob, code);
    }
    eve.send(&json!({"id": 2, "service": "desk", "join": "WHO", "args": ["tea"]}));
    await_error(&mut eve, "INVALID");

    eve.call("desk/ADD", &json!(["bans of bob", 1]));
    await_error(&mut bob, "FORBIDDEN");
    await_members(&mut ada, &alone);
    eve.call("desk/ADD", &json!(["bans of bob", -1]));
    await_members(&mut ada, &both);
    bob.send(&json!({"auth": null}));
    await_error(&mut bob, "UNAUTHORIZED");
    await_members(&mut ada, &alone);

    let (cy, _di) = (join(&sites[1], "cy", "tea"), join(&sites[2], "di", "tea"));
    await_members(&mut ada, &json!({"ada": null, "cy": null, "di": null}));
    drop(cy);
    await_members(&mut ada, &json!({"ada": null, "di": null}));
    cluster.kill(3);
    await_members(&mut ada, &alone);
}

#[test]
fn a_peer_that_takes_no_announcements_is_reported_until_it_does() {
    let cluster = Cluster::faulty(2, &in_memory()).joined();
    let node = cluster.node(1);
    deploy(node, "desk", &[]);
    await_in_sync(&cluster);
    cluster.fail_at(1, "channel-announced", 1000);
    let _ada = join(&Site::of(node), "ada", "tea");
    let stale = eventually("the problem", || problem(node, "channels_stale"));
    assert!(stale.contains(&cluster.node(2).name), "{stale}");
    eventually("its end", || {
        // The node counts its failures down in the same file, and may overwrite this.
        cluster.fail_at(1, "channel-announced", 0);
        problem(node, "channels_stale").is_none().then_some(())
    });
}

#[test]
fn a_full_channel_refuses_the_next_member() {
    let (_node, site) = desk(&[]);
    let token = site.call("desk/TOKEN", &json!(["ada", 3600])).json()["value"].take();
    // Patches keep the lists short that the members get while the channel fills.
    let _members = [(); 5].map(|()| {
        let mut socket = Socket::with_patches(&site);
        socket.send(&json!({"auth": token}));
        let mut waiting = BTreeSet::from_iter(0..100_u64);
        for id in &waiting {
            socket.send(&json!({"id": id, "service": "desk", "join": "ENTER", "args": ["tea"]}));
        }
        while !waiting.is_empty() {
            let message = socket.receive();
            assert!(message["error"].is_null(), "{message}");
            waiting.remove(&message["id"].as_u64().unwrap());
        }
        socket
    });
    assert_eq!(join(&site, "bob", "tea").receive()["error"]["code"], "BUSY");
    await_members(&mut join(&site, "bob", "jam"), &json!({"bob": null}));
}

#[test]
fn a_growing_text_costs_its_watcher_about_the_appended_bytes() {
    let (_node, site) = desk(&[]);
    let (mut watcher, mut writer) = (Socket::with_patches(&site), Socket::open(&site));
    let (mut text, mut json, mut bytes) = (String::new(), r#""""#.to_owned(), 0);
    assert_eq!(watcher.watch(1, "desk/TEXT", &json!(["a"]))["value"], "");
    let mut append = |piece: &str| {
        writer.call("desk/APPEND_TEXT", &json!(["a", piece]));
        let message = watcher.receive();
        let part = |piece: &Value| match serde_json::from_value::<[usize; 2]>(piece.clone()) {
            Ok([at, length]) => json[at..at + length].to_owned(),
            Err(_) => piece.as_str().unwrap().to_owned(),
        };
        json = match message["patch"].as_array() {
            Some(pieces) => pieces.iter().map(part).collect(),
            None => message["value"].to_string(),
        };
        text += piece;
        assert_eq!(json, json!(text).to_string());
        message.to_string().len()
    };
    for number in 0..1800 {
        bytes += append(&format!("{number}é"));
    }
    println!("1800 pieces cost {bytes} bytes");
    assert!(bytes < 200_000);
    // This one arrives in parts. The released protocol still has whole values.
    append(&"€".repeat(40_000));
    assert_eq!(writer.watch(1, "desk/TEXT", &json!(["a"]))["value"], text);
    let messages = writer.call("desk/APPEND_TEXT", &json!(["a", "!"]));
    assert_eq!(messages[0]["value"], text + "!");
}

#[test]
fn a_call_can_leave_out_a_refused_token_and_is_then_signed_out() {
    let (_node, site) = desk(&[]);
    let mut socket = Socket::with_patches(&site);
    socket.send(&json!({"auth": "e30.e30.e30"}));
    for (name, anonymous, is_refused) in [
        ("TEXT", false, true),
        ("TEXT", true, false),
        ("WHO", true, true),
    ] {
        let mut call = json!({"id": 1, "service": "desk", "call": name, "args": ["a"]});
        call["anonymous"] = anonymous.into();
        socket.send(&call);
        let answer = socket.receive();
        let seen = (
            answer["error"]["code"] == "UNAUTHORIZED",
            answer["end"] == true,
        );
        assert_eq!(seen, (is_refused, is_refused), "{answer}");
    }
}
