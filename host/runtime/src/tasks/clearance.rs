//! Checks a guest's HTTP request just before it is sent, and puts its secrets in, so that no row
//! holds them. A request that lacks something which an operator can supply waits for it.

use vnode::service::Service;
use vnode::service::blocked::Obstacle;
use vnode_replica::tasks::HttpRequest;
use vnode_wasm::app::SECRET_HEADER;

use crate::Runtime;
use crate::secrets::{self, Unusable};

/// Why a request has no response.
pub(super) enum Unanswered {
    /// The attempt has failed.
    Failed(String),
    /// No attempt was made. The request is to be checked again after this many milliseconds.
    Blocked(String, u64),
}

/// The request as it is to be sent.
pub(super) fn clear(
    runtime: &Runtime,
    service: &Service,
    request: &HttpRequest,
) -> Result<HttpRequest, Unanswered> {
    let blocked = |why, obstacle| {
        Unanswered::Blocked(why, service.blocked.note(obstacle, runtime.clock.now_ms()))
    };
    if !service.settings().endpoints.allows(&request.url) {
        let why =
            "the URL is not on the service's HTTP allowlist; see `host service set --allow-http`";
        return Err(match suspended_prefix(runtime, service, &request.url) {
            Some(prefix) => blocked(why.into(), Obstacle::Endpoint(prefix)),
            None => Unanswered::Failed(why.into()),
        });
    }
    let mut request = request.clone();
    for (name, value) in &mut request.headers {
        let Some(header) = name.strip_prefix(SECRET_HEADER) else {
            continue;
        };
        let (key, lead) = value.split_once(' ').unwrap_or((value, ""));
        let secret = header_secret(runtime, service, key).map_err(|why| {
            blocked(
                why.describe(service.name(), key),
                Obstacle::Secret(format!("{key:.64}")),
            )
        })?;
        (*name, *value) = (header.to_owned(), format!("{lead}{secret}"));
    }
    Ok(request)
}

/// What the requests that this node dispatches for a service are waiting for, with descriptions.
pub fn obstacles(runtime: &Runtime, service: &Service) -> Vec<(Obstacle, String)> {
    let describe = |obstacle: Obstacle| {
        let why = match &obstacle {
            Obstacle::Secret(name) => header_secret(runtime, service, name)
                .err()?
                .describe(service.name(), name),
            Obstacle::Endpoint(prefix) if service.settings().endpoints.allows(prefix) => {
                return None;
            }
            Obstacle::Endpoint(prefix) => {
                suspended_prefix(runtime, service, prefix)? + " is no longer an allowed URL"
            }
        };
        Some((obstacle, why))
    };
    let recent = service.blocked.obstacles(runtime.clock.now_ms());
    recent.into_iter().filter_map(describe).collect()
}

fn suspended_prefix(runtime: &Runtime, service: &Service, url: &str) -> Option<String> {
    let view = runtime.view();
    let suspended = &view.map().app(service.name())?.suspended;
    suspended
        .prefix_of(url)
        .filter(|_| suspended.allows(url))
        .map(str::to_owned)
}

fn header_secret(runtime: &Runtime, service: &Service, name: &str) -> Result<String, Unusable> {
    let text = String::from_utf8(secrets::read_for_guest(runtime, service.name(), name)?.0).ok();
    text.filter(|text| !text.contains(char::is_control))
        .ok_or(Unusable::NotText)
}
