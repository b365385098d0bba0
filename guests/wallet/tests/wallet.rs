//! Tests the wallet without a host.

use std::time::Duration;

use guest_sdk::prelude::*;
use guest_sdk::testing::TestVnode;
use wallet::Wallet;

#[test]
fn withdrawal_needs_a_sufficient_balance() -> Result<()> {
    let mut wallet = TestVnode::<Wallet>::new();
    assert_eq!(wallet.call("DEPOSIT ann 100")?, 100);
    assert_eq!(wallet.call("WITHDRAW ann 30")?, 70);
    let refusal = Error::new("INSUFFICIENT", "the balance is 70");
    assert_eq!(wallet.call("WITHDRAW ann 71"), Err(refusal));
    wallet.call("WITHDRAW ann -1").unwrap_err();
    wallet.call("WITHDRAW bob 1").unwrap_err();
    Ok(())
}

#[test]
fn rejected_wallet_transfer_leaves_the_balances_and_statement_unchanged() -> Result<()> {
    let mut wallet = TestVnode::<Wallet>::new();
    wallet.call("DEPOSIT ann 10")?;
    wallet.call("SAVE ann 11").unwrap_err();
    assert_eq!(wallet.call("SAVE ann 4")?, 6);
    assert_eq!(
        wallet.call("BALANCE ann")?,
        Reply::array([6, 4].map(Reply::int))
    );
    let entries = ["1 DEPOSIT 10", "2 SAVE 4"].map(|entry| Reply::from(Some(Vec::from(entry))));
    assert_eq!(wallet.call("STATEMENT ann")?, Reply::array(entries));
    Ok(())
}

#[test]
fn wallet_transfer_is_delivered_only_if_the_balance_is_sufficient() -> Result<()> {
    let mut wallet = TestVnode::<Wallet>::new();
    wallet.call("DEPOSIT ann 10")?;
    wallet.call("TRANSFER ann 11 bob").unwrap_err();
    assert_eq!(wallet.call("TRANSFER ann 4 bob")?, 6);
    assert_eq!(wallet.value("{bob}balance"), None, "not delivered yet");
    wallet.advance(Duration::ZERO);
    assert_eq!(wallet.value("{bob}balance"), Some(b"4".into()));
    Ok(())
}
