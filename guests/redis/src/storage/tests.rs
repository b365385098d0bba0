//! Compares the B+tree with simple reference models, and checks how many pages each operation
//! accesses.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::mem;
use std::ops::Range;

use guest_sdk::store;
use guest_sdk::testing::{Door, TestVnode};
use proptest::collection::vec;
use proptest::prelude::*;

use super::node::{Node, PAGE_BYTES};
use super::pages::Pages;
use super::{Direction, Entry, Target, Tree};
use crate::Redis;

thread_local! {
    static PAGE_ACCESSES: Cell<usize> = const { Cell::new(0) };
}

/// Called for each read, write and deletion of a page.
pub(super) fn count_page_access() {
    PAGE_ACCESSES.set(PAGE_ACCESSES.get() + 1);
}

/// A B+tree whose pages are kept in this thread's in-memory store.
struct Stored {
    root: Node,
    pages: Pages,
}

impl Stored {
    fn new() -> Self {
        let prefix = store::private_prefix("tree").unwrap();
        store::Range::prefix(&prefix).delete().unwrap();
        Self {
            root: Node::default(),
            pages: Pages::new(prefix, 0),
        }
    }

    fn tree(&mut self) -> Tree<'_> {
        Tree {
            root: &mut self.root,
            pages: &mut self.pages,
        }
    }

    /// Simulates the end of a command, so that only the stored state remains.
    fn commit(&mut self) {
        let reopened = Pages::new(self.pages.prefix.clone(), self.pages.next);
        mem::replace(&mut self.pages, reopened).flush().unwrap();
        self.root = Node::decode(mem::take(&mut self.root).encode()).unwrap();
    }

    fn page_count(&self) -> usize {
        store::Range::prefix(&self.pages.prefix).keys().unwrap().len()
    }

    /// Checks the tree's invariants, and that every stored page is reachable from the root.
    fn check(&mut self) {
        self.commit();
        assert_eq!(self.pages_below(&self.root), self.page_count());
    }

    fn pages_below(&self, node: &Node) -> usize {
        if node.is_leaf() {
            assert_eq!(node.entries().count(), node.count);
            return 0;
        }
        assert_eq!(node.links().last().unwrap().ranks.end, node.count);
        let pages = node.links().map(|link| {
            self.pages.peek(link.page, |child| {
                assert_eq!(
                    (child.height + 1, child.count),
                    (node.height, link.ranks.len())
                );
                assert!(child.count > 0 && !child.needs_split());
                Ok(1 + self.pages_below(child))
            })
        });
        pages.map(Result::unwrap).sum()
    }
}

/// Generates a test byte string. Most are short, but some are longer than a page. All long strings
/// have the same first 2000 bytes.
fn bytes(number: u32) -> Vec<u8> {
    let padding = if number.is_multiple_of(37) {
        2000
    } else {
        number as usize % 200
    };
    [vec![b'-'; padding], number.to_string().into_bytes()].concat()
}

#[derive(Clone, Debug)]
enum Step {
    Add(Vec<u32>),
    Remove(Vec<u32>),
    RemoveRange,
}

/// Generates a sequence of tree operations. Each comes with two random numbers, from which the test
/// derives positions in the tree.
fn steps() -> impl Strategy<Value = Vec<(Step, usize, usize)>> {
    let numbers = || vec(0..3000_u32, 1..400);
    let step = prop_oneof![
        3 => numbers().prop_map(Step::Add),
        2 => numbers().prop_map(Step::Remove),
        1 => Just(Step::RemoveRange),
    ];
    vec((step, any::<usize>(), any::<usize>()), 1..30)
}

fn ranks(a: usize, b: usize, len: usize) -> Range<usize> {
    let (a, b) = (a % (len + 1), b % (len + 1));
    a.min(b)..a.max(b)
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 32,
        max_shrink_iters: 100,
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn btree_accessed_by_key_behaves_like_a_sorted_map(steps in steps()) {
        let (mut stored, mut model) = (Stored::new(), BTreeMap::new());
        for (step, a, b) in steps {
            match step {
                Step::Add(numbers) => for key in numbers.into_iter().map(bytes) {
                    let value = vec![0; a % 40];
                    let entry = Entry { key: &key, value: &value };
                    let is_new = stored.tree().put(Target::Key(&key), entry)?;
                    prop_assert_eq!(is_new, model.insert(key, value).is_none());
                },
                Step::Remove(numbers) => for key in numbers.into_iter().map(bytes) {
                    let existed = stored.tree().remove(Target::Key(&key))?;
                    prop_assert_eq!(existed, model.remove(&key).is_some());
                },
                Step::RemoveRange => {
                    let (ranks, mut next) = (ranks(a, b, model.len()), 0..);
                    model.retain(|_, _| !ranks.contains(&next.next().unwrap()));
                    stored.tree().remove_range(ranks)?;
                }
            }
            stored.check();
            prop_assert_eq!(stored.tree().len(), model.len());
            for (rank, (key, value)) in model.iter().enumerate() {
                prop_assert_eq!(stored.tree().rank(key)?, rank);
                prop_assert_eq!(stored.tree().at(rank)?.value, value);
            }
        }
    }

    #[test]
    fn btree_accessed_by_index_behaves_like_a_vector(steps in steps()) {
        let (mut stored, mut model) = (Stored::new(), Vec::new());
        for (step, a, b) in steps {
            let chosen = ranks(a, b, model.len());
            match step {
                Step::Add(numbers) => {
                    let values: Vec<_> = numbers.into_iter().map(bytes).collect();
                    let entries = values.iter().map(|value| Entry { key: &[], value });
                    stored.tree().insert(chosen.end, entries)?;
                    model.splice(chosen.end..chosen.end, values);
                }
                Step::Remove(numbers) => for rank in numbers.into_iter().map(|n| n as usize) {
                    prop_assert_eq!(stored.tree().remove(Target::Rank(rank))?, rank < model.len());
                    if rank < model.len() {
                        model.remove(rank);
                    }
                },
                Step::RemoveRange => {
                    stored.tree().remove_range(chosen.clone())?;
                    model.drain(chosen);
                }
            }
            stored.check();
            let value = |entry: Entry| entry.value.to_vec();
            let all = stored.tree().collect(0..model.len(), Direction::Forward, value)?;
            prop_assert_eq!(&all, &model);
            let part = ranks(b, a / 2, model.len());
            let backward = stored.tree().collect(part.clone(), Direction::Backward, value)?;
            prop_assert!(backward.iter().eq(model[part].iter().rev()));
        }
    }
}

#[test]
fn underfull_btree_pages_are_merged_after_removals() {
    let (mut stored, value) = (Stored::new(), &[0; 48]);
    stored.tree().insert(0, (0..50_000).map(|_| Entry { key: &[], value })).unwrap();
    assert_eq!(stored.root.height, 2);
    for kept in 1..=1000 {
        stored.tree().remove_range(kept..kept + 49).unwrap();
    }
    stored.check();
    assert_eq!((stored.root.count, stored.root.height), (1000, 1));
    assert!(
        stored.page_count() <= 3 * 1000 * 50 / PAGE_BYTES,
        "{}",
        stored.page_count()
    );
}

/// The average number of pages that each of four commands reads, writes or deletes, on a collection
/// with `size` entries.
fn page_accesses(size: usize) -> [usize; 4] {
    let mut redis = TestVnode::<Redis>::new().through(Door::Typed);
    let score = |n: usize| n * 7919 % 100_003;
    for chunk in (0..size).collect::<Vec<_>>().chunks(5000) {
        let words =
            |item: &dyn Fn(usize) -> String| chunk.iter().map(|n| item(*n)).collect::<String>();
        redis
            .call(format!(
                "HSET h{}",
                words(&|n| format!(" field:{n} value:{n}"))
            ))
            .unwrap();
        redis.call(format!("LPUSH l{}", words(&|n| format!(" element:{n}")))).unwrap();
        redis
            .call(format!(
                "ZADD z{}",
                words(&|n| format!(" {} member:{n}", score(n)))
            ))
            .unwrap();
    }
    let commands: [&dyn Fn(usize) -> String; 4] = [
        &|n| format!("HSET h new:{n} value"),
        &|n| format!("LPUSH l new:{n}"),
        &|n| format!("ZADD z {} new:{n}", score(n)),
        &|n| format!("ZRANK z member:{}", n * size / 100),
    ];
    commands.map(|command| {
        PAGE_ACCESSES.set(0);
        (0..100).for_each(|n| {
            assert!(matches!(
                redis.call(command(n)),
                Ok(guest_sdk::Reply::Int(_))
            ))
        });
        PAGE_ACCESSES.get() / 100
    })
}

#[test]
fn page_accesses_grow_logarithmically_with_collection_size() {
    assert_eq!(page_accesses(1000), [2, 2, 4, 2]);
    assert_eq!(page_accesses(200_000), [4, 4, 8, 4]);
}
