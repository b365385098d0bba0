//! Where a service's routes and files appear: a host name, a path prefix, or both.

use std::fmt;
use std::net::IpAddr;

use vnode_protocol::app::pattern::{RESERVED, is_plain};

const BYTES_MAX: usize = 512;

/// A parsed `HOST/PREFIX`. The default is `/` on every host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mount {
    /// The host name, in lower case.
    host: Option<String>,
    prefix: Vec<String>,
}

impl Mount {
    /// Parses `HOST/PREFIX`, `HOST` or `/PREFIX`.
    ///
    /// # Errors
    /// Says what a valid mount looks like.
    pub fn parse(text: &str) -> Result<Mount, String> {
        let (host, prefix) = text.split_once('/').unwrap_or((text, ""));
        let prefix = Vec::from_iter(prefix.split_terminator('/').map(str::to_owned));
        let is_segment =
            |one: &String| is_plain(one) && !one.contains(['{', '}', '?', '#', '%', ' ']);
        let is_host = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        if text.len() > BYTES_MAX
            || !host.bytes().all(is_host)
            || !prefix.iter().all(is_segment)
            || prefix.first().is_some_and(|first| first == RESERVED)
        {
            return Err(format!(
                "{text:.80?} is not a valid mount; write shop.example, /shop or shop.example/v1, \
                 without a scheme or a port"
            ));
        }
        if !text.is_empty() && !text.contains(['.', '/']) {
            return Err(format!(
                "write /{text} for a path prefix, or {text}/ for a host name"
            ));
        }
        let host = (!host.is_empty()).then(|| host.to_ascii_lowercase());
        Ok(Mount { host, prefix })
    }

    /// The rest of a request's path, if the request is for this mount.
    pub(crate) fn strip<'a, S: AsRef<str>>(&self, host: &str, path: &'a [S]) -> Option<&'a [S]> {
        let (prefix, rest) = path.split_at_checked(self.prefix.len())?;
        let is_host = self
            .host
            .as_ref()
            .is_none_or(|own| own.eq_ignore_ascii_case(host));
        (is_host && prefix.iter().map(AsRef::as_ref).eq(&self.prefix)).then_some(rest)
    }

    /// The host name, unless there is none or it is an IP address.
    pub(crate) fn dns_name(&self) -> Option<&str> {
        self.host
            .as_deref()
            .filter(|host| host.parse::<IpAddr>().is_err())
    }

    /// The path prefix, which is empty or starts with a slash.
    pub(crate) fn prefix(&self) -> String {
        self.prefix
            .iter()
            .flat_map(|segment| ["/", segment])
            .collect()
    }

    /// Whether the mount has a path prefix.
    pub(crate) fn has_prefix(&self) -> bool {
        !self.prefix.is_empty()
    }

    /// Ranks the mounts that match a request. The highest one serves it.
    pub(crate) fn specificity(&self) -> (bool, usize) {
        (self.host.is_some(), self.prefix.len())
    }
}

impl fmt::Display for Mount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let host = self.host.as_deref().unwrap_or_default();
        write!(f, "{host}/{}", self.prefix.join("/"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_matches_its_host_and_whole_segments() {
        let mount = Mount::parse("Shop.example/v1/").unwrap();
        assert_eq!(mount.to_string(), "shop.example/v1");
        assert_eq!(mount.strip("SHOP.example", &["v1", "a"]), Some(&["a"][..]));
        assert_eq!(mount.strip("shop.example", &["v10"]), None);
        assert_eq!(mount.strip("other", &["v1"]), None);
        assert_eq!(Mount::parse("/"), Mount::parse(""));
        for text in [
            "https://a/b",
            "a:80",
            "/a//b",
            "/..",
            "/_vnode",
            "/{a}",
            "shop",
        ] {
            assert!(Mount::parse(text).is_err(), "{text}");
        }
    }
}
