//! Looks up what the map holds about a service, and applies the events that change several parts
//! of that.

use std::collections::BTreeSet;

use super::history::Retention;
use super::quotas::Quota;
use super::web::{Secrets, TOKEN_KEY, WebEvent, WebSettings};
use super::{ClusterMap, MapError, project, resize};
use crate::member::{Member, MemberStatus};
use crate::rollout::{self, ClusterState, Rollout, RolloutEvent, Versions};
use crate::service::{
    Deployment, Entry, Guarding, Mode, ServiceError, ServiceEvent, Services, Settings,
};

impl ClusterMap {
    /// The services of the cluster. Empty while any member runs release 0.1.0; each node then runs
    /// the services that it was started with.
    #[must_use]
    pub fn services(&self) -> &Services {
        &self.services
    }

    /// Whether a member runs a service, or will once it has fetched the guest.
    #[must_use]
    pub fn runs(&self, member: &Member, service: &str) -> bool {
        let entry = self.services.get(service);
        entry.map_or_else(
            || member.card.guests.contains_key(service),
            Entry::is_hosted,
        )
    }

    /// Whether the service's current or last rollout runs each command in both guest versions (the
    /// *guard*).
    #[must_use]
    pub fn guarding(&self, service: &str) -> Guarding {
        let rollout = self.versions.get(service).and_then(Versions::rollout);
        let found = self.services.get(service).zip(rollout);
        found.map_or(Guarding::Off, |(entry, rollout)| entry.guarding(rollout.id))
    }

    /// A service's last rollout and the reason for its rollback, if the host rolled it back after
    /// it was done and no operator has acknowledged that.
    #[doc(hidden)]
    #[must_use]
    pub fn late_rollback(&self, service: &str) -> Option<(&Rollout, &str)> {
        let rollout = self.versions.get(service)?.rollout()?;
        Some((rollout, self.level3.acknowledged.pending(service, rollout)?))
    }

    /// Whether the effects of a service are paused.
    #[doc(hidden)]
    #[must_use]
    pub fn has_paused_effects(&self, service: &str) -> bool {
        self.level3.paused_effects.contains(&self.services, service)
    }

    /// The quota of a service.
    #[doc(hidden)]
    #[must_use]
    pub fn quota(&self, service: &str) -> Quota {
        self.level3.quotas.of(service)
    }

    /// The retention of a strong service that has, or once had, a history.
    #[doc(hidden)]
    #[must_use]
    pub fn retention(&self, service: &str) -> Option<Retention> {
        self.level3.retentions.of(&self.services, service)
    }

    /// The web settings of a service, if they have ever been changed.
    #[doc(hidden)]
    #[must_use]
    pub fn web_settings(&self, service: &str) -> Option<&WebSettings> {
        self.level3.sites.settings(service)
    }

    /// The secrets of a service.
    #[doc(hidden)]
    #[must_use]
    pub fn secrets(&self, service: &str) -> Secrets<'_> {
        self.level3.sites.secrets(service, self.app(service))
    }

    /// Whether any secret or private key is not encrypted.
    #[doc(hidden)]
    #[must_use]
    pub fn has_plain_secrets(&self) -> bool {
        self.level3.sites.has_secrets() || self.acme().keys().any(|key| key.is_plain())
    }

    pub(super) fn apply_web_event(
        &mut self,
        service: &str,
        event: WebEvent,
    ) -> Result<(), MapError> {
        match &event {
            WebEvent::Changed(_) => {}
            WebEvent::SecretSet(name, _) => {
                self.services.require_hosted(service)?;
                self.change_app(service, |app| drop(app.secrets.remove(name)));
            }
            WebEvent::TokenKeyOffered(_) => {
                self.services.require_hosted(service)?;
                if self.secrets(service).get(TOKEN_KEY).is_some() {
                    return Ok(());
                }
            }
        }
        self.level3.sites.apply(service, event)
    }

    pub(super) fn apply_service_event(&mut self, event: &ServiceEvent) -> Result<(), MapError> {
        if let Some(service) = operated_on(event) {
            self.check_unleased(service)?;
        }
        match event {
            ServiceEvent::Deployed(deployment) => {
                self.check_addition(&deployment.name)?;
                self.services.deploy(deployment, &mut self.versions)?;
            }
            ServiceEvent::RestoreBegun(restoration) => {
                self.check_addition(&restoration.deployment.name)?;
                self.services
                    .begin_restore(restoration, &mut self.versions)?;
            }
            ServiceEvent::RestoreFinished(id, services) => {
                self.services.finish_restore(*id, services)?;
            }
            ServiceEvent::Adopted(services) => {
                resize::check_none(self)?;
                for service in services {
                    let mut service = service.clone();
                    let Deployment { name, settings, .. } = &mut service.deployment;
                    // If several members already run the service, they may have written rows in
                    // causal mode, which must be converted first.
                    let running = self.members.values().filter(|one| self.runs(one, name));
                    if settings.mode != Mode::Causal {
                        settings.mode = if running.count() > 1 {
                            Mode::Converting
                        } else {
                            Mode::Strong
                        };
                    }
                    self.services.adopt(&service, &mut self.versions)?;
                }
            }
            ServiceEvent::Changed(name, change) => {
                if change.n.is_some() || change.mode.is_some() {
                    resize::check_none(self)?;
                }
                let epoch = self.epoch() + 1;
                let entry = self.services.hosted_mut(name)?;
                entry.changed_at = epoch;
                let changed = entry.settings.changed(change);
                let changed = changed.and_then(|changed| changed.succeeding(&entry.settings));
                entry.settings = changed.map_err(ServiceError::Setting)?;
                entry.pinned = true;
                entry.founding_replicas = entry.founding_replicas.min(entry.settings.replicas());
            }
            ServiceEvent::FlagsChanged(name, settings) => {
                resize::check_none(self)?;
                let entry = self.services.hosted_mut(name)?;
                if !entry.pinned {
                    let Settings {
                        mode, n, placement, ..
                    } = entry.settings;
                    entry.settings = Settings {
                        mode,
                        placement,
                        ..settings.clone()
                    };
                    // Never lower a strong service's `n` because of command-line flags. A typo on
                    // one node would otherwise delete replicas.
                    if mode != Mode::Causal {
                        entry.settings.n = n.max(settings.n);
                    }
                }
            }
            ServiceEvent::Removed(name) => {
                self.check_no_rollout(name)?;
                self.services.remove(name)?;
            }
            ServiceEvent::Purged(name) => {
                resize::check_none(self)?;
                self.services.purge(name, self.member_numbers())?;
                self.versions.remove(name);
                self.level3.sites.purge(name);
                self.level4.apps.purge(name);
                self.level3.retentions.purge(name);
            }
            ServiceEvent::RolloutBegun {
                service,
                begun,
                commands,
                guarded,
            } => {
                self.apply_rollout_event(service, begun)?;
                let guard = if *guarded {
                    Guarding::On
                } else {
                    Guarding::Off
                };
                let rollout = (self.epoch() + 1, guard);
                self.services.begin_upgrade(service, rollout, commands)?;
            }
            ServiceEvent::GuardLifted(name, rollout) => {
                self.services.lift_guard(name, *rollout)?;
                project::follow_rollout(self, name);
            }
            ServiceEvent::UsesTasks(name) => self.services.hosted_mut(name)?.has_tasks = true,
            ServiceEvent::Converted(name, epoch, holders) => {
                resize::check_none(self)?;
                let is_current = self.transfers.is_empty() && *holders == self.owner_ids();
                let Entry {
                    settings,
                    changed_at,
                    ..
                } = self.services.hosted_mut(name)?;
                if is_current && *changed_at <= *epoch && settings.mode == Mode::Converting {
                    settings.mode = Mode::Strong;
                    let n = settings.replicas();
                    self.add_converted(name, n);
                }
            }
        }
        Ok(())
    }

    pub(super) fn member_numbers(&self) -> BTreeSet<u64> {
        let members = self.members.values();
        members.map(|member| member.card.number).collect()
    }

    pub(super) fn check_addition(&self, name: &str) -> Result<(), MapError> {
        resize::check_none(self)?;
        // Also reject the name of a service that a member already runs, even if it is not in the
        // cluster map. That service is about to be added to the map, and may already have rows.
        let mut members = self.members.values();
        if self.services.get(name).is_none() && members.any(|one| self.runs(one, name)) {
            return Err(ServiceError::Exists(name.to_owned()).into());
        }
        Ok(())
    }

    pub(super) fn apply_rollout_event(
        &mut self,
        service: &str,
        event: &RolloutEvent,
    ) -> Result<(), MapError> {
        if matches!(event, RolloutEvent::Begun { .. }) {
            resize::check_none(self)?;
            self.check_unleased(service)?;
        }
        let before = self.versions.get(service).cloned();
        let after =
            rollout::apply_event(service, before.clone(), event, &self.cluster_state(service))?;
        if let Some(before) = before {
            self.services.follow_rollout(service, &before, &after);
        }
        self.versions.insert(service.to_owned(), after);
        project::follow_rollout(self, service);
        Ok(())
    }

    /// The cluster state that a service's rollout depends on.
    fn cluster_state(&self, service: &str) -> ClusterState<'_> {
        let waited_for = self.members.iter().filter(|(_, member)| {
            matches!(member.status, MemberStatus::Valid | MemberStatus::Leaving)
                && self.runs(member, service)
        });
        let serving = waited_for.map(|(node, member)| {
            let guest = member.card.guests.get(service);
            (node, guest.map_or("", |guest| guest.digest.as_str()))
        });
        ClusterState {
            epoch: self.epoch() + 1,
            ring: &self.ring,
            serving: serving.collect(),
            transfers: self.transfers.len(),
        }
    }
}

/// The name of the service that this event changes, if the event is an operator's action.
fn operated_on(event: &ServiceEvent) -> Option<&str> {
    match event {
        ServiceEvent::Deployed(deployment) => Some(&deployment.name),
        ServiceEvent::RestoreBegun(restoration) => Some(&restoration.deployment.name),
        ServiceEvent::Changed(name, _)
        | ServiceEvent::Removed(name)
        | ServiceEvent::Purged(name)
        | ServiceEvent::RolloutBegun { service: name, .. } => Some(name),
        ServiceEvent::Adopted(_)
        | ServiceEvent::FlagsChanged(..)
        | ServiceEvent::GuardLifted(..)
        | ServiceEvent::Converted(..)
        | ServiceEvent::UsesTasks(_)
        | ServiceEvent::RestoreFinished(..) => None,
    }
}
