//! Sends each request to its handler: a small command directly, and all others through the router
//! on the control runtime.
//!
//! The router clones and boxes each of its layers for each request, which costs more than most
//! commands. The direct path calls the same checks as plain functions.

use std::sync::Arc;

use axum::Router;
use axum::body::HttpBody;
use axum::extract::Request;
use axum::http::Method;
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt;
use hyper::body::Incoming;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use vnode_api::routes::{Endpoint, run_command};

use super::placement::{Executors, Placement};
use super::transport::Handler;
use super::{access, command, guarded};
use crate::shared::Shared;

/// The HTTP API of a running node.
pub(super) struct Api {
    node: Arc<Shared>,
    executors: Executors,
    router: TowerToHyperService<Router>,
}

impl Api {
    pub(super) fn new(node: Arc<Shared>) -> Api {
        Api {
            executors: Executors::new(node.runtime().scheduler.inboxes()),
            router: TowerToHyperService::new(super::router(Arc::clone(&node))),
            node,
        }
    }
}

impl Handler for Api {
    async fn handle(&self, request: Request<Incoming>, placement: &Placement) -> Response {
        let uri = request.uri().clone();
        let length = request.body().size_hint().exact();
        let Some(names) = small_command(request.method(), uri.path(), length) else {
            placement.on_control().await;
            return self.router.call(request).await.into_response();
        };
        let (node, threads) = (&self.node, Some((placement, &self.executors)));
        let run =
            |request| command::run(node, names, request, threads).map(IntoResponse::into_response);
        let checked = |request| access::check(node, run_command::ROUTE, request, run);
        guarded(node, request, checked).await
    }
}

/// Returns the service and command names of an HTTP command request whose body is known to be
/// small. Returns `None` for names with percent escapes, which are left to the router to decode.
fn small_command<'a>(
    method: &Method,
    path: &'a str,
    length: Option<u64>,
) -> Option<(&'a str, &'a str)> {
    let (service, rest) = path.strip_prefix("/v1/services/")?.split_once('/')?;
    let command = rest.strip_prefix("commands/")?;
    let is_plain = |name: &str| !name.is_empty() && !name.contains(['/', '%']);
    let is_small = usize::try_from(length?).ok()? <= command::SMALL_BYTES_MAX;
    (method == Method::POST && is_small && is_plain(service) && is_plain(command))
        .then_some((service, command))
}

#[cfg(test)]
mod tests {
    use super::*;

    const GET: &str = "/v1/services/kv/commands/get";

    #[test]
    fn http_fast_path_matches_only_command_urls() {
        let names = |path| small_command(&Method::POST, path, Some(0));
        let path = run_command::ROUTE.path.replace("{service}", "a");
        let path = path.replace("{command}", "b");
        assert_eq!(names(&path), Some(("a", "b")));
        for path in [
            "/v1/services/kv/commands/",
            "/v1/services//commands/get",
            "/v1/services/kv/commands/get/",
            "/v1/services/kv/shadow/commands/get",
            "/v1/services/kv/rollouts",
            "/v1/services/k%76/commands/get",
            "/v1/services/kv/commands/g%65t",
        ] {
            assert_eq!(names(path), None, "{path}");
        }
        assert_eq!(small_command(&Method::GET, GET, Some(0)), None);
    }

    #[test]
    fn http_fast_path_accepts_only_bodies_with_a_known_small_length() {
        let takes = |length| small_command(&Method::POST, GET, length).is_some();
        let limit = command::SMALL_BYTES_MAX as u64;
        assert!(takes(Some(limit)));
        assert!(!takes(Some(limit + 1)));
        assert!(!takes(None));
    }
}
