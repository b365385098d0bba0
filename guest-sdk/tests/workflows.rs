//! The test kit runs workflows and named requests as a host does.

#![cfg(feature = "app")]
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test fails by panicking"
)]

use std::collections::BTreeMap;
use std::time::Duration;

use guest_sdk::app::prelude::*;
use guest_sdk::effects::{Call, Http};
use guest_sdk::testing::TestVnode;
use guest_sdk::workflow::{Retry, State, Winner, event, race, sleep, step};

const HOUR: Duration = Duration::from_secs(3600);
const MINUTE: Duration = Duration::from_secs(60);
const URL: &str = "https://example.test/";

app! {
    struct Shop as "shop" = App::new().entities(&[Stock::COMMANDS]).workflows(&[WORKFLOWS]);
    const WAITS: &'static [&'static str] = &["WRITE_AND_WAIT"];
}

entity! {
    #[key = "stock"]
    struct Stock;

    impl Stock {
        /// Change the stock
        #[write]
        fn adjust(&self, change: i64) -> Result<i64> {
            let left = store::get_int(self.key())? + change;
            store::put(self.key(), left.to_string())?;
            Ok(left)
        }

        /// Make a write that is dropped
        #[write]
        fn write_and_wait(&self) -> Result<()> {
            store::put(self.key(), "7")?;
            effects::wait(HOUR)
        }

        /// Set the stock to the status of a request
        #[write]
        fn fetch(&self) -> Result<()> {
            let on_end = Call::new("FETCHED").arg(self.key());
            effects::start_http("fetch", Http::new("GET", URL).then(on_end))
        }

        /// Take the end of the request
        #[write(internal)]
        fn fetched(&self, status: u16, _body: String) -> Result<()> {
            store::put(self.key(), status.to_string())
        }
    }
}

async fn charge() -> Result<String> {
    workflow::http("charge", Http::new("POST", URL))
        .retry(Retry::attempts(2))
        .await?;
    match race(event("paid"), sleep("patience", HOUR)).await? {
        Winner::First(payer) => Ok(payer),
        Winner::Second(()) => Err(Error::new("UNPAID", "nobody has paid")),
    }
}

workflows! {
    const WORKFLOWS;

    /// Reserve and charge, or else release
    #[workflow]
    async fn order(_id: String) -> Result<String> {
        step("reserve", Stock.adjust(-1)).await?;
        let paid = charge().await;
        if paid.is_err() {
            step("release", Stock.adjust(1)).shielded().await?;
        }
        paid
    }

    /// Add up votes, one in each run, until one is 0
    #[workflow]
    async fn tally(id: String, sum: i64) -> Result<i64> {
        let vote = event::<i64>("vote").timeout(HOUR).await.unwrap_or(100);
        sleep("pause", MINUTE).await?;
        match vote {
            0 => Ok(sum),
            _ => workflow::continue_as_new(tally(id, sum + vote)).await,
        }
    }

    /// Return a map whose keys JSON cannot represent
    #[workflow]
    async fn grid(_id: String) -> Result<BTreeMap<(u8, u8), u8>> {
        Ok(BTreeMap::from([((1, 2), 3)]))
    }
}

/// Starts an order, and answers the attempts of its charge.
fn ordered(statuses: &[u16]) -> TestVnode<Shop> {
    let mut shop = TestVnode::<Shop>::new();
    assert!(shop.run(order("a")).unwrap() && !shop.run(order("a")).unwrap());
    for status in statuses {
        shop.advance(MINUTE);
        let request = shop.take_requests().remove(0);
        shop.respond(&request, *status, "").unwrap();
    }
    shop
}

/// The order's state, its result or error code, and the stock.
fn outcome(shop: &mut TestVnode<Shop>) -> (State, String, i64) {
    shop.advance(MINUTE);
    let status = shop.run(workflow::status::<String>("a")).unwrap();
    let text = status.result.or(status.error).unwrap_or_default();
    (
        status.state,
        text.split(' ').take(1).collect(),
        shop.run(Stock.adjust(0)).unwrap(),
    )
}

#[test]
fn a_workflow_retries_a_request_and_takes_an_event_after_a_restart() {
    let mut shop = ordered(&[503, 200]);
    assert_eq!(outcome(&mut shop), (State::Running, String::new(), -1));
    shop.restart();
    shop.run(workflow::signal("a", "paid", &"ada".to_owned()))
        .unwrap();
    assert_eq!(outcome(&mut shop), (State::Completed, "ada".into(), -1));
    assert_eq!(shop.steps("a"), ["reserve", "charge", "paid", "patience"]);
}

#[test]
fn a_workflow_whose_result_cannot_be_encoded_is_stuck() {
    let mut shop = TestVnode::<Shop>::new();
    drop(shop.run(grid("a")));
    let status = shop.run(workflow::status::<String>("a")).unwrap();
    assert_eq!(status.state, State::Stuck);
    let error = status.error.unwrap();
    assert!(
        error.contains("GRID fails: its result cannot be encoded as JSON: key must be a"),
        "{error}"
    );
}

#[test]
fn a_final_failure_a_lost_race_and_a_cancellation_all_compensate() {
    assert_eq!(
        outcome(&mut ordered(&[503, 0])),
        (State::Failed, "HTTPFAILED".into(), 0)
    );

    let mut shop = ordered(&[200]);
    shop.advance(HOUR);
    assert_eq!(outcome(&mut shop), (State::Failed, "UNPAID".into(), 0));

    let mut shop = ordered(&[200]);
    assert!(shop.run(workflow::cancel("a")).unwrap());
    assert_eq!(
        outcome(&mut shop),
        (State::Cancelled, "CANCELLED".into(), 0)
    );
}

#[test]
fn a_workflow_continues_as_new_with_its_unread_events_unless_it_is_cancelled() {
    let mut shop = TestVnode::<Shop>::new();
    for id in ["a", "b"] {
        shop.run(tally(id, 0)).unwrap();
    }
    shop.run(workflow::cancel("b")).unwrap();
    for vote in [1, 2, 3] {
        shop.run(workflow::signal("a", "vote", &vote)).unwrap();
    }
    // The deadline of the first run passes, and must not reach the fourth.
    shop.advance(HOUR);
    shop.run(workflow::signal("a", "vote", &0)).unwrap();
    shop.advance(MINUTE);
    let [a, b] = ["a", "b"].map(|id| shop.run(workflow::status::<i64>(id)).unwrap());
    assert_eq!((a.result, b.state), (Some(6), State::Cancelled));
    assert_eq!(shop.steps("a"), ["vote", "pause"]);
}

#[test]
fn a_named_request_reports_its_final_failure() {
    let mut shop = TestVnode::<Shop>::new();
    shop.run(Stock.fetch()).unwrap();
    let request = shop.take_requests().remove(0);
    shop.respond(&request, 503, "").unwrap();
    assert_eq!(shop.run(Stock.adjust(0)).unwrap(), 503);
}

#[test]
fn a_write_that_a_wait_drops_is_a_warning() {
    let mut shop = TestVnode::<Shop>::new();
    shop.call("WRITE_AND_WAIT stock").unwrap();
    assert!(
        shop.warnings()[0].contains("WRITE_AND_WAIT"),
        "{:?}",
        shop.warnings()
    );
}
