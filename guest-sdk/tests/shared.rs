//! Shared indexes, listings and jobs in the test kit. shared.txt has rows that every SDK stores.

#![cfg(feature = "app")]

use guest_sdk::app::prelude::*;
use guest_sdk::testing::TestNode;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Note {
    id: u64,
    due: u64,
    tags: String,
}

#[derive(Serialize, Deserialize)]
struct Brief {
    id: u64,
}

const BY_TAG: SharedIndex<Note, (String, u64), Brief> = SharedIndex::each("tag", |note: &Note| {
    note.tags
        .chars()
        .map(|tag| (tag.into(), note.due))
        .collect()
})
.storing(|note| Brief { id: note.id });

impl Record for Note {
    const TABLE: &'static str = "notes";
    const SHARED: &'static [&'static dyn AnySharedIndex<Note>] = &[&BY_TAG];
    type Key = u64;

    fn key(&self) -> u64 {
        self.id
    }
}

entity! {
    #[key = "box:"]
    struct Inbox(u64);

    impl Inbox {
        /// Store a note
        #[write]
        fn note(&self, id: u64, due: u64, tags: String) -> Result<()> {
            self.table()?.put(&Note { id, due, tags }).map(drop)
        }

        /// Delete a note
        #[write]
        fn remove(&self, id: u64) -> Result<()> {
            self.table::<Note>()?.delete(&id)?.map(drop).ok_or_else(|| Error::not_found("no note"))
        }
    }
}

app! {
    struct Notes as "notes" = App::new().entities(&[Inbox::COMMANDS]).indexes(indexes![Note]);
}

#[test]
fn a_shared_index_follows_writes_and_a_job() -> Result<()> {
    let mut node = TestNode::<Notes>::new();
    for call in ["box:1 7 9 ba", "box:2 8 3 a", "box:3 7 5 a"] {
        node.call(format!("NOTE {call}").as_str())?;
    }
    assert!(node.run(Inbox(1).indexed())?);
    for pinned in include_str!("shared.txt").lines() {
        assert!(
            node.rows().values().any(|value| value == pinned.as_bytes()),
            "{pinned}"
        );
    }
    node.run(async {
        let boxes =
            |page: SharedPage<Brief>| Vec::from_iter(page.rows.into_iter().map(|one| one.entity));
        let first = BY_TAG.of("a").reverse().limit(2).page().await?;
        assert_eq!(
            boxes(BY_TAG.of("a").reverse().after(first.next).page().await?),
            ["box:2"]
        );
        assert_eq!(
            boxes(BY_TAG.of("a").at_least(5).below(9).page().await?),
            ["box:3"]
        );

        let listed = Inbox::list(None, 2).await?;
        assert_eq!(
            (
                listed.rows.len(),
                Inbox::list(listed.next, 2).await?.rows.len()
            ),
            (2, 1)
        );
        let job = job::show(&job::start("box:", Inbox(0).remove(7)).await?.id).await?;
        assert_eq!((job.done, job.failed), (2, 1));
        join(Inbox(1).indexed(), Inbox(3).indexed()).await?;
        assert_eq!(BY_TAG.of("a").page().await?.count, 1);
        Ok(())
    })
}
