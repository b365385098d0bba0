//! The deadlines of a hash's fields. They are in the hash's second tree, once ordered by time and
//! once by field.

use guest_sdk::prelude::*;

use super::expiry::{self, Subject};
use super::{Collection, Direction, Entry, Target};

/// The first byte of each kind of entry. Those by time come first, so rank 0 is the next deadline.
const BY_TIME: u8 = 0;
const BY_FIELD: u8 = 1;
/// The number of fields that one run of the timer removes.
const FIELDS_PER_STEP: usize = 5000;

fn by_time(deadline: u64, field: &[u8]) -> Vec<u8> {
    [&[BY_TIME][..], &deadline.to_be_bytes(), field].concat()
}

fn by_field(field: &[u8]) -> Vec<u8> {
    [&[BY_FIELD], field].concat()
}

fn split(entry: Entry<'_>) -> (u64, &[u8]) {
    let parts = entry.key.get(1..).and_then(<[u8]>::split_first_chunk);
    parts.map_or((0, &[]), |(deadline, field)| {
        (u64::from_be_bytes(*deadline), field)
    })
}

impl Collection<'_> {
    pub(crate) fn field_deadline(&mut self, field: &[u8]) -> Result<Option<u64>> {
        if self.index().len() == 0 {
            return Ok(None);
        }
        let entry = self.index().get(Target::Key(&by_field(field)))?;
        Ok(entry.and_then(|entry| entry.value.try_into().ok()).map(u64::from_be_bytes))
    }

    /// Sets or removes the deadline of a field. Returns whether it had one.
    pub(crate) fn set_field_deadline(
        &mut self,
        field: &[u8],
        deadline: Option<u64>,
    ) -> Result<bool> {
        let old = self.field_deadline(field)?;
        if let Some(old) = old {
            self.index().remove(Target::Key(&by_time(old, field)))?;
            self.index().remove(Target::Key(&by_field(field)))?;
        }
        if let Some(deadline) = deadline {
            self.index().set(&by_time(deadline, field), &[])?;
            self.index().set(&by_field(field), &deadline.to_be_bytes())?;
        }
        Ok(old.is_some())
    }

    /// Removes a field with its deadline. Returns whether it existed.
    pub(crate) fn remove_field(&mut self, field: &[u8]) -> Result<bool> {
        self.set_field_deadline(field, None)?;
        self.members().remove(field)
    }

    pub(super) fn next_field_deadline(&mut self) -> Result<Option<u64>> {
        match self.index().len() {
            0 => Ok(None),
            _ => Ok(Some(split(self.index().at(0)?).0)),
        }
    }

    /// Removes up to `most` expired fields. Returns whether there were any.
    pub(super) fn purge_fields(&mut self, most: usize) -> Result<bool> {
        let later = by_time(self.command().context().now_ms + 1, &[]);
        let expired = 0..self.index().rank(&later)?.min(most);
        let fields =
            self.index().collect(expired, Direction::Forward, |entry| split(entry).1.to_vec())?;
        fields.iter().try_for_each(|field| self.remove_field(field).map(drop))?;
        Ok(!fields.is_empty())
    }

    /// Sets the timer for the next deadline of a field, if there is one.
    pub(super) fn schedule_purge(&mut self) -> Result<()> {
        let next = self.next_field_deadline()?;
        next.map_or(Ok(()), |due_ms| {
            expiry::schedule(self.command(), (Subject::Fields, self.key()), due_ms)
        })
    }

    /// Does the work of that timer.
    pub(super) fn purge_step(mut self) -> Result<()> {
        self.purge_fields(FIELDS_PER_STEP)?;
        self.schedule_purge()?;
        self.save("hexpired")
    }
}
