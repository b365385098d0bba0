//! Wallets that cannot be overdrawn. This is the example of a strong service.
//!
//! Each update is a read-modify-write. A wallet's rows hold its balance, its savings, its statement
//! entries and the entry count. These rows all use the wallet's name as their `{tag}`, so a command
//! updates them atomically, and one that returns an error changes none. A transfer sends a message
//! to the other wallet, and a strong service applies each message exactly once.

use guest_sdk::args::{Arg, Args};
use guest_sdk::effects::Call;
use guest_sdk::prelude::*;

/// The vnode. It has no fields, because all state is in the store.
#[derive(Default)]
pub struct Wallet;

guest_sdk::export!(Wallet);

impl Vnode for Wallet {
    const NAME: &'static str = "wallet";
    const CONSISTENCY: Consistency = Consistency::Strong;
    const COMMANDS: &'static [CommandSpec] = Self::SPECS;

    fn handle(&mut self, command: &Command) -> Result<Reply> {
        self.dispatch(command)
    }
}

guest_sdk::commands! {
    impl Wallet {
        /// Add to the balance
        #[write]
        fn deposit(&mut self, wallet: Account, amount: Amount) -> Result<i64> {
            wallet.book("DEPOSIT", amount, amount.0)
        }

        /// Pay out, if covered
        #[write]
        fn withdraw(&mut self, wallet: Account, amount: Amount) -> Result<i64> {
            wallet.book("WITHDRAW", amount, -amount.0)
        }

        /// Move to the savings
        #[write]
        fn save(&mut self, wallet: Account, amount: Amount) -> Result<i64> {
            wallet.add("savings", amount.0)?;
            wallet.book("SAVE", amount, -amount.0)
        }

        /// Pay another wallet
        #[write]
        fn transfer(&mut self, wallet: Account, amount: Amount, to: Payee) -> Result<i64> {
            effects::send(Call::new("DEPOSIT").arg(to.0).arg(amount.0.to_string()))?;
            wallet.book("TRANSFER", amount, -amount.0)
        }

        /// Balance and savings
        #[read]
        fn balance(&mut self, wallet: Account) -> Result<Reply> {
            Ok(Reply::array([wallet.get("balance")?, wallet.get("savings")?]))
        }

        /// The last ten entries
        #[read]
        fn statement(&mut self, wallet: Account) -> Result<Reply> {
            let last = wallet.get("entries")?;
            let entry = |nth: i64| store::get(wallet.key(&nth.to_string()));
            let entries: Result<Vec<_>> = ((last - 9).max(1)..=last).map(entry).collect();
            Ok(Reply::array(entries?))
        }
    }
}

/// The wallet that a command is routed to, by its name.
struct Account<'a>(&'a str);

/// The name of another wallet.
struct Payee<'a>(&'a str);

/// A positive amount.
#[derive(Clone, Copy)]
struct Amount(i64);

impl<'a> Arg<'a> for Account<'a> {
    const IS_KEY: bool = true;

    fn take(args: &mut Args<'a>) -> Result<Self> {
        Payee::take(args).map(|Payee(name)| Account(name))
    }
}

impl<'a> Arg<'a> for Payee<'a> {
    fn take(args: &mut Args<'a>) -> Result<Self> {
        let name = <&str>::take(args)?;
        match name.is_empty() || name.contains(['{', '}']) {
            true => Err("a wallet's name must not be empty or contain braces".into()),
            false => Ok(Payee(name)),
        }
    }
}

impl Arg<'_> for Amount {
    fn take(args: &mut Args<'_>) -> Result<Self> {
        match i64::take(args)? {
            amount @ 1.. => Ok(Amount(amount)),
            _ => Err("the amount must be positive".into()),
        }
    }
}

impl Account<'_> {
    fn key(&self, row: &str) -> String {
        format!("{{{}}}{row}", self.0)
    }

    fn get(&self, row: &str) -> Result<i64> {
        store::get_int(self.key(row))
    }

    /// Adds `change` to the number in `row`. Fails if the result would be negative.
    fn add(&self, row: &str, change: i64) -> Result<i64> {
        let before = self.get(row)?;
        let after = before.checked_add(change).ok_or_else(Error::overflow)?;
        if after < 0 {
            return Err(Error::new(
                "INSUFFICIENT",
                format!("the balance is {before}"),
            ));
        }
        store::put(self.key(row), after.to_string())?;
        Ok(after)
    }

    /// Changes the balance, which it returns, and adds an entry to the statement.
    fn book(&self, what: &str, Amount(amount): Amount, change: i64) -> Result<i64> {
        let balance = self.add("balance", change)?;
        let entry = self.add("entries", 1)?;
        store::put(
            self.key(&entry.to_string()),
            format!("{entry} {what} {amount}"),
        )?;
        Ok(balance)
    }
}
