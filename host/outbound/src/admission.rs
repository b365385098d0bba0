//! Counts the requests of each service, and keeps them within the node's share of open files.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Poll, ready};

use futures_util::{StreamExt, stream};
use parking_lot::Mutex;

use crate::{Error, Response};

/// A service may always have this many requests open, so that no other can lock it out.
const ASSURED: usize = 8;

/// The requests of one service on this node.
#[derive(Clone, Debug, Default)]
pub struct Counts {
    /// Those whose response has not ended.
    pub open: usize,
    /// The others, by their outcome.
    pub ended: BTreeMap<&'static str, u64>,
}

/// The counts of all services, by index.
#[derive(Default)]
pub struct OpenRequests(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    open_max: Option<usize>,
    services: BTreeMap<u16, Counts>,
}

/// One open request, which is counted as ended when this is dropped.
pub struct Admitted {
    state: Arc<Mutex<State>>,
    service: u16,
    outcome: &'static str,
}

impl OpenRequests {
    /// Sets how many requests may be open.
    pub fn limit(&self, open_max: usize) {
        self.0.lock().open_max = Some(open_max);
    }

    /// The counts of a service, if it has made a request.
    pub fn counts(&self, service: u16) -> Option<Counts> {
        self.0.lock().services.get(&service).cloned()
    }

    /// Admits a request, unless too many are open.
    pub fn admit(&self, service: u16) -> Result<Admitted, Error> {
        let State { open_max, services } = &mut *self.0.lock();
        let open: usize = services.values().map(|one| one.open).sum();
        let counts = services.entry(service).or_default();
        if counts.open >= ASSURED && open_max.is_some_and(|max| open >= max) {
            *counts.ended.entry("refused").or_default() += 1;
            return Err(Error::Failed(format!(
                "it was not sent, because the node has {open} open requests; raise its open-file limit"
            )));
        }
        counts.open += 1;
        Ok(Admitted {
            state: Arc::clone(&self.0),
            service,
            outcome: "aborted",
        })
    }
}

impl Admitted {
    /// Keeps the request open for as long as its response's body exists.
    pub fn track(mut self, sent: Result<Response, Error>) -> Result<Response, Error> {
        let mut response = sent.inspect_err(|error| self.fail(error))?;
        self.outcome = "answered";
        let mut body = response.body;
        response.body = Box::pin(stream::poll_fn(move |context| {
            let chunk = ready!(body.poll_next_unpin(context));
            if let Some(Err(error)) = &chunk {
                self.fail(error);
            }
            Poll::Ready(chunk)
        }));
        Ok(response)
    }

    fn fail(&mut self, error: &Error) {
        self.outcome = match error {
            Error::Denied(_) => "denied",
            Error::Timeout(_) => "timeout",
            Error::Aborted(_) => "aborted",
            _ => "failed",
        };
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        if let Some(counts) = self.state.lock().services.get_mut(&self.service) {
            counts.open -= 1;
            *counts.ended.entry(self.outcome).or_default() += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_that_fills_the_limit_leaves_a_few_requests_to_the_others() {
        let requests = OpenRequests::default();
        requests.limit(20);
        let fill = |service| Vec::from_iter((0..100).map_while(|_| requests.admit(service).ok()));
        let (first, second) = (fill(0), fill(1));
        assert_eq!((first.len(), second.len()), (20, ASSURED));
        drop((first, second));
        assert_eq!(fill(1).len(), 20);
        let ended = requests.counts(0).unwrap().ended;
        assert_eq!(Vec::from_iter(ended), [("aborted", 20), ("refused", 1)]);
    }
}
