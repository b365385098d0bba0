//! Compares random cached routes with runs that the cache has no part in. `SEED` selects another
//! sequence.
//!
//! The route `mix` of tests/guests/parity uses the inputs that its path names, and replies with
//! their values. It serves both `GET` and `POST`, and the host never caches the latter.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};
use tests::dice::Dice;
use tests::site::Site;
use tests::{Cluster, Node, arg, eventually};

use crate::guests::rust;

const HITS: &str = r#"vnode_web_cache_lookups_total{result="hit"}"#;
const WALLS: [&str; 3] = ["a", "b", "c"];
/// Inputs that give the same value again until something changes. An entity uses those with `own-`.
const STEADY: &str = "rows red reds count second firsts odd odd header cookie client user config \
                      version own-user own-config own-version";
const TIMES: [&str; 4] = ["time", "clock", "own-time", "own-clock"];
const RANDOM: [&str; 4] = ["random", "dice", "own-random", "own-dice"];

struct Clients {
    dice: Dice,
    /// The tokens of two users.
    tokens: [String; 2],
    /// So few that each is requested many times.
    paths: Vec<String>,
}

/// Sends a request until it succeeds, because a failover may be under way.
fn answer(site: &Site, request: &str, body: &str) -> Value {
    eventually(request, || {
        let response = site.try_send(request, body)?;
        assert!(matches!(response.status, 200 | 503 | 504), "{response:?}");
        (response.status == 200).then(|| response.json())
    })
}

fn now_ms() -> u128 {
    let since_1970 = SystemTime::UNIX_EPOCH.elapsed();
    since_1970.unwrap_or(Duration::ZERO).as_millis()
}

impl Clients {
    fn new(node: &Node) -> Clients {
        let mut dice = Dice::new(std::env::var("SEED").map_or(1, |seed| seed.parse().unwrap()));
        let inputs = Vec::from_iter(STEADY.split(' '));
        let mut paths = Vec::new();
        // Each input is once the last of a path, after up to two others.
        for last in &inputs {
            let mut path = format!("/walls/{}/mix", WALLS[dice.index(3)]);
            for _ in 0..dice.index(3) {
                path = format!("{path}/{}", inputs[dice.index(inputs.len())]);
            }
            paths.push(format!("{path}/{last}"));
        }
        let login = |name| {
            let body = json!({"args": [name, "secret"]}).to_string();
            let reply = answer(&Site::of(node), "POST /_vnode/call/parity/LOGIN", &body);
            reply["value"].as_str().unwrap().to_owned()
        };
        let tokens = ["ann", "bob"].map(login);
        Clients {
            dice,
            tokens,
            paths,
        }
    }

    /// A client of one of the nodes, as a random user and with random headers.
    fn visitor(&mut self, nodes: &[&Node]) -> Site {
        let mut site = Site::of(nodes[self.dice.index(nodes.len())]);
        if let Some(token) = self.tokens.get(self.dice.index(3)) {
            site = site.signed_in(token);
        }
        for (name, value) in [("x-mood", "glad"), ("cookie", "taste=sweet")] {
            if self.dice.percent(30) {
                site = site.with(name, value);
            }
        }
        site
    }

    fn write(&mut self, nodes: &[&Node]) {
        let (wall, id) = (WALLS[self.dice.index(3)], self.dice.index(12));
        let tag = ["red", "blue"][self.dice.index(2)];
        let pin = json!({"text": self.dice.index(1000).to_string(), "tag": tag});
        let request = format!("POST /walls/{wall}/pins/{id}");
        answer(&self.visitor(nodes), &request, &pin.to_string());
    }

    /// Each path is requested by several visitors in a row, with writes in between.
    fn compare(&mut self, nodes: &[&Node]) {
        let hits = || -> f64 { nodes.iter().flat_map(|node| node.metric(HITS)).sum() };
        let before = hits();
        for path in self.paths.clone() {
            for _ in 0..6 {
                if self.dice.percent(20) {
                    self.write(nodes);
                }
                let site = self.visitor(nodes);
                let expected = answer(&site, &format!("POST {path}"), "");
                for _ in 0..2 {
                    assert_eq!(
                        answer(&site, &format!("GET {path}"), ""),
                        expected,
                        "{path}"
                    );
                }
            }
        }
        assert!(hits() > before, "nothing has come from the cache");
    }

    /// Leaves a result for every path in each node's cache, and compares it after a change.
    fn compare_across(&mut self, nodes: &[&Node], change: impl FnOnce()) {
        let sites = Vec::from_iter(nodes.iter().map(|node| Site::of(node)));
        let all = |method: &str| {
            let of = |site| (self.paths.iter()).map(move |path| (site, format!("{method} {path}")));
            let requests = sites.iter().flat_map(of);
            Vec::from_iter(requests.map(|(site, request)| answer(site, &request, "")))
        };
        all("GET");
        change();
        assert_eq!(all("GET"), all("POST"));
        self.compare(nodes);
    }
}

/// A result that depends on the time or on a random number is never used again.
fn volatile_inputs_stay_fresh(site: &Site) {
    let last = |input: &str| {
        let values = site.get(&format!("/walls/a/mix/count/{input}")).json();
        values[1].as_str().unwrap().to_owned()
    };
    for input in RANDOM {
        let values = BTreeSet::from_iter((0..3).map(|_| last(input)));
        assert_eq!(values.len(), 3, "{input}");
    }
    for input in TIMES {
        let first: u128 = last(input).parse().unwrap();
        eventually("the time to pass", || (now_ms() > first + 2).then_some(()));
        assert!(last(input).parse::<u128>().unwrap() > first, "{input}");
    }
}

/// Waits until every node and entity has this value for an input.
fn await_everywhere(nodes: &[&Node], input: &str, value: &str) {
    for (node, wall) in nodes.iter().flat_map(|node| WALLS.map(|wall| (node, wall))) {
        let request = format!("POST /walls/{wall}/mix/{input}/own-{input}");
        eventually(&request, || {
            (answer(&Site::of(node), &request, "") == json!([value, value])).then_some(())
        });
    }
}

fn set_mood(nodes: &[&Node], mood: &str) {
    nodes[0].must(&["service", "set", "parity", "--set", &format!("mood={mood}")]);
    await_everywhere(nodes, "config", mood);
}

/// Deploys a component as a project, whose guard stays afterwards.
fn deploy(node: &Node, file: &Path) {
    let folder = tempfile::tempdir().unwrap();
    std::fs::copy(file, folder.path().join("app.wasm")).unwrap();
    let settings = "service = 'parity'\nsource = 'app.wasm'\nhistory.keep = '1h'";
    std::fs::write(folder.path().join("vnode.toml"), settings).unwrap();
    let terms = ["--all-at-once", "--soak=0s"];
    node.must(&[&["deploy", arg(&folder.path())], &terms[..]].concat());
}

fn assert_caches_entities(node: &Node) {
    let before = node.metric(HITS);
    eventually("a result that has read an entity to be used again", || {
        answer(
            &Site::of(node),
            "GET /walls/a/mix/count/rows/count/rows",
            "",
        );
        (node.metric(HITS) > before).then_some(())
    });
}

pub(crate) fn agrees_on_one_node(node: &Node) {
    volatile_inputs_stay_fresh(&Site::of(node));
    let mut clients = Clients::new(node);
    clients.compare(&[node]);
    clients.compare_across(&[node], || set_mood(&[node], "calm"));
}

#[test]
fn cached_routes_agree_through_deploys_restores_and_failovers() {
    let lenient = "--ring-size=8 --rollout-p99-percent=1000000 --rollout-time-percent=1000000";
    let mut cluster = Cluster::of(3, &Vec::from_iter(lenient.split(' ')));
    cluster.seated();
    let (nodes, first) = (Vec::from_iter(cluster.nodes()), cluster.node(1));
    let (old, new, backup) = (
        rust("parity-old"),
        rust("parity-rust"),
        tempfile::tempdir().unwrap(),
    );
    first.must(&["service", "deploy", arg(&old)]);
    first.must(&["service", "set", "parity", "--history", "1h"]);
    let mut clients = Clients::new(first);
    (0..20).for_each(|_| clients.write(&nodes));
    let history = first.must(&["--format=json", "entity", "history", "parity", "wall:a"]);
    let history: Value = serde_json::from_str(&history).unwrap();
    clients.compare(&nodes);
    first.must(&["backup", "create", arg(&backup.path())]);

    clients.compare_across(&nodes, || set_mood(&nodes, "calm"));
    let moment = history["changes"][0]["time"].as_str().unwrap();
    let undo = [
        "history",
        "restore-entity",
        "parity",
        "wall:a",
        "--yes",
        "--to",
        moment,
    ];
    clients.compare_across(&nodes, || drop(first.must(&undo)));
    let folder = backup.path();
    let restore = ["backup", "restore", arg(&folder), "--yes"];
    clients.compare_across(&nodes, || drop(first.must(&restore)));
    clients.compare_across(&nodes, || {
        deploy(first, &new);
        await_everywhere(&nodes, "version", "2");
    });
    assert_caches_entities(first);
    clients.compare_across(&nodes, || {
        drop(first.must(&["guest", "finalize", "parity"]))
    });

    for lost in [3, 2] {
        eventually("all ranges to be in sync", || {
            let status = cluster.node(1).json("/v1/status");
            (!status["problems"].to_string().contains("ranges_")).then_some(())
        });
        cluster.kill(lost);
        clients.compare(&Vec::from_iter(cluster.alive()));
        cluster.restart(lost);
        clients.compare(&Vec::from_iter(cluster.alive()));
    }
}
