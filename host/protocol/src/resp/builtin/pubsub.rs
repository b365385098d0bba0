//! PUBSUB and its subcommands. The node answers them for the whole cluster.

use super::{After, Call, wrong_arity};
use crate::resp::session::{Census, NodeRequest};

pub(super) fn channels<const IS_SHARDED: bool>(call: &mut Call<'_>) -> After {
    if call.words.len() > 3 {
        wrong_arity("pubsub|channels", call.out);
        return After::Continue;
    }
    let pattern = call.words.get(2).unwrap_or(b"*").to_vec();
    call.ask_node(NodeRequest::Census(Census::Channels(pattern), IS_SHARDED))
}

pub(super) fn subscribers<const IS_SHARDED: bool>(call: &mut Call<'_>) -> After {
    let channels = call.words.skip(2).iter().map(Vec::from).collect();
    call.ask_node(NodeRequest::Census(
        Census::Subscribers(channels),
        IS_SHARDED,
    ))
}

pub(super) fn patterns(call: &mut Call<'_>) -> After {
    call.ask_node(NodeRequest::Census(Census::Patterns, false))
}

pub(super) fn help(call: &mut Call<'_>) -> After {
    call.help(
        "PUBSUB",
        &[
            "CHANNELS [<pattern>]",
            "    Return the channels that have subscribers on any node.",
            "NUMPAT",
            "    Return the number of distinct patterns that clients subscribe to.",
            "NUMSUB [<channel> ...]",
            "    Return the number of subscribers of each channel.",
            "SHARDCHANNELS [<pattern>]",
            "    Like CHANNELS, for shard channels.",
            "SHARDNUMSUB [<shardchannel> ...]",
            "    Like NUMSUB, for shard channels.",
        ],
    )
}
