//! Carries a service's static files over to a new version that was uploaded without any.

use axum::body::Bytes;
use vnode::service::Service;
use vnode_protocol::app::files;

use super::problem::Problem;
use super::rollouts::served;
use crate::shared::Shared;

/// The component with the files of the service's present version; `None` if it needs none.
pub(super) async fn inherit(
    node: &Shared,
    service: &Service,
    component: &[u8],
) -> Result<Option<Bytes>, Problem> {
    let present = served(&node.runtime().view(), service)?;
    if present.guest.manifest().files.is_empty() || files::are_specified(component) {
        return Ok(None);
    }
    let earlier = node
        .rollouts()
        .component_bytes(&present.guest.release())
        .await;
    let earlier = earlier.map_err(|why| {
        let detail = format!("the service's static files cannot be read: {why}");
        Problem::unavailable(detail).hint("nothing was changed; give --static or --no-static")
    })?;
    let mut whole = component.to_vec();
    files::append_all(&mut whole, &earlier);
    Ok((whole.len() > component.len()).then(|| whole.into()))
}
