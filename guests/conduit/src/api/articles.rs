//! Articles, their lists and their tags.

use guest_sdk::app::prelude::*;
use serde::Deserialize;

use super::listing::{self, Paging};
use super::{article_of, unwrap, wrap};
use crate::entities::author::Draft;
use crate::entities::author::views::ArticleView;
use crate::entities::{Accounts, Author, List, Tags, UserId, favorites_of, me};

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
        tag.filter(|tag| !tag.is_empty()).map(List::Tag),
        author.map(List::Author),
        favorited.map(List::Favorites),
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
    let lists = Author(me()?).followed().await?.into_iter().map(List::Author);
    listing::respond(listing::in_any(lists.collect(), Paging::of(&request)?).await?).await
}

pub(crate) async fn tags(_: Request) -> Result<Response> {
    wrap("tags", Tags.popular_tags().await?)
}

pub(crate) async fn show(request: Request) -> Result<Response> {
    let (author, slug) = article_of(&request)?;
    wrap("article", author.article(slug).await?)
}

pub(crate) async fn create(request: Request) -> Result<Response> {
    let author = Author(me()?);
    let article = author.add_article(unwrap::<Draft>(&request, "article")?).await?;
    Ok(listed(&author, article).await?.with_status(201))
}

pub(crate) async fn update(request: Request) -> Result<Response> {
    let (author, slug) = article_of(&request)?;
    listed(&author, author.edit_article(slug, unwrap::<Draft>(&request, "article")?).await?).await
}

/// Answers with an article once the lists and the tags show it.
async fn listed(author: &Author, article: ArticleView) -> Result<Response> {
    let tags = join_all(article.tag_list.iter().map(|tag| Tags.await_tag(tag)));
    join(author.indexed(), tags).await?;
    wrap("article", article)
}

pub(crate) async fn delete(request: Request) -> Result<Response> {
    let (author, slug) = article_of(&request)?;
    author.delete_article(slug).await?;
    author.indexed().await?;
    Ok(Response::empty())
}

/// `POST` adds an article to the user's favorites, and `DELETE` takes it out.
pub(crate) async fn favorite(request: Request) -> Result<Response> {
    let ((author, slug), likes) = (article_of(&request)?, request.method() == "POST");
    let listed = favorites_of(me()?).set_entry(author.entry(&slug).await?, likes);
    wrap("article", atomic((author.set_favorite(slug, likes), listed)).await?.0)
}
