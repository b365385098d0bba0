//! A guest that replies with the partition and node that ran the command. It stores nothing, so it
//! needs no merge policy.

use guest_sdk::prelude::*;

/// A vnode that counts the calls to its instance. Struct fields are not persisted, so a restart or
/// an upgrade resets the count.
#[derive(Default)]
pub struct Ping {
    calls: i64,
}

guest_sdk::export!(Ping);

impl Vnode for Ping {
    const NAME: &'static str = "{{name}}";
    const COMMANDS: &'static [CommandSpec] = &[
        // Without a key, a random partition replies. With a key, the command always runs on that
        // key's partition.
        any("PING").arity(-1).key(1).syntax("[key]").summary("Get the partition and node that ran this command"),
        any("CALLS").arity(-1).key(1).syntax("[key]").summary("Count this vnode's calls"),
    ];

    fn handle(&mut self, command: &Command) -> Result<Reply> {
        self.calls += 1;
        let place = command.context();
        match command.name() {
            "PING" => {
                log::debug!("received PING on partition {}", place.partition);
                let pong = Reply::simple("pong");
                let partition = place.partition.into();
                Ok(Reply::array([pong, partition, place.node.into()]))
            }
            "CALLS" => Ok(Reply::int(self.calls)),
            _ => command.unknown(),
        }
    }
}
