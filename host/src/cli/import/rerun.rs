//! Tells the user that an import which stopped early can be run again.

use crate::cli::interrupt::Interrupt;
use crate::cli::report::Failure;

pub(super) const RUN_AGAIN: &str =
    "run the import again; keys that are already copied will be skipped";

pub(super) fn check_interrupt(interrupt: &Interrupt) -> Result<(), Failure> {
    match interrupt.is_set() {
        true => Err(Failure::new("the import was interrupted").next(RUN_AGAIN)),
        false => Ok(()),
    }
}
