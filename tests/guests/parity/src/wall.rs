//! Direct reads, routes to commands, and a route that uses the inputs which its path names.

use guest_sdk::app::prelude::*;
use guest_sdk::store::Lifetime;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Pin {
    id: i64,
    text: String,
    tag: String,
}

const BY_TAG: Index<Pin, String> = Index::counted("tag", |pin| pin.tag.clone());

impl Record for Pin {
    const TABLE: &'static str = "pins";
    const INDEXES: &'static [&'static dyn AnyIndex<Pin>] = &[&BY_TAG];
    type Key = i64;

    fn key(&self) -> i64 {
        self.id
    }
}

/// An input that both commands and procedures have.
fn ambient(name: &str) -> Result<String> {
    Ok(match name {
        "user" => identity::optional_user()?.map_or(String::new(), |user| user.id()),
        "time" | "clock" => context::now_ms().to_string(),
        "random" | "dice" => context::random().to_string(),
        "config" => config::get("mood")?.unwrap_or_default(),
        _ => if crate::IS_OLD { "1" } else { "2" }.into(),
    })
}

entity! {
    #[key = "wall:"]
    pub(crate) struct Wall(String);

    impl Wall {
        /// Store a pin, and count the pins
        #[write(internal)]
        fn pin(&self, id: i64, text: String, tag: String) -> Result<i64> {
            self.table()?.put(&Pin { id, text, tag })?;
            Ok(self.table::<Pin>()?.count()?.cast_signed())
        }

        /// One pin
        #[read(internal)]
        fn peek(&self, id: i64) -> Result<Pin> {
            self.table::<Pin>()?.get(&id)?.ok_or_else(|| Error::not_found("no such pin"))
        }

        /// Store a row that expires
        #[write(internal)]
        fn flash(&self, ms: u32) -> Result<()> {
            store::put_for(self.key(), "on", Lifetime::Until(context::now_ms() + u64::from(ms)))
        }

        /// An input of the command
        #[read(internal)]
        fn sense(&self, name: String) -> Result<String> {
            match name == "flash" {
                true => Ok(store::get(self.key())?.map_or("", |_| "on").into()),
                false => ambient(&name),
            }
        }
    }
}

pub(crate) const ROUTES: &[CommandRoute] = &[
    CommandRoute::new("POST", "/walls/{wall}/pins/{id}", "PIN").for_anyone(),
    CommandRoute::new("GET", "/walls/{wall}/pins/{id}", "PEEK").for_anyone(),
    CommandRoute::new("POST", "/walls/{wall}/flash", "FLASH"),
    CommandRoute::new("GET", "/walls/{wall}/sense", "SENSE").for_anyone(),
];

fn texts(pins: impl IntoIterator<Item = Pin>) -> String {
    Vec::from_iter(pins.into_iter().map(|pin| pin.text)).join(",")
}

async fn use_input(request: &Request, wall: &str, name: &str) -> Result<String> {
    let (pins, red) = (|id: &str| Wall(id.into()).reader::<Pin>(), "red".to_owned());
    if let Some(name) = name.strip_prefix("own-") {
        return Wall(wall.into()).sense(name.to_owned()).await;
    }
    Ok(match name {
        "rows" => texts(pins(wall).all().reverse().limit(3).rows().await?),
        "red" => texts(pins(wall).by(&BY_TAG).equal(&red).rows().await?),
        "reds" => pins(wall).count_of(&BY_TAG, &red).await?.to_string(),
        "count" => pins(wall).count().await?.to_string(),
        "second" => {
            let page = |after| pins(wall).all().after(after).limit(2).page();
            match page(None).await?.next {
                None => String::new(),
                next => texts(page(next).await?.rows),
            }
        }
        "firsts" => {
            let firsts = consistent(join_all(["a", "b"].map(|id| pins(id).get(&1))));
            texts(firsts.await?.into_iter().flatten())
        }
        "header" => request.header("X-Mood").unwrap_or_default().into(),
        "cookie" => request.cookie("taste").unwrap_or_default(),
        "client" => request.client().into(),
        _ => ambient(name)?,
    })
}

/// Replies with the value of each input. `odd` ends the list unless the number of pins is odd.
pub(crate) async fn mix(request: Request) -> Result<Response> {
    let (wall, mut values) = (request.param::<String>("wall")?, Vec::new());
    for name in request.param::<String>("inputs")?.split('/') {
        if name != "odd" {
            values.push(use_input(&request, &wall, name).await?);
        } else if Wall(wall.clone()).reader::<Pin>().count().await? % 2 == 0 {
            break;
        }
    }
    Response::json(&values)
}

/// The host caches no `POST`.
pub(crate) async fn mix_afresh(request: Request) -> Result<Response> {
    mix(request).await
}
