//! What spans authors: the lists of articles, and the number of articles with each tag.

use std::collections::BTreeSet;
use std::time::Duration;

use guest_sdk::app::prelude::*;
use serde::{Deserialize, Serialize};

use super::author::Article;
use super::{UserId, old_lists, set_member};

/// When an article was created, its author and its id. Lists are sorted by it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Entry(pub(crate) u64, pub(crate) UserId, pub(crate) u64);

record!(Entry in "entries", (u64, UserId, u64), |entry| (entry.0, entry.1, entry.2));

pub(super) fn lists_of(article: &Article) -> BTreeSet<String> {
    let tags = article.tags.iter().map(|tag| format!("tag/{tag}"));
    tags.chain(["all".into(), format!("author/{}", article.author)]).collect()
}

pub(super) const BY_LIST: SharedIndex<Article, (String, u64, UserId), Entry> =
    SharedIndex::each("list", |article: &Article| {
        let lists = lists_of(article).into_iter();
        lists.map(|list| (list, article.created_ms, article.author)).collect()
    })
    .storing(Article::entry);

pub(crate) enum List {
    All,
    Tag(String),
    Author(UserId),
    Favorites(UserId),
}

/// Some entries of a list, newest first, and the size of the whole list.
#[derive(Serialize, Deserialize)]
pub(crate) struct Listing {
    pub(crate) entries: Vec<Entry>,
    pub(crate) count: u64,
}

impl List {
    pub(crate) async fn entries(&self, offset: u32, limit: u32) -> Result<Listing> {
        let list: String = match self {
            List::All => "all".into(),
            List::Tag(tag) => format!("tag/{tag}"),
            List::Author(author) => format!("author/{author}"),
            List::Favorites(user) => return favorites_of(*user).entries(offset, limit).await,
        };
        let page = match BY_LIST.of(&list).reverse().offset(offset).limit(limit).page().await {
            Err(error) if error.code() == "INDEXING" && old_lists::are_kept()? => {
                return Stored(list).entries(offset, limit).await;
            }
            page => page?,
        };
        Ok(Listing { entries: page.rows.iter().map(|row| row.record).collect(), count: page.count })
    }
}

pub(crate) fn favorites_of(user: UserId) -> Stored {
    Stored(format!("favorites/{user}"))
}

entity! {
    #[key = "list:"]
    pub(crate) struct Stored(pub(crate) String);

    impl Stored {
        /// Add an article to a list that is not in the index, or remove it
        #[write(internal)]
        fn set_entry(&self, entry: Entry, is_listed: bool) -> Result<()> {
            set_member(self, &entry, is_listed).map(drop)
        }

        /// Some entries, newest first
        #[read(internal)]
        fn entries(&self, offset: u32, limit: u32) -> Result<Listing> {
            let table = self.table::<Entry>()?;
            let entries = table.all().reverse().offset(offset).limit(limit).rows()?;
            Ok(Listing { entries, count: table.count()? })
        }
    }
}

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

entity! {
    /// All authors write to it, so they use messages, which never hold it.
    #[key = "list:all"]
    pub(crate) struct Tags;

    impl Tags {
        /// Count one article more or less with a tag
        #[write(internal)]
        fn count_tag(&self, name: String, change: i64) -> Result<()> {
            let tags = self.table::<Tag>()?;
            match tags.get(&name)?.map_or(0, |tag| tag.articles) + change {
                0 => tags.delete(&name).map(drop),
                articles => tags.put(&Tag { name, articles }).map(drop),
            }
        }

        /// Wait until a tag is known
        #[read(internal)]
        fn await_tag(&self, name: String) -> Result<()> {
            let is_known = self.table::<Tag>()?.contains(&name)?;
            if is_known { Ok(()) } else { effects::wait(Duration::from_secs(2)) }
        }

        /// The most used tags
        #[read(internal)]
        fn popular_tags(&self) -> Result<Vec<String>> {
            let tags = self.table()?.by(&BY_POPULARITY).limit(100).rows()?;
            Ok(tags.into_iter().map(|tag| tag.name).collect())
        }
    }
}
