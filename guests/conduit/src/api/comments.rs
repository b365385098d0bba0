//! The comments of an article.

use std::collections::{BTreeMap, BTreeSet};

use guest_sdk::app::prelude::*;
use serde::{Deserialize, Serialize};

use super::{article_of, unwrap, wrap};
use crate::entities::author::Comment;
use crate::entities::author::views::{ProfileView, timestamp};
use crate::entities::{Author, me};

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct CommentView<'a> {
    id: u64,
    created_at: String,
    updated_at: String,
    body: String,
    author: &'a ProfileView,
}

fn view(comment: Comment, author: &ProfileView) -> CommentView<'_> {
    CommentView {
        id: comment.id,
        created_at: timestamp(comment.created_ms),
        updated_at: timestamp(comment.created_ms),
        body: comment.body,
        author,
    }
}

pub(crate) async fn list(request: Request) -> Result<Response> {
    let (author, slug) = article_of(&request)?;
    let comments = author.comments(slug).await?;
    let users = BTreeSet::from_iter(comments.iter().map(|comment| comment.user));
    let profiles = join_all(users.iter().map(|user| Author(*user).profile())).await?;
    let profiles = BTreeMap::from_iter(users.into_iter().zip(profiles));
    let with_author =
        |comment: Comment| profiles.get(&comment.user).map(|author| view(comment, author));
    wrap("comments", Vec::from_iter(comments.into_iter().filter_map(with_author)))
}

pub(crate) async fn create(request: Request) -> Result<Response> {
    #[derive(Deserialize)]
    struct New {
        body: String,
    }
    let ((author, slug), New { body }) = (article_of(&request)?, unwrap(&request, "comment")?);
    let (comment, profile) = join(author.add_comment(slug, body), Author(me()?).profile()).await?;
    wrap("comment", view(comment, &profile))
}

pub(crate) async fn delete(request: Request) -> Result<Response> {
    let (author, slug) = article_of(&request)?;
    author.delete_comment(slug, request.param::<u64>("id")?).await?;
    Ok(Response::empty())
}
