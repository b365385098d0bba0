//! The entity, and what the cluster stores about the request.

use std::collections::BTreeMap;

use crate::{Answer, Note};

/// A [`Note`] as something that can be sorted.
type Noted = (u64, BTreeMap<u64, Vec<u8>>);

#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) enum Request {
    /// A single command, with its token and its argument.
    Write(u32, u8),
    Commit {
        number: u32,
        note: Option<Noted>,
        stamp: Option<u8>,
        writes: bool,
    },
    /// Stores an error under a transaction's number.
    Refuse(u32, Vec<u8>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Cluster {
    /// The entity's version.
    pub(super) stamp: u8,
    /// How often the request has changed it.
    pub(super) applied: u8,
    pub(super) is_reserved: bool,
    /// The argument of the write that has used each token.
    tokens: BTreeMap<u32, u8>,
    /// The outcome of each number: the note and whether it has written, or an error.
    anchors: BTreeMap<u32, Result<(Noted, bool), Vec<u8>>>,
}

fn replies(writes: bool) -> Vec<Vec<u8>> {
    vec![Vec::new(); writes.into()]
}

impl Cluster {
    /// `None` if the entity is reserved.
    pub(super) fn write_as_other(&mut self) -> Option<()> {
        (!self.is_reserved).then(|| self.stamp += 1)
    }

    fn apply(&mut self) {
        self.stamp += 1;
        self.applied += 1;
    }

    /// A range before the anchor's may refuse a command that has applied already.
    pub(super) fn reject(&self, request: &Request) -> Option<Answer> {
        let writes = matches!(request, Request::Commit { writes: true, .. });
        (writes && self.applied > 0).then(|| Answer::Refused(b"-CONFLICT\r\n".into()))
    }

    fn outcome(&self, number: u32) -> Option<Answer> {
        Some(match self.anchors.get(&number)?.clone() {
            Ok(((commands, reads), writes)) => {
                Answer::Earlier(Note { commands, reads }, replies(writes))
            }
            Err(error) => Answer::Refused(error),
        })
    }

    pub(super) fn serve(&mut self, request: &Request) -> Answer {
        match request.clone() {
            Request::Write(token, argument) => match self.tokens.get(&token) {
                Some(first) if *first != argument => Answer::Refused(b"-IDREUSED\r\n".into()),
                Some(_) => Answer::Committed(Vec::new()),
                None => {
                    self.tokens.insert(token, argument);
                    self.apply();
                    Answer::Committed(Vec::new())
                }
            },
            Request::Refuse(number, error) => self.outcome(number).unwrap_or_else(|| {
                self.anchors.insert(number, Err(error.clone()));
                Answer::Refused(error)
            }),
            Request::Commit { stamp, .. } if stamp.is_some_and(|read| read != self.stamp) => {
                Answer::Changed
            }
            Request::Commit {
                number,
                note,
                writes,
                ..
            } => {
                if let Some(note) = note {
                    if let Some(first) = self.outcome(number) {
                        return first;
                    }
                    self.anchors.insert(number, Ok((note, writes)));
                }
                if writes {
                    self.apply();
                }
                Answer::Committed(replies(writes))
            }
        }
    }
}
