//! Refuses revoked tokens, and wakes the watches and streams that were opened with them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use tokio::sync::Notify;
use vnode::service::Service;
use vnode_protocol::app::end_user::EndUser;
use vnode_ring::ClusterMap;
use vnode_ring::map::revocations::{Authority, Revocations, UserHash};

use crate::Web;
use crate::refusal::Refusal;

/// A verified token.
pub(crate) struct Session {
    pub(crate) service: Arc<Service>,
    /// Its user, encoded as a caller.
    pub(crate) caller: Arc<str>,
    /// See [`Authority::since_ms`].
    pub(crate) since_ms: u64,
}

impl Session {
    fn authority(&self) -> Authority {
        let id = EndUser::decode(&self.caller).map(|user| user.id(self.service.name()));
        Authority {
            user: UserHash::of(&id.unwrap_or_default()),
            since_ms: self.since_ms,
        }
    }

    /// Fails if the token is revoked.
    pub(crate) fn check(&self, web: &Web) -> Result<(), Refusal> {
        let view = web.runtime.view();
        let all = view.map().app(self.service.name());
        let all = all.map(|app| &app.revocations);
        let later = all.filter(|all| all.latest_ms() >= self.since_ms.max(1));
        match later.is_some_and(|all| all.covers(self.authority())) {
            true => Err(Refusal::unauthorized(
                "the token has been revoked; sign in again",
            )),
            false => Ok(()),
        }
    }

    /// Has `wake` notified when the token is revoked. The caller must check it once afterwards.
    pub(crate) fn follow(self, web: &Arc<Web>, wake: &Arc<Notify>) -> Followed {
        let number = web.sessions.next.fetch_add(1, Relaxed);
        let member = (self.authority(), Arc::clone(wake));
        let mut groups = web.sessions.groups.lock();
        let group = groups.entry(self.service.name().to_owned()).or_default();
        group.members.insert(number, member);
        Followed {
            web: Arc::clone(web),
            session: self,
            number,
        }
    }

    /// Completes when the token is revoked.
    pub(crate) async fn revoked(self, web: Arc<Web>) {
        let wake = Arc::default();
        let followed = self.follow(&web, &wake);
        while followed.check().is_ok() {
            wake.notified().await;
        }
    }
}

/// The token of a watch or a stream.
pub(crate) struct Followed {
    web: Arc<Web>,
    session: Session,
    number: u64,
}

impl Followed {
    /// Fails if the token is revoked.
    pub(crate) fn check(&self) -> Result<(), Refusal> {
        self.session.check(&self.web)
    }
}

impl Drop for Followed {
    fn drop(&mut self) {
        let (mut groups, name) = (self.web.sessions.groups.lock(), self.session.service.name());
        if let Some(group) = groups.get_mut(name) {
            group.members.remove(&self.number);
            if group.members.is_empty() {
                groups.remove(name);
            }
        }
    }
}

/// The followed tokens of this node, by service.
#[derive(Default)]
pub(crate) struct Sessions {
    groups: Mutex<BTreeMap<String, Group>>,
    next: AtomicU64,
}

#[derive(Default)]
struct Group {
    /// The revocations with which the members were last compared.
    compared: Arc<Revocations>,
    members: BTreeMap<u64, (Authority, Arc<Notify>)>,
}

impl Sessions {
    /// Wakes only those whose tokens are revoked, so that one user cannot keep all sockets busy.
    pub(crate) fn wake_revoked(&self, map: &ClusterMap) {
        for (service, group) in self.groups.lock().iter_mut() {
            let all = map.app(service).map(|app| &app.revocations);
            let Some(all) = all.filter(|all| !Arc::ptr_eq(all, &group.compared)) else {
                continue;
            };
            for (authority, wake) in group.members.values() {
                if all.covers(*authority) {
                    wake.notify_one();
                }
            }
            group.compared = Arc::clone(all);
        }
    }
}
