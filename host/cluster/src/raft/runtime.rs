//! Adapts the tokio runtime to openraft, with a random number generator that a simulator can seed.
//!
//! Election timeouts are random. A simulation must be reproducible from its seed, so the
//! simulator's thread seeds its generator; every other thread uses real randomness. Instants and
//! timers come from tokio, whose clock the simulator controls.

use super::{RPC_TIMEOUT_MIN, supervisor};
use openraft::{AsyncRuntime, OptionalSend, TokioInstant, TokioRuntime};
use rand_08::rngs::StdRng;
use rand_08::{RngCore, SeedableRng};
use std::cell::RefCell;
use std::future::Future;
use std::time::Duration;

thread_local! {
    static SEEDED: RefCell<Option<StdRng>> = const { RefCell::new(None) };
}

/// Seeds Raft's random numbers on this thread; `None` restores real randomness.
///
/// Only a simulator calls this. All nodes that run on the thread share the one sequence.
pub fn seed_this_thread(seed: Option<u64>) {
    SEEDED.set(seed.map(StdRng::seed_from_u64));
}

/// The current thread's random number generator, which a simulator can seed.
#[derive(Debug, Clone, Copy)]
pub struct ThreadRandom;

impl RngCore for ThreadRandom {
    fn next_u32(&mut self) -> u32 {
        let mut bytes = [0; 4];
        self.fill_bytes(&mut bytes);
        u32::from_le_bytes(bytes)
    }

    fn next_u64(&mut self) -> u64 {
        let mut bytes = [0; 8];
        self.fill_bytes(&mut bytes);
        u64::from_le_bytes(bytes)
    }

    fn fill_bytes(&mut self, to: &mut [u8]) {
        SEEDED.with_borrow_mut(|seeded| match seeded {
            Some(seeded) => seeded.fill_bytes(to),
            None => rand_08::thread_rng().fill_bytes(to),
        });
    }

    fn try_fill_bytes(&mut self, to: &mut [u8]) -> Result<(), rand_08::Error> {
        self.fill_bytes(to);
        Ok(())
    }
}

/// Openraft's async runtime: tokio, with [`ThreadRandom`], supervised tasks and a lower bound on
/// RPC timeouts.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Runtime;

impl AsyncRuntime for Runtime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = tokio::time::Sleep;
    type Instant = TokioInstant;
    type TimeoutError = tokio::time::error::Elapsed;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = tokio::time::Timeout<T>;
    type ThreadLocalRng = ThreadRandom;
    type OneshotSender<T: OptionalSend> = <TokioRuntime as AsyncRuntime>::OneshotSender<T>;
    type OneshotReceiverError = tokio::sync::oneshot::error::RecvError;
    type OneshotReceiver<T: OptionalSend> = tokio::sync::oneshot::Receiver<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        supervisor::spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        tokio::time::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        tokio::time::sleep_until(deadline)
    }

    /// Applies an RPC timeout, raised to at least `RPC_TIMEOUT_MIN`. Openraft calls this function
    /// only for RPCs, so its timers are not affected.
    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        tokio::time::timeout(duration.max(RPC_TIMEOUT_MIN), future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        tokio::time::timeout_at(deadline, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        join_error.is_panic()
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        ThreadRandom
    }

    fn oneshot<T: OptionalSend>() -> (Self::OneshotSender<T>, Self::OneshotReceiver<T>) {
        TokioRuntime::oneshot()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeding_the_thread_local_generator_makes_raft_random_numbers_reproducible() {
        let draw = || -> Vec<u64> { (0..8).map(|_| Runtime::thread_rng().next_u64()).collect() };
        seed_this_thread(Some(1));
        let first = draw();
        seed_this_thread(Some(1));
        assert_eq!(draw(), first);
        seed_this_thread(Some(2));
        assert_ne!(draw(), first);
        seed_this_thread(None);
        assert_ne!(draw(), draw());
    }
}
