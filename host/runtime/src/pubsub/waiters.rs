//! Wakes the blocked commands of this node when a tag changes.
//!
//! Identical commands, such as the `BLPOP` of many workers, form a queue, and a change wakes only
//! the first of them. If that command blocks again, so would the others. If it finishes, it wakes
//! the next. So a change costs about as many runs as it can serve, however many commands wait.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::tag_index::TagIndex;

/// How many identical blocked commands are woken one at a time. Once this many have finished in a
/// row, each command that finishes wakes two more. If one write unblocks thousands of commands,
/// they therefore run concurrently.
const SERIAL_WAKEUPS: usize = 8;

/// A key that identifies identical commands: those with the same service, user and arguments.
pub(crate) type Identity = Arc<[u8]>;

/// The blocked commands of this node.
#[derive(Default)]
pub(super) struct Waiters(Mutex<State>);

#[derive(Default)]
struct State {
    queues: BTreeMap<Identity, Queue>,
    /// The tags that each queue watches.
    watches: TagIndex<Identity>,
    next_number: u64,
    count: u64,
}

#[derive(Default)]
struct Queue {
    /// All commands, in order of arrival.
    commands: BTreeMap<u64, Arc<Notify>>,
    /// The commands that have blocked and have not been woken since.
    asleep: BTreeSet<u64>,
    /// The number of consecutive commands that finished after being woken. It is reset when a woken
    /// command blocks again.
    finished: usize,
}

impl Queue {
    fn wake(&mut self, number: u64) {
        self.asleep.remove(&number);
        if let Some(signal) = self.commands.get(&number) {
            signal.notify_one();
        }
    }

    fn first(&self) -> Option<u64> {
        self.commands.keys().next().copied()
    }
}

impl Waiters {
    /// Registers a blocking command, so that it is woken when a tag with one of these hashes
    /// changes. Call this before the command first runs.
    pub(super) fn add(&self, identity: Identity, hashes: BTreeSet<u64>) -> Waiter<'_> {
        let (state, signal) = (&mut *self.0.lock(), Arc::default());
        let number = state.next_number;
        state.next_number += 1;
        state.count += 1;
        let queue = state.queues.entry(Arc::clone(&identity)).or_default();
        queue.commands.insert(number, Arc::clone(&signal));
        for hash in hashes {
            state.watches.watch(&identity, hash);
        }
        Waiter {
            waiters: self,
            identity,
            number,
            signal,
            has_blocked: false,
        }
    }

    /// Wakes the first blocked command in each queue that waits on the tag with this hash, oldest
    /// command first. Returns the number of commands woken.
    pub(super) fn on_change(&self, hash: u64) -> usize {
        let state = &mut *self.0.lock();
        let first = |identity| Some((state.queues.get::<Identity>(identity)?.first()?, identity));
        let firsts = BTreeMap::from_iter(state.watches.waiters(hash).filter_map(first));
        for (number, identity) in &firsts {
            if let Some(queue) = state.queues.get_mut(*identity) {
                queue.wake(*number);
            }
        }
        firsts.len()
    }

    /// The number of registered commands.
    pub(super) fn count(&self) -> u64 {
        self.0.lock().count
    }
}

/// A blocking command's place in its wait queue. If the command is first in the queue, dropping
/// this value wakes the next command.
pub(crate) struct Waiter<'a> {
    waiters: &'a Waiters,
    identity: Identity,
    number: u64,
    signal: Arc<Notify>,
    has_blocked: bool,
}

impl Waiter<'_> {
    /// Records that the command has blocked. Returns whether it is at the front of its queue. If it
    /// is not, it is woken when it reaches the front.
    pub(crate) fn block(&mut self) -> bool {
        let was_woken = std::mem::replace(&mut self.has_blocked, true);
        let mut state = self.waiters.0.lock();
        let Some(queue) = state.queues.get_mut(&self.identity) else {
            return true;
        };
        queue.asleep.insert(self.number);
        if was_woken {
            queue.finished = 0;
        }
        queue.first() == Some(self.number)
    }

    /// Waits until the blocked command should run again. Returns at once if the command was woken
    /// while it was running.
    pub(crate) async fn woken(&self) {
        self.signal.notified().await;
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let state = &mut *self.waiters.0.lock();
        state.count -= 1;
        let Some(queue) = state.queues.get_mut(&self.identity) else {
            return;
        };
        let was_first = queue.first() == Some(self.number);
        let was_woken = self.has_blocked && !queue.asleep.remove(&self.number);
        queue.commands.remove(&self.number);
        let Some(first) = queue.first() else {
            state.watches.forget(&self.identity);
            state.queues.remove(&self.identity);
            return;
        };
        if was_first {
            queue.wake(first);
        }
        queue.finished += usize::from(was_woken);
        if was_woken && queue.finished > SERIAL_WAKEUPS {
            for next in Vec::from_iter(queue.asleep.iter().copied().take(2)) {
                queue.wake(next);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    fn is_woken(waiter: &Waiter<'_>) -> bool {
        let woken = pin!(waiter.woken()).poll(&mut Context::from_waker(Waker::noop()));
        woken.is_ready()
    }

    fn blocked<'a>(waiters: &'a Waiters, command: &str, hashes: &[u64]) -> Waiter<'a> {
        let mut waiter = waiters.add(command.as_bytes().into(), hashes.iter().copied().collect());
        waiter.block();
        waiter
    }

    /// Simulates 5000 identical blocked `BLPOP` commands on a list of `jobs` items. Returns the
    /// commands that got an item, the total number of command executions, and the number of wake-up
    /// rounds.
    fn serve(mut jobs: usize) -> (Vec<usize>, usize, usize) {
        let waiters = Waiters::default();
        let workers = (0..5000).map(|nth| (nth, blocked(&waiters, "BLPOP q", &[1])));
        let (mut workers, mut served, mut runs) = (BTreeMap::from_iter(workers), Vec::new(), 0);
        waiters.on_change(1);
        for rounds in 0.. {
            let woken = Vec::from_iter(workers.extract_if(.., |_, worker| is_woken(worker)));
            if woken.is_empty() {
                return (served, runs, rounds);
            }
            for (nth, mut worker) in woken {
                runs += 1;
                if jobs > 0 {
                    jobs -= 1;
                    served.push(nth);
                } else {
                    worker.block();
                    workers.insert(nth, worker);
                }
            }
        }
        unreachable!("the rounds end when no command is woken")
    }

    #[test]
    fn key_change_wakes_identical_blocked_commands_in_arrival_order_with_few_wasted_wakeups() {
        for jobs in [0, 1, 5, 20, 1000] {
            let (served, runs, rounds) = serve(jobs);
            assert_eq!(served, Vec::from_iter(0..jobs));
            assert!(
                runs <= 3 * jobs + 1 && rounds < 25,
                "{jobs}: {runs} in {rounds}"
            );
        }
    }

    #[test]
    fn a_key_change_wakes_one_of_each_group_of_identical_commands_blocked_on_that_key() {
        let waiters = Waiters::default();
        let all = [("a", [1, 2]), ("b", [2, 3]), ("c", [3, 4]), ("a", [1, 2])];
        let all = all.map(|(command, hashes)| blocked(&waiters, command, &hashes));
        assert_eq!(waiters.on_change(2), 2);
        assert_eq!(all.each_ref().map(is_woken), [true, true, false, false]);
    }

    #[test]
    fn dropping_a_woken_waiter_wakes_the_next_and_dropping_the_last_frees_the_wait_queue() {
        let waiters = Waiters::default();
        let [first, second, mut third] = [(); 3].map(|()| blocked(&waiters, "a", &[1]));
        drop(second);
        assert!(!is_woken(&third));
        waiters.on_change(1);
        drop(first);
        assert!(is_woken(&third) && third.block());
        drop(third);
        let state = waiters.0.lock();
        assert!(
            state.count == 0 && state.queues.is_empty() && state.watches == TagIndex::default()
        );
    }
}
