//! A test guest with a command for each kind of effect, such as timers and messages. Its counters
//! show whether an effect was lost, duplicated or reordered.

use std::time::Duration;

use guest_sdk::effects::{Call, Http};
use guest_sdk::prelude::*;

#[derive(Default)]
pub struct Courier;

guest_sdk::export!(Courier);

/// The counters that STATE returns, in order.
const COUNTERS: [&str; 5] = ["set", "fired", "sent", "received", "disordered"];

impl Vnode for Courier {
    const NAME: &'static str = "courier";
    const CONSISTENCY: Consistency = Consistency::Strong;
    const MERGE: Merge = Merge::LastWrite;
    const WAITS: &'static [&'static str] = &["TAKE"];
    const COMMANDS: &'static [CommandSpec] = &[
        write("LATER").arity(4).key(1).syntax("from to delay").summary("Have FIRE run"),
        write("FIRE").arity(3).key(1).syntax("from to").summary("Count a timer, then SEND"),
        write("SEND").arity(3).key(1).syntax("from to").summary("Send the next number"),
        write("RECEIVE").arity(4).key(1).syntax("to from number").summary("Check a number"),
        read("STATE").arity(2).key(1).syntax("key").summary("The counters"),
        write("TIMER").arity(-6).key(1).syntax("key name delay every command [arg ...]"),
        write("CANCEL").arity(3).key(1).syntax("key name"),
        write("TELL").arity(-4).key(1).syntax("key service command [arg ...]"),
        write("HOOK").arity(3).key(1).syntax("key url").summary("POST, and NOTE the response"),
        write("SAY").arity(5).key(1).syntax("key channel message times"),
        write("ABORT").arity(2).key(1).syntax("key").summary("Have every effect, then fail"),
        write("NOTE").arity(-3).key(1).syntax("key word [word ...]").summary("Append to the notes"),
        write("FRAGILE").arity(3).key(1).syntax("key word").summary("NOTE, unless broken is set"),
        read("NOTES").arity(2).key(1).syntax("key"),
        write("TAKE").arity(-3).key(1).syntax("key timeout [log]").summary("Await, remove notes"),
        write("MANY").arity(5).key(1).syntax("key start end due").summary("Timers, 1 ms apart"),
        write("LATE").arity(3).key(1).syntax("key due").summary("NOTE how late it runs"),
        write("AGAIN").arity(3).key(1).syntax("key delay").summary("Set a timer for AGAIN"),
        write("VOLLEY").arity(3).key(1).syntax("key peer").summary("Have the peer send it back"),
        write("SPIN").arity(2).key(1).syntax("key").summary("Never return"),
        write("CRON").arity(-6).key(1).syntax("key name cron zone command [arg ...]"),
        write("STAMP").arity(2).key(1).syntax("key").summary("NOTE the second"),
    ];

    fn handle(&mut self, command: &Command) -> Result<Reply> {
        let (key, now_ms) = (command.text(1)?, command.context().now_ms);
        let number = |at| u64::try_from(command.int(at)?).map_err(|_| Error::err("negative"));
        let call_from = |at| {
            let args = (at + 1..).map_while(|at| command.bytes(at).ok());
            command.text(at).map(|name| args.fold(Call::new(name), Call::arg))
        };
        match command.name() {
            "LATER" => {
                let (name, fire) = (count(key, "set")?, Call::new("FIRE").arg(key));
                let due_ms = now_ms + number(3)?;
                effects::set_timer(name.to_string(), due_ms, fire.arg(command.bytes(2)?))?;
            }
            "FIRE" => count(key, "fired").and_then(|_| send(key, command.text(2)?))?,
            "SEND" => send(key, command.text(2)?)?,
            "RECEIVE" => {
                count(key, "received")?;
                if count(key, &format!("from {}", command.text(2)?))? != command.int(3)? {
                    count(key, "disordered")?;
                }
            }
            "STATE" => {
                let counters = COUNTERS.map(|name| store::get_int(format!("{{{key}}}{name}")));
                return Ok(Reply::array(
                    counters.into_iter().collect::<Result<Vec<_>>>()?,
                ));
            }
            "TIMER" => {
                let (name, due_ms, call) = (command.bytes(2)?, now_ms + number(3)?, call_from(5)?);
                match number(4)? {
                    0 => effects::set_timer(name, due_ms, call)?,
                    ms => effects::repeat_timer(name, due_ms, Duration::from_millis(ms), call)?,
                }
            }
            "CRON" => {
                let (cron, zone) = (command.text(3)?.replace('_', " "), command.text(4)?);
                effects::schedule_timer(command.bytes(2)?, &cron, zone, call_from(5)?)?;
            }
            "STAMP" => note(key, (now_ms / 1000).to_string().as_bytes())?,
            "CANCEL" => effects::cancel_timer(command.bytes(2)?)?,
            "TELL" => effects::send_to(command.text(2)?, call_from(3)?)?,
            "HOOK" => {
                let mut request = Http::new("POST", command.text(2)?).header("X-From", key);
                if request.url.ends_with("?follow") {
                    request = request.follow_redirects(true);
                }
                effects::call_http(request.body("ping").then(Call::new("NOTE").arg(key)))?;
            }
            "SAY" => {
                for _ in 0..number(4)? {
                    effects::publish(command.bytes(2)?, command.bytes(3)?)?;
                }
            }
            "ABORT" => {
                let call = Call::new("NOTE").arg(key).arg("aborted");
                effects::set_timer("aborted", now_ms, call.clone())?;
                effects::send(call)?;
                effects::publish(key, "aborted")?;
                return Err(Error::new("ABORTED", "as asked"));
            }
            "FRAGILE" if config::get("broken")?.is_some() => return Err("it is broken".into()),
            "NOTE" | "FRAGILE" => {
                let words = (2..).map_while(|at| command.bytes(at).ok());
                note(key, &words.collect::<Vec<_>>().join(&b' '))?;
            }
            "NOTES" => return Ok(store::get(key)?.into()),
            "TAKE" => {
                if let Ok(runs) = command.text(3) {
                    note(runs, b"ran")?;
                }
                let notes = store::get(key)?;
                if !store::delete(key)? {
                    effects::wait(Duration::from_millis(number(2)?))?;
                }
                return Ok(notes.into());
            }
            "MANY" => {
                for nth in number(2)?..number(3)? {
                    let due_ms = number(4)? + nth;
                    let late = Call::new("LATE").arg(key).arg(due_ms.to_string());
                    effects::set_timer(nth.to_string(), due_ms, late)?;
                }
            }
            "LATE" => note(
                key,
                now_ms.saturating_sub(number(2)?).to_string().as_bytes(),
            )?,
            "AGAIN" => {
                let again = Call::new("AGAIN").arg(key).arg(command.bytes(2)?);
                effects::set_timer("again", now_ms + number(2)?, again)?;
            }
            "VOLLEY" => effects::send(Call::new("VOLLEY").arg(command.bytes(2)?).arg(key))?,
            "SPIN" => loop {
                std::hint::black_box(());
            },
            _ => return command.unknown(),
        }
        Ok(Reply::ok())
    }
}

fn count(key: &str, name: &str) -> Result<i64> {
    let row = format!("{{{key}}}{name}");
    let count = store::get_int(&row)? + 1;
    store::put(row, count.to_string())?;
    Ok(count)
}

fn send(from: &str, to: &str) -> Result<()> {
    count(from, "sent")?;
    let number = count(from, &format!("to {to}"))? + i64::from(cfg!(feature = "other")) * 1000;
    effects::send(Call::new("RECEIVE").arg(to).arg(from).arg(number.to_string()))
}

fn note(key: &str, words: &[u8]) -> Result<()> {
    let earlier = store::get(key)?.unwrap_or_default();
    store::put(key, [&earlier, words, b";"].concat())
}
