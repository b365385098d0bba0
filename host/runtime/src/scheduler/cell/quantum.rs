//! Estimates how many commands a vnode runs in one turn.
//!
//! A turn is limited by time, so the number depends on the guest. The estimate needs no clock: it
//! falls to what the last turn ran if that turn left commands over, and otherwise doubles.

/// The highest estimate. It exceeds what one turn can run.
const COMMANDS_MAX: usize = 256;

pub(super) struct Quantum {
    commands: usize,
    /// The number of requests that the last turn took, and how many of them it left over.
    taken: usize,
    left: usize,
}

impl Default for Quantum {
    fn default() -> Quantum {
        Quantum {
            commands: COMMANDS_MAX,
            taken: 0,
            left: 0,
        }
    }
}

impl Quantum {
    pub(super) fn get(&self) -> usize {
        self.commands
    }

    pub(super) fn note_taken(&mut self, requests: usize) {
        self.taken += requests;
    }

    pub(super) fn note_left(&mut self, requests: usize) {
        self.left += requests;
    }

    /// Updates the estimate from the last turn.
    pub(super) fn begin_turn(&mut self) {
        let ran = self.taken.saturating_sub(self.left);
        if self.left > 0 && ran > 0 {
            self.commands = ran.min(COMMANDS_MAX);
        } else if ran >= self.commands {
            self.commands = (2 * ran).min(COMMANDS_MAX);
        }
        (self.taken, self.left) = (0, 0);
    }
}
