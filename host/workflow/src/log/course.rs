//! The last field of a head, which has optional parts from feature level 4 on.

use bincode::de::Decoder;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};

use super::Head;

/// The tags that precede the optional parts. No [`Cancellation`] has these values.
const LATER_RUN: u8 = 3;
const INHERITED: u8 = 4;

/// Whether a workflow has been cancelled, and how often it has continued as new.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Course {
    pub(crate) cancellation: Cancellation,
    pub(crate) run: u64,
    /// The ancestor whose rights the run has, if those differ from its user's.
    pub(crate) inherited: Option<Ancestor>,
}

/// The run from which a workflow has its rights. The order of the fields is part of the format.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Ancestor {
    /// When that run started.
    pub started_ms: u64,
    /// How far back it is: 0 for the run itself, and 1 for its parent.
    pub generations: u8,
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
        if let Some(ancestor) = self.inherited {
            (INHERITED, ancestor).encode(encoder)?;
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
        let (inherited, tag) = match tag {
            INHERITED => (Some(Ancestor::decode(decoder)?), u8::decode(decoder)?),
            tag => (None, tag),
        };
        let cancellation = match tag {
            0 => Cancellation::None,
            1 => Cancellation::Requested,
            2 => Cancellation::Raised,
            _ => return Err(DecodeError::Other("an unknown state of cancellation")),
        };
        Ok(Course {
            cancellation,
            run,
            inherited,
        })
    }
}

bincode::impl_borrow_decode!(Course);

#[doc(hidden)]
impl Head {
    /// The run whose rights this one has.
    pub fn ancestor(&self) -> Ancestor {
        self.course.inherited.unwrap_or(Ancestor {
            started_ms: self.started_ms,
            generations: 0,
        })
    }

    /// Gives the run the rights of an ancestor, or with `None` its own.
    pub fn set_ancestor(&mut self, ancestor: Option<Ancestor>) {
        self.course.inherited = ancestor;
    }

    /// Whether it has continued as new.
    pub fn is_later_run(&self) -> bool {
        self.course.run > 0
    }
}
