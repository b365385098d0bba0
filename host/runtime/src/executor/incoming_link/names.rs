//! Translates a peer's service and command numbers into the local ones.

use vnode::request::Request;

use crate::peer::frame::ServiceNames;
use crate::registry::ServiceRegistry;

/// The service and command names that the peer of a link has announced.
pub(super) struct PeerNames {
    /// The storage name and command names of each of the peer's services, indexed by the peer's
    /// service number.
    announced: Vec<ServiceNames>,
    /// For each service that the peer announced, its local index and command numbers. Filled in on
    /// first use.
    known: Vec<Option<Known>>,
}

/// The local index of a peer's service, and the local numbers of its commands.
struct Known {
    service: u16,
    commands: Vec<Option<u16>>,
}

impl PeerNames {
    pub(super) fn new(announced: Vec<ServiceNames>) -> PeerNames {
        let known = announced.iter().map(|_| None).collect();
        PeerNames { announced, known }
    }

    pub(super) fn into_announced(self) -> Vec<ServiceNames> {
        self.announced
    }

    /// The storage name of a request's service.
    pub(super) fn service_of(&self, request: &Request) -> &str {
        let service = self.announced.get(usize::from(request.service));
        service.map_or("that service", |(name, _)| name)
    }

    /// Translates a request's service and command numbers into the local ones. Returns `None` if
    /// this node lacks the service or the command.
    pub(super) fn translate(
        &mut self,
        registry: &ServiceRegistry,
        request: &Request,
    ) -> Option<(u16, u16)> {
        let known = self.known.get_mut(usize::from(request.service))?;
        if let Some(target) = known.as_ref().and_then(|known| known.target(request)) {
            return Some(target);
        }
        // Resolve the service and command names again. The service, or a guest version with this
        // command, may have been installed since the last lookup.
        let (name, commands) = self.announced.get(usize::from(request.service))?;
        let service = registry.stored_as(name)?;
        let found = Known {
            service: service.index,
            commands: commands
                .iter()
                .map(|name| service.command_number(name))
                .collect(),
        };
        known.insert(found).target(request)
    }
}

impl Known {
    fn target(&self, request: &Request) -> Option<(u16, u16)> {
        match request.work.is_named() {
            true => Some((
                self.service,
                (*self.commands.get(usize::from(request.command))?)?,
            )),
            false => Some((self.service, 0)),
        }
    }
}
