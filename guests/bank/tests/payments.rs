//! Payments, in the native test kit.

use std::time::Duration;

use bank::{Account, Bank};
use guest_sdk::app::prelude::*;
use guest_sdk::testing::TestNode;

#[test]
fn money_moves_as_a_whole_or_not_at_all() -> Result<()> {
    let mut bank = TestNode::<Bank>::new();
    let [ada, bob, full] = ["ada", "bob", "full"].map(|name| Account(name.into()));
    let opened = bank.run(atomic((full.open(u64::MAX), vec![ada.open(10), bob.open(0)])))?;
    assert_eq!(opened, (u64::MAX, vec![10, 0]));
    for (command, code, balances) in [
        ("PAY ada bob 3", None, (7, 3)),
        ("PAY ada ada 7", None, (7, 3)),
        ("PAY ada bob 8", Some("INSUFFICIENT"), (7, 3)),
        ("PAY ada bob -1", Some("INVALID"), (7, 3)),
        ("PAY ada nobody 1", Some("NOTFOUND"), (7, 3)),
        ("PAY ada full 1", Some("INVALID"), (7, 3)),
        ("OPEN ada 100", Some("CONFLICT"), (7, 3)),
        ("SWEEP bob ada", None, (10, 0)),
        ("PAY_LATER rent ada bob 4 500", None, (6, 4)),
    ] {
        assert_eq!(bank.call(command).err().as_ref().map(Error::code), code, "{command}");
        bank.advance(Duration::from_secs(1));
        assert_eq!(bank.run(join(ada.balance(), bob.balance()))?, balances, "{command}");
        assert_eq!(bank.call(r#"TOTAL ["ada","bob"]"#)?, guest_sdk::Reply::Int(10));
    }
    Ok(())
}
