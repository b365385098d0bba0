//! The stored files of a service.

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

/// A stored file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct StoredFile {
    /// Its id.
    pub id: String,
    /// The tag of the entity that owns it.
    pub owner: String,
    /// The name under which browsers save it; may be empty.
    pub name: String,
    /// Its media type.
    #[serde(rename = "type")]
    pub media_type: String,
    /// Its size in bytes.
    pub size: u64,
    /// The SHA-256 of its bytes, in hexadecimal.
    pub sha256: String,
    /// When it was stored, in milliseconds since the Unix epoch.
    pub created_ms: u64,
}

/// A page of files. Those of one owner are adjacent, and the oldest comes first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct StoredFiles {
    /// The files. Any page may be empty.
    pub files: Vec<StoredFile>,
    /// The cursor of the next page; null after the last.
    pub next: Option<String>,
}

/// A signed URL, which the web listener of every node accepts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct FileUrl {
    /// The URL on this node.
    pub url: String,
    /// Its path.
    pub path: String,
}

/// The query of a request that lists files.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields, default)]
pub struct FilesQuery {
    /// Only those of the entity with this tag or key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The `next` of the previous page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
}

/// The query of a request that stores a file.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields, default)]
pub struct PutFileQuery {
    /// The name under which browsers save it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Its media type. By default it follows from the extension of the name or the id.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub media_type: Option<String>,
}

/// The query of a request that signs a URL.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields, default)]
pub struct FileUrlQuery {
    /// How long it is valid: an hour by default, and at most 7 days.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_in_ms: Option<u64>,
}
