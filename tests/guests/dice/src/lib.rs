//! A test guest that replies with the random values that the host gives it.

use guest_sdk::prelude::*;

/// The vnode.
#[derive(Default)]
pub struct Dice {
    drawn_in_init: u64,
}

guest_sdk::export!(Dice);

#[link(wasm_import_module = "wasi:random/random@0.2.0")]
unsafe extern "C" {
    #[link_name = "get-random-u64"]
    safe fn random() -> u64;
}

impl Vnode for Dice {
    const NAME: &'static str = "dice";
    const MERGE: Merge = Merge::LastWrite;
    const COMMANDS: &'static [CommandSpec] = &[
        read("DRAW").arity(2).key(1).summary("The request id, the seed and two draws"),
        read("INIT").arity(2).key(1).summary("What the instance drew in init"),
        read("TRAP").arity(2).key(1).summary("Makes the host start another instance"),
        each("KEEP").arity(2).key(1).summary("Stores the seed on every replica"),
    ];

    fn init(&mut self, _: &Identity) -> Result<(), String> {
        self.drawn_in_init = random();
        Ok(())
    }

    fn handle(&mut self, command: &Command) -> Result<Reply> {
        let (id, seed) = (command.context().request_id, command.context().seed);
        Ok(Reply::bulk(match command.name() {
            "DRAW" => format!("{id} {seed} {} {}", random(), random()),
            "INIT" => self.drawn_in_init.to_string(),
            "KEEP" => {
                store::put(command.bytes(1)?, seed.to_string().as_bytes())?;
                format!("{id} {seed}")
            }
            _ => panic!("asked to trap"),
        }))
    }
}
