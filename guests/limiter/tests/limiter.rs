//! Tests the limiter with the test kit's simulated clock.

use std::time::Duration;

use guest_sdk::testing::TestVnode;
use guest_sdk::{Error, Reply, Result};
use limiter::Limiter;

#[test]
fn rate_limit_window_starts_at_the_first_request_and_later_ones_do_not_extend_it() -> Result<()> {
    let mut limiter = TestVnode::<Limiter>::new();
    assert_eq!(limiter.call("TAKE ann 2 1000")?, Reply::int(1));
    limiter.advance(Duration::from_millis(999));
    assert_eq!(limiter.call("TAKE ann 2 1000")?, Reply::int(0));
    let limited = Error::new("LIMITED", "the rate limit of 2 per window is reached");
    assert_eq!(limiter.call("TAKE ann 2 1000"), Err(limited));
    assert_eq!(limiter.call("RESETS_IN ann")?, Reply::int(1));
    limiter.advance(Duration::from_millis(1));
    assert_eq!(limiter.call("RESETS_IN ann")?, Reply::int(0));
    assert_eq!(limiter.call("TAKE ann 2 1000")?, Reply::int(1));
    Ok(())
}
