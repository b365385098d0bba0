//! Records the causes outside the guest and its rows that have changed a command's result.

use vnode_store::StoreError;

use crate::Refusal;

/// What has interfered with the running command or transaction.
#[derive(Default)]
pub struct Interference {
    /// A publication was refused, because its subscribers are too far behind.
    pub has_met_congestion: bool,
    /// A workflow ran out of time, and continues in a later command.
    pub(crate) has_paused: bool,
    /// The error of a read that has met a damaged file. The result is then invalid, because the
    /// guest may have taken a lost row for an absent one.
    pub damage: Option<Box<StoreError>>,
}

impl Interference {
    /// Begins a command or a transaction that nothing has affected yet.
    #[inline]
    pub fn clear(&mut self) {
        *self = Interference::default();
    }

    /// Whether the result can be compared with that of another guest version.
    pub fn is_none(&self) -> bool {
        !self.has_met_congestion && !self.has_paused && self.damage.is_none()
    }

    /// Returns the code and message of a refusal, and remembers it if a file is damaged.
    pub(crate) fn refuse(&mut self, refusal: Refusal) -> (String, String) {
        let mut fault = refusal.fault();
        fault.message = crate::one_line(&fault.message).into();
        let (code, message) = (fault.word().to_owned(), fault.text().into_owned());
        if let Refusal::Store(error) = refusal
            && error.is_damage()
        {
            self.damage = Some(Box::new(error));
        }
        (code, message)
    }
}
