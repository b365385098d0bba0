//! Pages of articles. A page costs the same however many articles there are: the lists give its
//! entries, and then each author gives its articles.

use std::collections::{BTreeMap, BTreeSet};

use guest_sdk::app::prelude::*;
use serde::{Deserialize, Serialize};

use crate::entities::author::views::ArticleView;
use crate::entities::list::{Entry, Listing};
use crate::entities::{Author, List, UserId};

const LIMIT_DEFAULT: u32 = 20;
const LIMIT_MAX: u32 = 100;
/// How far back a list can be paged.
const OFFSET_MAX: u32 = 10_000;
/// How far back each list is read when several are combined.
const COMBINED_MAX: u32 = 2000;

#[derive(Clone, Copy, Deserialize)]
#[serde(default)]
pub(super) struct Paging {
    offset: u32,
    limit: u32,
}

impl Default for Paging {
    fn default() -> Paging {
        Paging { offset: 0, limit: LIMIT_DEFAULT }
    }
}

impl Paging {
    pub(super) fn of(request: &Request) -> Result<Paging> {
        match request.query()? {
            Paging { offset: offset @ ..=OFFSET_MAX, limit } => {
                Ok(Paging { offset, limit: limit.min(LIMIT_MAX) })
            }
            _ => Err(Error::invalid(format!("offset is above {OFFSET_MAX}"))),
        }
    }

    /// This page of entries that are in any order.
    fn apply(self, mut entries: Vec<Entry>, count: u64) -> Listing {
        entries.sort_unstable_by(|a, b| b.cmp(a));
        let page = entries.into_iter().skip(self.offset as usize).take(self.limit as usize);
        Listing { entries: page.collect(), count }
    }
}

/// A page of the articles that are in every list.
pub(super) async fn in_all(lists: Vec<List>, paging: Paging) -> Result<Listing> {
    if lists.len() <= 1 {
        let list = lists.into_iter().next().unwrap_or(List::All);
        return list.entries(paging.offset, paging.limit).await;
    }
    let mut listings = join_all(lists.iter().map(|list| list.entries(0, COMBINED_MAX))).await?;
    let mut entries = listings.pop().map(|listing| listing.entries).unwrap_or_default();
    for other in listings {
        entries.retain(|entry| other.entries.binary_search_by(|one| entry.cmp(one)).is_ok());
    }
    let count = entries.len() as u64;
    Ok(paging.apply(entries, count))
}

/// A page of the articles that are in one of several lists, which have none in common.
pub(super) async fn in_any(lists: Vec<List>, paging: Paging) -> Result<Listing> {
    // Most lists add little to the page, so first ask each for twice its share.
    let depth = paging.offset + paging.limit;
    let share = (2 * depth).div_ceil(lists.len().max(1).try_into().unwrap_or(u32::MAX)).min(depth);
    let heads = join_all(lists.iter().map(|list| list.entries(0, share))).await?;
    let count = heads.iter().map(|head| head.count).sum();
    let mut entries = BTreeSet::from_iter(heads.iter().flat_map(|head| &head.entries).copied());
    let oldest = entries.iter().rev().nth(depth.saturating_sub(1) as usize).copied();
    let has_more = |head: &Listing| {
        share < depth && head.count > share.into() && head.entries.last().copied() > oldest
    };
    let longer = lists.iter().zip(&heads).filter(|(_, head)| has_more(head));
    let longer = join_all(longer.map(|(list, _)| list.entries(0, depth))).await?;
    entries.extend(longer.into_iter().flat_map(|listing| listing.entries));
    Ok(paging.apply(entries.into_iter().collect(), count))
}

/// Fetches the articles of a page, with one call for each author.
pub(super) async fn respond(Listing { entries, count }: Listing) -> Result<Response> {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Articles {
        articles: Vec<ArticleView>,
        articles_count: u64,
    }
    let mut ids: BTreeMap<UserId, Vec<u64>> = BTreeMap::new();
    for Entry(_, author, id) in &entries {
        ids.entry(*author).or_default().push(*id);
    }
    let previews = join_all(ids.iter().map(|(author, ids)| Author(*author).previews(ids))).await?;
    let mut previews =
        BTreeMap::from_iter(ids.keys().zip(previews.into_iter().map(Vec::into_iter)));
    let next_of = |Entry(_, author, _): &Entry| previews.get_mut(author)?.next()?;
    Response::json(&Articles {
        articles: entries.iter().filter_map(next_of).collect(),
        articles_count: count,
    })
}
