//! The causal order of a register's writes, derived from the versions that each write had read.

use std::collections::BTreeMap;

use super::history::{Action, Operation};

/// The graph of one key's writes. An id that was read but never written is a node without parents.
pub(crate) struct Ancestry {
    numbers: BTreeMap<u64, usize>,
    /// For each write, the earlier writes in its causal context.
    parents: Vec<Vec<usize>>,
}

/// A set of writes with all their ancestors.
pub(crate) struct Past<'a> {
    ancestry: &'a Ancestry,
    reached: Vec<bool>,
}

impl Ancestry {
    pub(crate) fn of(operations: &[&Operation]) -> Ancestry {
        let mut ancestry = Ancestry {
            numbers: BTreeMap::new(),
            parents: Vec::new(),
        };
        for operation in operations {
            if let Action::Put { id, read } | Action::Delete { id, read } = &operation.action {
                let parents: Vec<usize> = read.iter().map(|id| ancestry.number(*id)).collect();
                let number = ancestry.number(*id);
                if let Some(known) = ancestry.parents.get_mut(number) {
                    known.extend(parents);
                }
            }
        }
        ancestry
    }

    fn number(&mut self, id: u64) -> usize {
        *self.numbers.entry(id).or_insert_with(|| {
            self.parents.push(Vec::new());
            self.parents.len() - 1
        })
    }

    /// The given writes and all their ancestors.
    pub(crate) fn past(&self, of: impl IntoIterator<Item = u64>) -> Past<'_> {
        let numbers = of.into_iter().filter_map(|id| self.numbers.get(&id));
        self.reach(numbers.copied().collect())
    }

    /// The proper ancestors of the given writes. A given write is included only if another given
    /// write descends from it.
    pub(crate) fn strict_past(&self, of: impl IntoIterator<Item = u64>) -> Past<'_> {
        let numbers = of.into_iter().filter_map(|id| self.numbers.get(&id));
        let parents = numbers.filter_map(|number| self.parents.get(*number));
        self.reach(parents.flatten().copied().collect())
    }

    fn reach(&self, mut open: Vec<usize>) -> Past<'_> {
        let mut reached = vec![false; self.parents.len()];
        while let Some(number) = open.pop() {
            let (Some(known), Some(parents)) = (reached.get_mut(number), self.parents.get(number))
            else {
                continue;
            };
            if !std::mem::replace(known, true) {
                open.extend(parents);
            }
        }
        Past {
            ancestry: self,
            reached,
        }
    }
}

impl Past<'_> {
    pub(crate) fn contains(&self, id: u64) -> bool {
        let number = self.ancestry.numbers.get(&id);
        number.is_some_and(|number| self.reached.get(*number) == Some(&true))
    }
}
