//! Articles, their lists and their tags.

use guest_sdk::app::prelude::*;
use serde::Deserialize;

use super::listing::{self, Paging};
use super::{article_of, unwrap, wrap};
use crate::entities::author::{Draft, Saved};
use crate::entities::{Accounts, Author, List, UserId, me};

pub(crate) async fn list(request: Request) -> Result<Response> {
    #[derive(Deserialize)]
    struct Filters {
        tag: Option<String>,
        author: Option<String>,
        favorited: Option<String>,
    }
    let Filters { tag, author, favorited } = request.query()?;
    let (author, favorited) = join(id_of(author), id_of(favorited)).await?;
    let lists = [
        tag.as_deref().filter(|tag| !tag.is_empty()).map(List::of_tag),
        author.map(List::of_author),
        favorited.map(List::favorites_of),
    ];
    let lists = Vec::from_iter(lists.into_iter().flatten());
    listing::respond(listing::in_all(lists, Paging::of(&request)?).await?).await
}

/// The id of the user that a filter names. An unknown name gets 0, whose lists are empty.
async fn id_of(username: Option<String>) -> Result<Option<UserId>> {
    let Some(username) = username else {
        return Ok(None);
    };
    Ok(Some(Accounts.user_id(username).await?.unwrap_or(0)))
}

pub(crate) async fn feed(request: Request) -> Result<Response> {
    let lists = Author(me()?).followed().await?.into_iter().map(List::of_author);
    listing::respond(listing::in_any(lists.collect(), Paging::of(&request)?).await?).await
}

pub(crate) async fn tags(_: Request) -> Result<Response> {
    wrap("tags", List::all().popular_tags().await?)
}

pub(crate) async fn show(request: Request) -> Result<Response> {
    let (author, slug) = article_of(&request)?;
    wrap("article", author.article(slug).await?)
}

pub(crate) async fn create(request: Request) -> Result<Response> {
    let saved = Author(me()?).publish(unwrap::<Draft>(&request, "article")?).await?;
    Ok(listed(saved).await?.with_status(201))
}

pub(crate) async fn update(request: Request) -> Result<Response> {
    let (author, slug) = article_of(&request)?;
    listed(author.edit(slug, unwrap::<Draft>(&request, "article")?).await?).await
}

/// Answers with an article once the lists show it.
async fn listed(Saved { before, after, view }: Saved) -> Result<Response> {
    List::catch_up(before.as_ref(), Some(&after)).await?;
    wrap("article", view)
}

pub(crate) async fn delete(request: Request) -> Result<Response> {
    let (author, slug) = article_of(&request)?;
    let article = author.unpublish(slug).await?;
    List::catch_up(Some(&article), None).await?;
    Ok(Response::empty())
}

/// `POST` adds an article to the user's favorites, and `DELETE` takes it out.
pub(crate) async fn favorite(request: Request) -> Result<Response> {
    let ((author, slug), likes) = (article_of(&request)?, request.method() == "POST");
    let (entry, view) = author.favorite(slug, likes).await?;
    List::favorites_of(me()?).await_entry(entry, likes).await?;
    wrap("article", view)
}
