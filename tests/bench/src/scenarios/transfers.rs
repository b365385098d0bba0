//! Transfers of the bank guest, beside a stored procedure in PostgreSQL at `SERIALIZABLE`.

use std::cell::{Cell, LazyCell};
use std::path::PathBuf;

use tests::dice::Dice;
use tests::resp::Reply;

use super::SIZES;
use super::failures::await_voters;
use crate::Bench;
use crate::load::{Load, Target};
use crate::nodes::{Build, Hosts, Nodes};
use crate::postgres::Postgres;
use crate::row::Figures;
use crate::system::{output, time};
use crate::wire::Protocol;

const BALANCE: i64 = 1_000_000_000;
/// Conflicts can make fewer clients faster, so each system gets the better of these numbers.
const CLIENTS: [usize; 2] = [4, 64];

pub(super) fn run(bench: &Bench) {
    let accounts = bench.size(100_000, 100);
    let runs = Cell::new(0);
    for (size, copies) in SIZES {
        let hosts = Hosts::new(|build| {
            let nodes = build.start(copies, &["bank"], "");
            bench
                .load(16, accounts)
                .fill(nodes.resp(&format!("OPEN {{key}} {BALANCE}")));
            nodes
        });
        let database = LazyCell::new(|| database(copies, accounts));
        for (name, skew) in [("uniform", 0.0), ("Zipf 1.5", 1.5)] {
            let payments = LazyCell::new(|| payments(accounts, skew));
            let load = bench.load(1, accounts);
            let rates = bench
                .row(&format!("{size}, {name}"), |build| {
                    best(load, |load| pay(hosts.of(build), &payments, load))
                })
                .peer("PostgreSQL", || {
                    best(load, |load| pgbench(&database, skew, load))
                })
                .run();
            let keyed_rates = bench
                .row(&format!("{size}, {name}, keyed"), |build| {
                    best(load, |load| {
                        let keyed = with_keys(&payments, runs.replace(runs.get() + 1));
                        pay(hosts.of(build), &keyed, load)
                    })
                })
                .run();
            if !rates.is_empty() || !keyed_rates.is_empty() {
                check_total(hosts.of(bench.build()), accounts);
            }
        }
    }
    bench
        .row("killed caller", |build| kill_caller(bench, build))
        .run_cold();
}

/// Adds idempotency keys. They name the run, since each run draws the same random numbers.
fn with_keys(payments: &[String], run: u32) -> Vec<String> {
    let keyed = |payment| format!("VNODE.WITH ID {run}-{{key}}-{{any}} -- {payment}");
    payments.iter().map(keyed).collect()
}

/// Kills the node that makes all payments, and times a read of every account. That includes the
/// failover of the node's ranges.
fn kill_caller(bench: &Bench, build: Build) -> Figures {
    let (nodes, accounts) = (build.start(3, &["bank"], ""), 100);
    await_voters(&nodes);
    nodes.run((0..accounts).map(|number| format!("OPEN {number:012} {BALANCE}")));
    let clients = Vec::from_iter(payments(accounts, 0.0).into_iter().take(32).map(|payment| {
        let mut client = nodes[2].client();
        std::thread::spawn(move || {
            let words = Vec::from_iter(payment.split(' '));
            while client.attempt(&words).is_ok() {}
        })
    }));
    std::thread::sleep(bench.wait(1) / 2);
    tests::signal("KILL", &nodes[2].pid().to_string());
    let held = time(|| check_total(&nodes, accounts));
    for client in clients {
        client.join().expect("a client");
    }
    vec![("entities held, ms", held)]
}

fn best(load: Load, rate: impl Fn(Load) -> f64) -> Figures {
    let [few, many] = CLIENTS.map(|clients| rate(load.connections(clients)));
    vec![
        ("per second", few.max(many)),
        ("with 4 clients", few),
        ("with 64 clients", many),
    ]
}

/// As many payments as accounts, drawn as in `pay.sql`: account n has the weight n^-skew.
fn payments(accounts: u64, skew: f64) -> Vec<String> {
    let (mut dice, mut sum) = (Dice::new(1), 0.0);
    let bounds = Vec::from_iter((1..=accounts).map(|rank| {
        sum += (rank as f64).powf(-skew);
        sum
    }));
    let mut draw = || {
        let point = dice.number() as f64 / u64::MAX as f64 * sum;
        bounds.partition_point(|bound| *bound < point)
    };
    let payment = |_| {
        let (payer, payee) = (draw(), draw());
        let payee = (payee + usize::from(payer == payee)) % bounds.len();
        format!("PAY {payer:012} {payee:012} 1")
    };
    (0..accounts).map(payment).collect()
}

fn pay(nodes: &Nodes, payments: &[String], load: Load) -> f64 {
    let target = Target::any_of(Protocol::Resp, nodes[0].resp, payments.to_vec());
    load.measure(target)[0].1
}

fn check_total(nodes: &Nodes, accounts: u64) {
    let names = Vec::from_iter((0..accounts).map(|number| format!("\"{number:012}\"")));
    let totals = nodes.run(
        names
            .chunks(100)
            .map(|some| format!("TOTAL [{}]", some.join(","))),
    );
    let total: i64 = totals.iter().map(Reply::int).sum();
    assert_eq!(
        total,
        BALANCE * accounts.cast_signed(),
        "the transfers have changed the total"
    );
}

fn source(name: &str) -> PathBuf {
    tests::root().join("host/benches/bank").join(name)
}

fn database(copies: usize, accounts: u64) -> Postgres {
    let database = Postgres::start(copies);
    let flags = format!("-X -v ON_ERROR_STOP=1 -v accounts={accounts} -v balance={BALANCE} -f");
    output(
        database
            .client("psql")
            .args(flags.split(' '))
            .arg(source("schema.sql")),
    );
    // Logging each serialization failure would slow PostgreSQL down.
    database.query("ALTER DATABASE postgres SET log_min_messages = fatal");
    database
}

/// The rate of committed transfers. pgbench retries those that fail to serialize.
fn pgbench(database: &Postgres, skew: f64, load: Load) -> f64 {
    let (clients, accounts, seconds) =
        (load.connections, load.keys, load.duration.as_secs().max(1));
    let flags = format!(
        "-n -M prepared --max-tries 0 -c {clients} -T {seconds} -D accounts={accounts} \
         -D skew={skew} -f"
    );
    let report = output(
        database
            .client("pgbench")
            .args(flags.split(' '))
            .arg(source("pay.sql")),
    );
    let rate = |line: &str| line.strip_prefix("tps = ")?.split(' ').next()?.parse().ok();
    report.lines().find_map(rate).expect("a rate")
}
