//! Tests the counter without a host, on rows in memory.

use guest_sdk::prelude::*;
use guest_sdk::testing::TestVnode;
use {{crate}}::Counter;

#[test]
fn counter_keeps_its_value_across_a_restart() -> Result<()> {
    let mut counter = TestVnode::<Counter>::new();
    assert_eq!(counter.call("COUNT hits")?, 0);
    assert_eq!(counter.call("INCR hits")?, 1);
    counter.restart();
    assert_eq!(counter.call("INCR hits")?, 2);
    assert_eq!(counter.call("COUNT hits")?, 2);
    Ok(())
}

#[test]
fn wrong_arity_and_unknown_commands_are_rejected() {
    let mut counter = TestVnode::<Counter>::new();
    assert!(counter.call("INCR").is_err());
    assert!(counter.call("RESET hits").is_err());
}
