//! Compares the speed of a wallet deposit on the host and on other stateful platforms. The results
//! are a table and a chart.

use std::cell::LazyCell;

use super::{DEPOSIT, DEPOSIT_IN_HTTP, DEPOSIT_IN_VALKEY, deposit_over_http};
use crate::Bench;
use crate::nodes::Hosts;
use crate::peers::Peer;
use crate::row::Figures;

/// An etcd transaction with three puts. Keys and values must be base64, so their lengths are
/// multiples of four.
const DEPOSIT_IN_ETCD: &str = concat!(
    r#"/v3/kv/txn {"success":[{"request_put":{"key":"{key}bala","value":"1000"}},"#,
    r#"{"request_put":{"key":"{key}entr","value":"1000"}},"#,
    r#"{"request_put":{"key":"{key}{any}","value":"1000DEPOSIT1"}}]}"#,
);

pub(super) fn run(bench: &Bench) {
    let loads = [("many wallets", bench.size(1000, 10)), ("single wallet", 1)];
    let loads = loads.map(|(name, wallets)| (name, bench.load(1, wallets)));
    let packages = bench.dir.join("packages");
    let over_http = {
        let hosts = Hosts::new(|build| build.start(1, &["wallet"], ""));
        let workerd = LazyCell::new(|| Peer::workerd(&packages));
        let restate = LazyCell::new(|| Peer::restate(&packages));
        loads.map(|(name, load)| {
            bench
                .row(&format!("HTTP, one node, {name}"), |build| {
                    load.measure(deposit_over_http(hosts.of(build)))
                })
                .peer("workerd", || load.measure(workerd.target(DEPOSIT_IN_HTTP)))
                .peer("Restate", || {
                    load.measure(restate.target("/Wallet/w{key}/deposit 1"))
                })
                .run()
        })
    };
    let over_resp = {
        let hosts = Hosts::new(|build| build.start(1, &["wallet"], ""));
        let valkey = LazyCell::new(|| Peer::valkey(1, "always"));
        loads.map(|(name, load)| {
            bench
                .row(&format!("RESP, one node, {name}"), |build| {
                    load.measure(hosts.of(build).resp(DEPOSIT))
                })
                .peer("Valkey", || load.measure(valkey.target(DEPOSIT_IN_VALKEY)))
                .run()
        })
    };
    let hosts = Hosts::new(|build| build.start(3, &["wallet"], ""));
    let etcd = LazyCell::new(Peer::etcd);
    let replicated = loads.map(|(name, load)| {
        // With a single wallet, give etcd one connection. The benchmark sends plain puts, but a
        // real deposit needs compare-and-set, which on one key succeeds at most at the rate of one
        // client.
        let in_etcd = if load.keys == 1 {
            load.connections(1)
        } else {
            load
        };
        bench
            .row(&format!("HTTP, three nodes, {name}"), |build| {
                load.measure(deposit_over_http(hosts.of(build)))
            })
            .peer("etcd", || in_etcd.measure(etcd.target(DEPOSIT_IN_ETCD)))
            .run()
    });
    if bench.rows.is_empty() {
        let file = bench.dir.join("wallet.svg");
        let setups = [
            ("HTTP, one node", over_http),
            ("RESP, one node", over_resp),
            ("HTTP, three nodes", replicated),
        ];
        std::fs::write(&file, chart(&setups)).expect("the chart file should be writable");
        println!("chart: {}", file.display());
    }
}

/// Draws a bar chart of throughput, with one bar for each system in each setup. The left column is
/// the load with 1000 wallets, and the right column the load with one.
fn chart(setups: &[(&str, [Figures; 2])]) -> String {
    let rates = setups.iter().flat_map(|setup| setup.1.iter().flatten());
    let highest = rates.map(|(_, rate)| *rate).fold(1.0, f64::max);
    let text = |x: f64, y: u32, text: &str| format!("<text x='{x:.0}' y='{y}'>{text}</text>\n");
    let mut body =
        text(170.0, 20, "1000 wallets, deposits per second") + &text(470.0, 20, "One wallet");
    let mut y = 22;
    for (setup, columns) in setups {
        y += 26;
        body += &format!("<text x='10' y='{y}' font-weight='bold'>{setup}</text>\n");
        for ((system, many), (_, single)) in columns[0].iter().zip(&columns[1]) {
            y += 22;
            body += &text(20.0, y, system);
            let colour = if *system == "host" {
                "#2563eb"
            } else {
                "#9ca3af"
            };
            for (x, rate) in [(170.0, many), (470.0, single)] {
                let (top, width) = (y - 12, 230.0 * rate / highest);
                body += &format!(
                    "<rect x='{x}' y='{top}' width='{width:.1}' height='15' fill='{colour}'/>"
                );
                body += &text(x + width + 6.0, y, &format!("{rate:.0}"));
            }
        }
    }
    format!(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 760 {}' font-family='sans-serif' \
         font-size='13' role='img'>\n<title>Durable deposits per second</title>\
         <rect width='100%' height='100%' fill='white'/>\n{body}</svg>\n",
        y + 18
    )
}
