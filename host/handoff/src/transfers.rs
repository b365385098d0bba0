//! The table of this node's transfers: progress, rate, limits and reasons for waiting.
//!
//! Tasks that move rows acquire slots and record their progress in the table, and status reports
//! read it. The table does no I/O and reads no clock: callers pass the time in milliseconds of a
//! monotonic clock.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use vnode_ring::{NodeName, RingSize, TransferLimits};
use vnode_runtime::replication::throttle::{Rate, Throttle};
use vnode_runtime::replication::transfer::{Amount, Kind, Limits, TransferKey};

/// How long a slot for an incoming transfer stays valid unless the sender renews it, in
/// milliseconds.
const LEASE: u64 = 3_000;
/// Initial backoff after a failed transfer, in milliseconds. It doubles with each failure.
const PAUSE_MIN: u64 = 250;
/// Maximum backoff, in milliseconds. It is short because a retry costs one small request, and a
/// network can recover without a view change.
const PAUSE_MAX: u64 = 5_000;
/// The delay before retrying a transfer whose receiver is busy, in milliseconds. It is short,
/// because the receiver may have capacity again at any moment.
const BUSY_PAUSE: u64 = 100;
/// A failure is lasting once this many consecutive attempts have failed without moving a row.
const LASTING_FAILURES: u32 = 8;

/// The phase of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// The transfer has not started, or was interrupted.
    Waiting,
    /// The sender is copying all rows to the receiver, page by page.
    Copying,
    /// Both nodes have the rows. Later changes are found by comparing hash trees, and are sent to
    /// the receiver.
    Dual,
    /// Commands wait while the last changes are sent and the cluster commits the new owner.
    Flip,
    /// The sender deletes each of its rows once the row's owner has confirmed that it has the row.
    Cleanup,
}

impl Phase {
    /// The name shown to operators.
    pub fn as_str(self) -> &'static str {
        match self {
            Phase::Waiting => "waiting",
            Phase::Copying => "copying",
            Phase::Dual => "dual",
            Phase::Flip => "flip",
            Phase::Cleanup => "cleanup",
        }
    }
}

/// An outgoing transfer, or a repair that this node runs.
#[derive(Clone, Debug)]
pub struct Transfer {
    /// The sending node.
    pub from: NodeName,
    /// The destination node.
    pub to: NodeName,
    /// For an ownership transfer, its attempt number in the cluster map. It is 0 for other kinds of
    /// transfer.
    pub attempt: u64,
    /// The current phase.
    pub phase: Phase,
    /// The rows and bytes to move, as far as they are known.
    pub total: Amount,
    /// The rows and bytes delivered so far.
    pub moved: Amount,
    /// The cursor at which copying resumes, by service index; `None` once that service is fully
    /// copied.
    pub cursors: BTreeMap<u16, Option<Vec<u8>>>,
    /// Why the transfer is waiting, if it is.
    pub reason: Option<String>,
    /// When the current phase began.
    pub since_ms: u64,
    /// When the transfer will be retried, if it is backing off.
    pub next_try_ms: Option<u64>,
    /// The fraction done, for transfers whose progress is not measured in rows.
    share: Option<f64>,
    /// Whether the transfer occupies one of the node's slots for outgoing transfers.
    sending: bool,
    failures: u32,
    /// The number of failures since the transfer last advanced or had to wait, and the last error.
    streak: Option<(u32, String)>,
    rate: Rate,
}

impl Transfer {
    fn new(from: NodeName, to: NodeName, attempt: u64, now: u64) -> Transfer {
        Transfer {
            from,
            to,
            attempt,
            phase: Phase::Waiting,
            total: Amount::default(),
            moved: Amount::default(),
            cursors: BTreeMap::new(),
            reason: None,
            since_ms: now,
            next_try_ms: None,
            share: None,
            sending: false,
            failures: 0,
            streak: None,
            rate: Rate::default(),
        }
    }

    /// The fraction done, from 0 to 1.
    #[allow(
        clippy::cast_precision_loss,
        reason = "rounding the step counts to f64 is harmless in a progress fraction"
    )]
    pub fn done_ratio(&self) -> f64 {
        if let Some(share) = self.share {
            return share;
        }
        match self.phase {
            Phase::Dual | Phase::Flip | Phase::Cleanup => 1.0,
            Phase::Waiting | Phase::Copying if self.total.objects == 0 => 0.0,
            Phase::Waiting | Phase::Copying => {
                (self.moved.objects as f64 / self.total.objects as f64).min(1.0)
            }
        }
    }

    /// The recent rate in bytes per second.
    pub fn rate(&self, now: u64) -> f64 {
        self.rate.at(now)
    }

    /// Estimated seconds until all rows are delivered, at the recent rate.
    #[allow(
        clippy::cast_precision_loss,
        reason = "the ETA is an estimate, so losing precision in the cast to f64 is harmless"
    )]
    pub fn eta(&self, now: u64) -> Option<f64> {
        let left = self.total.bytes.saturating_sub(self.moved.bytes);
        let rate = self.rate(now);
        (self.phase == Phase::Copying && rate >= 1.0).then(|| left as f64 / rate)
    }

    /// Whether the transfer is in any phase but `Waiting`.
    pub fn is_running(&self) -> bool {
        self.phase != Phase::Waiting
    }

    fn enter(&mut self, phase: Phase, now: u64) -> bool {
        let changed = self.phase != phase;
        if changed {
            self.phase = phase;
            self.since_ms = now;
        }
        self.reason = None;
        self.next_try_ms = None;
        changed
    }
}

/// A node's outgoing and incoming transfers.
#[derive(Debug)]
pub struct Transfers {
    settings: Limits,
    own: TransferLimits,
    cluster: TransferLimits,
    all: BTreeMap<TransferKey, Transfer>,
    /// Incoming transfers, and when each one's slot expires.
    incoming: BTreeMap<(NodeName, TransferKey), u64>,
    throttle: Throttle,
    totals: BTreeMap<Kind, Totals>,
}

/// Totals of outgoing transfers since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Rows and bytes sent.
    pub sent: Amount,
    /// Number of transfers that finished.
    pub finished: u64,
    /// Number of transfer attempts that failed.
    pub failed: u64,
}

impl Transfers {
    /// Creates an empty table with the configured limits.
    pub fn new(settings: Limits) -> Transfers {
        Transfers {
            settings,
            own: TransferLimits::default(),
            cluster: TransferLimits::default(),
            all: BTreeMap::new(),
            incoming: BTreeMap::new(),
            throttle: Throttle::default(),
            totals: BTreeMap::new(),
        }
    }

    /// The effective limits: this node's overrides, else the cluster's, else the configured ones.
    pub fn limits(&self) -> Limits {
        let overrides = self.own.or(self.cluster);
        Limits {
            out_max: overrides.out_max.unwrap_or(self.settings.out_max),
            in_max: overrides.in_max.unwrap_or(self.settings.in_max),
            bytes_per_second: overrides
                .bytes_per_second
                .unwrap_or(self.settings.bytes_per_second),
        }
    }

    /// If transfers are paused, a message that gives the scope of the pause and the command to
    /// resume.
    pub fn paused(&self) -> Option<&'static str> {
        match (self.own.paused, self.cluster.paused) {
            (_, true) => {
                Some("transfers are paused in the whole cluster; run `host transfers resume`")
            }
            (true, _) => {
                Some("transfers are paused on this node; run `host transfers resume --here`")
            }
            _ => None,
        }
    }

    /// The limits that an operator has set for this node.
    pub fn own_limits(&self) -> TransferLimits {
        self.own
    }

    /// Sets the operator's limits for this node.
    pub fn set_own_limits(&mut self, limits: TransferLimits) {
        self.own = limits;
    }

    /// Sets the operator's limits for the whole cluster.
    pub fn set_cluster_limits(&mut self, limits: TransferLimits) {
        self.cluster = limits;
    }

    /// Every transfer that was attempted and has not finished.
    pub fn all(&self) -> &BTreeMap<TransferKey, Transfer> {
        &self.all
    }

    /// The incoming transfers whose slots have not expired.
    pub fn incoming(&self, now: u64) -> impl Iterator<Item = &(NodeName, TransferKey)> {
        let live = self.incoming.iter().filter(move |(_, until)| **until > now);
        live.map(|(name, _)| name)
    }

    /// The totals for one kind of transfer.
    pub fn totals(&self, kind: Kind) -> Totals {
        self.totals.get(&kind).copied().unwrap_or_default()
    }

    /// The numbers of running and of waiting transfers of one kind.
    pub fn count(&self, kind: Kind) -> (u64, u64) {
        let of_kind = self.all.iter().filter(|(which, _)| which.kind == kind);
        of_kind.fold((0, 0), |(run, wait), (_, one)| match one.is_running() {
            true => (run + 1, wait),
            false => (run, wait + 1),
        })
    }

    /// How long the longest-waiting transfer has waited, in milliseconds; 0 if none is waiting.
    pub fn oldest_wait(&self, now: u64) -> u64 {
        let waiting = self.all.values().filter(|one| !one.is_running());
        let oldest = waiting.map(|one| one.since_ms).min();
        oldest.map_or(0, |since| now.saturating_sub(since))
    }

    /// Whether a transfer may be attempted now: it holds no slot and its backoff has elapsed.
    pub fn is_due(&self, which: TransferKey, now: u64) -> bool {
        self.all.get(&which).is_none_or(|transfer| {
            !transfer.sending && transfer.next_try_ms.is_none_or(|next| next <= now)
        })
    }

    /// Acquires one of the node's slots for outgoing transfers, unless this transfer already has
    /// one.
    ///
    /// # Errors
    /// Returns the reason why no slot is available. The transfer is marked as waiting with that
    /// reason.
    pub fn begin(
        &mut self,
        which: TransferKey,
        (from, to): (&NodeName, &NodeName),
        attempt: u64,
        total: Amount,
        now: u64,
    ) -> Result<(), String> {
        let alike = |other: &TransferKey| *other != which && other.kind == which.kind;
        let others = self.all.iter().filter(|(other, _)| alike(other));
        let sending = others.filter(|(_, transfer)| transfer.sending).count();
        let max = usize::from(self.limits().out_max);
        let why = match self.paused() {
            Some(why) => Some(why.to_owned()),
            None if sending >= max => Some(format!("{sending} of {max} outgoing slots are in use")),
            None => None,
        };
        let transfer = self
            .all
            .entry(which)
            .or_insert_with(|| Transfer::new(from.clone(), to.clone(), attempt, now));
        transfer.from = from.clone();
        if transfer.to != *to || transfer.attempt != attempt {
            // Reset the progress, because it belongs to an earlier attempt or to another
            // destination.
            *transfer = Transfer::new(from.clone(), to.clone(), attempt, now);
        }
        transfer.total = total;
        if let Some(why) = why {
            // Release any slot that the transfer held.
            transfer.sending = false;
            transfer.enter(Phase::Waiting, now);
            transfer.reason = Some(why.clone());
            return Err(why);
        }
        transfer.sending = true;
        Ok(())
    }

    /// Marks a transfer as waiting for its destination to come up.
    pub fn await_up(
        &mut self,
        which: TransferKey,
        (from, to): (&NodeName, &NodeName),
        total: Amount,
        now: u64,
    ) {
        let transfer = self
            .all
            .entry(which)
            .or_insert_with(|| Transfer::new(from.clone(), to.clone(), 0, now));
        transfer.total = total;
        transfer.sending = false;
        transfer.enter(Phase::Waiting, now);
        transfer.reason = Some(format!("{to} is not up"));
        transfer.streak = None;
    }

    /// Moves a transfer to `phase`. Returns whether the phase changed.
    pub fn enter(&mut self, which: TransferKey, phase: Phase, now: u64) -> bool {
        let transfer = self.all.get_mut(&which);
        transfer.is_some_and(|transfer| transfer.enter(phase, now))
    }

    /// Records a transfer's progress as `done` out of `of` steps.
    #[allow(
        clippy::cast_precision_loss,
        reason = "rounding the step counts to f64 is harmless in a progress fraction"
    )]
    pub fn share(&mut self, which: TransferKey, done: usize, of: usize) {
        if let Some(transfer) = self.all.get_mut(&which) {
            transfer.share = Some(done as f64 / of.max(1) as f64);
        }
    }

    /// Sets the reason shown for a transfer that is not making progress.
    pub fn explain(&mut self, which: TransferKey, why: &str) {
        if let Some(transfer) = self.all.get_mut(&which) {
            transfer.reason = Some(why.to_owned());
            transfer.streak = None;
        }
    }

    /// Records a transfer's progress: `amount` more data was delivered, and the transfer has
    /// reached `cursor`.
    pub fn moved(
        &mut self,
        which: TransferKey,
        amount: Amount,
        cursor: Option<(u16, Option<Vec<u8>>)>,
        now: u64,
    ) {
        let per_second = self.limits().bytes_per_second;
        let totals = self.totals.entry(which.kind).or_default();
        totals.sent += amount;
        if let Some(transfer) = self.all.get_mut(&which) {
            transfer.moved += amount;
            transfer.rate.add(amount.bytes, now);
            transfer.cursors.extend(cursor);
            transfer.streak = None;
        }
        self.throttle.take(amount.bytes, per_second, now);
    }

    /// How long to wait before sending more, under the current rate limit.
    ///
    /// # Errors
    /// Transfers are paused.
    pub fn wait(&self, now: u64) -> Result<Duration, String> {
        if let Some(why) = self.paused() {
            return Err(why.to_owned());
        }
        let per_second = self.limits().bytes_per_second;
        Ok(Duration::from_millis(self.throttle.owes(per_second, now)))
    }

    /// The cursor at which copying a service's rows starts or resumes; `None` if the copy is
    /// complete.
    pub fn cursor(&self, which: TransferKey, service: u16) -> Option<Vec<u8>> {
        let transfer = self.all.get(&which)?;
        let cursor = transfer.cursors.get(&service);
        cursor.cloned().unwrap_or_else(|| Some(Vec::new()))
    }

    /// Releases a transfer's outgoing slot.
    pub fn rest(&mut self, which: TransferKey) {
        if let Some(transfer) = self.all.get_mut(&which) {
            transfer.sending = false;
        }
    }

    /// Marks a transfer as waiting because of a limit, and schedules a retry after a short delay.
    pub fn hold(&mut self, which: TransferKey, why: String, now: u64) {
        if let Some(transfer) = self.all.get_mut(&which) {
            transfer.enter(Phase::Waiting, now);
            transfer.reason = Some(why);
            transfer.next_try_ms = Some(now + BUSY_PAUSE);
            transfer.streak = None;
        }
    }

    /// Marks a transfer as failed, and schedules a retry with exponential backoff.
    pub fn fail(&mut self, which: TransferKey, why: String, now: u64) {
        self.totals.entry(which.kind).or_default().failed += 1;
        if let Some(transfer) = self.all.get_mut(&which) {
            transfer.enter(Phase::Waiting, now);
            let earlier = transfer.streak.take().map_or(0, |(count, _)| count);
            transfer.streak = Some((earlier + 1, why.clone()));
            transfer.reason = Some(why);
            let pause = PAUSE_MIN << transfer.failures.min(16);
            transfer.next_try_ms = Some(now + pause.min(PAUSE_MAX));
            transfer.failures += 1;
        }
    }

    /// Describes a transfer of this kind that keeps failing although its receiver is up.
    pub(crate) fn lasting_failure(
        &self,
        kind: Kind,
        is_up: impl Fn(&NodeName) -> bool,
    ) -> Option<String> {
        self.all.iter().find_map(|(which, one)| {
            let (count, why) = one.streak.as_ref()?;
            (which.kind == kind && *count >= LASTING_FAILURES && is_up(&one.to))
                .then(|| format!("partition {} to {}: {why}", which.partition, one.to))
        })
    }

    /// Cancels all backoffs. Called when the cluster's view has changed.
    pub fn hurry(&mut self) {
        for transfer in self.all.values_mut() {
            transfer.next_try_ms = None;
        }
    }

    /// Removes a transfer and counts it as finished.
    pub fn finish(&mut self, which: TransferKey) -> Option<Transfer> {
        let over = self.all.remove(&which)?;
        self.totals.entry(which.kind).or_default().finished += 1;
        Some(over)
    }

    /// Returns the obsolete transfers of one kind: those for which `goes` returns false.
    ///
    /// Transfers that still hold an outgoing slot are omitted, because their tasks are still
    /// running. If such a transfer were removed, its task could update a later transfer with the
    /// same key.
    pub fn moot(
        &self,
        kind: Kind,
        goes: impl Fn(&TransferKey, &Transfer) -> bool,
    ) -> Vec<TransferKey> {
        let moot = |(which, one): &(&TransferKey, &Transfer)| {
            which.kind == kind && !one.sending && !goes(which, one)
        };
        let moot = self.all.iter().filter(moot);
        moot.map(|(which, _)| *which).collect()
    }

    /// Removes all transfers of one kind. Called when the task that runs them restarts.
    pub(crate) fn reset(&mut self, kind: Kind) {
        self.all.retain(|which, _| which.kind != kind);
    }

    /// Removes the transfers whose partition does not exist in a ring of `size` partitions.
    pub fn forget_all_but(&mut self, size: RingSize) {
        self.all.retain(|which, _| size.contains(which.partition));
        self.incoming
            .retain(|(_, which), _| size.contains(which.partition));
    }

    /// Removes a transfer without counting it as finished.
    pub fn forget(&mut self, which: TransferKey) -> Option<Transfer> {
        self.all.remove(&which)
    }

    /// Grants or renews a slot for an incoming transfer. The slot is refused while this node is
    /// sending the same partition, because the outgoing transfer deletes rows and could delete some
    /// that have just arrived.
    ///
    /// # Errors
    /// Returns the reason why the slot was refused.
    pub fn receive(&mut self, from: &NodeName, which: TransferKey, now: u64) -> Result<(), String> {
        self.incoming.retain(|_, until| *until > now);
        if let Some(why) = self.paused() {
            return Err(why.to_owned());
        }
        let mut going = self.all.iter().filter(|(_, one)| one.sending);
        if going.any(|(other, _)| other.partition == which.partition) {
            return Err("the target node is still sending this partition to another node".into());
        }
        let max = usize::from(self.limits().in_max);
        let name = (from.clone(), which);
        let incoming = self.incoming.keys();
        let receiving = incoming.filter(|(_, one)| one.kind == which.kind).count();
        if !self.incoming.contains_key(&name) && receiving >= max {
            return Err(format!(
                "{receiving} of {max} slots for incoming transfers are in use"
            ));
        }
        self.incoming.insert(name, now + LEASE);
        Ok(())
    }

    /// Releases the slot of an incoming transfer, so that another transfer can start.
    pub fn received(&mut self, from: &NodeName, which: TransferKey) {
        self.incoming.remove(&(from.clone(), which));
    }
}

#[cfg(test)]
mod tests;
