//! Conduit, a blogging site that implements the RealWorld API. README.md has a tour.
//!
//! `entities` owns the data and its rules, and `api` turns requests into calls of those.

mod api;
mod entities;

use guest_sdk::app::prelude::*;
use serde_json::json;

use crate::api::{articles, comments, profiles, users};
use crate::entities::author::Article;
use crate::entities::{Accounts, Author, Stored, Tags};

app! {
    /// The service.
    pub struct Conduit as "conduit" = App::new()
        .entities(&[Accounts::COMMANDS, Author::COMMANDS, Stored::COMMANDS, Tags::COMMANDS])
        .indexes(indexes![Article])
        .routes(routes![
            POST "/api/users" => users::register for anyone,
            POST "/api/users/login" => users::login for anyone,
            GET "/api/user" => users::current,
            PUT "/api/user" => users::update,

            GET "/api/profiles/{username}" => profiles::show for anyone,
            POST "/api/profiles/{username}/follow" => profiles::follow,
            DELETE "/api/profiles/{username}/follow" => profiles::follow,

            GET "/api/articles" => articles::list for anyone,
            GET "/api/articles/feed" => articles::feed,
            POST "/api/articles" => articles::create,
            GET "/api/articles/{slug}" => articles::show for anyone,
            PUT "/api/articles/{slug}" => articles::update,
            DELETE "/api/articles/{slug}" => articles::delete,
            POST "/api/articles/{slug}/favorite" => articles::favorite,
            DELETE "/api/articles/{slug}/favorite" => articles::favorite,
            GET "/api/tags" => articles::tags for anyone,

            GET "/api/articles/{slug}/comments" => comments::list for anyone,
            POST "/api/articles/{slug}/comments" => comments::create,
            DELETE "/api/articles/{slug}/comments/{id}" => comments::delete,

            ERROR "/api" => refused,
        ])
        .files(&[
            ("/index.html", include_bytes!("../static/index.html")),
            ("/app.js", include_bytes!("../static/app.js")),
        ])
        // The API answers a name that is taken like any other invalid input.
        .statuses(&[("CONFLICT", 422)])
        .error_page(error_page);

    const WAITS: &'static [&'static str] = &["AWAIT_TAG"];
}

/// Gives the host's own refusals, such as that of a missing token, the API's format too.
async fn refused(request: Request) -> Result<Response> {
    error_page(&Error::err(request.param::<String>("message")?), request.param("status")?)
}

fn error_page(error: &Error, status: u16) -> Result<Response> {
    Ok(Response::json(&json!({"errors": {"body": [error.message()]}}))?.with_status(status))
}
