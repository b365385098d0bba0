//! Negotiates the protocol number, so that hosts below the cluster's feature level are refused.
//!
//! The dialler proposes the lowest protocol that its feature level allows, so that an older host
//! can decode the hello. A listener that needs a higher protocol sends a refusal and then offers
//! that protocol. An older dialler reports the refusal and disconnects. A dialler that supports the
//! offer echoes it and is accepted. The protocol is never negotiated downwards.

use tokio::io::AsyncWriteExt;

use super::Me;
use crate::features::{FeatureLevel, VERSION};
use crate::stream::PeerStream;
use crate::wire::{self, Answer, HELLO_BYTES_MAX, Hello};

/// Negotiates the protocol number on the listener's side: raises the protocol of `hello` if the
/// feature level requires it. An error is the reason for the refusal, which has already been sent
/// to the dialler.
pub(super) async fn require_level(
    stream: &mut PeerStream,
    me: &Me,
    hello: &mut Hello,
) -> Result<(), String> {
    let level = match hello.cluster {
        Some(_) => me.levels().active,
        // A node without a cluster may be about to join. It must therefore also support the feature
        // level that the cluster is preparing to activate.
        None => me.levels().prepared,
    };
    if hello.protocol >= level.protocol() {
        return Ok(());
    }
    let (name, node) = (me.name(), &hello.node);
    let reason = format!(
        "the cluster of {name} requires feature level {level}, but {node} runs a host version \
         that is too old; upgrade {node} to host {VERSION}"
    );
    if offer(stream, &reason, level.protocol()).await != Some(level.protocol()) {
        return Err(reason);
    }
    hello.protocol = level.protocol();
    Ok(())
}

/// Refuses the hello and offers `protocol` instead. Returns the protocol number that the dialler
/// sends back, if any.
async fn offer(stream: &mut PeerStream, reason: &str, protocol: u16) -> Option<u16> {
    let (reason, mut frames) = (reason.to_owned(), Vec::new());
    wire::put_answer(&Answer::Refused { reason }, &mut frames).ok()?;
    wire::put_offer(protocol, &mut frames).ok()?;
    stream.write_all(&frames).await.ok()?;
    wire::protocol_of(&read(stream).await?).ok()
}

/// Reads the protocol number that the listener offers after refusing a hello. Returns `None` if
/// there is no offer or this host does not support it.
pub(super) async fn read_offer(stream: &mut PeerStream, hello: &Hello) -> Option<u16> {
    let protocol = wire::protocol_of(&read(stream).await?).ok()?;
    let supported = hello.protocol..=FeatureLevel::LATEST.protocol();
    supported.contains(&protocol).then_some(protocol)
}

/// Accepts the offered protocol number by sending it back, and returns the listener's new answer.
pub(super) async fn accept_offer(stream: &mut PeerStream, protocol: u16) -> Option<Answer> {
    let mut frame = Vec::new();
    wire::put_offer(protocol, &mut frame).ok()?;
    stream.write_all(&frame).await.ok()?;
    wire::answer(&read(stream).await?).ok()
}

async fn read(stream: &mut PeerStream) -> Option<Vec<u8>> {
    let mut frame = Vec::new();
    let whole = wire::read_frame(stream, HELLO_BYTES_MAX, &mut frame).await;
    whole.ok()?.then_some(frame)
}
