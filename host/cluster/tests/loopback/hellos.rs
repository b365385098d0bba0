//! Tests of the handshake between nodes, and of its refusals.

use vnode_cluster::hello::{self, DialError};
use vnode_cluster::peers::PeerError;
use vnode_cluster::wire::{Hello, PROTOCOL, Purpose};
use vnode_ring::ClusterId;

use super::nodes::{CLUSTER, Served, late, name, pair, peers_in, until};

#[tokio::test]
async fn an_accepted_data_connection_is_passed_to_its_handler_with_the_handshake_message() {
    let (a, handler, served) = pair().await;
    for purpose in [Purpose::Requests, Purpose::Bulk] {
        let dialled = hello::dial(
            &served.address,
            &a.me().hello(purpose, Some(name("b"))),
            None,
        )
        .await
        .unwrap();
        assert_eq!((dialled.node, dialled.cluster), (name("b"), Some(CLUSTER)));
        until("the connection reaches its handler", async || {
            handler
                .handed_on
                .lock()
                .unwrap()
                .iter()
                .any(|hello| hello.purpose == purpose && hello.node == name("a"))
        })
        .await;
    }
}

async fn refusal(served: &Served, hello: Hello) -> String {
    match hello::dial(&served.address, &hello, None).await {
        Err(DialError::Refused { address, reason }) => {
            assert_eq!(address, served.address);
            reason
        }
        other => panic!("not refused: {other:?}"),
    }
}

#[tokio::test]
async fn handshake_with_mismatched_node_details_is_refused_with_a_reason() {
    let (a, _desk, served) = pair().await;
    let good = a.me().hello(Purpose::Control, Some(name("b")));
    let (mut newer, mut stranger) = (good.clone(), good.clone());
    newer.protocol = PROTOCOL + 1;
    stranger.cluster = Some(ClusterId([2; 16]));
    let (mut elsewhere, mut namesake) = (good.clone(), good.clone());
    elsewhere.to = Some(name("c"));
    namesake.node = name("b");
    let table: [(_, &[&str]); 4] = [
        (
            newer,
            &[
                "b uses protocol 3, but the connecting node uses protocol 4; run the same version \
                 on both nodes",
            ],
        ),
        (
            stranger,
            &["b belongs to cluster 01010101", "must leave its cluster"],
        ),
        (
            elsewhere,
            &["this is the address of b, not of c; correct the address of c"],
        ),
        (namesake, &["you and I are both b"]),
    ];
    for (hello, words) in table {
        let reason = refusal(&served, hello).await;
        assert!(reason.starts_with(words[0]), "{reason}");
        assert!(words.iter().all(|word| reason.contains(word)), "{reason}");
    }
    // A joining node has no cluster id yet, and may not know the name of the node that it connects
    // to.
    let joiner = Hello {
        cluster: None,
        to: None,
        ..good
    };
    assert_eq!(
        hello::dial(&served.address, &joiner, None)
            .await
            .unwrap()
            .node,
        name("b")
    );
}

#[tokio::test]
async fn calls_fail_with_the_peers_reason_when_the_handshake_is_refused() {
    let (_, _desk, served) = pair().await;
    let (stranger, _) = peers_in(Some(ClusterId([9; 16])), "s");
    stranger.set_address(&name("b"), &served.address);
    let error = stranger
        .call(&name("b"), Vec::new(), late())
        .await
        .unwrap_err();
    assert!(
        error.to_string().contains("b belongs to cluster"),
        "{error}"
    );
    assert_eq!(
        stranger.call(&name("x"), Vec::new(), late()).await,
        Err(PeerError::Unknown { node: name("x") })
    );
}
