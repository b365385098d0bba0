//! The body of every error response.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The media type of a [`Problem`].
pub const MEDIA_TYPE: &str = "application/problem+json";

/// What went wrong and what to do next (RFC 9457).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Problem {
    /// The problem type, which is always `about:blank`.
    pub r#type: String,
    /// The reason phrase of the status code.
    pub title: String,
    /// The HTTP status code.
    pub status: u16,
    /// What went wrong.
    pub detail: String,
    /// A suggestion for how to resolve the problem.
    pub hint: Option<String>,
    /// The first word of the error that a Redis client would see.
    #[schema(example = "NOREPLICAS")]
    pub code: Option<String>,
}
