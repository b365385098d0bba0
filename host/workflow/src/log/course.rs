//! The last field of a head, which has two encodings.

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};

/// Precedes the number of a later run, from feature level 4 on. No [`Cancellation`] has this value.
const LATER_RUN: u8 = 3;

/// Whether a workflow has been cancelled, and how often it has continued as new.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Course {
    pub(crate) cancellation: Cancellation,
    pub(crate) run: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Cancellation {
    #[default]
    None = 0,
    Requested = 1,
    /// The code has been told.
    Raised = 2,
}

impl Encode for Course {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        if self.run > 0 {
            (LATER_RUN, self.run).encode(encoder)?;
        }
        (self.cancellation as u8).encode(encoder)
    }
}

impl<Context> Decode<Context> for Course {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Course, DecodeError> {
        let (run, tag): (u64, u8) = match u8::decode(decoder)? {
            LATER_RUN => Decode::decode(decoder)?,
            tag => (0, tag),
        };
        let cancellation = match tag {
            0 => Cancellation::None,
            1 => Cancellation::Requested,
            2 => Cancellation::Raised,
            _ => return Err(DecodeError::Other("an unknown state of cancellation")),
        };
        Ok(Course { cancellation, run })
    }
}

bincode::impl_borrow_decode!(Course);
