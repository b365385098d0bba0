//! The schedules of a service. They exist only among its project's declared settings, so deploys,
//! rollbacks and backups need no other record of them.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::Setting;
use crate::map::ClusterMap;

/// Starts a command, a procedure or a workflow at the times of a cron expression.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Schedule {
    /// Identifies it within its service.
    pub name: String,
    /// The cron expression.
    pub cron: String,
    /// The time zone of that.
    pub zone: String,
    /// What it starts, in upper case.
    pub command: String,
    /// The arguments, without a workflow's id.
    pub args: Vec<String>,
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, cron, zone, command) = (&self.name, &self.cron, &self.zone, &self.command);
        write!(f, "schedules.{name} {cron:?} {zone}: {command}")?;
        self.args.iter().try_for_each(|arg| write!(f, " {arg:?}"))
    }
}

impl ClusterMap {
    /// The schedules of a service, by name.
    #[doc(hidden)]
    pub fn schedules<'a>(&'a self, service: &str) -> impl Iterator<Item = &'a Schedule> + use<'a> {
        let declared = self.app(service).map(|app| &app.project.declared);
        declared.into_iter().flatten().filter_map(|one| match one {
            Setting::Schedule(schedule) => Some(&**schedule),
            _ => None,
        })
    }
}
