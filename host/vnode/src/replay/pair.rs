//! Runs a recorded command on two versions, and compares them as a guard would.
//!
//! The recorded result is not used, because it may come from a version before the serving one.

use std::sync::Arc;

use vnode_protocol::app::additions::Additions;
use vnode_protocol::app::renames::Callee;
use vnode_replica::entities::shared;
use vnode_replica::history::{Call, Source};
use vnode_ring::rollout::guard::{Distance, Example};
use vnode_wasm::{Guest, Refusal};

use super::{RERUNS, Replay};
use crate::op::codec::detach_database;
use crate::outcome::{Outcome, Sample, SensitiveCommands};

/// The serving version, and the one that is to replace it.
pub struct Pair {
    old: Arc<Guest>,
    new: Arc<Guest>,
    additions: Additions,
    sensitive: SensitiveCommands,
}

/// How two versions' results for a recorded command compare.
#[derive(Debug)]
pub enum Compared {
    /// They agree in all but the additions.
    Same,
    /// They differ.
    Differs(Example),
    /// The command cannot be compared.
    Skipped,
}

impl Pair {
    /// Pairs two versions that can read each other's values.
    pub fn new(old: Arc<Guest>, new: Arc<Guest>) -> Pair {
        let additions = new.additions_to(&old);
        let sensitive = SensitiveCommands::of([&old, &new]);
        Pair {
            old,
            new,
            additions,
            sensitive,
        }
    }

    /// Whether both versions accept a call. The plan of a rollout already reports the calls that
    /// one of them does not accept.
    fn take(&self, call: &Call) -> bool {
        call.commands.iter().all(|one| {
            let (name, _) = detach_database(&one.command);
            let takes = |guest: &Guest| {
                let spec = guest.descriptor().command(name);
                spec.is_some_and(|(_, spec)| spec.takes(one.args.len() + 1))
            };
            !shared::is_command(name) && takes(&self.old) && takes(&self.new)
        })
    }
}

/// A transaction replies with an array for each of its commands.
fn callee_of(call: &Call) -> Callee {
    let mut commands = (call.commands.iter()).map(|one| Callee::One(one.command.clone()));
    match call.source {
        Source::Transaction => {
            Callee::Several(commands.map(|one| Callee::Several(vec![one])).collect())
        }
        _ => commands.next().unwrap_or(Callee::Several(Vec::new())),
    }
}

impl Replay {
    /// Runs a call, whose records have all been undone, on both versions.
    pub fn compare(&mut self, pair: &Pair, call: &Call) -> Result<Compared, Refusal> {
        let is_whole = !call.is_partial && call.source != Source::Coverage;
        let Some(lead) = call
            .commands
            .first()
            .filter(|_| is_whole && pair.take(call))
        else {
            return Ok(Compared::Skipped);
        };
        self.schemas
            .set_ceiling(pair.old.descriptor().schema_writes);
        let old = self.run_on(&pair.old, call, 0)?;
        let mut new = self.run_on(&pair.new, call, 0)?;
        if new.lacks_index() {
            return Ok(Compared::Skipped);
        }
        new.prune(&old, &pair.additions, || callee_of(call));
        match old.distance(&new) {
            Distance::Same => return Ok(Compared::Same),
            Distance::Reordered if self.varies(pair, call, &old)? => return Ok(Compared::Skipped),
            Distance::Reordered | Distance::Different => {}
        }
        let sample = Sample {
            name: &lead.command,
            key: lead.args.first().map_or(&[][..], Vec::as_slice),
            args: lead.args.iter().map(Vec::as_slice).collect(),
            is_sensitive: (call.commands.iter()).any(|one| pair.sensitive.has(&one.command)),
        };
        let service = &self.state()?.placement().service;
        let (_, example) = sample.describe([&old, &new], service, &pair.sensitive);
        Ok(Compared::Differs(example))
    }

    /// Whether the old version's result depends on the order of its hash maps, or on random values.
    fn varies(&mut self, pair: &Pair, call: &Call, first: &Outcome) -> Result<bool, Refusal> {
        for variant in 1..=RERUNS {
            if self.run_on(&pair.old, call, variant)?.distance(first) != Distance::Same {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn run_on(
        &mut self,
        guest: &Arc<Guest>,
        call: &Call,
        variant: u64,
    ) -> Result<Outcome, Refusal> {
        self.guest = Arc::clone(guest);
        self.state()?.set_guest(Arc::clone(guest));
        self.run(call, variant)
    }
}
