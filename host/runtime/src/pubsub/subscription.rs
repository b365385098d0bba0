//! One client's subscribed topics and its queue of undelivered publications.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use vnode_protocol::resp::session::Subscriber;

use super::queue::Queue;
use super::shard;
use crate::Runtime;

/// The limits on one client's channels and patterns.
const TOPICS_MAX: usize = 4096;
const NAME_BYTES_MAX: usize = 1024;

/// A channel or pattern that a client subscribes to. Channels sort before patterns.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    /// One channel.
    Channel(Arc<[u8]>),
    /// The channels that match a glob pattern.
    Pattern(Arc<[u8]>),
}

impl Topic {
    /// The channel or the pattern.
    pub fn name(&self) -> &[u8] {
        match self {
            Topic::Channel(name) | Topic::Pattern(name) => name,
        }
    }
}

/// A publication for one subscriber.
pub struct Received {
    /// The subscribed topic that matched.
    pub topic: Topic,
    /// The channel that the message was published on.
    pub channel: Arc<[u8]>,
    /// The message payload.
    pub message: Arc<[u8]>,
}

/// One client's subscription. It ends when it is dropped.
pub struct Subscription {
    runtime: Arc<Runtime>,
    number: u64,
    topics: parking_lot::Mutex<BTreeSet<Topic>>,
    queue: Arc<Queue<Received>>,
}

impl Subscription {
    /// Creates a subscription without topics.
    pub fn new(runtime: &Arc<Runtime>) -> Subscription {
        Subscription {
            number: runtime.pubsub.subscriptions.fetch_add(1, Ordering::Relaxed),
            runtime: Arc::clone(runtime),
            topics: parking_lot::Mutex::default(),
            queue: Arc::new(Queue::new(&runtime.pubsub.behind)),
        }
    }

    /// Adds a topic.
    ///
    /// # Errors
    /// Fails if the topic's name is too long or the client has too many subscriptions.
    pub fn add(&self, topic: &Topic) -> Result<(), String> {
        let mut topics = self.topics.lock();
        if topic.name().len() > NAME_BYTES_MAX {
            return Err(format!(
                "a channel name or pattern must not exceed {NAME_BYTES_MAX} bytes"
            ));
        }
        if topics.len() >= TOPICS_MAX && !topics.contains(topic) {
            return Err(format!(
                "a client cannot have more than {TOPICS_MAX} subscriptions; use a pattern"
            ));
        }
        topics.insert(topic.clone());
        let mut subscribers = self.runtime.pubsub.subscribers.write();
        let queues = subscribers.entry(topic.clone()).or_default();
        queues.insert(self.number, Arc::clone(&self.queue));
        Ok(())
    }

    /// Removes a topic, if it is subscribed.
    pub fn remove(&self, topic: &Topic) {
        self.topics.lock().remove(topic);
        let mut subscribers = self.runtime.pubsub.subscribers.write();
        if let Some(queues) = subscribers.get_mut(topic) {
            queues.remove(&self.number);
            if queues.is_empty() {
                subscribers.remove(topic);
            }
        }
    }

    /// The subscribed topics.
    pub fn topics(&self) -> Vec<Topic> {
        self.topics.lock().iter().cloned().collect()
    }

    /// The number of subscribed topics.
    pub fn count(&self) -> usize {
        self.topics.lock().len()
    }

    /// What `CLIENT LIST` shows of this subscription.
    pub(crate) fn describe(&self) -> Subscriber {
        let topics = self.topics.lock();
        let channels = topics
            .iter()
            .filter(|topic| matches!(topic, Topic::Channel(_)));
        let shard_channels = channels
            .clone()
            .filter(|topic| shard::split(topic.name()).1)
            .count();
        let channels = channels.count();
        Subscriber {
            channels: channels - shard_channels,
            shard_channels,
            patterns: topics.len() - channels,
            queued_bytes: self.queue.bytes(),
        }
    }

    /// Waits for the next publications. If `has_room` is false, it takes none and waits only for
    /// the queue to overflow. Returns `None` after an overflow: the client was too slow and has
    /// missed a publication, so it must be disconnected.
    pub async fn receive(&self, has_room: bool) -> Option<Vec<Received>> {
        tokio::select! {
            biased;
            () = self.queue.overflowed() => {
                self.runtime.pubsub.dropped_subscribers.fetch_add(1, Ordering::Relaxed);
                None
            }
            mut batch = self.queue.next_batch(), if has_room => {
                let topics = self.topics.lock();
                batch.retain(|received| topics.contains(&received.topic));
                Some(batch)
            }
        }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.topics().iter().for_each(|topic| self.remove(topic));
    }
}
