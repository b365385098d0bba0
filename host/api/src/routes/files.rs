//! The routes for stored files. They bypass the guest's own checks, so all of them need `Deploy`.

use super::media::Bytes;
use super::{NO_SERVICE, RANGE_DOWN};
use crate::files::{FileUrl, FileUrlQuery, FilesQuery, PutFileQuery, StoredFile, StoredFiles};

const NO_FILE: &str = "The service or the file does not exist";

routes! {

tag "files";
{service} as String: "Name of the service";
{id} as String: "Id of the file";

/// List the files of a service
GET "/v1/services/{service}/files" needs Service(Deploy);
fn list_files(service) query(FilesQuery) -> StoredFiles {
    200: "A page of files",
    404: NO_SERVICE,
    503: RANGE_DOWN,
}

/// Store a file
///
/// Repeating the request with the same bytes changes nothing.
PUT "/v1/services/{service}/files/{id}" needs Service(Deploy);
fn put_file(service, id) query(PutFileQuery) body(Bytes) -> StoredFile {
    200: "The file is durable",
    404: NO_SERVICE,
    409: "The file exists with other bytes",
    413: "The body is longer than 5 GiB",
    422: "The id, the name or the type is invalid, or the service cannot have files",
    503: RANGE_DOWN,
    507: "The service is at its quota, or a disk is full",
}

/// Download a file
GET "/v1/services/{service}/files/{id}" needs Service(Deploy);
fn get_file(service, id) -> Bytes {
    200: "The file's bytes",
    404: NO_FILE,
    503: RANGE_DOWN,
}

/// Delete a file
DELETE "/v1/services/{service}/files/{id}" needs Service(Deploy);
fn remove_file(service, id) -> StoredFile {
    200: "The deleted file",
    404: NO_FILE,
    503: RANGE_DOWN,
}

/// Sign a URL at which anybody can download a file
POST "/v1/services/{service}/files/{id}/url" needs Service(Deploy);
fn sign_file_url(service, id) query(FileUrlQuery) -> FileUrl {
    200: "The URL",
    404: NO_FILE,
    409: "The service is not on the web listener",
    422: "The expiry is out of range",
    503: RANGE_DOWN,
}

}
