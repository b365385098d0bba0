//! Profiles and articles in the form in which the API shows them to one viewer.

use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

use guest_sdk::app::prelude::*;
use serde::{Deserialize, Serialize};

use super::records::{Body, Favorite, Follower};
use super::{Article, Author, Profile};
use crate::entities::{UserId, viewer};

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ProfileView {
    username: String,
    bio: Option<String>,
    image: Option<String>,
    following: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ArticleView {
    slug: String,
    title: String,
    description: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    body: Option<String>,
    pub(crate) tag_list: BTreeSet<String>,
    created_at: String,
    updated_at: String,
    favorited: bool,
    favorites_count: u64,
    author: ProfileView,
}

pub(crate) fn timestamp(ms: u64) -> String {
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(ms)).to_string()
}

impl Author {
    pub(super) fn view_profile(&self, viewer: Option<UserId>) -> Result<ProfileView> {
        let profile = self.table::<Profile>()?.get(&())?;
        let profile = profile.ok_or_else(|| Error::not_found("no such profile"))?;
        Ok(ProfileView {
            username: profile.username,
            bio: profile.bio,
            image: profile.image,
            following: match viewer {
                Some(user) => self.table::<Follower>()?.contains(&user)?,
                None => false,
            },
        })
    }

    /// An article without its body.
    pub(super) fn view(
        &self,
        article: Article,
        author: ProfileView,
        viewer: Option<UserId>,
    ) -> Result<ArticleView> {
        Ok(ArticleView {
            slug: article.slug().to_string(),
            title: article.title,
            description: article.description,
            body: None,
            tag_list: article.tags,
            created_at: timestamp(article.created_ms),
            updated_at: timestamp(article.updated_ms),
            favorited: match viewer.filter(|_| article.favorites > 0) {
                Some(user) => self.table::<Favorite>()?.contains(&(article.id, user))?,
                None => false,
            },
            favorites_count: article.favorites,
            author,
        })
    }

    pub(super) fn view_whole(&self, article: Article) -> Result<ArticleView> {
        let (body, viewer) = (self.table::<Body>()?.get(&article.id)?, viewer()?);
        Ok(ArticleView {
            body: body.map(|body| body.text),
            ..self.view(article, self.view_profile(viewer)?, viewer)?
        })
    }
}
