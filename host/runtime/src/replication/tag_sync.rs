//! Meets the strict quorum of a write that has changed nothing, in a tag too large to resend.
//!
//! The write waits for a [`RangeSync`] of its tag. A sync covers only the writes that ran before it
//! started, so those that arrive meanwhile share the next one. It outlasts the writes that time
//! out, so that a retry succeeds whatever the size of the tag.

use tokio::time::Instant;
use vnode::failure::Failure;
use vnode::request::{Consistency, Written};
use vnode_ring::PartitionId;

use super::range_sync::{Access, RangeSync};
use crate::Runtime;

/// A tag in a local vnode, and the quorum that must have its rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Tag {
    service: u16,
    partition: PartitionId,
    range: PartitionId,
    hash: u64,
    wanted: Consistency,
}

impl Tag {
    pub(crate) fn of(written: &Written, hash: u64) -> Tag {
        Tag {
            service: written.service,
            partition: written.partition,
            range: written.range,
            hash,
            // Writes share a sync whatever their timeouts.
            wanted: Consistency {
                timeout_ms: 0,
                ..written.consistency
            },
        }
    }

    /// Sends the quorum the rows that it lacks.
    pub(crate) async fn sync(self, runtime: &Runtime) -> Result<(), Failure> {
        let (view, service) = (runtime.view(), runtime.service_at(self.service.into()));
        let sync = RangeSync {
            runtime,
            service: service.ok_or(Failure::Draining)?,
            range: self.range,
            source: (view.me(), self.partition),
            tag: Some(self.hash),
            wanted: self.wanted,
            access: Access::Write,
        };
        sync.run().await
    }
}

/// The writes of one executor that wait for a sync.
#[derive(Default)]
pub(crate) struct TagSyncs(Vec<Queue>);

struct Queue {
    tag: Tag,
    /// The writes that the running sync covers; `None` if none is running.
    covered: Option<Vec<Written>>,
    waiting: Vec<Written>,
}

impl TagSyncs {
    /// Whether no write waits. Syncs may still be running.
    pub(crate) fn is_empty(&self) -> bool {
        let mut queues = self.0.iter();
        queues.all(|one| one.waiting.is_empty() && one.covered.as_ref().is_none_or(Vec::is_empty))
    }

    pub(crate) fn push(&mut self, tag: Tag, written: Written) {
        match self.queue(tag) {
            Some(queue) => queue.waiting.push(written),
            None => self.0.push(Queue {
                tag,
                covered: None,
                waiting: vec![written],
            }),
        }
    }

    /// Returns whether a sync must start now, because writes wait and none is running.
    pub(crate) fn start(&mut self, tag: Tag) -> bool {
        let Some(queue) = self.queue(tag).filter(|queue| queue.covered.is_none()) else {
            return false;
        };
        queue.covered = Some(std::mem::take(&mut queue.waiting));
        true
    }

    /// Returns the writes that the finished sync has covered.
    pub(crate) fn finish(&mut self, tag: Tag) -> Vec<Written> {
        let covered = self.queue(tag).and_then(|queue| queue.covered.take());
        self.0
            .retain(|one| one.tag != tag || !one.waiting.is_empty());
        covered.unwrap_or_default()
    }

    /// Removes the writes whose deadline has passed.
    pub(crate) fn take_late(&mut self, now: Instant) -> Vec<Written> {
        let is_late = |one: &mut Written| one.arrived + one.consistency.within() <= now;
        let queues = self.0.iter_mut();
        let lists = queues.flat_map(|one| one.covered.iter_mut().chain([&mut one.waiting]));
        lists
            .flat_map(|list| list.extract_if(.., is_late))
            .collect()
    }

    fn queue(&mut self, tag: Tag) -> Option<&mut Queue> {
        self.0.iter_mut().find(|queue| queue.tag == tag)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use vnode::request::HeldReplies;
    use vnode_store::Commit;

    use super::*;

    fn written(commit: u64) -> Written {
        Written {
            service: 0,
            partition: PartitionId::from_id(0),
            range: PartitionId::from_id(0),
            consistency: Consistency::single(Duration::from_secs(1)),
            rows: Vec::new(),
            commit: Commit(commit),
            arrived: Instant::now(),
            replies: HeldReplies::default(),
            trace: None,
        }
    }

    #[test]
    fn writes_that_arrive_during_a_sync_of_their_tag_share_the_next_one() {
        let mut syncs = TagSyncs::default();
        let [tag, other] = [1, 2].map(|hash| Tag::of(&written(0), hash));
        for (commit, tag, starts) in [
            (1, tag, true),
            (2, tag, false),
            (3, other, true),
            (4, tag, false),
        ] {
            syncs.push(tag, written(commit));
            assert_eq!(syncs.start(tag), starts, "{commit}");
        }
        for (tag, commits, continues) in [
            (tag, &[1][..], true),
            (other, &[3], false),
            (tag, &[2, 4], false),
        ] {
            let covered = syncs.finish(tag);
            assert_eq!(
                Vec::from_iter(covered.iter().map(|one| one.commit.0)),
                commits
            );
            assert_eq!(syncs.start(tag), continues);
        }
        assert!(syncs.is_empty());
    }

    #[test]
    fn a_sync_outlasts_the_writes_that_time_out() {
        let (mut syncs, tag) = (TagSyncs::default(), Tag::of(&written(0), 1));
        let before = Instant::now();
        syncs.push(tag, written(1));
        assert!(syncs.start(tag));
        syncs.push(tag, written(2));
        assert!(syncs.take_late(before).is_empty() && !syncs.is_empty());
        assert_eq!(
            syncs
                .take_late(Instant::now() + Duration::from_secs(1))
                .len(),
            2
        );
        assert!(syncs.is_empty());
        let mut retry = written(3);
        retry.consistency.timeout_ms /= 2;
        syncs.push(Tag::of(&retry, 1), retry);
        assert!(!syncs.start(tag));
        assert!(syncs.finish(tag).is_empty() && syncs.start(tag));
    }
}
