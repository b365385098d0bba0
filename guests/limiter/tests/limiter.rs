//! Tests the limiter with the test kit's simulated clock.

use std::time::Duration;

use guest_sdk::testing::TestVnode;
use guest_sdk::{Error, Reply, Result};
use limiter::Limiter;

#[test]
fn a_window_begins_with_its_first_request_and_is_not_extended() -> Result<()> {
    let mut limiter = TestVnode::<Limiter>::new();
    assert_eq!(limiter.call("TAKE ann 2 1000")?, Reply::int(1));
    limiter.advance(Duration::from_millis(999));
    assert_eq!(limiter.call("TAKE ann 2 1000")?, Reply::int(0));
    let limited = Error::new("LIMITED", "the limit is 2");
    assert_eq!(limiter.call("TAKE ann 2 1000"), Err(limited));
    assert_eq!(limiter.call("RESETS_IN ann")?, Reply::int(1));
    limiter.advance(Duration::from_millis(1));
    assert_eq!(limiter.call("RESETS_IN ann")?, Reply::int(0));
    assert_eq!(limiter.call("TAKE ann 2 1000")?, Reply::int(1));
    Ok(())
}
