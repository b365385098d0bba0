//! A test guest with one command of each kind. Every command replies with the name of the user who
//! sent it.

use std::time::Duration;

use guest_sdk::effects::Call;
use guest_sdk::prelude::*;

#[derive(Default)]
pub struct Badge;

guest_sdk::export!(Badge);

impl Vnode for Badge {
    const NAME: &'static str = "badge";
    const CONSISTENCY: Consistency = Consistency::Strong;
    const WAITS: &'static [&'static str] = &["AWAIT"];
    const COMMANDS: &'static [CommandSpec] = &[
        read("WHO").arity(-2).keys(1, -1, 1).concat().syntax("key [key ...]"),
        write("SIGN").arity(2).key(1).syntax("key").summary("Store the caller"),
        write("LATER").arity(2).key(1).syntax("key").summary("Have a timer SIGN"),
        read("AWAIT").arity(2).key(1).syntax("key").summary("Wait for SIGN; signer and caller"),
        coverage("EVERYWHERE").arity(1).concat().summary("The caller, once per range"),
    ];

    fn handle(&mut self, command: &Command) -> Result<Reply> {
        let (key, name) = (command.bytes(1)?, name()?);
        match command.name() {
            "SIGN" => store::put(key, &name)?,
            "LATER" => effects::set_timer("sign", 0, Call::new("SIGN").arg(key))?,
            "AWAIT" => match store::get(key)? {
                Some(signer) => return Ok(Reply::array([Reply::from(signer), name.into()])),
                None => effects::wait(Duration::ZERO)?,
            },
            _ => return Ok(Reply::array([name])),
        }
        Ok(name.into())
    }

    fn coverage(&mut self, _: &Command, _: Option<&[u8]>) -> Result<Page> {
        Ok(Page::last([name()?]))
    }
}

fn name() -> Result<String> {
    Ok(caller::name()?.unwrap_or_else(|| "nobody".into()))
}
