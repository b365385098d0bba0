//! The `http_allow` setting: additional host names and origins that the HTTP listener accepts.

use std::fmt;
use std::net::Ipv6Addr;

use super::codec::Endpoint;

/// The host names and origins that the HTTP listener accepts, stored in lower case.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AllowList(Vec<Entry>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Entry {
    /// An allowed host: an exact name, a `*.suffix` pattern, or `*` for any host.
    Host(String),
    /// An allowed origin. `origin` is written as in a browser's `Origin` header, and `host` is its
    /// host name.
    Origin { origin: String, host: String },
}

impl AllowList {
    /// Parses the setting's values. Each value may be a comma-separated list of entries.
    ///
    /// # Errors
    /// Fails if an entry is neither a host name nor an origin. The error names that entry.
    pub fn parse(values: &[String]) -> Result<AllowList, String> {
        let items = values.iter().flat_map(|value| value.split(','));
        let items = items.map(str::trim).filter(|item| !item.is_empty());
        let entries = items.map(|item| {
            Entry::parse(&item.to_ascii_lowercase()).ok_or_else(|| {
                format!(
                    "{item:?} is neither a host name without a port, such as db.example or \
                     *.example, nor an origin, such as https://db.example:8443"
                )
            })
        });
        entries.collect::<Result<_, _>>().map(AllowList)
    }

    /// Whether `name` is allowed in a request's `Host` header. `name` must not include the port.
    pub fn has_host(&self, name: &str) -> bool {
        let name = name.to_ascii_lowercase();
        self.0.iter().any(|entry| match entry {
            Entry::Host(host) => match host.strip_prefix('*') {
                Some(suffix) => name.ends_with(suffix),
                None => *host == name,
            },
            Entry::Origin { host, .. } => *host == name,
        })
    }

    /// Whether web pages from the origin `wanted` may send requests.
    pub fn has_origin(&self, wanted: &str) -> bool {
        self.0.iter().any(|entry| {
            matches!(entry, Entry::Origin { origin, .. } if origin.eq_ignore_ascii_case(wanted))
        })
    }
}

impl Entry {
    fn parse(text: &str) -> Option<Entry> {
        let Some((scheme, authority)) = text.split_once("://") else {
            let name = text.strip_prefix("*.").unwrap_or(text);
            return (text == "*" || Endpoint::is_host_name(name)).then(|| Entry::Host(text.into()));
        };
        let default_port = match scheme {
            "http" => 80,
            "https" => 443,
            _ => return None,
        };
        let authority = authority.trim_end_matches('/');
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if !authority.ends_with(']') => (host, port.parse::<u16>().ok()?),
            _ => (authority, default_port),
        };
        let bracketed = host
            .strip_prefix('[')
            .and_then(|host| host.strip_suffix(']'));
        let is_ipv6 = bracketed.is_some_and(|address| address.parse::<Ipv6Addr>().is_ok());
        // Omit the default port, as browsers do in the `Origin` header.
        let origin = match port == default_port {
            true => format!("{scheme}://{host}"),
            false => format!("{scheme}://{host}:{port}"),
        };
        let host = host.to_owned();
        (is_ipv6 || Endpoint::is_host_name(&host)).then_some(Entry::Origin { origin, host })
    }
}

impl fmt::Display for AllowList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let texts = self.0.iter().map(|entry| match entry {
            Entry::Host(text) | Entry::Origin { origin: text, .. } => text.as_str(),
        });
        f.write_str(&texts.collect::<Vec<_>>().join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(text: &str) -> Result<AllowList, String> {
        AllowList::parse(&[text.to_owned()])
    }

    #[test]
    fn http_allow_list_matches_hosts_by_exact_name_or_wildcard_suffix() {
        let allowed = list("DB.example, *.svc,https://ops.example").unwrap();
        for name in ["db.Example", "a.b.svc", "ops.example"] {
            assert!(allowed.has_host(name), "{name}");
        }
        for name in ["a.db.example", "svc", "xsvc", "example"] {
            assert!(!allowed.has_host(name), "{name}");
        }
        let any = list("*").unwrap();
        assert!(any.has_host("anything") && !any.has_origin("http://anything"));
    }

    #[test]
    fn http_allow_list_matches_origins_by_scheme_host_and_port() {
        let allowed = list("https://a.example:443/,http://b.example:8080,https://[::1]").unwrap();
        assert_eq!(
            allowed.to_string(),
            "https://a.example,http://b.example:8080,https://[::1]"
        );
        assert!(allowed.has_origin("https://a.example"));
        assert!(!allowed.has_origin("http://a.example") && !allowed.has_origin("http://b.example"));
    }

    #[test]
    fn malformed_http_allow_list_entries_are_rejected() {
        for text in [
            "a:80",
            "a*",
            "*.",
            "ftp://a",
            "https://",
            "https://*.a",
            "https://a/b",
        ] {
            assert!(list(text).unwrap_err().contains(text), "{text}");
        }
    }
}
