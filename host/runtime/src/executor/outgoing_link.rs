//! The task of an [outgoing data link](crate::peer::outbound): connects, and hands the peer's
//! answers to the dispatcher.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use bytes::BytesMut;
use vnode::request::LinkEnd;
use vnode_cluster::DataLinkDialer;
use vnode_cluster::stream::PeerStream;
use vnode_ring::NodeName;

use super::Executor;
use super::dispatcher::Dispatcher;
use crate::Runtime;
use crate::peer::frame::{self, Answer};
use crate::peer::net;
use crate::peer::outbound::{Happened, Outbound, READ_BYTES, Resumed};
use crate::replication::lineage;
use crate::scheduler::inbox::Inbox;

/// Starts a task for each outgoing link that has to connect.
pub(crate) fn start_wanted(
    executor: &Rc<RefCell<Executor>>,
    inbox: &Arc<Inbox>,
    greeter: &Arc<DataLinkDialer>,
) {
    let wanted = executor.borrow_mut().dispatcher.delivery.outbound.wanted();
    for link in wanted {
        let (inbox, greeter) = (Arc::clone(inbox), Arc::clone(greeter));
        tokio::task::spawn_local(run(Rc::clone(executor), inbox, greeter, link));
    }
}

async fn run(
    executor: Rc<RefCell<Executor>>,
    inbox: Arc<Inbox>,
    greeter: Arc<DataLinkDialer>,
    link: Rc<Outbound>,
) {
    let runtime = Arc::clone(&executor.borrow().runtime);
    let happened = match connect(&runtime, &greeter, link.node()).await {
        // Drop the new connection if buffered commands were abandoned while it was being opened,
        // since they must not be sent.
        Ok(_) if link.must_close() || link.has_late() => Happened::No,
        Ok(stream) => {
            serve(&executor, &inbox, &link, stream).await;
            Happened::Perhaps
        }
        Err(error) => {
            tracing::debug!(node = %link.node(), %error, "failed to open a data link");
            Happened::No
        }
    };
    let dispatcher = &mut executor.borrow_mut().dispatcher;
    for request in dispatcher.delivery.outbound.on_disconnected(&link) {
        dispatcher.lost(link.node(), request, happened);
    }
    if link.is_stopping() {
        dispatcher.retry_deferred();
    }
    inbox.wake();
}

/// Opens a data link. Fails while the store of either node is quarantined because it was restored
/// from an older copy.
async fn connect(
    runtime: &Runtime,
    greeter: &DataLinkDialer,
    node: &NodeName,
) -> Result<PeerStream, String> {
    let stream = greeter
        .open_requests(node)
        .await
        .map_err(|error| error.to_string())?;
    lineage::clear_link(runtime, node).await?;
    Ok(stream)
}

async fn serve(
    executor: &RefCell<Executor>,
    inbox: &Inbox,
    link: &Rc<Outbound>,
    stream: PeerStream,
) {
    let (mut reader, writer) = stream.split(net::split);
    let node = link.node();
    if let Err(error) = net::set_zero_linger(writer.socket()) {
        tracing::debug!(%node, %error, "data link closed right after connecting");
        return;
    }
    {
        let executor = &mut *executor.borrow_mut();
        let end = LinkEnd {
            executor: u16::try_from(executor.index()).unwrap_or(u16::MAX),
            link: executor.next_id(),
        };
        let dispatcher = &mut executor.dispatcher;
        if dispatcher.on_connected(link, (end, writer)) == Resumed::AfterRestart {
            dispatcher.retry_deferred();
            inbox.wake();
        }
    }
    let mut buffer = BytesMut::with_capacity(READ_BYTES);
    while !link.must_close() {
        if let Err(error) = link.read(&mut reader, &mut buffer).await {
            tracing::debug!(%node, %error, "outgoing data link closed");
            return;
        }
        let processed = process_answers(&mut executor.borrow_mut().dispatcher, link, &mut buffer);
        if let Err(error) = processed {
            tracing::warn!(%node, %error, "closing an outgoing data link after a bad frame");
            return;
        }
        inbox.wake();
    }
}

/// Processes the answers in the buffer.
fn process_answers(
    dispatcher: &mut Dispatcher,
    link: &Outbound,
    buffer: &mut BytesMut,
) -> Result<(), frame::BadFrame> {
    for answer in frame::take(buffer)?.answers() {
        match answer? {
            Answer::Reply(id, reply) => {
                if let Some(request) = link.answered(id) {
                    dispatcher.delivery.deliver_from_peer(request, id, reply);
                }
            }
            Answer::Stale(id, epoch) => {
                if let Some(request) = link.answered(id) {
                    dispatcher.stale(request, epoch);
                }
            }
        }
    }
    Ok(())
}
