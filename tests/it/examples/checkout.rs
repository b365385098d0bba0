//! guests/checkout.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::thread::scope;

use hmac::{Hmac, KeyInit, Mac};
use serde_json::{Value, json};
use tests::endpoint::{Endpoint, Request};
use tests::eventually;
use tests::resp::{Client, Reply};
use tests::site::Site;

use super::{Example, SetOnDrop};
use crate::strong::retry;
use crate::web::{host, host_with_input, persist};

const ORDERS: usize = 1000;
const ITEMS: usize = 7;
/// Less than the orders that are paid ask for.
const STOCK: i64 = 150;
const WEBHOOK_KEY: &str = "a key";

fn order_of(request: &Request) -> usize {
    let body: Value = serde_json::from_str(&request.body).unwrap();
    body["order"].as_str().unwrap().parse().unwrap()
}

fn quantity(order: usize) -> i64 {
    [1, 2, 3][order % 3]
}

/// The provider's verdict. For a tenth of the orders it sends none.
fn is_paid(order: usize) -> Option<bool> {
    (order % 10 != 9).then_some(order % 10 < 7)
}

/// Starts an order, and sends its webhook at once, so that it often precedes the charge.
fn place(order: usize, (addresses, sites): (&[SocketAddr], &[Site])) {
    let words = [
        "CHECKOUT".into(),
        order.to_string(),
        (order % ITEMS).to_string(),
        quantity(order).to_string(),
    ];
    let mut addresses = addresses.iter().cycle().skip(order % 3);
    eventually("an order to start", || {
        let reply = Client::new(TcpStream::connect(addresses.next()?).ok()?).attempt(&words);
        matches!(reply, Ok(Reply::Int(_))).then_some(())
    });
    if let Some(paid) = is_paid(order) {
        let body = json!({"order": order.to_string(), "paid": paid});
        let mac = Hmac::<sha2::Sha256>::new_from_slice(WEBHOOK_KEY.as_bytes()).unwrap();
        let mac = mac.chain_update(body.to_string()).finalize().into_bytes();
        let signature = String::from_iter(mac.iter().map(|byte| format!("{byte:02x}")));
        let sites = Vec::from_iter(
            sites
                .iter()
                .map(|site| site.with("x-signature", &signature)),
        );
        persist(&sites, &order.to_string(), "POST /webhooks/payment", &body);
    }
}

#[test]
fn every_order_ends_with_exact_stock_and_one_key_through_a_kill_a_join_and_a_rollout() {
    let provider = Endpoint::start(|request, earlier| match (order_of(request) % 13, earlier) {
        (0, 0) => 503,
        (1, _) if request.path == "/charges" => 402,
        _ => 200,
    });
    let mut example = Example::start("checkout");
    let (first, url) = (example.cluster.node(1), &provider.url);
    host(
        first,
        &format!(
            "service set checkout --allow-http {url} --set payments_url={url} --set payment_timeout_ms=3000"
        ),
    );
    assert!(
        host_with_input(first, "secret set checkout WEBHOOK_KEY", WEBHOOK_KEY)
            .status
            .success()
    );
    (0..ITEMS).for_each(|item| drop(retry(first, &format!("RESTOCK item:{item} {STOCK}"))));
    example.cluster.agree();
    let addresses = Vec::from_iter(example.cluster.nodes().map(|node| node.resp));
    let sites = Vec::from_iter(example.cluster.nodes().map(Site::of));
    assert_eq!(
        sites[0]
            .with("x-signature", "00")
            .send("POST /webhooks/payment", "{}")
            .status,
        403
    );

    // Each fault meets a third of the orders, unless they have ended before it has.
    let next = AtomicUsize::new(0);
    let mut during = |until: usize, fault: fn(&mut Example, &dyn Fn())| {
        let has_failed = AtomicBool::new(false);
        let take = || {
            next.try_update(Relaxed, Relaxed, |order| {
                (order < until).then_some(order + 1)
            })
        };
        scope(|scope| {
            for _ in 0..2 {
                scope.spawn(|| {
                    let _stop = SetOnDrop(&has_failed);
                    while let Ok(order) = take() {
                        place(order, (&addresses, &sites));
                    }
                });
            }
            let progress = || {
                let before = next.load(Relaxed);
                eventually("more orders", || {
                    (next.load(Relaxed) > before + 40 || has_failed.load(Relaxed)).then_some(())
                });
            };
            progress();
            fault(&mut example, &progress);
        });
    };
    during(ORDERS / 3, |example, progress| example.kill(progress));
    during(ORDERS * 2 / 3, |example, _| example.join());
    during(ORDERS, |example, _| example.roll_out());

    let node = example.cluster.node(2);
    let results = Vec::from_iter((0..ORDERS).map(|order| {
        eventually("an order to end", || {
            let status = retry(node, &format!("WORKFLOW.STATUS {order}"));
            let state = status.at("state").unwrap().text();
            assert!(
                state == "running" || state == "completed",
                "{order}: {status:?}"
            );
            (state == "completed").then(|| status.at("result").unwrap().text())
        })
    }));
    for item in 0..ITEMS {
        let orders = (item..ORDERS)
            .step_by(ITEMS)
            .filter(|order| results[*order] == "shipped");
        let shipped: i64 = orders.map(quantity).sum();
        let stored =
            ["SHIPPED", "STOCK"].map(|name| retry(node, &format!("{name} item:{item}")).int());
        assert_eq!(stored, [shipped, STOCK - shipped], "item {item}");
    }
    let mut keys = BTreeMap::<_, BTreeSet<_>>::new();
    for request in provider.requests() {
        keys.entry((order_of(&request), request.path))
            .or_default()
            .insert(request.key);
    }
    assert_eq!(
        BTreeSet::from_iter(keys.values().flatten()).len(),
        keys.len()
    );
    for (order, result) in results.iter().enumerate() {
        let keys = ["/charges", "/refunds"]
            .map(|path| keys.get(&(order, path.into())).map_or(0, BTreeSet::len));
        let may_ship = is_paid(order) == Some(true) && order % 13 != 1;
        let is_right = match result.as_str() {
            "shipped" => keys == [1, 0] && may_ship,
            "refunded" => keys == [1, 1],
            _ => keys == [0, 0],
        };
        assert!(is_right, "order {order} is {result} with {keys:?} keys");
    }
    assert_eq!(
        Vec::from_iter(BTreeSet::from_iter(&results)),
        ["refunded", "shipped", "sold out"]
    );
}
