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
    let following = Author(me()?).set_followed(author.0, follows);
    let calls = (following, author.set_follower(me()?, follows), author.profile());
    wrap("profile", atomic(calls).await?.2)
}

async fn author_of(request: &Request) -> Result<Author> {
    let id = Accounts.user_id(request.param::<String>("username")?).await?;
    id.map(Author).ok_or_else(|| Error::not_found("no such profile"))
}
