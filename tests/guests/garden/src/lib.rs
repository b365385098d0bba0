//! Plants in beds. The feature `other` renames the field `ml` to `water`, and changes nothing else.

use guest_sdk::app::prelude::*;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const IS_NEW: bool = cfg!(feature = "other");

#[derive(Serialize, Deserialize, JsonSchema)]
struct Plant {
    id: u64,
    #[serde(default)]
    #[cfg_attr(feature = "other", serde(rename = "water"))]
    ml: u64,
}

impl Record for Plant {
    const TABLE: &'static str = "plants";
    const RENAMED: &'static [(&'static str, &'static str)] =
        if IS_NEW { &[("water", "ml")] } else { &[] };
    type Key = u64;

    fn key(&self) -> u64 {
        self.id
    }
}

entity! {
    #[key = "bed:"]
    struct Bed(String);

    impl Bed {
        /// Store a plant, and return it as this version has understood it
        #[write(internal)]
        fn put(&self, plant: Plant) -> Result<Plant> {
            self.table()?.put(&plant)?;
            Ok(plant)
        }

        /// List the plants
        #[read(anonymous)]
        fn plants(&self) -> Result<Vec<Plant>> {
            self.table()?.all().rows()
        }
    }
}

procedures! {
    const PROCEDURES;

    /// Pass an amount through each kind of call in turn, and return what is left of it
    #[procedure(anonymous)]
    async fn relay(name: String, ml: u64) -> Result<u64> {
        let bed = Bed(name);
        let put = |id, ml| bed.put(Plant { id, ml });
        let ml = put(1, ml).await?.ml;
        let (blind, _) = atomic((put(2, ml), put(3, ml))).await?;
        let ml = bed.plants().await?.iter().fold(blind.ml, |least, one| least.min(one.ml));
        let (covering, _) = atomic((put(4, ml), put(5, ml))).await?;
        Ok(covering.ml)
    }
}

app! {
    /// The service.
    pub struct Garden as "garden" = App::new()
        .entities(&[Bed::COMMANDS])
        .indexes(indexes![Plant])
        .procedures(&[PROCEDURES]);
}
