//! Tells a backup which earlier ones it must not build on.

use axum::Json;
use axum::extract::State;
use vnode_api::entity::Erasures;

use crate::http::Node;

pub(in crate::http) async fn list_erasures(State(node): Node) -> Json<Erasures> {
    let (view, now_ms) = (node.runtime().view(), node.runtime().clock.now_ms());
    let mut erasures = Erasures::default();
    for (service, latest) in view.map().erasures().latest() {
        let age_ms = now_ms.saturating_sub(latest.at_ms);
        erasures.age_ms.insert(service.clone(), age_ms);
    }
    Json(erasures)
}
