//! Describes the damage in a store's files. `engine/repair.rs` finds and removes it.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use tokio::sync::watch;

use crate::StoreError;
use crate::catalog::Catalog;
use crate::tables::Defects;

/// Partitions, each as the storage name of its service and its id.
pub type Partitions = BTreeSet<(String, u16)>;

/// Is told the size of each block that a scrub has read. It may sleep, or cancel the scrub.
pub type Pace<'p> = dyn FnMut(u64) -> ControlFlow<()> + 'p;

/// The damage that was found in a store.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Damage {
    /// Which file is damaged, and how.
    pub cause: String,
    /// The partitions that have lost rows; `None` if no row of the store can be trusted.
    pub partitions: Option<Partitions>,
    pub(crate) defects: Defects,
}

impl Damage {
    /// Damage that concerns every row.
    pub fn total(cause: String) -> Damage {
        Damage {
            cause,
            partitions: None,
            defects: Defects::new(),
        }
    }

    /// The damage that keeps a store from opening. Any other error is passed on.
    pub(crate) fn of_error(error: StoreError) -> Result<Damage, StoreError> {
        let cause = match &error {
            StoreError::Corrupt { path, what } => format!("{} is damaged: {what}", path.display()),
            StoreError::Io { path, source, .. } if error.is_damage() => {
                format!("{} is unreadable: {source}", path.display())
            }
            _ => return Err(error),
        };
        Ok(Damage::total(cause))
    }

    /// The damage of unreadable blocks, if there are any.
    pub(crate) fn of_defects(defects: Defects, catalog: &Catalog) -> Option<Damage> {
        let first = defects.values().next()?.path.display();
        let cause = match defects.len() {
            1 => format!("{first} is damaged"),
            count => format!("{count} tables are damaged, among them {first}"),
        };
        let places = catalog.places();
        let partitions = places
            .filter(|place| defects.values().any(|defect| defect.affects(*place)))
            .filter_map(|place| Some((catalog.name(place)?.to_owned(), place.partition)));
        Some(Damage {
            cause,
            partitions: Some(partitions.collect()),
            defects,
        })
    }

    /// Whether a partition may have lost rows.
    pub fn affects(&self, service: &str, partition: u16) -> bool {
        let lost = self.partitions.as_ref();
        lost.is_none_or(|lost| lost.contains(&(service.to_owned(), partition)))
    }
}

/// Signals that a read or a merge has met what looks like damage. A scrub gives certainty.
#[derive(Clone, Debug, Default)]
pub struct Alarm(watch::Sender<bool>);

impl Alarm {
    pub(crate) fn raise(&self) {
        self.0.send_replace(true);
    }

    #[cold]
    pub(crate) fn note(&self, error: &StoreError) {
        if error.is_damage() {
            self.raise();
        }
    }

    /// Whether the alarm was raised since it was last reset.
    pub fn is_raised(&self) -> bool {
        *self.0.borrow()
    }

    /// Resets the alarm, and returns whether it was raised.
    pub fn reset(&self) -> bool {
        self.0.send_replace(false)
    }

    /// Waits until the alarm is raised.
    pub async fn raised(&self) {
        // This cannot fail, because `self` owns the sender.
        drop(self.0.subscribe().wait_for(|is_raised| *is_raised).await);
    }
}
