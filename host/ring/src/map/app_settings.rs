//! Gathers what the map holds about a service beside its entry, and puts it back in a restore.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::apps::App;
use super::history::RetentionChange;
use super::leases::{LeaseEvent, Switch};
use super::quotas::Quota;
use super::web::{WebChange, WebEvent, WebSettings};
use super::{ClusterMap, MapError};

/// The settings of a service that its entry lacks. This type is part of the backup format, and
/// never holds a secret in the clear.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AppSettings {
    /// How it appears on the web listener.
    pub web: WebSettings,
    /// Its quota.
    pub quota: Quota,
    /// How much history it keeps, if any.
    pub history: Option<RetentionChange>,
    /// Its secrets, sessions and suspended endpoints.
    pub app: App,
}

impl ClusterMap {
    /// The settings that a backup stores for a service.
    #[doc(hidden)]
    #[must_use]
    pub fn app_settings(&self, service: &str) -> AppSettings {
        let mut app = self.app(service).cloned().unwrap_or_default();
        for name in self.secret_names(service) {
            app.secrets.entry(name.clone()).or_default();
        }
        let history = self.retention(service).filter(|one| one.keep_ms > 0);
        AppSettings {
            web: self.web_settings(service).cloned().unwrap_or_default(),
            quota: self.quota(service),
            history: history.map(|one| RetentionChange {
                keep_ms: Some(one.keep_ms),
                bytes_max: Some(one.bytes_max),
            }),
            app,
        }
    }

    /// Finishes a restore, so that its services never serve without their settings.
    pub(super) fn switch_with_settings(
        &mut self,
        switch: Switch,
        mut settings: BTreeMap<String, AppSettings>,
    ) -> Result<(), MapError> {
        // A repeated event finds no lease, and must not undo later changes.
        let lease = self.leases().get(&switch.id);
        settings.retain(|name, _| lease.is_some_and(|lease| lease.services.contains(name)));
        self.apply_lease_event(&LeaseEvent::Switch(switch))?;
        let mut settings = settings.into_iter();
        settings.try_for_each(|(service, settings)| self.restore_settings(&service, settings))
    }

    /// A mount, a limit or a history that the backup lacks stays, because it protects the service.
    /// So does every secret that is set, because the backup's may have leaked or expired.
    fn restore_settings(&mut self, service: &str, settings: AppSettings) -> Result<(), MapError> {
        let AppSettings {
            web,
            quota,
            history,
            mut app,
        } = settings;
        let web = WebChange {
            mount: Some(web.mount).filter(|mount| !mount.is_empty()),
            cors: Some(web.cors),
            issuers: Some(web.issuers),
            callable: Some(web.callable),
        };
        self.apply_web_event(service, WebEvent::Changed(web))?;
        self.change_quota(service, quota)?;
        if let Some(history) = history {
            self.change_retention(service, history)?;
        }
        app.secrets
            .retain(|name, _| self.secret(service, name).is_none());
        self.change_app(service, |current| {
            current.secrets.retain(|_, value| value.is_some());
            app.secrets.append(&mut current.secrets);
            *current = app;
        });
        Ok(())
    }
}
