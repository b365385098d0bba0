//! Wallets that cannot be overdrawn. This is the example of a strong service.
//!
//! Each update is a read-modify-write. A wallet's rows hold its balance, its savings, its statement
//! entries and the entry count. These rows all use the wallet's name as their `{tag}`, so a command
//! updates them atomically. A transfer sends a message to the other wallet, and a strong service
//! applies each message exactly once.

use guest_sdk::effects::Call;
use guest_sdk::prelude::*;

/// The vnode. It has no fields, because all state is in the store.
#[derive(Default)]
pub struct Wallet;

guest_sdk::export!(Wallet);

impl Vnode for Wallet {
    const NAME: &'static str = "wallet";
    const CONSISTENCY: Consistency = Consistency::Strong;
    const COMMANDS: &'static [CommandSpec] = &[
        write("DEPOSIT").arity(3).key(1).syntax("wallet amount").summary("Add to the balance"),
        write("WITHDRAW").arity(3).key(1).syntax("wallet amount").summary("Pay out, if covered"),
        write("SAVE").arity(3).key(1).syntax("wallet amount").summary("Move to the savings"),
        write("TRANSFER").arity(4).key(1).syntax("wallet amount to").summary("Pay another wallet"),
        read("BALANCE").arity(2).key(1).syntax("wallet").summary("Balance and savings"),
        read("STATEMENT").arity(2).key(1).syntax("wallet").summary("The last ten entries"),
    ];

    fn handle(&mut self, command: &Command) -> Result<Reply> {
        let rows = Rows::of(command.text(1)?)?;
        match command.name() {
            "BALANCE" => {
                let pockets = [rows.get("balance")?, rows.get("savings")?];
                return Ok(Reply::array(pockets.map(Reply::int)));
            }
            "STATEMENT" => return rows.statement(),
            _ => {}
        }

        let amount = command.int(2)?;
        if amount <= 0 {
            return Err(Error::err("the amount must be positive"));
        }
        // If the command returns an error, all its writes are discarded.
        let balance = match command.name() {
            "DEPOSIT" => rows.add("balance", amount)?,
            "WITHDRAW" => rows.add("balance", -amount)?,
            "SAVE" => rows.add("savings", amount).and_then(|_| rows.add("balance", -amount))?,
            "TRANSFER" => {
                let Rows(to) = Rows::of(command.text(3)?)?;
                effects::send(Call::new("DEPOSIT").arg(to).arg(amount.to_string()))?;
                rows.add("balance", -amount)?
            }
            _ => return command.unknown(),
        };
        let entry = rows.add("entries", 1)?;
        store::put(
            rows.key(&entry.to_string()),
            format!("{entry} {} {amount}", command.name()),
        )?;
        Ok(Reply::int(balance))
    }
}

/// The rows of one wallet.
struct Rows<'a>(&'a str);

impl Rows<'_> {
    fn of(wallet: &str) -> Result<Rows<'_>> {
        match wallet.is_empty() || wallet.contains(['{', '}']) {
            true => Err(Error::err(
                "a wallet's name must not be empty or contain braces",
            )),
            false => Ok(Rows(wallet)),
        }
    }

    fn key(&self, row: &str) -> String {
        format!("{{{}}}{row}", self.0)
    }

    fn get(&self, row: &str) -> Result<i64> {
        store::get_int(self.key(row))
    }

    /// Adds `amount` to the number in `row`. Fails if the result would be negative.
    fn add(&self, row: &str, amount: i64) -> Result<i64> {
        let before = self.get(row)?;
        let after = before.checked_add(amount).ok_or_else(Error::overflow)?;
        if after < 0 {
            return Err(Error::new(
                "INSUFFICIENT",
                format!("the balance is {before}"),
            ));
        }
        store::put(self.key(row), after.to_string())?;
        Ok(after)
    }

    fn statement(&self) -> Result<Reply> {
        let last = self.get("entries")?;
        let entry = |nth: i64| Ok(Reply::from(store::get(self.key(&nth.to_string()))?));
        let entries: Result<Vec<_>> = ((last - 9).max(1)..=last).map(entry).collect();
        Ok(Reply::array(entries?))
    }
}
