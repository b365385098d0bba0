//! The time limits for reading a request body.

use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::BoxError;
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use hyper::body::Frame;
use tokio::time::{Instant, Sleep, sleep};

use crate::http::problem::Problem;

/// The deadline for a whole request body, as a multiple of the timeout for each chunk. It is long
/// enough for a slow component upload, but stops a client from holding a connection forever by
/// sending very slowly.
const BODY_TIMEOUT_FACTOR: u32 = 20;
/// Each byte extends that deadline by this much, so a large file needs 100 kB/s.
const MICROS_PER_BYTE: u64 = 10;

/// Runs `next`, and responds with 408 instead if the request body does not arrive in time.
pub(in crate::http) async fn with_timeout<B, F>(
    read_timeout: Duration,
    request: Request<B>,
    next: impl FnOnce(Request) -> F,
) -> Response
where
    B: HttpBody<Data = Bytes, Error: Into<BoxError>> + Send + Unpin + 'static,
    F: Future<Output = Response>,
{
    let late = Arc::new(AtomicBool::new(false));
    let timed = |body| {
        Body::new(Timed {
            body,
            read_timeout,
            until: Instant::now() + read_timeout * BODY_TIMEOUT_FACTOR,
            timer: None,
            late: Arc::clone(&late),
        })
    };
    let answer = next(request.map(timed)).await;
    if !late.load(Ordering::Relaxed) {
        return answer;
    }
    let detail =
        format!("timed out reading the request body (request_read_timeout is {read_timeout:?})");
    Problem::new(StatusCode::REQUEST_TIMEOUT, detail).into_response()
}

/// A request body that returns an error if a chunk does not arrive in time.
struct Timed<B> {
    body: B,
    read_timeout: Duration,
    until: Instant,
    /// The read timeout for the next chunk; set only while waiting for a chunk. A body that arrives
    /// with its headers needs no timer.
    timer: Option<Pin<Box<Sleep>>>,
    late: Arc<AtomicBool>,
}

impl<B: HttpBody<Data = Bytes, Error: Into<BoxError>> + Unpin> HttpBody for Timed<B> {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = self.get_mut();
        match Pin::new(&mut this.body).poll_frame(context) {
            Poll::Ready(Some(_)) if Instant::now() >= this.until => {}
            Poll::Ready(frame) => {
                this.timer = None;
                let data = frame.iter().flatten().find_map(Frame::data_ref);
                this.until +=
                    Duration::from_micros(data.map_or(0, Bytes::len) as u64 * MICROS_PER_BYTE);
                return Poll::Ready(frame.map(|frame| frame.map_err(Into::into)));
            }
            Poll::Pending => {
                let start = || Box::pin(sleep(this.read_timeout));
                ready!(this.timer.get_or_insert_with(start).as_mut().poll(context));
            }
        }
        this.late.store(true, Ordering::Relaxed);
        Poll::Ready(Some(Err(io::Error::from(ErrorKind::TimedOut).into())))
    }
}
