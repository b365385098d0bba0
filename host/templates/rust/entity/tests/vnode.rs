use guest_sdk::Result;
use guest_sdk::testing::TestNode;

use {{crate}}::{Counter, Service};

#[test]
fn each_counter_has_its_own_value() -> Result<()> {
    let mut node = TestNode::<Service>::new();
    assert_eq!(node.run(Counter("tea".into()).add(5))?, 5);
    assert_eq!(node.run(Counter("tea".into()).count())?, 5);
    assert_eq!(node.run(Counter("jam".into()).count())?, 0);
    Ok(())
}

#[test]
fn a_counter_never_goes_below_zero() {
    let mut node = TestNode::<Service>::new();
    assert_eq!(node.run(Counter("tea".into()).add(-1)).unwrap_err().code(), "INVALID");
}
