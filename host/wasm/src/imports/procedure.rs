//! What a procedure sees of the host: its caller, time, random numbers and log.

use std::collections::BTreeMap;
use std::sync::Arc;

use chacha20::ChaCha12Rng;
use rand::{Rng, SeedableRng};

use super::output::Origin;
use crate::tables::DeployNotes;
use crate::{Guest, GuestLog};

/// The inputs of a procedure besides its arguments. They are the same in every replay.
#[derive(Clone)]
pub struct Context {
    /// When the procedure began, in milliseconds since 1970.
    pub now_ms: u64,
    /// The secret seed of its random numbers.
    pub seed: [u8; 32],
    /// The cluster's user or the encoded end user who called it.
    pub caller: Option<Arc<str>>,
    /// The log of its service.
    pub log: Arc<GuestLog>,
}

/// The state of an instance that runs procedures.
pub(super) struct Procedures {
    pub(super) service: String,
    version: String,
    pub(super) config: BTreeMap<String, String>,
    pub(super) table_notes: Arc<DeployNotes>,
    pub(super) hash_seed: u64,
    /// The procedure that is running or ran last.
    pub(super) context: Option<Arc<Context>>,
    round: u64,
    /// The time of this round, if that has advanced since the procedure began.
    pub(super) now_ms: Option<u64>,
    /// The position in the random stream of `round`.
    pub(super) drawn: u64,
    is_quiet: bool,
    /// The random numbers of this round, once the guest has asked for one.
    generator: Option<Box<ChaCha12Rng>>,
}

impl Procedures {
    pub(super) fn new(guest: &Guest, hash_seed: u64) -> Procedures {
        Procedures {
            service: guest.descriptor().name.clone(),
            version: guest.descriptor().version.clone(),
            config: guest.config().clone(),
            table_notes: Arc::clone(guest.table_notes()),
            hash_seed,
            context: None,
            round: 0,
            now_ms: None,
            drawn: 0,
            is_quiet: false,
            generator: None,
        }
    }

    pub(super) fn begin_round(&mut self, round: u64, now_ms: Option<u64>, is_quiet: bool) {
        (self.round, self.is_quiet, self.generator) = (round, is_quiet, None);
        (self.drawn, self.now_ms) = (0, now_ms);
    }

    /// The next random number; `None` while the instance starts.
    pub(super) fn random(&mut self) -> Option<u64> {
        let (seed, round) = (self.context.as_ref()?.seed, self.round);
        let generator = self.generator.get_or_insert_with(|| {
            let mut generator = ChaCha12Rng::from_seed(seed);
            generator.set_stream(round);
            generator.set_word_pos(2 * u128::from(self.drawn));
            Box::new(generator)
        });
        self.drawn += 1;
        Some(generator.next_u64())
    }

    /// The labels for the guest's log lines; `None` if the lines are dropped.
    pub(super) fn log_origin(&self) -> Option<Origin> {
        (!self.is_quiet).then(|| Origin {
            service: self.service.clone(),
            partition: "none".into(),
            version: self.version.clone(),
            log: self.context.as_ref().map(|one| Arc::clone(&one.log)),
            number: None,
        })
    }
}
