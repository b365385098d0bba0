//! Tests that the expiry commands behave and reply as in Redis.

use std::time::Duration;

use guest_sdk::testing::{Door, TestVnode};
use guest_sdk::{Error, Identity, Reply, Result};
use kv::Kv;

#[test]
fn key_expires_at_its_deadline_in_both_the_batch_and_typed_interfaces() -> Result<()> {
    let (ok, int) = (Reply::ok, Reply::int);
    for door in [Door::Batch, Door::Typed] {
        let mut kv = TestVnode::<Kv>::new().through(door);
        // Columns: the milliseconds to wait before the command, the command, and its expected
        // reply.
        for (wait, line, reply) in [
            (0, "SET a 1 EX 10", ok()),
            (400, "TTL a", int(10)),
            (0, "SET a 2 KEEPTTL", ok()),
            (9599, "PTTL a", int(1)),
            (0, "GET a", "2".into()),
            (1, "GET a", Reply::Nil),
            (0, "TTL a", int(-2)),
            (0, "KEYS", Reply::Array(Vec::new())),
            (0, "EXPIRE a 5", int(0)),
            (0, "DEL a", int(0)),
            (0, "SET a 3 KEEPTTL", ok()),
            (0, "TTL a", int(-1)),
            (0, "PEXPIRE a 50", int(1)),
            (0, "PERSIST a", int(1)),
            (50, "PERSIST a", int(0)),
            (0, "SETEX a 1 4", ok()),
            (0, "MSET a 5 b 6", ok()),
            (1000, "MGET a b", Reply::array(["5", "6"])),
            (0, "EXPIRE a -1", int(1)),
            (0, "UNLINK a b", int(1)),
        ] {
            kv.advance(Duration::from_millis(wait));
            assert_eq!(kv.call(line)?, reply, "{line} through {door:?}");
        }
    }
    Ok(())
}

#[test]
fn invalid_expire_time_is_rejected() {
    let mut kv = TestVnode::<Kv>::new();
    for (line, name) in [
        ("SET a 1 EX 0", "set"),
        ("SET a 1 PX 9223372036854775807", "set"),
        ("SETEX a -1 v", "setex"),
        ("EXPIRE a 9223372036854775807", "expire"),
    ] {
        let error = Error::err(format!("invalid expire time in '{name}' command"));
        assert_eq!(kv.call(line), Err(error));
    }
    assert_eq!(kv.call("SET a 1 EX soon"), Err(Error::not_an_integer()));
    let odd = Error::err("wrong number of arguments for 'mset' command");
    assert_eq!(kv.call("MSET a 1 b"), Err(odd));
    assert!(kv.rows().is_empty());
}

#[test]
fn older_sibling_does_not_reappear_when_the_newest_sibling_expires() -> Result<()> {
    let replica = |actor| {
        TestVnode::<Kv>::with(Identity {
            actor,
            ..Identity::default()
        })
    };
    let (mut east, mut west) = (replica(1), replica(2));
    east.call("SET k older")?;
    west.call("SET k latest EX 1")?;
    east.merge_from(&west);
    assert_eq!(east.call("GET k")?, "latest");
    east.advance(Duration::from_secs(1));
    assert_eq!(east.call("GET k")?, Reply::Nil);
    Ok(())
}
