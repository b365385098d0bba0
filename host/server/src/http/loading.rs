//! Serves HTTP while a node is starting, and reports the node as alive but not ready, with the
//! reason.
//!
//! The same server switches to the full API once the node has started, so no connection is dropped.

use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

use axum::Json;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::sync::{oneshot, watch};
use vnode_api::node::{HealthProblem, Status, Verdict};
use vnode_config::Config;
use vnode_ring::NodeName;

use super::dispatch::Api;
use super::placement::Placement;
use super::problem::Problem;
use super::transport::{Handler, Transport};
use super::{monitoring, serve};
use crate::certificates::ListenerTls;
use crate::peer_address::PEER_HEADER;
use crate::shared::Shared;

/// The problem code and the hint of a node that waits during its start.
pub(crate) type Obstacle = (&'static str, &'static str);

pub(crate) const JOINING: Obstacle = ("joining", HINT);
const HINT: &str = "the node keeps trying to join. Check that the nodes listed in --join are \
    running and reachable; a new cluster needs all of them. If most members have lost their data, \
    run `host recover` on a survivor. Only a new node may omit --join to serve alone";

/// The HTTP server of a node.
pub(crate) struct Server {
    name: NodeName,
    config: Config,
    peer_address: String,
    started: SystemTime,
    /// Why the node is not ready yet.
    reason: watch::Receiver<String>,
    pub(crate) obstacle: Mutex<Obstacle>,
    api: OnceLock<Api>,
}

impl Server {
    pub(crate) fn new(
        name: NodeName,
        config: Config,
        peer_address: String,
        reason: watch::Receiver<String>,
    ) -> Server {
        Server {
            name,
            config,
            peer_address,
            started: SystemTime::now(),
            reason,
            obstacle: Mutex::new(JOINING),
            api: OnceLock::new(),
        }
    }

    /// Serves until `stop` fires, then finishes the requests in progress.
    pub(crate) async fn run(
        self: Arc<Self>,
        listener: TcpListener,
        tls: Option<ListenerTls>,
        stop: oneshot::Receiver<()>,
    ) {
        let (handler, limits) = (Arc::clone(&self), &self.config.limits);
        let peer_address = self.peer_address.clone();
        let transport = Transport { tls, peer_address };
        serve::serve(listener, handler, limits, transport, stop).await;
    }

    /// Switches the HTTP server from the startup responses to the full API.
    pub(crate) fn open(&self, node: Arc<Shared>) {
        self.api.get_or_init(|| Api::new(node));
    }

    fn status(&self, reason: String) -> Status {
        let (code, hint) = *self.obstacle.lock();
        Status {
            verdict: Verdict::Down,
            problems: vec![HealthProblem {
                code: code.into(),
                text: reason,
                since: Some(monitoring::rfc3339(self.started)),
                hint: Some(hint.into()),
            }],
            as_seen_by: self.name.to_string(),
            epoch: 0,
            version: env!("CARGO_PKG_VERSION").into(),
            uptime_seconds: self.started.elapsed().unwrap_or_default().as_secs(),
            storage: monitoring::storage(&self.config),
            storage_used_bytes: None,
            storage_max_bytes: None,
        }
    }
}

impl Handler for Server {
    async fn handle(&self, request: Request<Incoming>, placement: &Placement) -> Response {
        if let Some(api) = self.api.get() {
            return api.handle(request, placement).await;
        }
        let reason = self.reason.borrow().clone();
        let unavailable = StatusCode::SERVICE_UNAVAILABLE;
        match request.uri().path() {
            "/healthz" => "ok\n".into_response(),
            "/readyz" => (unavailable, "[-]cluster failed\nnot ready\n").into_response(),
            "/v1/status" => Json(self.status(reason)).into_response(),
            _ => {
                let (_, hint) = *self.obstacle.lock();
                let problem = Problem::new(unavailable, reason).code("LOADING").hint(hint);
                ([(PEER_HEADER, self.peer_address.clone())], problem).into_response()
            }
        }
    }
}
