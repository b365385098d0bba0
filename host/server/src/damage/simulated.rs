//! Damage on a simulated disk. The simulator takes the place of the scrub and of the work on files.

use std::sync::Arc;

use tokio::sync::Notify;
use tokio::time::sleep;
use vnode_cluster::Cluster;
use vnode_ring::View;
use vnode_runtime::Runtime;
use vnode_store::damage::{Damage, Partitions};
use vnode_store::{Engine, StoreError};

use super::Findings;
use super::copies::{ASK_EVERY, survey};
use super::repair::mark_incomplete;
use super::restart::{Turn, act_on};

/// A simulated disk that can have unreadable rows.
pub struct FaultyDisk {
    /// Is notified when rows become unreadable.
    pub alarm: Arc<Notify>,
    /// Finds the unreadable rows.
    pub scrub: Box<dyn Fn() -> Partitions + Send + Sync>,
    /// Durably removes the unreadable rows of some partitions.
    pub salvage: Box<dyn Fn(&Partitions) + Send + Sync>,
}

impl FaultyDisk {
    pub(crate) fn intact() -> FaultyDisk {
        FaultyDisk {
            alarm: Arc::default(),
            scrub: Box::new(Partitions::new),
            salvage: Box::new(|_| {}),
        }
    }

    fn damage(&self) -> Option<Damage> {
        let lost = Some((self.scrub)()).filter(|lost| !lost.is_empty())?;
        let mut damage = Damage::total("the simulated disk is damaged".into());
        damage.partitions = Some(lost);
        Some(damage)
    }

    /// Gives up what other members can replace, as a start does. Returns whether damage remains.
    pub(crate) async fn repair(
        &self,
        (cluster, view): (&Cluster, &View),
        engine: &Engine,
    ) -> Result<bool, StoreError> {
        let Some(damage) = self.damage() else {
            return Ok(false);
        };
        let store = (Some(engine), view.ring().size());
        let (verdict, _) = survey((cluster, view), store, &damage).await;
        mark_incomplete(
            engine,
            (&damage, &verdict.given_up),
            (view.map(), cluster.feature_level()),
        )?;
        (self.salvage)(&verdict.given_up);
        Ok(!verdict.repairs_all())
    }

    /// Acts on damage as the scrub task does, until the node restarts for a repair.
    pub(crate) async fn watch(&self, runtime: &Runtime, findings: &Findings, mut is_damaged: bool) {
        let mut turn = Turn::default();
        findings.allow_restart();
        while !findings.is_restarting() {
            if !is_damaged {
                self.alarm.notified().await;
            }
            sleep(ASK_EVERY).await;
            let damage = self.damage();
            is_damaged = damage.is_some();
            act_on(runtime, findings, damage.as_ref(), true, &mut turn).await;
        }
    }
}
