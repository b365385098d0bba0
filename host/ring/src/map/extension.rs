//! Events and state that feature levels 3 and 4 add to the cluster map.
//!
//! [`MapEvent`] is part of a released API and cannot gain variants. An [`Extension`] is therefore
//! encoded into the service name of an existing event, using a name that no real service can have.
//! Propose extensions only at their feature level, because older hosts would not apply them.

use std::collections::BTreeMap;
use std::fmt::Write;

use serde::{Deserialize, Serialize};

use super::app_settings::AppSettings;
use super::apps::{AppEvent, Apps};
use super::effects::PausedEffects;
use super::erasures::{Erasure, Intent};
use super::former_grants::FormerGrants;
use super::history::{RetentionChange, Retentions};
use super::late_rollbacks::Acknowledged;
use super::leases::{LeaseEvent, Leases, Switch};
use super::quotas::{Quota, Quotas};
use super::secrets_key::{KeyId, SecretsKey};
use super::web::{Sites, WebEvent};
use super::{ClusterMap, MapError, MapEvent};
use crate::NodeName;
use crate::access::Grant;
use crate::service::{ServiceError, ServiceEvent};
use crate::strong::MemberId;

/// Marks a service name as an encoded [`Extension`]. The extension's bytes follow in hexadecimal.
const MARKER: char = '\0';
const ENCODING: bincode::config::Configuration = bincode::config::standard();

/// A change to the map. New variants go at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Extension {
    /// A member has been down for so long that substitute nodes copy its data.
    MemberDead(MemberId),
    /// A dead member has returned, or was removed.
    MemberAlive(MemberId),
    /// A step of a restore or an import.
    Lease(LeaseEvent),
    /// An operator pauses the effects of a service, or resumes them.
    EffectsPaused(String, bool),
    /// An admin changes the quota of a service. `None` keeps a limit, and 0 removes it.
    QuotaChanged(String, Quota),
    /// A service's web settings or secrets change.
    Web(String, WebEvent),
    /// An operator acknowledges that the rollout of a service with this id was rolled back.
    RollbackAcknowledged(String, u64),
    /// An operator turns the history of a service on or off, or changes how much it keeps.
    RetentionChanged(String, RetentionChange),
    /// A service's encrypted secrets, sessions or suspended endpoints change. This and the later
    /// variants need feature level 4.
    App(String, AppEvent),
    /// A member tells which key it would encrypt secrets with.
    KeyAnnounced(NodeName, Option<KeyId>),
    /// A restore has loaded all its rows, and its services get these settings.
    Restored(Switch, BTreeMap<String, AppSettings>),
    /// An erasure has finished at this time.
    Erased(Intent, u64),
    /// The workflows that a user has started before this time keep these rights. `None` ends the
    /// period in which a removed user's name was free.
    GrantKept(String, Option<Grant>, u64),
    /// An entity is about to be erased.
    Erasing(Intent),
}

/// The part of the cluster map that only [`Extension`]s change. Older releases can decode the map
/// as long as this part has its default value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Extended {
    /// See [`ClusterMap::dead`].
    pub(super) dead: Vec<MemberId>,
    /// See [`ClusterMap::leases`].
    pub(super) leases: Leases,
    /// See [`ClusterMap::has_paused_effects`].
    pub(super) paused_effects: PausedEffects,
    /// See [`ClusterMap::quota`].
    pub(super) quotas: Quotas,
    /// See [`ClusterMap::web_settings`] and [`ClusterMap::secret`].
    pub(super) sites: Sites,
    /// See [`ClusterMap::late_rollback`].
    pub(super) acknowledged: Acknowledged,
    /// See [`ClusterMap::retention`].
    pub(super) retentions: Retentions,
    /// Encoded separately, so that the encoding of level 3 stays as it is.
    #[serde(skip)]
    pub(super) level4: Level4,
}

/// The state that feature level 4 adds. State about a service also belongs in [`AppSettings`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Level4 {
    /// See [`ClusterMap::app`].
    pub(super) apps: Apps,
    /// See [`ClusterMap::secrets_key`].
    pub(super) secrets_key: SecretsKey,
    /// See [`ClusterMap::erasures`].
    pub(super) erasures: BTreeMap<String, Erasure>,
    /// See [`ClusterMap::unfinished_erasures`].
    pub(super) unfinished_erasures: Vec<Intent>,
    /// See [`ClusterMap::former_grants`].
    pub(super) former_grants: FormerGrants,
}

impl ClusterMap {
    pub(super) fn apply_extension(&mut self, event: Extension) -> Result<(), MapError> {
        match event {
            Extension::MemberDead(member) => self.mark_dead(member),
            Extension::MemberAlive(member) => self.mark_alive(member),
            Extension::Lease(event) => self.apply_lease_event(&event)?,
            Extension::EffectsPaused(service, paused) => self.pause_effects(&service, paused)?,
            Extension::QuotaChanged(service, change) => self.change_quota(&service, change)?,
            Extension::Web(service, event) => self.apply_web_event(&service, event)?,
            Extension::RollbackAcknowledged(service, id) => {
                self.extended.acknowledged.0.insert(service, id);
            }
            Extension::RetentionChanged(service, change) => {
                self.change_retention(&service, change)?;
            }
            Extension::App(service, event) => self.apply_app_event(&service, event)?,
            Extension::KeyAnnounced(node, key) => self.announce_key(node, key),
            Extension::Restored(switch, settings) => self.switch_with_settings(switch, settings)?,
            Extension::Erasing(intent) => self.begin_erasure(intent)?,
            Extension::Erased(intent, at_ms) => self.finish_erasure(intent, at_ms),
            Extension::GrantKept(user, grant, until_ms) => self.keep_grant(user, grant, until_ms),
        }
        Ok(())
    }
}

/// Creates the error for a rejected [`Extension`]. `reason` is shown to operators.
pub fn refused(reason: impl Into<String>) -> MapError {
    ServiceError::Setting(reason.into()).into()
}

impl From<Extension> for MapEvent {
    fn from(event: Extension) -> MapEvent {
        let bytes = bincode::serde::encode_to_vec(&event, ENCODING).unwrap_or_default();
        let name = bytes.iter().fold(String::from(MARKER), |mut name, byte| {
            _ = write!(name, "{byte:02x}");
            name
        });
        MapEvent::Service(Box::new(ServiceEvent::UsesTasks(name)))
    }
}

impl Extension {
    /// Decodes the feature level 3 event (`Extension`) that is encoded in the service name of
    /// `event`, if there is one.
    pub(super) fn carried_by(event: &ServiceEvent) -> Option<Extension> {
        let ServiceEvent::UsesTasks(name) = event else {
            return None;
        };
        let digits = name.strip_prefix(MARKER)?;
        let byte = |at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok();
        let bytes: Option<Vec<u8>> = (0..digits.len()).step_by(2).map(byte).collect();
        let limited = ENCODING.with_limit::<{ 64 << 20 }>();
        let (event, _) = bincode::serde::decode_from_slice(&bytes?, limited).ok()?;
        Some(event)
    }
}
