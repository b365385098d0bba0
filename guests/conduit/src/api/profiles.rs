//! Profiles, and following them.

use guest_sdk::app::prelude::*;

use super::wrap;
use crate::entities::{Accounts, Author, me};

pub(crate) async fn show(request: Request) -> Result<Response> {
    wrap("profile", author_of(&request).await?.profile().await?)
}

/// `POST` follows, and `DELETE` stops following.
pub(crate) async fn follow(request: Request) -> Result<Response> {
    let (author, follows) = (author_of(&request).await?, request.method() == "POST");
    Author(me()?).follow(author.0, follows).await?;
    author.await_follower(follows).await?;
    wrap("profile", author.profile().await?)
}

async fn author_of(request: &Request) -> Result<Author> {
    let id = Accounts.user_id(request.param::<String>("username")?).await?;
    id.map(Author).ok_or_else(|| Error::not_found("no such profile"))
}
