//! Encodes commands as the frames of a call through the batch interface.

use std::time::Duration;

use vnode_ring::Role;
use vnode_store::RowKey;
use vnode_wasm::{FrameHead, FrameWriter, Refusal, Scope, VnodeState};

use crate::failure::Failure;
use crate::guest_version::GuestVersion;
use crate::request::Request;
use crate::runner::GuestRunner;
use crate::seeds;
use crate::shared_instances::SharedInstances;

/// The size limit of one call through the batch interface, counting arguments and values. It is a
/// soft limit: commands are added until it is reached, so the last command may exceed it.
pub(crate) const BATCH_BYTES_MAX: usize = 256 * 1024;

/// The input of a batched guest call that the serving guest version has already answered. Another
/// version can use it to repeat the call.
pub(crate) struct GuestCall<'a> {
    pub(crate) requests: &'a [Box<Request>],
    pub(crate) frames: &'a [u8],
    pub(crate) mirror: &'a Mirror,
    /// Whether the commands belong to several vnodes.
    pub(crate) is_shared: bool,
    pub(crate) shared_instances: &'a mut SharedInstances,
}

/// A second encoding of a guest call's commands. A guarded rollout passes it to the new guest
/// version, to compare the results of both versions.
#[derive(Default)]
pub(crate) struct Mirror {
    frames: FrameWriter,
    commands: usize,
    /// Whether a key's value could not be included.
    unread: bool,
}

impl Mirror {
    /// Encodes a command with its values in the form that the new version reads.
    pub(crate) fn add(&mut self, runner: &mut GuestRunner, request: &Request, budget: Duration) {
        let Ok((site, candidate, rows)) = runner.both() else {
            return;
        };
        candidate.state().allow_values(budget);
        if let Some(whole) = write_frame(
            rows,
            Some(candidate.state()),
            site.version,
            &mut self.frames,
            request,
        ) {
            self.unread |= !matches!(whole, Ok(true));
            self.commands += usize::from(whole.is_ok());
        }
    }

    /// The encoded frames, and how many there are.
    pub(crate) fn frames(&self) -> (&[u8], usize) {
        (self.frames.bytes(), self.commands)
    }

    /// Whether the frames include every value that their commands may need.
    pub(crate) fn is_whole(&self) -> bool {
        !self.unread
    }

    pub(crate) fn clear(&mut self) {
        if self.commands > 0 || self.unread {
            self.frames.clear();
            (self.commands, self.unread) = (0, false);
        }
    }
}

/// Builds the [`Scope`] (range, time and random seed) of a guest call from its first command.
pub(crate) fn scope(first: &Request) -> Scope {
    Scope {
        range: first.range,
        writes: false,
        now_ms: first.now_ms,
        seed: first.id,
    }
}

/// Writes a command's frame with the values of its keys. Returns whether the frame includes every
/// value that the command may need, or `None` if `version` lacks the command.
///
/// If `reader` is set, its guest decodes the values instead of the guest of `state`.
pub(crate) fn write_frame(
    state: &mut VnodeState,
    mut reader: Option<&mut VnodeState>,
    version: &GuestVersion,
    frames: &mut FrameWriter,
    request: &Request,
) -> Option<Result<bool, Failure>> {
    let (spec, command) = (
        version.command(request.command)?,
        version.position(request.command)?,
    );
    state.set_time(request.now_ms);
    let mut whole = true;
    let start = frames.bytes().len();
    let head = FrameHead {
        now_ms: request.now_ms,
        seed: seeds::of(request),
        request_id: request.id,
        partition: state.partition(),
        fallback: request.role == Role::Fallback,
        command,
    };
    let translated = (version.guest.renames())
        .filter(|all| all.affects_call(&spec.name))
        .and_then(|all| all.arguments(&spec.name, &Vec::from_iter(request.words.args())));
    match translated {
        None => frames.command(head, request.words.args()),
        Some(args) => frames.command(head, args.iter().map(Vec::as_slice)),
    }
    let words = request.words.len();
    frames.values(spec.key_positions(words).count());
    let values = frames.bytes().len();
    for (nth, position) in spec.key_positions(words).enumerate() {
        let too_much = frames.bytes().len() - values > BATCH_BYTES_MAX;
        if spec.blind || too_much {
            frames.unsent();
            whole &= !too_much;
            continue;
        }
        let key = request.words.get(position);
        let hash = request.hash_of(nth, key, state.placement());
        let before = frames.bytes().len();
        let read = frames.value(|out| match &mut reader {
            None => state.read_committed(hash, key, out),
            Some(reader) => reader.read_from(state, RowKey { hash, key }, out),
        });
        match read {
            // A value of one byte is the marker for an absent key.
            Ok(()) if !spec.writes() => state.count_lookup(frames.bytes().len() > before + 1),
            Ok(()) => {}
            // An unreadable value must not fail a command that only overwrites it.
            Err(Refusal::Join(_) | Refusal::Schema { .. } | Refusal::Migrate { .. }) => {
                frames.truncate(before);
                frames.unsent();
                whole = false;
            }
            Err(refusal) => {
                frames.truncate(start);
                return Some(Err(refusal.into()));
            }
        }
    }
    Some(Ok(whole))
}
