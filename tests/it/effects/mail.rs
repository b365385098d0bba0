//! Mail through a real SMTP server, and into a test node's inbox.

use std::fs;
use std::net::TcpListener;

use guest_sdk::mail::Mail;
use serde_json::{Value, json};
use tests::resp::Reply;
use tests::{Cluster, MailServer, Node, arg, command, eventually};

use super::await_dead_letters;
use crate::dashboard::succeeds;
use crate::overload::problem;
use crate::real_node::{options, project};
use crate::strong::{await_in_sync, in_memory};

const LINK: &str = "https://app.example/#reset/0123456789";

fn send(node: &Node, parts: &[&str]) -> Reply {
    let words = [&["COURIER.TELL", "k", "vnode:mail", "SEND"], parts].concat();
    node.client().call(&words)
}

fn deploy(node: &Node, mail: &str, password: &str) {
    let project = project(
        "courier",
        "courier",
        &format!("history.keep = '1h'\n{mail}"),
    );
    let endpoint = format!("http://{}", node.http);
    let flags = ["-e", &endpoint, "deploy", "--soak=0s"];
    succeeds(
        command()
            .args(flags)
            .arg(project.path())
            .env("SMTP", password),
    );
}

fn table(url: &str) -> String {
    format!("mail = {{ url = '{url}', from = 'Café <hi@app.example>', secret = 'SMTP' }}")
}

fn await_mail(server: &MailServer, address: &str) -> Value {
    eventually(address, || server.mails_to(address).pop())
}

fn await_log(node: &Node, words: &str) {
    eventually(words, || {
        node.must(&["logs", "courier"])
            .contains(words)
            .then_some(())
    });
}

#[test]
fn mail_waits_for_its_server_is_retried_and_is_never_shown() {
    let Some((server, stranger)) = MailServer::start().zip(MailServer::start()) else {
        return;
    };
    let folder = tempfile::tempdir().unwrap();
    let key = folder.path().join("key");
    fs::write(&key, "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=").unwrap();
    let flags = [&in_memory()[..], &["--secrets-key-file", arg(&key)]].concat();
    let mut cluster = Cluster::apart(0, &flags);
    cluster.set_env("SSL_CERT_FILE", arg(&server.ca()));
    cluster.add(&[]);
    let node = cluster.node(1);
    deploy(node, "", "");
    await_in_sync(&cluster);

    // A mail outlasts a missing server, an untrusted certificate and a wrong password.
    let subject = "Thé\r\nBcc: eve@example.com";
    let text = format!("{LINK}\n.\nRCPT TO:<eve@example.com>");
    assert_eq!(
        send(node, &["ada@example.com", subject, &text]),
        Reply::ok()
    );
    eventually("a report", || problem(node, "mail_blocked"));
    assert_eq!(problem(node, "effects_stranded"), None);
    deploy(node, &table(&stranger.url), "wrong");
    await_log(node, "certificate");
    deploy(node, &table(&server.url), "wrong");
    await_log(node, "cannot log in");
    eventually("a report", || problem(node, "mail_failing"));
    node.request("PUT", "/v1/services/courier/secrets/SMTP", Some("hidden"));
    let mail = await_mail(&server, "ada@example.com");
    assert_eq!(mail["recipients"], json!(["ada@example.com"]));
    assert_eq!(mail["sender"], "hi@app.example");
    assert_eq!(mail["headers"]["from"], "Café <hi@app.example>");
    assert_eq!(mail["headers"]["subject"], "Thé  Bcc: eve@example.com");
    assert_eq!(mail["headers"]["bcc"], Value::Null);
    assert_eq!(mail["bodies"], json!([text]));

    // The server accepts a deferred mail only with the same Message-ID.
    deploy(node, &table(&server.tls_url), "hidden");
    send(node, &["later@example.com", "=?utf-8?q?a?=", "a", "<p>a"]);
    let mail = await_mail(&server, "later@example.com");
    assert_eq!(mail["headers"]["subject"], "=?utf-8?q?a?=");
    assert_eq!(mail["bodies"], json!(["a", "<p>a"]));

    send(node, &["gone@example.com", "Hi", LINK]);
    let dead = await_dead_letters(node, 1).remove(0);
    assert_eq!(dead["action"], "mail to gone@example.com");
    assert_eq!(dead["attempts"], 1);
    eventually("a report", || problem(node, "dead_letters"));
    for shown in [dead.to_string(), node.must(&["logs", "courier"])] {
        assert!(shown.contains("(550)") && !shown.contains(LINK), "{shown}");
    }
    assert_eq!(server.mails_to("ada@example.com").len(), 1);

    let two = "ada@example.com,eve@example.com";
    assert!(send(node, &[two, "", ""]).is_error("INVALID"));
    assert!(send(node, &["ada@example.com", &"a".repeat(901), ""]).is_error("TOOBIG"));
}

#[test]
fn a_password_goes_only_to_the_server_for_which_it_was_set() {
    let Some(server) = MailServer::start() else {
        return;
    };
    // The two URLs stand for two providers. Only the first is given a password that works.
    let (old, new) = (&server.url, &server.tls_url);
    let mut cluster = Cluster::apart(0, &in_memory());
    cluster.set_env("SSL_CERT_FILE", arg(&server.ca()));
    cluster.add(&[]);
    let (node, backup) = (cluster.node(1), cluster.folder().join("backup"));
    let set = |value| node.request("PUT", "/v1/services/courier/secrets/SMTP", Some(value));
    deploy(node, &table(old), "hidden");
    node.must(&["backup", "create", arg(&backup)]);

    let moved = project("courier", "courier", &table(new));
    let unset = format!("SMTP for {new} has no value");
    node.refuses(&["deploy", arg(&moved.path())], &[&unset]);
    deploy(node, &table(new), "for the new server");
    set("also for the new server");
    node.must(&["guest", "rollback", "courier"]);
    send(node, &["ada@example.com", "Hi", "text"]);
    await_mail(&server, "ada@example.com");

    // This backup has no values, and the only one in the cluster is for the new server.
    deploy(node, &table(new), "");
    node.must(&["secret", "remove", "courier", "SMTP"]);
    set("hidden");
    let listed = node.must(&["secret", "list", "courier"]);
    assert_eq!(listed, format!("SMTP for {new}\n"));
    node.must(&["guest", "finalize", "courier"]);
    node.must(&["backup", "restore", arg(&backup), "--yes"]);
    send(node, &["bob@example.com", "Hi", "text"]);
    let blocked = eventually("a report", || problem(node, "mail_blocked"));
    assert!(blocked.contains(old), "{blocked}");
    assert!(server.mails_to("bob@example.com").is_empty());
    set("hidden");
    await_mail(&server, "bob@example.com");

    let only_in_production = format!("[env.production]\n{}", table(old));
    let forgotten = project("courier", "courier", &only_in_production);
    node.refuses(&["deploy", arg(&forgotten.path())], &["--env production"]);

    // Without a server in use, a new value would be stored but never sent.
    deploy(node, "", "");
    let refused = set("rotated");
    assert_eq!(refused.status, 409);
    assert!(refused.body.contains("SMTP for smtp"), "{}", refused.body);
}

#[test]
fn removing_a_destination_does_not_pass_its_password_to_the_next_server() {
    let cluster = Cluster::of(1, &in_memory());
    let (node, old) = (cluster.node(1), "smtp://127.0.0.1:1");
    deploy(node, "", "");
    node.request("PUT", "/v1/services/courier/secrets/SMTP", Some("hidden"));
    deploy(node, &table(old), "");
    deploy(node, "", "");
    let bound = format!("SMTP for {old}");
    let listed = || node.must(&["secret", "list", "courier"]);
    assert_eq!(listed(), format!("SMTP\n{bound}\n"));

    let hint = "secret remove courier SMTP`";
    node.refuses(&["secret", "remove", "courier", &bound], &[hint]);
    node.must(&["secret", "remove", "courier", "SMTP"]);
    assert!(!listed().contains("SMTP"));
}

#[test]
fn mail_that_waits_behind_a_slow_server_is_reported() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let cluster = Cluster::of(1, &in_memory());
    let (node, address) = (cluster.node(1), silent.local_addr().unwrap());
    deploy(node, &table(&format!("smtp://{address}")), "hidden");
    await_in_sync(&cluster);
    for nth in 0..100 {
        let to = format!("user{nth}@example.com");
        assert_eq!(send(node, &[&to, "Hi", "text"]), Reply::ok());
    }
    eventually("a report", || problem(node, "mail_delayed"));
}

#[test]
fn a_test_node_keeps_mail_in_its_inbox() {
    let project = project("courier", "courier", &table("smtp://mail.example"));
    let mut node = options(&project).start();
    node.call("TELL k vnode:mail SEND ada@example.com Hi text <p>")
        .unwrap();
    assert_eq!(
        node.mails(),
        [Mail::new("ada@example.com", "Hi", "text").html("<p>")]
    );
}
