//! The tables of an author.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use guest_sdk::app::prelude::*;
use serde::{Deserialize, Serialize};

use crate::entities::UserId;
use crate::entities::list::{BY_LIST, Entry};

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Profile {
    pub(crate) username: String,
    pub(crate) bio: Option<String>,
    pub(crate) image: Option<String>,
    /// Unused, but earlier versions cannot read a profile without it.
    pub(crate) revision: u64,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Article {
    pub(crate) author: UserId,
    pub(crate) id: u64,
    pub(crate) title: String,
    pub(crate) description: String,
    pub(crate) tags: BTreeSet<String>,
    pub(crate) created_ms: u64,
    pub(crate) updated_ms: u64,
    pub(crate) favorites: u64,
}

impl Record for Article {
    const TABLE: &'static str = "articles";
    const SHARED: &'static [&'static dyn AnySharedIndex<Self>] = &[&BY_LIST];
    type Key = u64;

    fn key(&self) -> u64 {
        self.id
    }
}

/// Kept apart from its article, because lists do not show it.
#[derive(Serialize, Deserialize)]
pub(super) struct Body {
    pub(super) article: u64,
    pub(super) text: String,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Comment {
    pub(crate) article: u64,
    pub(crate) id: u64,
    pub(crate) user: UserId,
    pub(crate) body: String,
    pub(crate) created_ms: u64,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Favorite {
    pub(super) article: u64,
    pub(super) user: UserId,
}

/// An author whom this user follows.
#[derive(Serialize, Deserialize)]
pub(super) struct Followed(pub(super) UserId);

/// A user who follows this author.
#[derive(Serialize, Deserialize)]
pub(super) struct Follower(pub(super) UserId);

/// The last id that was given out.
#[derive(Serialize, Deserialize)]
pub(super) struct Sequence(pub(super) u64);

record!(Profile in "profile", (), |_profile| ());
record!(Body in "bodies", u64, |body| body.article);
record!(Comment in "comments", (u64, u64), |comment| (comment.article, comment.id));
record!(Favorite in "favorites", (u64, UserId), |favorite| (favorite.article, favorite.user));
record!(Followed in "followed", UserId, |followed| followed.0);
record!(Follower in "followers", UserId, |follower| follower.0);
record!(Sequence in "sequence", (), |_sequence| ());

/// The name of an article in URLs, such as `a-fine-day-7-2`. It ends with the ids of the author and
/// the article, so it is unique and leads straight to its entity.
#[derive(PartialEq, Serialize, Deserialize)]
pub(crate) struct Slug {
    words: String,
    pub(crate) author: UserId,
    pub(super) id: u64,
}

impl Article {
    pub(super) fn slug(&self) -> Slug {
        let words = self.title.split(|letter: char| !letter.is_ascii_alphanumeric());
        let words = Vec::from_iter(words.filter(|word| !word.is_empty()).take(12));
        Slug {
            words: if words.is_empty() { "article".into() } else { words.join("-").to_lowercase() },
            author: self.author,
            id: self.id,
        }
    }

    pub(crate) fn entry(&self) -> Entry {
        Entry(self.created_ms, self.author, self.id)
    }
}

impl fmt::Display for Slug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", self.words, self.author, self.id)
    }
}

impl FromStr for Slug {
    type Err = ();

    fn from_str(text: &str) -> Result<Slug, ()> {
        let (rest, id) = text.rsplit_once('-').ok_or(())?;
        let (words, author) = rest.rsplit_once('-').ok_or(())?;
        Ok(Slug {
            words: words.to_owned(),
            author: author.parse().map_err(drop)?,
            id: id.parse().map_err(drop)?,
        })
    }
}
