//! Counters.

use guest_sdk::app::prelude::*;

app! {
    pub struct Service as "{{name}}" = App::new().entities(&[Counter::COMMANDS]);
}

entity! {
    /// One counter. Its commands run one at a time, and each is a transaction.
    #[key = "counter:"]
    pub struct Counter(pub String);

    impl Counter {
        /// Add to the counter, and return its value
        #[write]
        fn add(&self, amount: i64) -> Result<i64> {
            let total = store::get_int(self.key())?.checked_add(amount);
            let Some(total @ 0..) = total else {
                return Err(Error::invalid("the counter would be out of range"));
            };
            store::put(self.key(), total.to_string())?;
            Ok(total)
        }

        /// The counter's value
        #[read]
        fn count(&self) -> Result<i64> {
            store::get_int(self.key())
        }
    }
}
