//! Tests the counter on one replica and on several.

use counter::Counter;
use guest_sdk::prelude::*;
use guest_sdk::testing::{Door, TestVnode};

fn replica(actor: u64) -> TestVnode<Counter> {
    TestVnode::with(Identity {
        actor,
        ..Identity::default()
    })
}

#[test]
fn counter_reflects_increments_and_decrements() -> Result<()> {
    for door in [Door::Batch, Door::Typed] {
        let mut counter = replica(1).through(door);
        assert_eq!(counter.call("COUNT hits")?, 0);
        assert_eq!(counter.call("INCR hits")?, 1);
        assert_eq!(counter.call("INCRBY hits 41")?, 42);
        assert_eq!(counter.call("DECR hits")?, 41);
        assert_eq!(counter.call("DECRBY hits -9")?, 50);
        counter.restart();
        assert_eq!(counter.call("INCRBY hits -100")?, -50);
        assert_eq!(counter.call("COUNT hits")?, -50);
    }
    Ok(())
}

#[test]
fn counter_rejects_overflowing_and_non_integer_increments() -> Result<()> {
    let mut counter = replica(1);
    counter.call("INCRBY a 9223372036854775807")?;
    assert_eq!(counter.call("INCR a"), Err(Error::overflow()));
    assert_eq!(counter.call("COUNT a")?, i64::MAX);
    assert_eq!(counter.call("INCRBY a one"), Err(Error::not_an_integer()));
    counter.call("DECRBY b -9223372036854775808").unwrap_err();
    counter.call("INCRBY b -9223372036854775808")?;
    assert_eq!(counter.call("DECR b"), Err(Error::overflow()));
    Ok(())
}

#[test]
fn counter_still_works_after_its_totals_exceed_64_bits() -> Result<()> {
    let mut counter = replica(1);
    for _ in 0..5 {
        counter.call("INCRBY hits 9223372036854775807")?;
        assert_eq!(counter.call("DECRBY hits 9223372036854775807")?, 0);
    }
    assert_eq!(counter.call("INCR hits")?, 1);
    Ok(())
}

#[test]
fn merging_counter_replicas_counts_each_concurrent_increment_once() -> Result<()> {
    let (mut east, mut west) = (replica(1), replica(2));
    east.call("INCRBY hits 3")?;
    west.call("INCRBY hits 4")?;
    west.call("DECR hits")?;
    east.merge_from(&west);
    assert_eq!(east.call("COUNT hits")?, 6);
    // Merging again, or in the other direction, counts nothing twice.
    east.merge_from(&west);
    west.merge_from(&east);
    assert_eq!(east.call("INCR hits")?, 7);
    west.merge_from(&east);
    assert_eq!(west.call("COUNT hits")?, 7);
    Ok(())
}
