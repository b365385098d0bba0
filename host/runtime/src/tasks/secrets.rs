//! Puts secrets into a guest's HTTP request just before it is sent, so that no row holds them.

use vnode_replica::tasks::HttpRequest;
use vnode_ring::ClusterMap;
use vnode_wasm::app::SECRET_HEADER;

/// The request with the values of the secrets that its headers name.
pub(super) fn fill_in(
    map: &ClusterMap,
    service: &str,
    mut request: HttpRequest,
) -> Result<HttpRequest, String> {
    for (name, value) in &mut request.headers {
        let Some(header) = name.strip_prefix(SECRET_HEADER) else {
            continue;
        };
        let (key, lead) = value.split_once(' ').unwrap_or((value, ""));
        let secret = str::from_utf8(&map.secret(service, key)?.0).ok();
        let secret = secret.filter(|text| !text.contains(char::is_control));
        let secret = secret.ok_or_else(|| format!("the secret {key} is not valid in a header"))?;
        (*name, *value) = (header.to_owned(), format!("{lead}{secret}"));
    }
    Ok(request)
}
