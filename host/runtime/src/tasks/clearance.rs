//! Checks a guest's HTTP request just before it is sent, and puts its secrets in, so that no row
//! holds them. A request that lacks something which an operator can supply waits for it, and so
//! do messages and the calls of workflows.

use std::borrow::Cow;
use vnode::failure::Failure;

use vnode::service::Service;
use vnode::service::blocked::Obstacle;
use vnode_replica::tasks::{Action, HttpRequest};
use vnode_wasm::app::SECRET_HEADER;

use super::attempt::Failed;
use super::is_own_name;
use crate::Runtime;
use crate::router::permissions;
use crate::secrets::{self, Unusable};

const NO_KEY: &str = "the arguments need a key that is not in the node's --secrets-key-file";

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

/// Makes a message or a call wait for a service that is removed, but may return with its rows.
pub(super) fn check_receiver(runtime: &Runtime, own: &Service, name: &str) -> Result<(), Failed> {
    let Some(why) = removal(runtime, name).filter(|_| !is_own_name(own, name)) else {
        return Ok(());
    };
    Err(wait(runtime, own, Obstacle::Service(name.into()), why))
}

/// Decrypts a task's sensitive arguments, or makes the task wait for their key.
pub(super) fn decrypted<'a>(
    runtime: &Runtime,
    service: &Service,
    action: &'a Action,
) -> Result<Cow<'a, Action>, Failed> {
    let action = action.decrypted(|context, value| runtime.access.keyring.decrypt(context, value));
    action.ok_or_else(|| {
        let delay_ms = service
            .blocked
            .note(Obstacle::SecretsKey, runtime.clock.now_ms());
        Failed::Blocked(NO_KEY.into(), delay_ms)
    })
}

/// Makes a workflow's call wait for a service that `own` may no longer call. The inner error
/// refuses a call that was never allowed.
pub(super) fn check_callable(
    runtime: &Runtime,
    own: &Service,
    receiver: &Service,
) -> Result<Result<(), Failure>, Failed> {
    let Err(refusal) = permissions::check_callable(runtime, own, receiver) else {
        return Ok(Ok(()));
    };
    match suspension(runtime, own, receiver) {
        Some(why) => Err(wait(
            runtime,
            own,
            Obstacle::Callee(receiver.name().into()),
            why,
        )),
        None => Ok(Err(refusal)),
    }
}

/// Makes a workflow's call wait for its user, who may be of the cluster that a backup came from.
pub(super) fn await_user(runtime: &Runtime, own: &Service, name: &str) -> Failed {
    wait(runtime, own, Obstacle::User(name.into()), no_user(name))
}

/// Makes a workflow's call wait until its user is added again with the same rights.
pub(super) fn await_removed_user(runtime: &Runtime, own: &Service, name: &str) -> Failed {
    let obstacle = Obstacle::RemovedUser(name.into());
    wait(runtime, own, obstacle, removed_user(name))
}

fn wait(runtime: &Runtime, own: &Service, obstacle: Obstacle, why: String) -> Failed {
    Failed::Blocked(why, own.blocked.note(obstacle, runtime.clock.now_ms()))
}

fn suspension(runtime: &Runtime, own: &Service, receiver: &Service) -> Option<String> {
    let (view, name) = (runtime.view(), receiver.name().to_ascii_lowercase());
    let is_suspended = view.map().app(own.name())?.suspended_calls.contains(&name);
    is_suspended.then(|| format!("{} may no longer call {name}", own.name()))
}

fn removed_user(name: &str) -> String {
    let name = name.escape_debug();
    format!("the rights of the removed user {name} do not pass to child workflows or new runs")
}

fn removal(runtime: &Runtime, name: &str) -> Option<String> {
    let (view, name) = (runtime.view(), runtime.registry.service(name)?.name());
    let services = view.map().services();
    let may_return = services.is_removed(name) && services.get(name)?.is_hosted();
    may_return.then(|| format!("the service {name} is removed"))
}

fn no_user(name: &str) -> String {
    format!("there is no user {}", name.escape_debug())
}

/// What the requests that this node dispatches for a service are waiting for, with descriptions.
pub fn obstacles(runtime: &Runtime, service: &Service) -> Vec<(Obstacle, String)> {
    let describe = |obstacle: Obstacle| {
        let why = match &obstacle {
            Obstacle::Secret(name) => header_secret(runtime, service, name)
                .err()?
                .describe(service.name(), name),
            Obstacle::SecretsKey => NO_KEY.into(),
            Obstacle::Endpoint(prefix) if service.settings().endpoints.allows(prefix) => {
                return None;
            }
            Obstacle::Endpoint(prefix) => {
                suspended_prefix(runtime, service, prefix)? + " is no longer an allowed URL"
            }
            Obstacle::Service(name) => removal(runtime, name)?,
            Obstacle::Callee(name) => {
                let receiver = runtime.registry.service(name)?;
                permissions::check_callable(runtime, service, receiver).err()?;
                suspension(runtime, service, receiver)?
            }
            Obstacle::RemovedUser(name) => removed_user(name),
            Obstacle::User(name)
                if !runtime.access.is_on() || runtime.access.caller(name).is_some() =>
            {
                return None;
            }
            Obstacle::User(name) => no_user(name),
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
