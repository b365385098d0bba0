//! Backs up and restores the web settings, quotas, history retention, secrets and sessions of
//! services, and says what a restore could not bring back.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Query, State};
use vnode_api::backup::RestoreQuery;
use vnode_api::backup_settings::{BackupSettings, SwitchRequest, Switched};
use vnode_ring::ClusterMap;
use vnode_ring::map::app_settings::AppSettings;
use vnode_ring::map::sessions::Sessions;
use vnode_ring::map::web::{Secret, TOKEN_KEY};
use vnode_rollout::deploy::DeployError;
use vnode_runtime::secrets;
use vnode_wasm::Guest;
use vnode_web::{Mount, check_issuer, parse_origin, shared_request};

use super::invalid;
use super::restore::{DEFINITIONS_BYTES_MAX, loading, switch_of};
use crate::http::body::JsonBody;
use crate::http::deploys::refused;
use crate::http::problem::Problem;
use crate::http::{Node, sessions};
use crate::shared::Shared;

/// Get the settings that a backup stores for each service
///
/// A secret's value is included only if it is encrypted.
#[utoipa::path(
    get,
    path = "/v1/backups/settings",
    tag = "backups",
    responses(
        (status = 200, description = "The settings", body = BackupSettings),
        (status = 409, description = "At least one member has not been upgraded"),
    ),
)]
pub(in crate::http) async fn backup_settings(
    State(node): Node,
) -> Result<Json<BackupSettings>, Problem> {
    if !node.rollouts().has_apps() {
        return Err(refused(DeployError::OldMembers));
    }
    let (view, mut settings) = (node.runtime().view(), BackupSettings::default());
    let map = view.map();
    settings.cluster = map.cluster().to_string();
    settings.begun_ms = node.runtime().clock.now_ms();
    for (name, _) in map.services().hosted() {
        settings
            .services
            .insert(name.into(), map.app_settings(name));
    }
    Ok(Json(settings))
}

/// Finish a restore, with the settings of its backup
///
/// The restored services atomically replace the services with the same names.
#[utoipa::path(
    post,
    path = "/v1/backups/restore/switch",
    tag = "backups",
    params(RestoreQuery),
    request_body = SwitchRequest,
    responses(
        (status = 200, description = "The restore is finished, or could be", body = Switched),
        (status = 409, description = "The restore is not in progress, or a member has not been upgraded"),
        (status = 422, description = "A setting is invalid"),
    ),
)]
pub(in crate::http) async fn switch_restore(
    State(node): Node,
    Query(query): Query<RestoreQuery>,
    JsonBody(request): JsonBody<SwitchRequest, DEFINITIONS_BYTES_MAX>,
) -> Result<Json<Switched>, Problem> {
    let mut switched = Switched::default();
    switched.warnings = switch(&node, &query, &request).await?;
    Ok(Json(switched))
}

/// Finishes a restore, and returns its warnings.
pub(super) async fn switch(
    node: &Shared,
    query: &RestoreQuery,
    request: &SwitchRequest,
) -> Result<Vec<String>, Problem> {
    let (view, mut all) = (node.runtime().view(), BTreeMap::new());
    let mut plan = Plan {
        node,
        map: view.map(),
        request,
        warnings: Vec::new(),
    };
    for name in request.restore.services.iter().map(|one| &one.name) {
        let mut settings = match request.settings.services.get(name) {
            Some(settings) => plan.backed_up(name, settings.clone())?,
            None => plan.present(name),
        };
        let rewind = sessions::rewind_to(node, request.settings.begun_ms);
        settings.app.sessions.rewind(rewind);
        all.insert(name.clone(), settings);
    }
    let switch = switch_of(&request.restore, query);
    let switched = node
        .rollouts()
        .switch_with_settings(switch, all, request.dry_run);
    switched.await.map_err(refused)?;
    let (view, mut warnings) = (node.runtime().view(), plan.warnings);
    for name in request.restore.services.iter().map(|one| &one.name) {
        let advise =
            |why| format!("{why}; requests that need it wait for `host secret set {name}`");
        warnings.extend(
            secrets::missing(node.runtime(), view.map(), name)
                .into_iter()
                .map(advise),
        );
    }
    Ok(warnings)
}

/// Works out the settings of the restored services.
struct Plan<'a> {
    node: &'a Shared,
    map: &'a ClusterMap,
    request: &'a SwitchRequest,
    warnings: Vec<String>,
}

impl Plan<'_> {
    /// Whether a service is restored over itself, in the cluster that was backed up.
    fn is_in_place(&self, name: &str) -> bool {
        self.request.settings.cluster == self.map.cluster().to_string()
            && self
                .map
                .services()
                .get(name)
                .is_some_and(|one| one.is_hosted())
    }

    fn backed_up(&mut self, name: &str, mut settings: AppSettings) -> Result<AppSettings, Problem> {
        check(&settings).map_err(|why| invalid(format!("the settings of {name:.64?}: {why}")))?;
        // A token key that an operator has removed must not come back, and one that cannot be read
        // must not keep users from signing in.
        let key = settings.app.secrets.remove(TOKEN_KEY);
        if let Some(key) = key.filter(|_| !self.is_in_place(name)) {
            match key.filter(|key| secrets::decrypt(self.node.runtime(), TOKEN_KEY, key).is_ok()) {
                Some(key) => drop(settings.app.secrets.insert(TOKEN_KEY.into(), Some(key))),
                None => self.warnings.push(format!(
                    "the secret {TOKEN_KEY} of {name} is not restored, so its users must sign in \
                     again; restoring it needs the same --secrets-key-file in both clusters"
                )),
            }
        }
        Ok(settings)
    }

    /// The settings for a service whose backup has none.
    fn present(&mut self, name: &str) -> AppSettings {
        let mut settings = self.map.app_settings(name);
        (settings.history, settings.app.sessions) = (None, Sessions::default());
        let site = self.site(name).filter(|_| !self.is_in_place(name));
        let Some(site) = site.filter(|_| settings.web.mount.is_empty()) else {
            return settings;
        };
        // Sites that clash cannot have shared a mount, and either may be a private one.
        let others = self
            .request
            .restore
            .services
            .iter()
            .filter(|one| one.name != name);
        let mut others = others.filter_map(|one| self.site(&one.name));
        let mut place = "/";
        if others.any(|other| shared_request(site.manifest(), other.manifest()).is_some()) {
            settings.web.mount = format!("{}.invalid/", name.to_ascii_lowercase());
            place = &settings.web.mount;
        }
        self.warnings.push(format!(
            "the backup is too old to have the web settings, secrets, quota and history retention \
             of {name}, which is now mounted at {place}; see `host service set {name} --help`"
        ));
        settings
    }

    /// The guest of a service that is being restored, if it has something for the web listener.
    fn site(&self, name: &str) -> Option<Arc<Guest>> {
        let service = loading(self.node, name, self.request.restore.id).ok()?;
        let guest = Arc::clone(&service.base_version().guest);
        (guest.manifest().faces_web() && service.settings().origin().is_none()).then_some(guest)
    }
}

/// Checks the texts that the cluster map takes on trust.
fn check(AppSettings { web, app, .. }: &AppSettings) -> Result<(), String> {
    Mount::parse(&web.mount)?;
    web.cors
        .iter()
        .try_for_each(|origin| parse_origin(origin).map(drop))?;
    web.issuers.keys().try_for_each(|url| check_issuer(url))?;
    app.secrets
        .keys()
        .try_for_each(|name| Secret::check_name(name))
}
