//! Shard channels, which `SSUBSCRIBE` and `SPUBLISH` use. They are ordinary channels in a name
//! space of their own, which no pattern matches.

use super::Channel;

/// Starts the internal name of a shard channel. It is sent to other nodes, so it must not change.
const MARKER: &[u8] = b"\xff\0shard\0";

/// The internal name of a channel or a shard channel.
pub(crate) fn channel(name: &[u8], is_sharded: bool) -> Channel {
    [if is_sharded { MARKER } else { b"" }, name]
        .concat()
        .into()
}

/// The inverse of [`channel`].
pub(crate) fn split(channel: &[u8]) -> (&[u8], bool) {
    channel
        .strip_prefix(MARKER)
        .map_or((channel, false), |name| (name, true))
}
