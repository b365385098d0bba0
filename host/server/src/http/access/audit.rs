//! Audit logging of administrative requests and refused requests.

use std::net::IpAddr;

use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::Response;
use vnode_access::AUDIT;

/// An audit record, logged on drop so that it survives a client disconnect. It omits the query and
/// the body, which may hold secrets.
pub(super) struct Entry {
    user: Option<String>,
    client: IpAddr,
    method: Method,
    path: String,
    status: Option<StatusCode>,
}

impl Entry {
    pub(super) fn of(request: &Parts, user: Option<&str>) -> Entry {
        Entry {
            user: user.map(str::to_owned),
            client: super::address(request),
            method: request.method.clone(),
            path: format!("{:.256}", request.uri.path()),
            status: None,
        }
    }

    /// Logs the entry with the response's status.
    pub(super) fn complete(mut self, response: Response) -> Response {
        self.status = Some(response.status());
        response
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        tracing::info!(
            target: AUDIT,
            user = self.user,
            client = %self.client,
            method = %self.method,
            path = self.path,
            status = self.status.map(|status| status.as_u16()),
            "request"
        );
    }
}
