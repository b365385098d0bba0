//! Idempotency tokens: a retry returns the stored reply and is not applied again.

use tests::Cluster;
use tests::resp::Reply;

use super::{SMALL, await_in_sync, deploy, retry};

#[test]
fn a_retry_with_an_idempotency_token_gets_the_original_reply_after_any_node_fails() {
    let mut cluster = Cluster::of(3, SMALL);
    cluster.seated();
    deploy(cluster.node(1), "wallet", &[]);
    await_in_sync(&cluster);
    let withdraw = "VNODE.WITH ID order-1 -- WITHDRAW ann 30";
    assert_eq!(
        cluster.node(1).client().run("DEPOSIT ann 100"),
        Reply::Int(100)
    );
    assert_eq!(cluster.node(1).client().run(withdraw), Reply::Int(70));
    for number in 1..=3 {
        cluster.kill(number);
        assert_eq!(
            retry(cluster.node(number % 3 + 1), withdraw),
            Reply::Int(70)
        );
        cluster.restart(number);
        await_in_sync(&cluster);
    }
    let balance = cluster.node(2).client().run("BALANCE ann");
    assert_eq!(balance.items(), [Reply::Int(70), Reply::Int(0)]);
}

#[test]
fn reusing_an_idempotency_token_with_different_arguments_is_an_error() {
    let cluster = Cluster::apart(1, SMALL);
    deploy(cluster.node(1), "wallet", &[]);
    let mut client = cluster.node(1).client();
    assert_eq!(
        client.run("VNODE.WITH ID t -- DEPOSIT ann 5"),
        Reply::Int(5)
    );
    for other in ["DEPOSIT ann 6", "DEPOSIT bob 5", "WITHDRAW ann 5"] {
        let reply = client.run(&format!("VNODE.WITH ID t -- {other}"));
        assert!(reply.is_error("IDREUSED"), "{reply:?}");
    }
    assert_eq!(client.run("BALANCE ann").items()[0], Reply::Int(5));
    assert_eq!(client.run("BALANCE bob").items()[0], Reply::Int(0));
}

#[test]
fn http_retries_with_an_idempotency_key_apply_once() {
    let cluster = Cluster::apart(1, SMALL);
    let node = cluster.node(1);
    deploy(node, "wallet", &[]);
    let deposit = |key: &str, amount: &str| {
        let body = format!(r#"{{"args":["ann","{amount}"]}}"#);
        let request = ureq::post(format!(
            "http://{}/v1/services/wallet/commands/deposit",
            node.http
        ));
        let request = request
            .header("idempotency-key", key)
            .content_type("application/json");
        request.send(body)?.into_body().read_to_string()
    };
    let first = deposit("k1", "5").unwrap();
    for key in ["k1", r#""k1""#] {
        assert_eq!(deposit(key, "5").unwrap(), first);
    }
    assert!(matches!(
        deposit("k1", "6"),
        Err(ureq::Error::StatusCode(422))
    ));
    assert_eq!(node.client().run("BALANCE ann").items()[0], Reply::Int(5));
}
