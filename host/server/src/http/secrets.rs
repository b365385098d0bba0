//! Sets, lists and removes the secrets of services. No route returns a value.

use std::time::Duration;

use axum::Json;
use axum::body::Bytes;
use axum::extract::{Path, State};
use vnode_api::web::Secrets;
use vnode_ring::Versions;
use vnode_ring::map::apps::AppEvent;
use vnode_ring::map::credentials::Credential;
use vnode_ring::map::web::{READABLE, Secret, SecretValue, WebEvent};
use vnode_ring::service::Guarding;
use vnode_runtime::secrets;
use vnode_web::credentials;

use super::problem::Problem;
use super::{Node, deploys, services};
use crate::shared::Shared;

const ANNOUNCED_WITHIN: Duration = Duration::from_secs(5);

pub(super) async fn list_secrets(
    State(node): Node,
    Path(service): Path<String>,
) -> Result<Json<Secrets>, Problem> {
    Ok(names(&node, services::find(&node, &service)?.name()))
}

pub(super) async fn set_secret(
    State(node): Node,
    Path((service, name)): Path<(String, String)>,
    value: Bytes,
) -> Result<Json<Secrets>, Problem> {
    let service = services::find(&node, &service)?;
    let (service, value) = (service.name(), Secret(value.into()));
    check(&node, service, &name, &value)?;
    for name in stored_names(&node, service, name)? {
        let value = seal(&node, &name, value.clone()).await?;
        store(&node, service, name, value).await?;
    }
    Ok(names(&node, service))
}

/// The stored names that get a secret's new value: its own, and one for each mail server or
/// provider to which the host now sends it. A mail server's password gets its own name only if it
/// has that already, so that the guest cannot send it anywhere.
fn stored_names(node: &Shared, service: &str, name: String) -> Result<Vec<String>, Problem> {
    if !node.runtime().is_at_level_5() {
        return Ok(vec![name]);
    }
    let (view, own) = (node.runtime().view(), own_name(&name));
    let secrets = view.map().secrets(service);
    let is_for_guest = own != name || secrets.names().contains(&name);
    let mut in_use = credentials::in_use(view.map(), service);
    in_use.retain(|one| one.name == own);
    if let Some(earlier) = secrets.bound(own).next()
        && in_use.is_empty()
        && !is_for_guest
    {
        // A later deploy or rollback would use the earlier value, and ignore this one.
        let detail =
            format!("{service} has the secret {name} only for servers that it does not use");
        let hint = format!(
            "nothing was changed; give the whole name {earlier:?} to replace that value, or first \
             run `host secret remove {service} {name}`"
        );
        return Err(Problem::conflict(detail).hint(hint));
    }
    let mail = view.map().mail_server(service);
    let is_for_mail = (mail.and_then(|one| one.credential())).is_some_and(|one| one.name == own);
    let unbound = (is_for_guest || !is_for_mail).then_some(name);
    let bound = in_use.iter().map(ToString::to_string);
    Ok(bound.chain(unbound).collect())
}

pub(super) fn own_name(stored: &str) -> &str {
    stored.strip_prefix(READABLE).unwrap_or(stored)
}

pub(super) async fn store_all(
    node: &Shared,
    service: &str,
    values: Vec<(String, SecretValue)>,
) -> Result<(), Problem> {
    for (name, value) in values {
        store(node, service, name, value).await?;
    }
    Ok(())
}

/// Sets one secret. A readable secret replaces an unreadable one of the same name.
async fn store(
    node: &Shared,
    service: &str,
    name: String,
    value: SecretValue,
) -> Result<(), Problem> {
    let (rollouts, present) = (node.rollouts(), names(node, service).0.names);
    let replaced = name.strip_prefix(READABLE).map(str::to_owned);
    let changed = match value {
        SecretValue::Encrypted(value) => {
            rollouts
                .change_app(service, AppEvent::SecretSet(name, value))
                .await
        }
        SecretValue::Plain(value) => {
            rollouts
                .change_web(service, WebEvent::SecretSet(name, Some(value)))
                .await
        }
    };
    changed.map_err(deploys::refused)?;
    if let Some(unreadable) = replaced.filter(|name| present.contains(name)) {
        let removed = rollouts.change_web(service, WebEvent::SecretSet(unreadable, None));
        removed.await.map_err(deploys::refused)?;
    }
    Ok(())
}

/// Checks that a service may be given this secret.
pub(super) fn check(
    node: &Shared,
    service: &str,
    name: &str,
    value: &Secret,
) -> Result<(), Problem> {
    check_form(name, value).map_err(|why| Problem::invalid(why).hint("nothing was changed"))?;
    if Credential::parse(name).is_some() && !node.runtime().is_at_level_5() {
        let problem = Problem::conflict("a secret's destination needs feature level 5");
        return Err(problem.hint("nothing was changed; finish upgrading all nodes"));
    }
    if (names(node, service).0.names).contains(&format!("{READABLE}{name}")) {
        // Whoever sets a value must know that the guest will see it.
        let detail = format!("the guest of {service} can read its secret {name}");
        let hint = "nothing was changed; set it with --readable, or remove it first if the guest \
                    should no longer read it";
        return Err(Problem::conflict(detail).hint(hint));
    }
    Ok(())
}

fn check_form(name: &str, value: &Secret) -> Result<(), String> {
    if let Some(name) = name.strip_prefix(READABLE) {
        Secret::check_readable_name(name)?;
        if str::from_utf8(&value.0).is_err() || value.0.contains(&0) {
            return Err(format!(
                "the readable secret {name} must be UTF-8 text; encode bytes in Base64"
            ));
        }
    }
    value.check(name)
}

pub(super) async fn remove_secret(
    State(node): Node,
    Path((service, name)): Path<(String, String)>,
) -> Result<Json<Secrets>, Problem> {
    let service = services::find(&node, &service)?;
    let view = node.runtime().view();
    let secrets = view.map().secrets(service.name());
    let name = secrets.stored_name(&name).to_owned();
    let unbound = secrets.names().take(&name);
    // Remove the value without a destination first. If a later removal fails, no value is then left
    // that a new destination could inherit.
    let all = unbound.into_iter().chain(secrets.bound(own_name(&name)));
    let all = Vec::from_iter(all.cloned());
    if all.is_empty() {
        let detail = format!("{} has no secret {name:.64?}", service.name());
        return Err(Problem::not_found(detail).hint("`host secret list` shows the names"));
    }
    if let Some(Credential { name: own, .. }) = Credential::parse(&name)
        && secrets.bound(&own).all(|bound| *bound == name)
        && secrets.get(secrets.stored_name(&own)).is_some()
    {
        // Once a secret has no destination, the next one that is deployed inherits its value.
        let detail = format!(
            "{own} also has a value without a destination, which the next mail server or provider \
             would then receive"
        );
        let hint = format!(
            "nothing was changed; remove both with `host secret remove {} {own}`",
            service.name()
        );
        return Err(Problem::conflict(detail).hint(hint));
    }
    let versions = view.map().versions().get(service.name());
    if name.starts_with(READABLE)
        && versions.and_then(Versions::under_way).is_some()
        && view.map().guarding(service.name()) == Guarding::On
    {
        // Code that reads the secret would fail without it, and the rollout's guard could blame the
        // new version for that.
        let service = service.name();
        let detail = format!("removing a readable secret could roll back the deploy of {service}");
        let hint = format!(
            "nothing was changed; set another value, or end the comparison of both versions with \
             `host guest finalize {service}`"
        );
        return Err(Problem::conflict(detail).hint(hint));
    }
    for name in all {
        let removed = node
            .rollouts()
            .change_web(service.name(), WebEvent::SecretSet(name, None));
        removed.await.map_err(deploys::refused)?;
    }
    Ok(names(&node, service.name()))
}

/// Encrypts a value, unless neither this node nor the cluster has a key.
pub(super) async fn seal(node: &Shared, name: &str, value: Secret) -> Result<SecretValue, Problem> {
    let runtime = node.runtime();
    let own = runtime.access.keyring.preferred();
    // A node that has just started may not have announced its key yet.
    let mut views = runtime.router.views();
    let announced = views.wait_for(|view| {
        !view
            .map()
            .secrets_key()
            .awaits(view.map().members(), view.me(), own)
    });
    drop(tokio::time::timeout(ANNOUNCED_WITHIN, announced).await);
    match secrets::encrypt(runtime, name, &value) {
        Ok(Some(encrypted)) => Ok(SecretValue::Encrypted(encrypted)),
        Ok(None) if own.is_none() => Ok(SecretValue::Plain(value)),
        _ => {
            let detail = "the secret cannot be encrypted until the members have the same key";
            let hint = "nothing was changed; upgrade all nodes, and start them with the same \
                        --secrets-key-file";
            Err(Problem::conflict(detail).hint(hint))
        }
    }
}

/// The secrets that have a value.
fn names(node: &Shared, service: &str) -> Json<Secrets> {
    let view = node.runtime().view();
    let names = view.map().secrets(service).names().into_iter();
    let names = names.filter(|name| view.map().secrets(service).get(name).is_some());
    Json(Secrets {
        names: names.cloned().collect(),
    })
}
