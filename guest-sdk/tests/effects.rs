//! The test kit runs timers and messages, and refuses the effects that a host refuses.

use std::time::Duration;

use guest_sdk::effects::{Call, Http};
use guest_sdk::prelude::*;
use guest_sdk::testing::TestVnode;

#[derive(Default)]
struct Desk;

impl Vnode for Desk {
    const NAME: &'static str = "desk";
    const CONSISTENCY: Consistency = Consistency::Strong;
    const WAITS: &'static [&'static str] = &["AWAIT"];
    const COMMANDS: &'static [CommandSpec] = &[
        write("NOTE").arity(-3).key(1),
        write("FAIL").arity(3).key(1),
        write("EVERY").arity(3).key(1),
        write("CRON").arity(4).key(1),
        write("STOP").arity(2).key(1),
        write("TELL").arity(5).key(1),
        write("HOOK").arity(2).key(1),
        read("AWAIT").arity(2).key(1),
    ];

    fn handle(&mut self, command: &Command) -> Result<Reply> {
        let (key, second) = (command.bytes(1)?, Duration::from_secs(1));
        match command.name() {
            "NOTE" => {
                let earlier = store::get(key)?.unwrap_or_default();
                store::put(key, [&earlier, command.bytes(2)?].concat())?;
            }
            "EVERY" => {
                let call = Call::new("NOTE").arg(command.bytes(2)?).arg("t");
                effects::repeat_timer("tick", command.context().now_ms + 1000, second, call)?;
            }
            "CRON" => {
                let (cron, call) = (command.text(2)?, Call::new("NOTE").arg(key).arg("c"));
                effects::schedule_timer("tick", &cron.replace('_', " "), command.text(3)?, call)?;
            }
            "STOP" => effects::cancel_timer("tick")?,
            "TELL" => {
                let call = Call::new(command.text(3)?).arg("to").arg(command.bytes(4)?);
                effects::send_to(command.text(2)?, call)?;
            }
            "HOOK" => {
                let request = Http::new("GET", "https://example.test/");
                effects::call_http(request.then(Call::new("NOTE").arg(key)))?;
            }
            "AWAIT" => effects::wait(second)?,
            _ => return effects::publish("c", "dropped").and(Err("it fails".into())),
        }
        Ok(Reply::ok())
    }
}

#[test]
fn periodic_timer_must_target_the_same_hash_tag_and_repeats_until_cancelled() -> Result<()> {
    let mut desk = TestVnode::<Desk>::new();
    desk.call("EVERY k other").unwrap_err();
    desk.call("EVERY k k")?;
    desk.advance(Duration::from_millis(3999));
    desk.call("STOP k")?;
    desk.advance(Duration::from_secs(9));
    assert_eq!(desk.value("k"), Some(b"ttt".into()));
    Ok(())
}

#[test]
fn a_failing_message_blocks_later_messages_until_it_becomes_a_dead_letter() -> Result<()> {
    let mut desk = TestVnode::<Desk>::new();
    desk.call("TELL k desk NOPE x").unwrap_err();
    for message in ["desk FAIL x", "desk NOTE y", "other NOPE z"] {
        desk.call(format!("TELL k {message}"))?;
    }
    desk.advance(Duration::from_secs(60));
    assert_eq!(desk.value("to"), None);
    desk.advance(Duration::from_secs(180));
    assert_eq!(desk.value("to"), Some(b"y".into()));
    assert_eq!(desk.dead_letters()[0].0.command, "FAIL");
    assert_eq!(desk.take_sent()[0].0, "other");
    assert_eq!(desk.take_published(), []);
    Ok(())
}

#[test]
fn http_response_runs_the_callback_command_unless_its_status_is_retryable() -> Result<()> {
    let mut desk = TestVnode::<Desk>::new();
    desk.call("HOOK k")?;
    let request = desk.take_requests().remove(0);
    desk.respond(&request, 503, "").unwrap_err();
    desk.respond(&request, 404, "")?;
    assert_eq!(desk.value("k"), Some(b"404".into()));
    desk.call("AWAIT k")?;
    assert_eq!(desk.waited(), Some(Duration::from_secs(1)));
    Ok(())
}

#[test]
#[cfg(feature = "cron")]
fn a_cron_timer_fires_on_each_day_of_a_year_until_it_is_cancelled() -> Result<()> {
    let (mut desk, day) = (TestVnode::<Desk>::new(), Duration::from_secs(86_400));
    let refusal = desk.call("CRON k 30_2_*_*_* Europe/Bonn").unwrap_err();
    assert!(refusal.to_string().contains("not a time zone"), "{refusal}");
    desk.call("CRON k 30_2_*_*_* Europe/Berlin")?;
    desk.advance(365 * day);
    desk.call("STOP k")?;
    desk.advance(2 * day);
    assert_eq!(desk.value("k").map(|notes| notes.len()), Some(365));
    Ok(())
}
