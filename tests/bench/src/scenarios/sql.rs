//! Measures how long `host sql` takes to load a service, and to answer one query.

use serde_json::{Value, json};
use tests::resp::encode;

use crate::Bench;
use crate::nodes::{Build, Nodes};
use crate::system::time;

const ENTITIES: usize = 1000;

/// Adds records of five fields to the entities' tables, which have two indexes.
fn fill(nodes: &Nodes, per_entity: usize) {
    let mut client = nodes[0].client();
    for isbn in 0..per_entity {
        let (title, author) = (format!("title {isbn}"), format!("author {}", isbn % 50));
        let book =
            json!({"isbn": isbn, "title": title, "author": author, "year": 2000}).to_string();
        let add = |shelf| encode(&["ADD_BOOK", &format!("shelf:{shelf}"), &book]);
        for reply in client.pipeline(&Vec::from_iter((0..ENTITIES).map(add))) {
            assert!(reply.int() > 0);
        }
    }
}

pub(super) fn run(bench: &Bench) {
    let per_entity = bench.size(1000, 2);
    let measure = |build: Build| {
        let nodes = build.start(1, &["parity-rust"], "");
        let folder = tempfile::tempdir().expect("a temporary folder");
        fill(&nodes, per_entity);
        let count = |more: &[&str]| {
            let query = [
                "--format",
                "json",
                "sql",
                "parity",
                "SELECT count(*) AS n FROM books",
            ];
            let answer = nodes.cli(&[&query, more].concat()).parse::<Value>();
            assert_eq!(answer.ok(), Some(json!([{"n": per_entity * ENTITIES}])));
        };
        let file = folder.path().join("copy.sqlite");
        vec![
            ("load and count, ms", time(|| count(&[]))),
            (
                "with --out, ms",
                time(|| count(&["--out", tests::arg(&file)])),
            ),
        ]
    };
    bench
        .row(&format!("{} records", per_entity * ENTITIES), measure)
        .run_once();
}
