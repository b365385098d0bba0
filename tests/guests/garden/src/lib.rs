//! Plants in beds. The feature `other` renames the field `ml` to `amount`, and nothing else.

use guest_sdk::app::prelude::*;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const IS_NEW: bool = cfg!(feature = "other");

#[derive(Serialize, Deserialize, JsonSchema)]
struct Plant {
    id: u64,
    #[serde(default)]
    #[cfg_attr(feature = "other", serde(rename = "amount"))]
    ml: u64,
}

/// A part of a plant, which only its declared type identifies as one.
#[derive(Serialize, Deserialize, JsonSchema)]
struct Crop {
    #[serde(default)]
    #[cfg_attr(feature = "other", serde(rename = "amount"))]
    ml: u64,
}

impl Record for Plant {
    const TABLE: &'static str = "plants";
    const RENAMED: &'static [(&'static str, &'static str)] =
        if IS_NEW { &[("amount", "ml")] } else { &[] };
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

        /// Store a plant, as a client does
        #[write(anonymous)]
        fn sow(&self, plant: Plant) -> Result<()> {
            self.table()?.put(&plant).map(drop)
        }

        /// Store the plants 1 to 3 later: by a timer, a message and a queue
        #[write(anonymous)]
        fn defer(&self, ml: u64) -> Result<()> {
            let (bed, plant) = (Bed(self.0.clone()), |id| Plant { id, ml });
            effects::set_timer(self.key(), 0, bed.put(plant(1)).into_call()?)?;
            bed.put(plant(2)).send()?;
            nursery::push(&self.0, plant(3)).send()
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

    /// Wait until a bed has two plants, and store a copy of the first as number 3
    #[procedure(anonymous)]
    async fn propagate(name: String) -> Result<()> {
        let bed = Bed(name);
        bed.put(Plant { id: 1, ml: 100 }).await?;
        loop {
            if let [first, _] = &bed.plants().await?[..] {
                return bed.put(Plant { id: 3, ..*first }).await.map(drop);
            }
            guest_sdk::procedure::sleep(std::time::Duration::from_millis(20)).await?;
        }
    }

    /// Push a plant to the queue, and return the id of the item
    #[procedure(anonymous)]
    async fn order(ml: u64) -> Result<String> {
        nursery::push("ordered", Plant { id: 1, ml }).await
    }

    /// Send both events to a workflow
    #[procedure(anonymous)]
    async fn donate(id: String, plant: Plant) -> Result<bool> {
        workflow::signal(&id, "gift", &plant).await?;
        workflow::signal(&id, "go", &String::new()).await
    }

    /// The amount in the result of a workflow
    #[procedure(anonymous)]
    async fn harvest(id: String) -> Result<Option<u64>> {
        Ok(workflow::status::<Crop>(&id).await?.result.map(|crop| crop.ml))
    }

    /// The amount in the result of an item
    #[procedure(anonymous)]
    async fn delivered(id: String) -> Result<Option<u64>> {
        Ok(nursery::status(&id).await?.and_then(|status| Some(status.result?.ml)))
    }
}

queues! {
    const QUEUES;

    /// Store a plant
    #[queue]
    async fn nursery(name: String, plant: Plant) -> Result<Plant> {
        Bed(name).put(plant).await
    }
}

workflows! {
    const WORKFLOWS;

    /// Store a plant as number 4, and wait for the events `gift` and `go`. Then store the argument,
    /// the results of a step and a transaction, and the gift as numbers 5 to 8
    #[workflow(anonymous)]
    async fn season(name: String, plant: Plant) -> Result<Crop> {
        let (bed, ml) = (Bed(name), plant.ml);
        let put = |id, ml| bed.put(Plant { id, ml });
        let (in_transaction, _) = workflow::step("both", atomic((put(4, ml), put(4, ml)))).await?;
        let alone = workflow::step("one", put(4, ml)).await?;
        let gift: Plant = workflow::event("gift").await?;
        workflow::event::<String>("go").await?;
        for (id, ml) in [(5, ml), (6, alone.ml), (7, in_transaction.ml), (8, gift.ml)] {
            workflow::step("later", put(id, ml)).await?;
        }
        Ok(Crop { ml: gift.ml })
    }
}

/// Returns the amount in the request's body.
async fn measure(request: Request) -> Result<Response> {
    Response::json(&request.json::<Crop>()?.ml)
}

app! {
    /// The service.
    pub struct Garden as "garden" = App::new()
        .entities(&[Bed::COMMANDS])
        .indexes(indexes![Plant])
        .procedures(&[PROCEDURES])
        .queues(&[QUEUES])
        .workflows(&[WORKFLOWS])
        .routes(routes![POST "/measure" (Crop => u64) => measure for anyone]);
}
