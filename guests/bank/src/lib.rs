//! Accounts on any nodes, and transactions that move money between them.

use std::time::Duration;

use guest_sdk::app::prelude::*;

app! {
    /// The service.
    pub struct Bank as "bank" = App::new()
        .entities(&[Account::COMMANDS])
        .procedures(&[PROCEDURES])
        .workflows(&[WORKFLOWS]);
}

entity! {
    /// One account. Its key is its name.
    #[key = ""]
    pub struct Account(pub String);

    impl Account {
        /// Open an account with a first balance
        #[write]
        fn open(&self, amount: u64) -> Result<u64> {
            match store::get(&self.0)? {
                Some(_) => Err(Error::conflict(format!("the account {} exists", self.0))),
                None => self.save(amount),
            }
        }

        /// The balance of an account
        #[read]
        fn balance(&self) -> Result<u64> {
            self.load()
        }

        /// Take money out, and return what is left
        #[write(internal)]
        fn debit(&self, amount: u64) -> Result<u64> {
            let short = || Error::new("INSUFFICIENT", format!("{} has less than {amount}", self.0));
            self.save(self.load()?.checked_sub(amount).ok_or_else(short)?)
        }

        /// Put money in, and return the new balance
        #[write(internal)]
        fn credit(&self, amount: u64) -> Result<u64> {
            self.save(add(self.load()?, amount)?)
        }
    }
}

impl Account {
    fn load(&self) -> Result<u64> {
        let balance =
            store::get(&self.0)?.and_then(|text| str::from_utf8(&text).ok()?.parse().ok());
        balance.ok_or_else(|| Error::not_found(format!("there is no account {}", self.0)))
    }

    fn save(&self, balance: u64) -> Result<u64> {
        store::put(&self.0, balance.to_string()).map(|()| balance)
    }
}

fn add(sum: u64, amount: u64) -> Result<u64> {
    sum.checked_add(amount).ok_or_else(|| Error::invalid("the sum does not fit in 64 bits"))
}

/// Both commands commit, or neither does.
fn transfer(from: String, to: String, amount: u64) -> Pending<(u64, u64)> {
    atomic((Account(from).debit(amount), Account(to).credit(amount)))
}

procedures! {
    const PROCEDURES;

    /// Move money, and return the amount
    #[procedure]
    pub async fn pay(from: String, to: String, amount: u64) -> Result<u64> {
        transfer(from, to, amount).await.map(|_| amount)
    }

    /// Move all of an account's money, and return the amount
    #[procedure]
    pub async fn sweep(from: String, to: String) -> Result<u64> {
        // If the balance changes before the transfer commits, the host runs this again.
        let amount = Account(from.clone()).balance().await?;
        pay(from, to, amount).await
    }

    /// The sum of some accounts at one moment
    #[procedure(anonymous)]
    pub async fn total(accounts: Vec<String>) -> Result<u64> {
        let reads = join_all(accounts.into_iter().map(|name| Account(name).balance()));
        consistent(reads).await?.into_iter().try_fold(0, add)
    }
}

workflows! {
    const WORKFLOWS;

    /// Move money after some milliseconds
    #[workflow]
    async fn pay_later(_id: String, from: String, to: String, amount: u64, ms: u64) -> Result<()> {
        workflow::sleep("wait", Duration::from_millis(ms)).await?;
        workflow::step("pay", transfer(from, to, amount)).await.map(drop)
    }
}
