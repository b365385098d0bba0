//! Receipts and sequence numbers are removed once they are not needed, and messages still apply
//! exactly once.

use std::io::{Read, Write};
use std::net::TcpStream;

use tests::resp::{Reply, line};
use tests::{Node, eventually};

use super::{await_dead_letters, await_note, await_total, couriers, notes, ok, pending};
use crate::strong::{await_in_sync, deploy};

const GRACE: [&str; 2] = ["--tombstone-grace", "2s"];

/// How many receipts and sequence numbers a service has, according to a backup's pages.
fn records(node: &Node, service: &str) -> [usize; 2] {
    let path = format!("/v1/backups/services/{service}/read");
    let request = format!("POST {path} HTTP/1.0\r\ncontent-length: 0\r\n\r\n");
    let mut socket = TcpStream::connect(node.http).unwrap();
    let mut page = Vec::new();
    socket.write_all(request.as_bytes()).unwrap();
    socket.read_to_end(&mut page).unwrap();
    let page = String::from_utf8_lossy(&page);
    assert!(page.contains(" 200 OK"), "{page}");
    ["host:seen:", "host:sent"].map(|key| page.matches(key).count())
}

fn await_records(node: &Node, service: &str, wanted: [usize; 2]) {
    eventually("old records to be removed", || {
        (records(node, service) == wanted).then_some(())
    });
}

#[test]
fn senders_that_are_gone_leave_nothing_and_can_send_again() {
    let cluster = couriers(3, &GRACE);
    let node = cluster.node(1);
    let tell = |sender| line(&format!("TELL sender{sender} courier NOTE inbox word"));
    let tells = Vec::from_iter((0..50).map(tell));
    assert_eq!(node.client().pipeline(&tells), vec![Reply::ok(); 50]);
    let await_words = |count| {
        eventually("the messages to arrive", || {
            (notes(node, "inbox") == "word;".repeat(count)).then_some(())
        });
    };
    await_words(50);
    await_records(node, "courier", [0, 0]);
    assert_eq!(node.client().pipeline(&tells), vec![Reply::ok(); 50]);
    await_words(100);
    await_total(&cluster, &pending("message"), 0.0);
}

#[test]
fn a_receipt_stays_while_its_message_is_in_the_outbox_of_another_service() {
    let cluster = couriers(1, &[&GRACE[..], &["--delivery-attempts", "1"]].concat());
    let node = cluster.node(1);
    let settings = ["--as", "receiver", "--set", "broken=yes"];
    deploy(node, "courier", &[&settings[..], &GRACE].concat());
    await_in_sync(&cluster);
    ok(node, "TELL kept receiver FRAGILE inbox rejected");
    ok(node, "TELL gone receiver NOTE inbox applied");
    await_dead_letters(node, 1);
    await_records(node, "courier", [0, 0]);
    await_records(node, "receiver", [1, 0]);

    // The sender has lost its sequence number, and the receiver still has the old one.
    ok(
        node,
        "TELL kept receiver TELL inbox courier NOTE echo newer",
    );
    await_note(node, "echo", "newer");
}
