//! A wake-up signal between tasks of one thread.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::task::{Poll, Waker};

/// A wake-up signal for one task. Setting it wakes the task, or makes the task's next wait return
/// at once. It is single-threaded and takes no lock, because every client request waits on a
/// signal.
#[derive(Debug, Default)]
pub(crate) struct Signal {
    given: Cell<bool>,
    waits: RefCell<Option<Waker>>,
}

impl Signal {
    /// Sets the signal and wakes the waiting task.
    pub(crate) fn give(&self) {
        if !self.given.replace(true)
            && let Some(task) = &*self.waits.borrow()
        {
            task.wake_by_ref();
        }
    }

    /// Waits until the signal is set, and clears it.
    pub(crate) async fn given(&self) {
        poll_fn(|cx| {
            if self.given.replace(false) {
                return Poll::Ready(());
            }
            let mut waits = self.waits.borrow_mut();
            match &mut *waits {
                Some(task) => task.clone_from(cx.waker()),
                None => *waits = Some(cx.waker().clone()),
            }
            Poll::Pending
        })
        .await;
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use super::*;

    #[tokio::test]
    async fn several_wake_up_signals_sent_before_a_wait_complete_only_one_wait() {
        let signal = Signal::default();
        signal.give();
        signal.give();
        signal.given().await;
        let again = tokio::select! {
            biased;
            () = signal.given() => true,
            () = tokio::task::yield_now() => false,
        };
        assert!(!again);
    }

    #[tokio::test]
    async fn signal_wakes_the_waiting_task() {
        let local = tokio::task::LocalSet::new();
        let signal = Rc::new(Signal::default());
        let waiter_signal = Rc::clone(&signal);
        let waits = local.spawn_local(async move { waiter_signal.given().await });
        local
            .run_until(async {
                tokio::task::yield_now().await;
                assert!(!waits.is_finished());
                signal.give();
                waits.await.unwrap();
            })
            .await;
    }
}
