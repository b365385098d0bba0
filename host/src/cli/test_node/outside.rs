//! Passes the node's outside requests to the test, and its answers back.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::Sender;

use anyhow::Context;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use ureq::http;
use vnode_server::node::testing::StandIn;

use super::Event;
use super::protocol::{Answer, Base64, Output, Request, Response, header_pairs};

/// The outside requests that wait for the test's answer.
pub(super) struct Outside {
    events: Sender<Event>,
    last_id: AtomicU64,
    waiting: Mutex<BTreeMap<u64, oneshot::Sender<Outcome>>>,
    /// Why one of the test's answers is no valid response.
    mistake: Mutex<Option<http::Error>>,
}

/// A response, or why the connection has failed.
type Outcome = Result<http::Response<Vec<u8>>, String>;

impl Outside {
    pub(super) fn new(events: Sender<Event>) -> Arc<Outside> {
        Arc::new(Outside {
            events,
            last_id: AtomicU64::new(0),
            waiting: Mutex::default(),
            mistake: Mutex::default(),
        })
    }

    pub(super) fn stand_in(self: &Arc<Self>) -> StandIn {
        let outside = Arc::clone(self);
        Box::new(move |request| {
            let answer = outside.announce(Request {
                method: request.method().to_string(),
                url: request.uri().to_string(),
                headers: header_pairs(request.headers()),
                body: Base64(request.into_body().into()),
            });
            Box::pin(async move {
                let outcome = answer.await.map_err(|_| "the test has ended")?;
                Ok(outcome?.map(Into::into))
            })
        })
    }

    fn announce(&self, request: Request) -> oneshot::Receiver<Outcome> {
        let id = self.last_id.fetch_add(1, Ordering::Relaxed) + 1;
        let (sender, answer) = oneshot::channel();
        self.waiting.lock().insert(id, sender);
        drop(
            self.events
                .send(Event::Print(Output::Fetch { id, request })),
        );
        answer
    }

    /// Delivers an answer, unless its request has timed out or was aborted.
    pub(super) fn answer(&self, id: u64, answer: Answer) {
        let outcome = match answer {
            Answer::Failure(why) => Err(why),
            Answer::Response(response) => to_http(response).map_err(|why| {
                *self.mistake.lock() = Some(why);
                "the test's answer is invalid".to_owned()
            }),
        };
        if let Some(sender) = self.waiting.lock().remove(&id) {
            drop(sender.send(outcome));
        }
    }

    /// Fails once for an invalid answer, which the guest has taken for a failed connection.
    pub(super) fn check(&self) -> anyhow::Result<()> {
        let mistake = self.mistake.lock().take().map_or(Ok(()), Err);
        mistake.context("the test's `fetch` has returned an invalid response")
    }
}

fn to_http(response: Response) -> http::Result<http::Response<Vec<u8>>> {
    let mut builder = http::Response::builder().status(response.status);
    for (name, value) in response.headers {
        builder = builder.header(name, value.into_bytes());
    }
    builder.body(response.body.0)
}
