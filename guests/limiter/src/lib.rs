//! A fixed-window rate limiter. This example shows how to use row expiry and the `commands!` macro.
//!
//! A bucket is one row with the number of requests in its window. The row expires with the window.

use guest_sdk::args::Key;
use guest_sdk::prelude::*;
use guest_sdk::store::Lifetime;

/// The vnode. It has no fields, because all state is in the store.
#[derive(Default)]
pub struct Limiter;

guest_sdk::export!(Limiter);

impl Vnode for Limiter {
    const NAME: &'static str = "limiter";
    const CONSISTENCY: Consistency = Consistency::Strong;
    const COMMANDS: &'static [CommandSpec] = Self::SPECS;

    fn handle(&mut self, command: &Command) -> Result<Reply> {
        self.dispatch(command)
    }
}

guest_sdk::commands! {
    impl Limiter {
        /// Admit a request, and return how many more requests the window allows
        #[write]
        fn take(
            &mut self,
            bucket: Key,
            limit: u32,
            window_ms: u64,
            command: &Command,
        ) -> Result<i64> {
            if window_ms == 0 {
                return Err("the rate limit window must be longer than 0 ms".into());
            }
            let used = store::get_int(bucket)?;
            let left = i64::from(limit) - used;
            if left <= 0 {
                return Err(Error::new("LIMITED", format!("the rate limit of {limit} per window is reached")));
            }
            let lifetime = match used {
                0 => Lifetime::Until(command.context().now_ms.saturating_add(window_ms)),
                _ => Lifetime::Unchanged,
            };
            store::put_for(bucket, (used + 1).to_string(), lifetime)?;
            Ok(left - 1)
        }

        /// Get the number of milliseconds until the rate limit window ends
        #[read]
        fn resets_in(&mut self, bucket: Key, command: &Command) -> Result<i64> {
            let now = command.context().now_ms;
            let end = store::deadline(bucket)?.unwrap_or(now);
            Ok(i64::try_from(end - now).unwrap_or(i64::MAX))
        }
    }
}
