//! The requests and responses of [routes](crate::routes). Needs the feature `app`.

mod form;
mod multipart;
mod request;
mod response;

pub use self::request::Request;
pub use self::response::Response;

/// The value of the first header with this name, in any case.
fn header<'a>(headers: &'a [(String, String)], name: &str) -> Option<&'a str> {
    let found = headers
        .iter()
        .find(|(one, _)| one.eq_ignore_ascii_case(name));
    found.map(|(_, value)| value.as_str())
}
