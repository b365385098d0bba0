//! What trusted proxies say about a request's client.

use std::net::{IpAddr, SocketAddr};

use http::HeaderMap;
use ipnet::IpNet;

pub(crate) fn is_proxy(proxies: &[IpNet], address: IpAddr) -> bool {
    proxies.iter().any(|network| network.contains(&address))
}

/// The address of a request's client. Each proxy appends the address that it saw, so the header is
/// read from its end, and only as far as trusted proxies have written it.
pub(crate) fn client_address(proxies: &[IpNet], peer: IpAddr, headers: &HeaderMap) -> IpAddr {
    let mut client = peer;
    let lines = headers.get_all("x-forwarded-for").into_iter().rev();
    let mut entries = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
    while is_proxy(proxies, client)
        && let Some(entry) = entries.next().and_then(|entry| str::from_utf8(entry).ok())
        && let Ok(address) = (entry.trim().parse::<IpAddr>()).or_else(|_| {
            entry
                .trim()
                .parse::<SocketAddr>()
                .map(|with_port| with_port.ip())
        })
    {
        client = address.to_canonical();
    }
    client
}

/// The host that the client has asked a trusted proxy for.
pub(crate) fn original_host<'a>(
    proxies: &[IpNet],
    peer: IpAddr,
    headers: &'a HeaderMap,
) -> Option<&'a str> {
    is_proxy(proxies, peer).then(|| crate::headers::list(headers, "x-forwarded-host").next())?
}

/// Whether a trusted proxy has received the request over HTTPS.
pub(crate) fn was_secure(proxies: &[IpNet], peer: IpAddr, headers: &HeaderMap) -> bool {
    is_proxy(proxies, peer)
        && crate::headers::list(headers, "x-forwarded-proto").next() == Some("https")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn x_forwarded_for_is_trusted_only_from_configured_proxies() {
        let proxies = ["10.0.0.0/8".parse().unwrap()];
        let client = |peer, header: &str| {
            let headers = [("x-forwarded-for".parse().unwrap(), header.parse().unwrap())];
            client_address(&proxies, ip(peer), &HeaderMap::from_iter(headers))
        };
        assert_eq!(client("192.0.2.1", "192.0.2.9"), ip("192.0.2.1"));
        assert_eq!(
            client("10.0.0.1", "192.0.2.9, 192.0.2.2:81, 10.0.0.2"),
            ip("192.0.2.2")
        );
        assert_eq!(client("10.0.0.1", "192.0.2.9, junk"), ip("10.0.0.1"));
    }
}
