//! Tests the store without a host, on rows in memory.

use guest_sdk::prelude::*;
use guest_sdk::testing::{TestVnode, sorted};
use {{crate}}::Kv;

#[test]
fn stored_values_survive_a_restart_and_are_readable_until_deleted() -> Result<()> {
    let mut kv = TestVnode::<Kv>::new();
    assert_eq!(kv.call("GET greeting")?, Reply::nil());
    assert_eq!(kv.call(["SET", "greeting", "hello world"])?, "OK");
    kv.restart();
    assert_eq!(kv.call("GET greeting")?, "hello world");
    assert_eq!(kv.call("DEL greeting nothing")?, 1);
    assert_eq!(kv.call("GET greeting")?, Reply::nil());
    Ok(())
}

#[test]
fn keys_command_lists_all_keys_when_they_span_several_pages() -> Result<()> {
    let mut kv = TestVnode::<Kv>::new();
    for key in 0..2500 {
        kv.call(format!("SET {key} x"))?;
    }
    assert_eq!(sorted(&kv.call("KEYS")?).len(), 2500);
    Ok(())
}
