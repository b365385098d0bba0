//! Primary keys that change, also to the keys that other records had before.

use super::model::Random;
use super::*;

fn version(key_shift: u64) -> Version {
    let mut version = Version {
        group: Some("a"),
        is_listed: true,
        key_shift,
        ..Version::default()
    };
    if key_shift > 0 {
        version.notes.key_revision = key_shift.to_string();
    }
    version
}

fn record(id: u64, name: &str) -> Value {
    json!({"id": id, "name": name, "code": null, "group": "a"})
}

/// The result of an operation, or `None` if it must wait for the repair.
fn unless_moving<T>(result: std::result::Result<T, Refusal>) -> Option<T> {
    result
        .inspect_err(|(code, _)| assert_eq!(*code, "INDEXING"))
        .ok()
}

/// The records that a node has, apart from their header.
fn contents(node: &Node) -> Node {
    let (mut node, layout) = (node.clone(), Layout::new(ENTITY, "t"));
    node.rows.0.remove(&layout.key(&[layout::HEADER], &[]));
    node
}

#[test]
fn no_version_misses_doubles_or_overwrites_a_record_while_it_moves() {
    let versions = [0, 1, 7, KEYS - 3].map(version);
    for seed in 0..std::env::var("SIM_SEEDS").map_or(20, |seeds| seeds.parse().unwrap()) {
        let (mut random, mut node, mut model) = (Random(seed), Node::default(), BTreeMap::new());
        let (mut serving, mut repair) = (&versions[0], Cursor::default());
        for _ in 0..400 {
            let (id, name) = (random.below(12), random.pick(&["ann", "bob", "cy"]));
            // During a rollout, another version runs some of the commands.
            let any = &versions[usize::try_from(random.below(4)).unwrap()];
            let running = if random.below(8) == 0 { any } else { serving };
            let (key, reading) = (running.key(id), running.read(&record(id, name).to_string()));
            match random.below(30) {
                0 => (serving, repair) = (any, Cursor::default()),
                1..15 if !repair.is_done => repair = node.repair_step(serving, &repair),
                15..18 => {
                    let deleted = node.on_table(running, |table| table.delete(&key));
                    if let Some(deleted) = unless_moving(deleted) {
                        assert_eq!(deleted.is_some(), model.remove(&id).is_some(), "{seed}");
                    }
                }
                18..22 => {
                    let insert = |table: &mut Table<'_, '_>| table.insert(reading.clone().unwrap());
                    match node.on_table(running, insert) {
                        Ok(()) => assert_eq!(model.insert(id, name), None, "{seed}"),
                        Err(("CONFLICT", _)) => assert!(model.contains_key(&id), "{seed}"),
                        Err((code, _)) => assert_eq!(code, "INDEXING"),
                    }
                }
                _ => {
                    let stored = unless_moving(node.put(running, &record(id, name)));
                    model.extend(stored.map(|()| (id, name)));
                }
            }
            if let Some(found) = unless_moving(node.on_table(running, |table| table.get(&key))) {
                let wanted = model.get(&id).map(|name| record(id, name).to_string());
                assert_eq!(found, wanted, "{seed}");
            }
            let mut indexed = node.query(serving, Some(0), Span::starting(&[]));
            indexed.sort_by_key(|one| one["id"].as_u64());
            let all = model.iter().map(|(id, name)| record(*id, name));
            assert_eq!(indexed, Vec::from_iter(all), "{seed}");
        }
        assert_eq!(node.repair(serving, Cursor::default()).problems, 0);
        let mut fresh = Node::default();
        for (id, name) in model {
            fresh.put(serving, &record(id, name)).unwrap();
            node.put(serving, &record(id, name)).unwrap();
        }
        assert_eq!(contents(&node), contents(&fresh), "{seed}");
    }
}

#[test]
fn a_record_whose_new_key_is_taken_stays_and_blocks_nothing() {
    let (old, new, mut node) = (version(0), version(1), Node::default());
    // These ids have the same key.
    node.put(&old, &record(0, "ann")).unwrap();
    let twin = Reading {
        key: old.key(5),
        ..old.read(&record(KEYS, "bob").to_string()).unwrap()
    };
    node.on_table(&old, |table| table.put(twin.clone()))
        .unwrap();
    let last = node.repair(&new, Cursor::default());
    let why = "record 5 of t: its primary key is now 1; another record has that key, so delete \
               one of the two";
    assert_eq!(last.first_problem.as_deref(), Some(why));
    let deleted = node.on_table(&new, |table| table.delete(&old.key(5)));
    assert_eq!(deleted, Ok(Some(record(KEYS, "bob").to_string())));
}
