//! Reads random histories, whose transactions overlap and resolve in any order.

use std::collections::BTreeMap;
use std::time::Duration;

use proptest::prelude::*;
use vnode_replica::history::{Call, Entry, Membership};
use vnode_ring::strong::{self, encode};

use super::*;

/// Sixteen entities in four ranges.
#[derive(Default)]
struct World {
    records: BTreeMap<ChangeId, Record>,
    positions: [u64; 4],
    intents: BTreeMap<u64, Link>,
    now_ms: u64,
}

impl World {
    fn commit(&mut self, hash: u64, transaction: Option<Membership>) {
        let number = &mut self.positions[(hash >> 62) as usize];
        *number += 1;
        let id = ChangeId {
            term: 1,
            number: *number,
            nth: 0,
            bucket: BucketSpan::of_hash(hash).first,
        };
        let record = Record {
            time_ms: self.now_ms,
            hash,
            offset: 0,
            part: (0, 1),
            call: Call::default(),
            rows: Vec::new(),
            transaction,
        };
        self.records.insert(id, record);
    }

    fn resolve(&mut self, hash: u64) {
        if let Some(link) = self.intents.remove(&hash) {
            let others = Vec::new();
            self.commit(hash, Some(Membership { link, others }));
        }
    }

    fn write(&mut self, entities: &BTreeSet<u64>) {
        let mut others = Vec::from_iter(entities.iter().map(|one| one << 60));
        others.iter().for_each(|hash| self.resolve(*hash));
        let lead = others.pop().unwrap();
        let link = Link {
            id: self.records.len() as u128 + 1,
            time_ms: self.now_ms,
            lead,
            position: (1, self.positions[(lead >> 62) as usize] + 1),
            entities: entities.len(),
        };
        self.intents.extend(others.iter().map(|hash| (*hash, link)));
        self.commit(
            lead,
            (link.entities > 1).then_some(Membership { link, others }),
        );
    }

    /// Reads a page, and checks that its transactions are whole. Returns whether more follow.
    fn read(&self, places: &mut Vec<Place>, limit: usize, seen: &mut Vec<ChangeId>) -> bool {
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        runtime.unwrap().block_on(async {
            let limits = (limit, Instant::now() + Duration::from_secs(3600));
            let mut merge = Merge::begin(self, places.clone(), |_| None, limits)
                .await
                .unwrap();
            merge
                .fill(0, &|id, record: &Record| Some((id, record.link())))
                .await
                .unwrap();
            *places = merge.places().collect();
            let (has_more, page) = (merge.has_more(), merge.into_changes());
            for group in page.chunk_by(|a, b| a.1 == b.1) {
                assert!(group[0].1.is_none_or(|link| link.entities == group.len()));
            }
            seen.extend(page.iter().map(|(id, _)| *id));
            has_more
        })
    }
}

impl Ranges for &World {
    async fn newer(self, (span, after): Place, limit: usize) -> Result<NewerPage, HistoryError> {
        let all = self.records.iter();
        let mut all = all.filter(|(id, _)| **id > after && span.iter().contains(&id.bucket));
        let entries = (all.by_ref().take(limit))
            .map(|(id, record)| strong::decode::<Entry>(&encode(&(id, encode(record)))).unwrap());
        Ok(NewerPage {
            entries: entries.collect(),
            unread_buckets: all.take(1).count(),
        })
    }

    async fn is_resolved(self, hash: u64, id: u128, _: Instant) -> Result<bool, HistoryError> {
        Ok(self.intents.get(&hash).is_none_or(|link| link.id != id))
    }
}

proptest! {
    /// The spans are narrower or wider than the ranges, as after a resize.
    #[test]
    fn pages_have_whole_transactions_and_each_record_once_in_the_order_of_its_entity(
        steps in prop::collection::vec(
            (prop::collection::btree_set(0_u64..16, 1..4), 0_u64..2, 0_u8..8),
            1..120,
        ),
        width in prop::sample::select(vec![512_u16, 1024, 4096]),
        limit in 1_usize..20,
    ) {
        let span = |first| BucketSpan { first, last: first + width - 1 };
        let firsts = (0..4096).step_by(width.into());
        let mut places = Vec::from_iter(firsts.map(|first| (span(first), ChangeId::default())));
        let (mut world, mut seen) = (World::default(), Vec::new());
        for (entities, elapsed_ms, chance) in &steps {
            world.now_ms += elapsed_ms;
            world.write(entities);
            // Ranges that have merged no longer write to their own logs.
            if *chance == 0 && width <= 1024 {
                world.read(&mut places, limit, &mut seen);
            }
        }
        (0..16).for_each(|entity| world.resolve(entity << 60));
        while world.read(&mut places, limit, &mut seen) {}
        let mut all = Vec::from_iter(world.records.into_keys());
        all.sort_by_key(|id| id.bucket);
        seen.sort_by_key(|id| id.bucket);
        prop_assert_eq!(seen, all);
    }
}

#[test]
fn an_entity_keeps_its_order_when_its_clock_goes_back() {
    let mut world = World::default();
    for (entity, now_ms) in [(0, 9), (0, 1), (8, 2), (8, 10)] {
        world.now_ms = now_ms;
        world.write(&[entity].into());
    }
    let half = |first| {
        (
            BucketSpan {
                first,
                last: first + 2047,
            },
            ChangeId::default(),
        )
    };
    let mut seen = Vec::new();
    world.read(&mut vec![half(0), half(2048)], 10, &mut seen);
    assert!(
        seen.iter()
            .map(|id| world.records[id].time_ms)
            .eq([2, 9, 1, 10])
    );
}
