//! A minimal service to start from.

use guest_sdk::prelude::*;

/// The state of one instance. Fields are only a cache; keep durable state in the `store`.
#[derive(Default)]
pub struct Service;

guest_sdk::export!(Service);

impl Vnode for Service {
    const NAME: &'static str = "{{name}}";
    const CONSISTENCY: Consistency = Consistency::Strong;
    const COMMANDS: &'static [CommandSpec] = &[
        any("GREET").arity(2).key(1).syntax("name").summary("Say hello"),
        // read("GET").arity(2).key(1).syntax("key"),
        // write("SET").arity(3).key(1).syntax("key value"),
    ];

    fn handle(&mut self, command: &Command) -> Result<Reply> {
        match command.name() {
            "GREET" => Ok(Reply::bulk(format!("hello {}", command.text(1)?))),
            // "GET" => Ok(store::get(command.bytes(1)?)?.into()),
            // "SET" => store::put(command.bytes(1)?, command.bytes(2)?).map(|()| Reply::ok()),
            _ => command.unknown(),
        }
    }
}
