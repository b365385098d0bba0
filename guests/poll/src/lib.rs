//! Polls in which anybody can vote, with a page that shows the results live.

use std::collections::BTreeMap;

use guest_sdk::app::prelude::*;
use serde::{Deserialize, Serialize};

const OPTIONS_MAX: u64 = 100;
const NAME_BYTES_MAX: usize = 100;

app! {
    /// The service.
    pub struct Polls as "poll" = App::new().entities(&[Poll::COMMANDS]).files(&[
        ("/index.html", include_bytes!("../static/index.html")),
        ("/app.js", include_bytes!("../static/app.js")),
    ]);
}

#[derive(Serialize, Deserialize)]
struct Tally {
    option: String,
    votes: u64,
}

record!(Tally in "tallies", String, |tally| tally.option.clone());

entity! {
    /// One poll. Its key is its name.
    #[key = ""]
    pub struct Poll(pub String);

    impl Poll {
        /// Vote for an option, and count its votes
        #[write(anonymous)]
        fn vote(&self, option: String) -> Result<u64> {
            if ![&self.0, &option].iter().all(|name| (1..=NAME_BYTES_MAX).contains(&name.len())) {
                return Err(Error::invalid(format!("a name has 1 to {NAME_BYTES_MAX} bytes")));
            }
            let tallies = self.table::<Tally>()?;
            let votes = tallies.get(&option)?.map_or(1, |tally| tally.votes + 1);
            if votes == 1 && tallies.count()? >= OPTIONS_MAX {
                return Err(Error::conflict(format!("a poll has at most {OPTIONS_MAX} options")));
            }
            tallies.put(&Tally { option, votes })?;
            Ok(votes)
        }

        /// The votes of each option
        #[read(anonymous)]
        fn results(&self) -> Result<BTreeMap<String, u64>> {
            let tallies = self.table::<Tally>()?.all().rows()?;
            Ok(tallies.into_iter().map(|tally| (tally.option, tally.votes)).collect())
        }
    }
}
