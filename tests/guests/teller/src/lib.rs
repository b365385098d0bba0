//! Lists of numbers in private rows, and a procedure that runs scripted transactions on them.

use std::time::Duration;

use guest_sdk::app::prelude::*;
use guest_sdk::effects::Call;
use guest_sdk::store::{Lifetime, Range};
use guest_sdk::{Reply, procedure};

app! {
    struct Teller as "teller" = App::new().entities(&[List::COMMANDS]).procedures(&[PROCEDURES]);

    const VERSION: Option<&'static str> = Some(if cfg!(feature = "other") { "2" } else { "1" });
    const WAITS: &'static [&'static str] = &["AWAIT_ITEM"];
}

entity! {
    #[key = ""]
    struct List(String);

    impl List {
        /// Add a number
        #[write]
        fn push(&self, number: i64) -> Result<()> {
            self.add(number + i64::from(cfg!(feature = "other")), Lifetime::Unlimited)
        }

        /// Add a number that expires
        #[write]
        fn lend(&self, number: i64, ms: u64) -> Result<()> {
            self.add(number, Lifetime::Until(context::now_ms() + ms))
        }

        /// Add a number by a timer
        #[write]
        fn remind(&self, number: i64, ms: u64) -> Result<()> {
            let push = self.push(number).into_call()?;
            effects::set_timer(number.to_string(), context::now_ms() + ms, push)
        }

        /// Add a number to another list by a message
        #[write]
        fn tell(&self, other: String, number: i64) -> Result<()> {
            List(other).push(number).send()
        }

        /// Take up storage
        #[write]
        fn pad(&self, bytes: usize) -> Result<()> {
            store::put(&self.0, vec![b'x'; bytes])
        }

        /// Fail
        #[write]
        fn refuse(&self) -> Result<()> {
            Err(Error::new("REFUSED", "as the script says"))
        }

        /// The numbers, as JSON
        #[read]
        fn items(&self) -> Result<String> {
            Ok(format!("{:?}", self.numbers()?))
        }

        /// The numbers that are multiples of one, as JSON
        #[read]
        fn multiples(&self, of: i64) -> Result<String> {
            let numbers = self.numbers()?.into_iter();
            Ok(format!("{:?}", Vec::from_iter(numbers.filter(|number| number % of == 0))))
        }

        /// Wait until the list has a number
        #[read]
        fn await_item(&self) -> Result<()> {
            if self.numbers()?.is_empty() {
                log::warn!("waiting at {}.", self.0);
                effects::wait(Duration::from_secs(60))?;
            }
            Ok(())
        }
    }
}

impl List {
    /// A row's key ends with the number's position and the number.
    fn add(&self, number: i64, lifetime: Lifetime) -> Result<()> {
        let position = store::get_int(&self.0)? + 1;
        store::put(&self.0, position.to_string())?;
        let end = [position, number].map(i64::to_be_bytes).concat();
        store::put_for(
            [store::private_prefix(&self.0)?, end].concat(),
            "1",
            lifetime,
        )
    }

    fn numbers(&self) -> Result<Vec<i64>> {
        let keys = Range::prefix(store::private_prefix(&self.0)?).keys()?;
        Ok(keys
            .iter()
            .filter_map(|key| key.last_chunk().copied())
            .map(i64::from_be_bytes)
            .collect())
    }
}

fn call(command: &str) -> Pending<Reply> {
    let mut words = command.split(' ');
    let name = words.next().unwrap_or_default();
    procedure::call(words.fold(Call::new(name), Call::arg))
}

/// Runs statements such as `ITEMS a; atomic PUSH a 1, PUSH b 1`. Returns the lists that they have
/// read, as JSON. `$` stands for the last of those.
async fn perform(script: &str) -> Result<String> {
    let mut replies = Vec::new();
    for statement in script.split("; ") {
        let last = replies.last().and_then(Reply::as_bytes).unwrap_or_default();
        let statement = &statement.replace('$', &String::from_utf8_lossy(last).replace(' ', ""));
        match statement.strip_prefix("atomic ") {
            Some(all) => replies.extend(atomic(Vec::from_iter(all.split(", ").map(call))).await?),
            // No transaction covers a read that waits, unless it is of another service.
            None if statement.starts_with("AWAIT") => drop(call(statement).on("gates").await?),
            None if statement == "sleep" => drop(procedure::sleep(Duration::ZERO).await?),
            None => replies.push(call(statement).await?),
        }
    }
    let lists = replies.iter().filter_map(Reply::as_bytes).map(String::from_utf8_lossy);
    Ok(format!("[{}]", Vec::from_iter(lists).join(", ")))
}

procedures! {
    const PROCEDURES;

    /// Run a script, with consistent reads
    #[procedure]
    async fn transact(script: String) -> Result<String> {
        consistent(perform(&script)).await
    }

    /// The same, beside a sleep that begins with it
    #[procedure]
    async fn drowsy(script: String, ms: u64) -> Result<String> {
        let sleep = procedure::sleep(Duration::from_millis(ms));
        Ok(join(consistent(perform(&script)), sleep).await?.0)
    }

    /// Run a script, and then another even if the first has failed
    #[procedure]
    async fn regardless(first: String, second: String) -> Result<String> {
        drop(consistent(perform(&first)).await);
        perform(&second).await
    }

    /// Run a script with consistent reads, and once more if it has failed
    #[procedure]
    async fn insist(script: String) -> Result<String> {
        match consistent(perform(&script)).await {
            Err(_) => consistent(perform(&script)).await,
            done => done,
        }
    }

    /// Run a script twice at once, and repeat each run that has failed
    #[procedure]
    async fn insist_twice(script: String) -> Result<String> {
        let script = script.as_str();
        let run = move || async move {
            match perform(script).await {
                Err(_) => perform(script).await,
                done => done,
            }
        };
        Ok(join(run(), run()).await?.0)
    }

    /// Run a script's commands one by one, without any isolation
    #[procedure]
    async fn unisolated(script: String) -> Result<String> {
        perform(&script.replace("atomic ", "").replace(", ", "; ")).await
    }
}
