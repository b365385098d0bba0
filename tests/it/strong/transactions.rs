//! `MULTI` and `WATCH` with guests that have no transaction support of their own.

use tests::{Cluster, eventually};

use super::{await_in_sync, deploy, in_memory, retry, vaults_with};
use crate::redis::{run, shown};

fn serving(guest: &str, flags: &[&str]) -> Cluster {
    let cluster = Cluster::of(1, &in_memory());
    deploy(cluster.node(1), guest, flags);
    await_in_sync(&cluster);
    cluster
}

#[test]
fn steps_and_retries_of_a_transaction_apply_once_in_either_placement() {
    for placement in ["sharded", "single"] {
        let cluster = serving("bank", &["--placement", placement]);
        let client = &mut cluster.node(1).client();
        let names = Vec::from_iter((0..2000).map(|nth| format!("a{nth}")));
        let open = |name| tests::resp::line(&format!("OPEN {name} 10"));
        client.pipeline(&Vec::from_iter(names.iter().map(open)));
        for (script, expected) in [
            ("VNODE.WITH ID one -- SWEEP a0 a1", "10"),
            ("PAY a2 a0 3; VNODE.WITH ID one -- SWEEP a0 a1", "10"),
            ("VNODE.WITH ID two -- PAY a0 a1 4", "INSUFFICIENT"),
            (
                "PAY a2 a0 3; VNODE.WITH ID two -- PAY a0 a1 4",
                "INSUFFICIENT",
            ),
            ("SWEEP a0 nobody", "NOTFOUND"),
            ("BALANCE a0", "6"),
        ] {
            assert_eq!(run(client, script), expected, "{placement}: {script}");
        }
        for (id, end) in [("first", "completed"), ("second", "INSUFFICIENT")] {
            client.run(&format!("PAY_LATER {id} a0 a1 4 0"));
            eventually(end, || {
                let status = client.call(&["WORKFLOW.STATUS", id]);
                shown(status).contains(end).then_some(())
            });
        }
        assert_eq!(run(client, "MULTI; BALANCE a0; BALANCE a1; EXEC"), "[2 24]");
        assert_eq!(client.call(&["TOTAL", &format!("{names:?}")]).int(), 20_000);
    }
}

#[test]
fn a_failed_command_in_a_transaction_writes_nothing_and_the_others_commit() {
    let cluster = serving("wallet", &[]);
    let client = &mut cluster.node(1).client();
    // The first SAVE has already written the savings row when it finds that the balance is too low.
    let script = "MULTI; DEPOSIT ann 10; SAVE ann 11; SAVE ann 4; BALANCE ann; PING; EXEC";
    assert_eq!(run(client, script), "[10 INSUFFICIENT 6 [6 4] PONG]");
    assert_eq!(run(client, "BALANCE ann"), "[6 4]");

    assert_eq!(
        run(
            client,
            "MULTI; SAVE ann 7; DEPOSIT bob 1; DEPOSIT cy 2; EXEC"
        ),
        "[INSUFFICIENT 1 2]"
    );
    assert_eq!(
        run(client, "MULTI; DEPOSIT ann 1; DEPOSIT ann; EXEC"),
        "EXECABORT"
    );
    assert_eq!(
        run(client, "MULTI; DEPOSIT ann 1; SET ann 1; EXEC"),
        "EXECABORT"
    );
    assert_eq!(
        run(client, "MULTI; DEPOSIT ann 1; DISCARD; BALANCE ann"),
        "[6 4]"
    );
}

#[test]
fn transaction_on_keys_with_different_hash_tags_delivers_all_the_messages_it_sends() {
    let cluster = serving("wallet", &["--placement", "single"]);
    let node = cluster.node(1);
    let script = "MULTI; DEPOSIT ann 9; DEPOSIT bob 9; TRANSFER ann 1 cy; TRANSFER bob 99 cy; \
                  TRANSFER bob 2 cy; TRANSFER ann 4 cy; EXEC";
    assert_eq!(run(&mut node.client(), script), "[9 9 8 INSUFFICIENT 7 4]");
    let pending = r#"vnode_tasks_pending{service="wallet",kind="message"}"#;
    eventually("all three transfer messages to be delivered", || {
        let is_done = shown(retry(node, "BALANCE cy")) == "[7 0]";
        (is_done && node.metric(pending) == Some(0.0)).then_some(())
    });
    assert_eq!(shown(retry(node, "BALANCE cy")), "[7 0]");
}

#[test]
fn watched_transaction_aborts_after_a_write_under_the_same_hash_tag_or_after_a_failover() {
    let mut cluster = vaults_with(3, &in_memory());
    let list = cluster
        .node(1)
        .client()
        .run("VNODE.PREFLIST v SERVICE vault");
    let primary = list.items().remove(0).items().remove(1).text();
    let primary = (1..=3)
        .find(|nth| cluster.node(*nth).name == primary)
        .unwrap();
    let client = &mut cluster.node(primary % 3 + 1).client();
    assert_ne!(run(client, "WATCH v; MULTI; STORE v 1; EXEC"), "nil");
    assert_eq!(
        run(client, "WATCH v; STORE v 2; MULTI; STORE v 3; EXEC"),
        "nil"
    );

    assert_eq!(run(client, "WATCH v"), "OK");
    cluster.kill(primary);
    let before = retry(cluster.node(primary % 3 + 1), "PEEK v");
    assert_eq!(run(client, "MULTI; STORE v 4; EXEC"), "nil");
    assert_eq!(client.run("PEEK v"), before);
}

#[test]
fn rollout_is_rolled_back_if_the_two_versions_differ_on_a_transaction() {
    let cluster = serving("courier", &[]);
    let (node, other) = (cluster.node(1), tests::guest("courier-other"));
    node.must(&[
        "guest",
        "upgrade",
        tests::arg(&other),
        "--all-at-once",
        "--soak",
        "1h",
    ]);
    eventually("the rollout to be rolled back", || {
        let script = "MULTI; SEND k0 k1; NOTE k0 sent; EXEC";
        assert_eq!(run(&mut node.client(), script), "[OK OK]");
        let rollout = node.json("/v1/services/courier/rollouts/current");
        (rollout["state"] == "rolled-back").then_some(())
    });
    assert_eq!(
        retry(node, "STATE k1").items()[4].int(),
        0,
        "no message from the new version may be delivered"
    );
}
