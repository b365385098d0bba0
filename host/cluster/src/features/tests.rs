//! Tests of how the stored feature level affects the handshake. The simulator tests cover how the
//! level rises.

use crate::net::{TcpListener, TcpStream};
use tempfile::TempDir;
use tokio::io::AsyncWriteExt;

use super::*;
use crate::hello::{self, Me};
use crate::wire::{self, HELLO_BYTES_MAX, Hello, PROTOCOL, Purpose};

const CLUSTER: ClusterId = ClusterId([1; 16]);
const V1: FeatureLevel = FeatureLevel::V1;
const V2: FeatureLevel = FeatureLevel::V2;

/// The identity of a node that stored the `prepared` and `active` feature levels and then
/// restarted.
fn node(name: &str, prepared: FeatureLevel, active: FeatureLevel) -> Me {
    let directory = TempDir::new().unwrap();
    let open = || FeatureStore::open(directory.path()).unwrap();
    let levels = Levels {
        supported: FeatureLevel::LATEST,
        prepared,
        active,
    };
    open().save(CLUSTER, levels).unwrap();
    Me::new(name.parse().unwrap(), Some(CLUSTER), None).with_features(Arc::new(open()))
}

/// Runs `client` against a listener that answers as `server`. Returns the negotiated protocol and
/// the client's result.
async fn connect<T>(server: &Me, client: impl AsyncFnOnce(&str) -> T) -> (Option<u16>, T) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let greet = async {
        let (socket, _) = listener.accept().await.unwrap();
        let (hello, _) = hello::greet(socket, server).await.ok()?;
        Some(hello.protocol)
    };
    tokio::join!(greet, client(&address))
}

async fn agreed_protocol(client: &Me, server: &Me) -> Option<u16> {
    let hello = client.hello(Purpose::Control, None);
    let dial = async |address: &str| hello::dial(address, &hello, None).await;
    let (protocol, dialled) = connect(server, dial).await;
    assert_eq!(protocol.is_some(), dialled.is_ok(), "{dialled:?}");
    protocol
}

/// Dials `server` the way host 0.1.0 does, with one hello and no negotiation. Returns the reason
/// for the refusal, or `None` if the connection is accepted.
async fn refusal_of_old_host(server: &Me, cluster: Option<ClusterId>) -> Option<String> {
    let hello = Hello {
        protocol: PROTOCOL,
        cluster,
        node: "old".parse().unwrap(),
        purpose: Purpose::Control,
        to: None,
    };
    let dial = async |address: &str| {
        let (mut socket, mut frame) = (TcpStream::connect(address).await.unwrap(), Vec::new());
        wire::put_hello(&hello, &mut frame).unwrap();
        socket.write_all(&frame).await.unwrap();
        wire::read_frame(&mut socket, HELLO_BYTES_MAX, &mut frame)
            .await
            .unwrap();
        wire::answer(&frame).unwrap()
    };
    match connect(server, dial).await {
        (Some(_), wire::Answer::Welcome { .. }) => None,
        (None, wire::Answer::Refused { reason }) => Some(reason),
        other => panic!("the two sides disagree: {other:?}"),
    }
}

#[tokio::test]
async fn nodes_negotiate_the_lowest_protocol_version_that_both_accept() {
    for (client, server, protocol) in [(V1, V1, 3), (V1, V2, 4), (V2, V1, 4), (V2, V2, 4)] {
        let (client, server) = (node("a", client, client), node("b", server, server));
        assert_eq!(agreed_protocol(&client, &server).await, Some(protocol));
    }
}

#[tokio::test]
async fn old_host_cannot_join_once_feature_level_2_is_prepared_or_connect_once_it_is_active() {
    assert_eq!(refusal_of_old_host(&node("b", V1, V1), None).await, None);
    let prepared = node("b", V2, V1);
    assert!(refusal_of_old_host(&prepared, None).await.is_some());
    assert_eq!(refusal_of_old_host(&prepared, Some(CLUSTER)).await, None);
    let reason = refusal_of_old_host(&node("b", V2, V2), Some(CLUSTER)).await;
    assert!(reason.unwrap().contains("requires feature level 2"));
}

#[tokio::test]
async fn node_connects_to_older_releases_only_while_its_cluster_is_at_feature_level_1() {
    let (new, old) = (node("a", V2, V2), Me::new("b".parse().unwrap(), None, None));
    assert_eq!(agreed_protocol(&new, &old).await, None);
    new.set_cluster(Some(ClusterId([2; 16])));
    assert_eq!(agreed_protocol(&new, &old).await, Some(3));
}
