//! Bytes, 64-bit integers and times, in an entity that shares its method's name with another.

use guest_sdk::Bytes;
use guest_sdk::app::Time;
use guest_sdk::app::prelude::*;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Sample {
    at: Time,
    id: u64,
    data: Bytes,
}

impl Record for Sample {
    const TABLE: &'static str = "samples";
    type Key = (Time, u64, Bytes);

    fn key(&self) -> Self::Key {
        (self.at, self.id, self.data.clone())
    }
}

entity! {
    #[key = "lab"]
    #[namespace = "lab"]
    pub(crate) struct Lab;

    impl Lab {
        /// Store a sample, and list all
        #[write(internal)]
        fn adjust(&self, sample: Sample) -> Result<Vec<Sample>> {
            self.table()?.put(&sample)?;
            self.table()?.all().rows()
        }
    }
}

procedures! {
    pub(crate) const PROCEDURES;

    /// Store a sample, and list all
    #[procedure(anonymous)]
    async fn measure(at: Time, id: u64, data: Bytes) -> Result<Vec<Sample>> {
        Lab.adjust(Sample { at, id, data }).await
    }
}
