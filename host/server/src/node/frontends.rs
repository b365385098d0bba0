//! The RESP and HTTP listeners, from the start of a node to its shutdown.
//!
//! Clients of a starting node normally wait in the listen backlog. A join can take any time, so a
//! joining node opens its listeners early and answers `LOADING`.

mod loading;

use std::net::TcpListener;
use std::sync::Arc;

use tokio::sync::{oneshot, watch};
use tokio::task::{AbortHandle, JoinHandle};
use vnode_cluster::task::essential;
use vnode_config::Config;
use vnode_ring::NodeName;
use vnode_runtime::peer::net;

use super::listener::accept;
use super::{Addresses, NodeError, Shared, system};
use crate::about::About;
use crate::certificates::ListenerTls;
use crate::http::loading::{JOINING, Obstacle, Server};

/// The startup stage of a node, which decides how its listeners answer.
#[derive(Clone)]
enum Stage {
    Closed,
    Loading,
    Serving(Arc<About>),
}

pub(super) struct Frontends {
    stage: watch::Sender<Stage>,
    reason: watch::Sender<String>,
    resp: AbortHandle,
    http: Arc<Server>,
    http_task: JoinHandle<()>,
    stop_http: oneshot::Sender<()>,
}

impl Frontends {
    /// Creates the listener tasks, which accept no connections yet. Needs a tokio runtime.
    pub(super) fn new(
        config: &Config,
        name: NodeName,
        addresses: Addresses,
        (resp, http): (TcpListener, TcpListener),
        tls: Option<ListenerTls>,
    ) -> Result<Frontends, NodeError> {
        let resp = net::listen(resp).map_err(system("listen"))?;
        let http = tokio::net::TcpListener::from_std(http).map_err(system("listen"))?;
        let stage = watch::Sender::new(Stage::Closed);
        let reason = watch::Sender::new("this node is joining its cluster".to_owned());
        let peer = config.advertised(addresses.peer);
        let server = Arc::new(Server::new(name, config.clone(), peer, reason.subscribe()));
        let (stop_http, stop) = oneshot::channel();
        let serve_http = once_open(
            stage.subscribe(),
            Arc::clone(&server).run(http, tls.clone(), stop),
        );
        let serve_resp = serve_resp(resp, tls, stage.subscribe(), reason.subscribe());
        let serve_resp = once_open(stage.subscribe(), serve_resp);
        Ok(Frontends {
            stage,
            reason,
            resp: tokio::spawn(essential("RESP listener", serve_resp)).abort_handle(),
            http: server,
            http_task: tokio::spawn(essential("HTTP listener", serve_http)),
            stop_http,
        })
    }

    /// Starts answering requests with a `LOADING` error. The caller sets the reason shown in that
    /// error through the returned channel.
    pub(super) fn answer_loading(&self) -> watch::Sender<String> {
        self.answer_loading_for(JOINING)
    }

    /// Like [`Self::answer_loading`], for any obstacle.
    pub(super) fn answer_loading_for(&self, obstacle: Obstacle) -> watch::Sender<String> {
        *self.http.obstacle.lock() = obstacle;
        self.stage.send_replace(Stage::Loading);
        self.reason.clone()
    }

    /// Switches both listeners to normal operation, including the connections that are already
    /// open.
    pub(super) fn serve(&self, shared: Arc<Shared>, about: Arc<About>) {
        // Switch RESP and HTTP together, under the stage's lock. Otherwise `/readyz` could report
        // ready while RESP still answers `LOADING`, or an HTTP client waiting in the listen backlog
        // could get `LOADING`.
        self.stage.send_modify(|stage| {
            *stage = Stage::Serving(about);
            self.http.open(shared);
        });
    }

    /// Stops accepting RESP connections.
    pub(super) fn close_resp(&self) {
        self.resp.abort();
    }

    /// Stops accepting HTTP connections, and waits for the requests in progress.
    pub(super) async fn close_http(self) {
        drop(self.stop_http);
        drop(self.http_task.await);
    }
}

async fn once_open(mut stage: watch::Receiver<Stage>, serve: impl Future<Output = ()>) {
    let opened = stage.wait_for(|stage| !matches!(stage, Stage::Closed));
    if opened.await.is_ok() {
        serve.await;
    }
}

/// Waits until the node is ready to serve clients. Returns `None` if the node failed to start.
async fn serving(stage: &mut watch::Receiver<Stage>) -> Option<Arc<About>> {
    loop {
        if let Stage::Serving(about) = &*stage.borrow_and_update() {
            return Some(Arc::clone(about));
        }
        stage.changed().await.ok()?;
    }
}

async fn serve_resp(
    listener: net::TcpListener,
    tls: Option<ListenerTls>,
    mut stage: watch::Receiver<Stage>,
    reason: watch::Receiver<String>,
) {
    let loading = loading::accept(&listener, tls.clone(), stage.clone(), reason);
    let about = tokio::select! { biased;
        about = serving(&mut stage) => about,
        () = loading => None,
    };
    if let Some(about) = about {
        accept(listener, about, tls).await;
    }
}
