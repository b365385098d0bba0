//! Compares the application in `host/benches/search` with other systems behind Node.js.

mod text;
mod vectors;

use std::cell::OnceCell;
use std::path::Path;
use std::sync::OnceLock;

use serde_json::Value;
use tests::site::{Response, Site};

use super::forum::NO_CACHE;
use crate::Bench;
use crate::load::Target;
use crate::nodes::{Build, Nodes};
use crate::peers::Peer;
use crate::row::{Figures, Row};
use crate::system::time;
use crate::wire::Protocol;

/// The clients that store records, and the records in one request.
const WRITERS: usize = 20;
const BATCH: usize = 25;

pub(super) fn run(bench: &Bench) {
    let count = bench.size(100_000, 500) * bench.scale;
    text::speed(bench, count);
    vectors::speed(bench, count);
    if let Some(path) = &bench.collection {
        let collection = Collection::read(path);
        text::quality(bench, &collection);
        vectors::quality(bench, &collection);
    }
}

/// The file of `--collection`. A document's id is its index.
struct Collection {
    documents: Vec<Value>,
    queries: Vec<Value>,
}

impl Collection {
    fn read(path: &Path) -> Collection {
        let bytes = std::fs::read(path).expect("read the file of --collection");
        let json = serde_json::from_slice(&bytes).expect("the file of --collection is JSON");
        Collection {
            documents: items(&json, "documents").to_vec(),
            queries: items(&json, "queries").to_vec(),
        }
    }

    fn document(&self, id: u64) -> &Value {
        &self.documents[usize::try_from(id).expect("an index")]
    }
}

fn items<'a>(object: &'a Value, name: &str) -> &'a [Value] {
    let items = object[name].as_array();
    items.unwrap_or_else(|| panic!("an object of the collection lacks the array `{name}`"))
}

/// The ids of the records that a search has returned.
fn ids(response: &Response) -> Vec<u64> {
    assert_eq!(response.status, 200, "{response:?}");
    let records: Vec<Value> = serde_json::from_str(&response.text).expect("an array");
    Vec::from_iter(records.iter().map(|one| one["id"].as_u64().expect("an id")))
}

fn mean(values: impl ExactSizeIterator<Item = f64>) -> f64 {
    let count = values.len();
    values.sum::<f64>() / count as f64
}

/// A kind of search, and the system that it is compared with.
struct Kind {
    name: &'static str,
    /// Where records are posted.
    path: &'static str,
    peer: &'static str,
    start_peer: fn(&Path) -> Peer,
}

/// A system that has all records.
struct Filled {
    system: System,
    site: Site,
    /// How many records have become searchable each second.
    rate: f64,
}

enum System {
    Host(Nodes),
    Peer(Peer),
}

impl System {
    fn memory(&self) -> (&'static str, f64) {
        let size = match self {
            System::Host(nodes) => nodes.proportional_memory(),
            System::Peer(peer) => peer.memory(),
        };
        ("PSS, MiB", size)
    }

    fn disk(&self) -> (&'static str, f64) {
        let size = match self {
            System::Host(nodes) => nodes.disk(),
            System::Peer(peer) => peer.disk(),
        };
        ("disk, MiB", size)
    }
}

/// The builds and the peer with the same records. Each is filled when a row first needs it.
struct Comparison<'a> {
    bench: &'a Bench,
    kind: Kind,
    count: u64,
    record: &'a dyn Fn(u64) -> Value,
    /// The bodies of the requests, which are encoded before any time is taken.
    batches: OnceCell<Vec<String>>,
    hosts: [OnceCell<Filled>; 2],
    peer: OnceCell<Filled>,
}

impl<'a> Comparison<'a> {
    fn new(bench: &'a Bench, kind: Kind, count: u64, record: &'a dyn Fn(u64) -> Value) -> Self {
        Comparison {
            bench,
            kind,
            count,
            record,
            batches: OnceCell::new(),
            hosts: Default::default(),
            peer: OnceCell::new(),
        }
    }

    fn indexing(&self) {
        let figures = |Filled { system, rate, .. }: &Filled| {
            vec![("per second", *rate), system.memory(), system.disk()]
        };
        self.row("indexing", &figures).run_once();
    }

    /// Measures the rate of some requests, in the syntax of [`Protocol::encode`].
    fn rate(&self, name: &str, requests: Vec<String>) {
        for (clients, connections) in [("1 client", 1), ("50 clients", 50)] {
            let load = self.bench.load(1, requests.len() as u64);
            let figures = |Filled { system, site, .. }: &Filled| {
                let target = Target::any_of(Protocol::Http, site.address(), requests.clone());
                let mut figures = load.connections(connections).measure(target);
                figures.push(system.memory());
                figures
            };
            self.row(&format!("{name}, {clients}"), &figures).run();
        }
    }

    fn quality(&self, name: &str, judge: impl Fn(&Site) -> Figures) {
        self.row(name, &|filled| judge(&filled.site)).run_once();
    }

    fn row<'r>(&'r self, name: &str, figures: &'r dyn Fn(&Filled) -> Figures) -> Row<'r> {
        let name = format!("{}, {name}", self.kind.name);
        let row = self.bench.row(&name, |build| figures(self.host(build)));
        row.peer(self.kind.peer, || figures(self.peer()))
    }

    fn host(&self, build: Build) -> &Filled {
        self.hosts[build.index()].get_or_init(|| {
            let nodes = build.start(1, &["search-typescript"], NO_CACHE);
            self.fill(Site::of(&nodes[0]), System::Host(nodes))
        })
    }

    fn peer(&self) -> &Filled {
        self.peer.get_or_init(|| {
            let peer = (self.kind.start_peer)(&self.bench.dir);
            self.fill(peer.site(), System::Peer(peer))
        })
    }

    fn fill(&self, site: Site, system: System) -> Filled {
        let batches = self.batches.get_or_init(|| {
            let batch = |ids: &[u64]| Value::from_iter(ids.iter().copied().map(self.record));
            let ids = Vec::from_iter(0..self.count);
            Vec::from_iter(ids.chunks(BATCH).map(|ids| batch(ids).to_string()))
        });
        let (client, path) = (
            &site.with("content-type", "application/json"),
            self.kind.path,
        );
        // The first error stops all writers, which could otherwise go on for many minutes.
        let error = OnceLock::new();
        let write = |writer: usize| {
            let own = batches.iter().skip(writer).step_by(WRITERS);
            for batch in own.take_while(|_| error.get().is_none()) {
                let response = client.send(&format!("POST {path}/{writer}"), batch);
                if response.status != 200 {
                    error.get_or_init(|| response);
                }
            }
        };
        let took = time(|| {
            std::thread::scope(|scope| {
                for writer in 0..WRITERS {
                    scope.spawn(move || write(writer));
                }
            });
        });
        if let Some(response) = error.get() {
            panic!("a batch was not stored: {response:?}");
        }
        let rate = self.count as f64 * 1e3 / took;
        Filled { system, site, rate }
    }
}
