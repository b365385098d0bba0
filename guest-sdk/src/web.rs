//! The requests and responses of [routes](crate::routes). Needs the feature `app`.

mod body;
mod fetch;
mod form;
pub(crate) mod multipart;
mod request;
mod response;

pub use self::body::{Body, Writer};
pub use self::fetch::{Fetched, fetch, fetch_with};
pub use self::request::Request;
pub use self::response::Response;

/// The value of the first header with this name, in any case.
pub(crate) fn header<'a>(headers: &'a [(String, String)], name: &str) -> Option<&'a str> {
    let found = headers
        .iter()
        .find(|(one, _)| one.eq_ignore_ascii_case(name));
    found.map(|(_, value)| value.as_str())
}
