//! Indexes across authors: all articles, those of one tag or author, and one user's favorites. Each
//! list is an entity of its own, which the authors keep up to date with messages.

use std::collections::BTreeSet;

use guest_sdk::app::prelude::*;
use serde::{Deserialize, Serialize};

use super::author::Article;
use super::{UserId, wait_until};

/// When an article was created, its author and its id. Lists are sorted by it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Entry(pub(crate) u64, pub(crate) UserId, pub(crate) u64);

record!(Entry in "entries", (u64, UserId, u64), |entry| (entry.0, entry.1, entry.2));

/// A tag, and the number of articles that have it.
#[derive(Serialize, Deserialize)]
struct Tag {
    name: String,
    articles: i64,
}

const BY_POPULARITY: Index<Tag, i64> = Index::new("popularity", |tag| -tag.articles);

impl Record for Tag {
    const TABLE: &'static str = "tags";
    const INDEXES: &'static [&'static dyn AnyIndex<Self>] = &[&BY_POPULARITY];
    type Key = String;

    fn key(&self) -> String {
        self.name.clone()
    }
}

/// Some entries of a list, newest first, and the size of the whole list.
#[derive(Serialize, Deserialize)]
pub(crate) struct Listing {
    pub(crate) entries: Vec<Entry>,
    pub(crate) count: u64,
}

entity! {
    #[key = "list:"]
    pub(crate) struct List(String);

    impl List {
        /// Add an article to the list, or remove it
        #[write(internal)]
        fn set_entry(&self, entry: Entry, is_listed: bool) -> Result<()> {
            let entries = self.table::<Entry>()?;
            match is_listed {
                true => entries.put(&entry).map(drop),
                false => entries.delete(&entry.key()).map(drop),
            }
        }

        /// Wait until an article is in the list, or no longer is
        #[read(internal)]
        fn await_entry(&self, entry: Entry, is_listed: bool) -> Result<()> {
            wait_until(self.table::<Entry>()?.contains(&entry.key())? == is_listed)
        }

        /// Some entries, newest first
        #[read(internal)]
        fn entries(&self, offset: u32, limit: u32) -> Result<Listing> {
            let table = self.table::<Entry>()?;
            let entries = table.all().reverse().offset(offset).limit(limit).rows()?;
            Ok(Listing { entries, count: table.count()? })
        }

        /// Count one article more or less with a tag
        #[write(internal)]
        fn count_tag(&self, name: String, change: i64) -> Result<()> {
            let tags = self.table::<Tag>()?;
            match tags.get(&name)?.map_or(0, |tag| tag.articles) + change {
                0 => tags.delete(&name).map(drop),
                articles => tags.put(&Tag { name, articles }).map(drop),
            }
        }

        /// The most used tags
        #[read(internal)]
        fn popular_tags(&self) -> Result<Vec<String>> {
            let tags = self.table()?.by(&BY_POPULARITY).limit(100).rows()?;
            Ok(tags.into_iter().map(|tag| tag.name).collect())
        }
    }
}

impl List {
    pub(crate) fn all() -> List {
        List("all".into())
    }

    pub(crate) fn of_author(author: UserId) -> List {
        List(format!("author/{author}"))
    }

    pub(crate) fn of_tag(tag: &str) -> List {
        List(format!("tag/{tag}"))
    }

    pub(crate) fn favorites_of(user: UserId) -> List {
        List(format!("favorites/{user}"))
    }

    /// Tells the lists that an article was created, changed or deleted.
    pub(super) fn announce(before: Option<&Article>, after: Option<&Article>) -> Result<()> {
        for (tag, is_added) in changed_tags(before, after) {
            List::all().count_tag(tag, if is_added { 1 } else { -1 }).send()?;
        }
        let mut changes = changes(before, after);
        changes.try_for_each(|(list, entry, is_listed)| list.set_entry(entry, is_listed).send())
    }

    /// Waits until the lists have heard what [`List::announce`] has told them.
    pub(crate) async fn catch_up(before: Option<&Article>, after: Option<&Article>) -> Result<()> {
        let changes = changes(before, after);
        let waits = changes.map(|(list, entry, is_listed)| list.await_entry(entry, is_listed));
        join_all(waits).await.map(drop)
    }
}

/// The tags that only one version of an article has, and whether that is the later one.
fn changed_tags(before: Option<&Article>, after: Option<&Article>) -> Vec<(String, bool)> {
    let none = BTreeSet::new();
    let [old, new] = [before, after].map(|one| one.map_or(&none, |article| &article.tags));
    old.symmetric_difference(new).map(|tag| (tag.clone(), new.contains(tag))).collect()
}

/// The lists that gain or lose an article, with its entry and whether they gain it.
fn changes<'a>(
    before: Option<&'a Article>,
    after: Option<&'a Article>,
) -> impl Iterator<Item = (List, Entry, bool)> {
    after.or(before).into_iter().flat_map(move |article| {
        let tags = changed_tags(before, after).into_iter();
        let mut lists = Vec::from_iter(tags.map(|(tag, is_added)| (List::of_tag(&tag), is_added)));
        if before.is_some() != after.is_some() {
            lists.extend(
                [List::all(), List::of_author(article.author)].map(|list| (list, after.is_some())),
            );
        }
        lists.into_iter().map(|(list, is_listed)| (list, article.entry(), is_listed))
    })
}
