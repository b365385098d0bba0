//! Redis-compatible `(P|S)SUBSCRIBE` and `(P|S)UNSUBSCRIBE`, and the delivery of published
//! messages.

use std::rc::Rc;
use std::time::Duration;

use vnode::args::CommandArgs;
use vnode_protocol::resp::codec::Words;
use vnode_protocol::resp::{Protocol, write};

use crate::client::Task;
use crate::pubsub::{self, Received, Subscription, Topic, shard};

/// The commands that a subscribed RESP2 client may send. Others are refused, because the client
/// could not distinguish their replies from published messages.
const ALLOWED: [&str; 8] = [
    "subscribe",
    "psubscribe",
    "unsubscribe",
    "punsubscribe",
    "ssubscribe",
    "sunsubscribe",
    "quit",
    "reset",
];

/// How often a waiting publisher checks whether its channel has room.
const RECHECK_EVERY: Duration = Duration::from_millis(5);

impl Task {
    /// Waits until the client may publish on a channel. No further requests are read meanwhile.
    pub(super) async fn await_room_on(&self, channel: &[u8]) {
        while pubsub::must_wait(&self.runtime, channel)
            && !self.runtime.router.is_draining()
            && !self.has_left()
        {
            // Keep forwarding publications, because this client may be the slow subscriber.
            let pause = Box::pin(async {
                tokio::select! {
                    biased;
                    () = tokio::time::sleep(RECHECK_EVERY) => {}
                    () = self.forward_publications() => {}
                }
            });
            self.meanwhile(pause).await;
        }
    }

    /// The client's subscription, if the client is subscribed to any channel or pattern.
    pub(super) fn subscription(&self) -> Option<Rc<Subscription>> {
        self.subscription.borrow().clone()
    }

    /// Handles commands that behave differently while the client is subscribed. Returns true if it
    /// answered the command.
    pub(super) fn intercept(&self, words: Words<'_>) -> bool {
        let name = String::from_utf8_lossy(words.get(0).unwrap_or_default()).to_lowercase();
        if name == "reset" {
            self.subscription.take();
        }
        let mut state = self.connection.state.borrow_mut();
        // `CLIENT INFO` shows the subscription. Any other command may end it.
        let id = state.session.client.id;
        match self.subscription().filter(|_| name == "client") {
            Some(own) => state.session.subscribers.insert(id, own.describe()),
            None => state.session.subscribers.remove(&id),
        };
        if state.session.protocol() == Protocol::Resp3 || ALLOWED.contains(&name.as_str()) {
            return false;
        }
        state.reply(|out| match name.as_str() {
            "ping" => {
                write::array(out, 2);
                write::bulk(out, b"pong");
                write::bulk(out, words.get(1).unwrap_or_default());
            }
            _ => {
                let why = format!(
                    "Can't execute '{name:.64}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / \
                     QUIT / RESET are allowed in this context"
                );
                write::error(out, "ERR", &why);
            }
        });
        true
    }

    /// Runs `(P|S)SUBSCRIBE` or `(P|S)UNSUBSCRIBE`, and confirms each topic separately.
    pub(super) fn change_subscription(&self, words: &CommandArgs) {
        let name = words.get(0).to_ascii_lowercase();
        let (is_pattern, adds) = (name.starts_with(b"p"), !name.ends_with(b"unsubscribe"));
        let is_sharded = matches!(&*name, b"ssubscribe" | b"sunsubscribe");
        let subscription = self.subscription();
        let subscription = subscription.unwrap_or_else(|| Subscription::new(&self.runtime).into());
        let topic = |name: &[u8]| match is_pattern {
            true => Topic::Pattern(name.into()),
            false => Topic::Channel(shard::channel(name, is_sharded)),
        };
        let mut topics: Vec<_> = words.args().map(topic).collect();
        if topics.is_empty() {
            topics = subscription.topics();
            topics.retain(|topic| {
                matches!(topic, Topic::Pattern(_)) == is_pattern
                    && shard::split(topic.name()).1 == is_sharded
            });
        }
        let mut state = self.connection.state.borrow_mut();
        let protocol = state.session.protocol();
        let confirm = |out: &mut Vec<u8>, topic: Option<&Topic>| {
            write::push(out, 3, protocol);
            write::bulk(out, &name);
            match topic {
                Some(topic) => write::bulk(out, shard::split(topic.name()).0),
                None => write::nil(out, protocol),
            }
            let all = subscription.describe();
            write::count(
                out,
                if is_sharded {
                    all.shard_channels
                } else {
                    all.channels + all.patterns
                },
            );
        };
        if topics.is_empty() {
            state.reply(|out| confirm(out, None));
        }
        for topic in &topics {
            if !adds {
                subscription.remove(topic);
            } else if let Err(why) = subscription.add(topic) {
                state.reply(|out| write::error(out, "TOOBIG", &why));
                break;
            }
            state.reply(|out| confirm(out, Some(topic)));
        }
        let is_subscribed = subscription.count() > 0;
        (self.connection.subscription).replace(Rc::downgrade(&subscription));
        self.subscription
            .replace(is_subscribed.then_some(subscription));
    }

    /// Waits for publications and writes them to the client. If the client has no subscription,
    /// this never returns.
    pub(super) async fn forward_publications(&self) {
        let Some(subscription) = self.subscription() else {
            return std::future::pending().await;
        };
        let has_room = self.connection.state.borrow().blocked_since.is_none();
        let batch = subscription.receive(has_room).await;
        let mut state = self.connection.state.borrow_mut();
        let protocol = state.session.protocol();
        match batch {
            Some(batch) => state.reply(|out| batch.iter().for_each(|one| push(out, one, protocol))),
            None => {
                let address = &state.session.client.addr;
                tracing::warn!(%address, "disconnected a subscriber that was too slow");
                state.drop_replies();
            }
        }
        drop(state);
        // Flush now, so that a client that is not reading is detected before the next batch.
        self.connection.flush();
        self.finish_batch();
    }
}

fn push(out: &mut Vec<u8>, received: &Received, protocol: Protocol) {
    let (channel, is_sharded) = shard::split(&received.channel);
    let head: &[&[u8]] = match &received.topic {
        Topic::Channel(_) if is_sharded => &[b"smessage"],
        Topic::Channel(_) => &[b"message"],
        Topic::Pattern(pattern) => &[b"pmessage", pattern],
    };
    write::push(out, head.len() + 2, protocol);
    for word in head.iter().chain([&channel, &&*received.message]) {
        write::bulk(out, word);
    }
}
