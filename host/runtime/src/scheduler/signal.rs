//! How one task of a thread hears from the others there.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::task::{Poll, Waker};

/// Tells the task that waits that something has changed, or the next time that it does. Since all of it happens on one thread, it takes
/// no lock; each request of a client waits for one of these, too.
#[derive(Debug, Default)]
pub(crate) struct Signal {
    given: Cell<bool>,
    waits: RefCell<Option<Waker>>,
}

impl Signal {
    /// Something has changed.
    pub(crate) fn give(&self) {
        if !self.given.replace(true)
            && let Some(task) = &*self.waits.borrow()
        {
            task.wake_by_ref();
        }
    }

    /// Waits until something has changed since this was last waited for.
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
    async fn what_was_said_before_is_heard_once() {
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
    async fn whoever_waits_is_woken() {
        let local = tokio::task::LocalSet::new();
        let signal = Rc::new(Signal::default());
        let heard = Rc::clone(&signal);
        let waits = local.spawn_local(async move { heard.given().await });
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
