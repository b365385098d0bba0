//! Configures an S3 client from the `AWS_` environment variables.

use std::time::Duration;

use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::client::{HttpError, HttpErrorKind};
use object_store::path::Path;
use object_store::{Certificate, ClientOptions, RetryConfig};

use super::unusable;
use crate::Error;

/// The default timeout of one request. Most requests carry about 1 MiB.
const REQUEST_WITHIN: Duration = Duration::from_secs(60);
/// How long a failing request is retried, as a multiple of the request timeout.
const RETRY_FOR_TIMEOUTS: u32 = 5;
/// The maximum number of retries. It is deliberately high: with a backoff of up to 15 s, the retry
/// timeout always expires first.
const RETRIES_MAX: usize = 1000;
/// Number of retries for the first request, which checks whether the address is reachable at all.
/// They take about a second in total.
const PROBE_RETRIES: usize = 3;
const ADDRESSING_STYLE: &str = "AWS_S3_ADDRESSING_STYLE";
/// The domains of Alibaba OSS and Tencent COS, which refuse a bucket in the path.
const VIRTUAL_ONLY: [&str; 2] = [".aliyuncs.com", ".myqcloud.com"];

/// The S3 clients and the key prefix for one bucket.
pub(super) struct Bucket {
    /// The main S3 client, which retries failed requests for several minutes.
    pub(super) store: AmazonS3,
    /// A client with few retries, so that a wrong address fails fast.
    pub(super) probe: AmazonS3,
    pub(super) prefix: Path,
}

/// Opens `BUCKET[/PREFIX]`, without making a network request.
pub(super) fn open(url: &str, env: &impl Fn(&str) -> Option<String>) -> Result<Bucket, Error> {
    let (bucket, prefix) = url.split_once('/').unwrap_or((url, ""));
    let prefix = Path::parse(prefix).ok().filter(|_| is_name(bucket));
    let prefix = prefix.ok_or_else(|| unusable("the bucket or the prefix is invalid"))?;
    // Ignore the error, which only means that a TLS crypto provider is already installed.
    #[expect(deprecated, reason = "ring needs only a C compiler; see build.md")]
    drop(rustls::crypto::ring::default_provider().install_default());
    let timeout = timeout(env)?;
    let builder = configure(env, bucket, timeout)?;
    let build = |max_retries, retry_timeout| {
        let retry = RetryConfig {
            max_retries,
            retry_timeout,
            ..RetryConfig::default()
        };
        builder.clone().with_retry(retry).build().map_err(unusable)
    };
    Ok(Bucket {
        store: build(RETRIES_MAX, timeout.saturating_mul(RETRY_FOR_TIMEOUTS))?,
        probe: build(PROBE_RETRIES, timeout / 2)?,
        prefix,
    })
}

/// Whether a request failed because no connection could be made.
pub(super) fn is_unreachable(error: &(dyn std::error::Error + 'static)) -> bool {
    let mut causes = std::iter::successors(Some(error), |error| error.source());
    causes.any(|cause| {
        let http = cause.downcast_ref::<HttpError>();
        http.is_some_and(|http| http.kind() == HttpErrorKind::Connect)
    })
}

fn configure(
    env: &impl Fn(&str) -> Option<String>,
    bucket: &str,
    timeout: Duration,
) -> Result<AmazonS3Builder, Error> {
    // Reads the first variable in `names` that is set. The value is validated here, because the S3
    // library panics on an invalid header or URL.
    let read = |names: &[&str], is_valid: fn(&str) -> bool, next| {
        let found = names.iter().find_map(|name| Some((name, env(name)?)));
        match found {
            Some((name, value)) if !is_valid(&value) => Err(invalid(name, next)),
            found => Ok(found.map(|(_, value)| value)),
        }
    };
    let plain = "remove spaces and line breaks from the value";
    let key = read(&["AWS_ACCESS_KEY_ID"], is_plain, plain)?;
    // Require explicit access keys. Without them, the S3 library would request credentials from the
    // instance metadata service.
    let (Some(key), Some(secret)) = (key, env("AWS_SECRET_ACCESS_KEY")) else {
        return Err(Error::Destination {
            why: "an s3:// destination needs AWS access keys".into(),
            next: "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
        });
    };
    let mut options = ClientOptions::new().with_timeout(timeout);
    // Not every store has bulk deletes, and a backup deletes only one file.
    let mut builder = AmazonS3Builder::new()
        .with_bucket_name(bucket)
        .with_disable_bulk_delete(true)
        .with_access_key_id(key)
        .with_secret_access_key(secret);
    if let Some(token) = read(&["AWS_SESSION_TOKEN"], is_plain, plain)? {
        builder = builder.with_token(token);
    }
    let regions = ["AWS_REGION", "AWS_DEFAULT_REGION"];
    if let Some(region) = read(&regions, is_name, "use a region name such as eu-west-1")? {
        builder = builder.with_region(region);
    }
    let endpoints = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"];
    let endpoint = read(&endpoints, is_url, "use the form https://HOST:PORT")?;
    let is_virtual = is_virtual_hosted(env, endpoint.as_deref())?;
    builder = builder.with_virtual_hosted_style_request(is_virtual);
    if let Some(endpoint) = endpoint {
        options = options.with_allow_http(endpoint.starts_with("http://"));
        builder = builder.with_endpoint(match is_virtual {
            true => endpoint_of_bucket(&endpoint, bucket)?,
            false => endpoint,
        });
    }
    if let Some(file) = env("AWS_CA_BUNDLE") {
        let trusted = options.with_no_system_certificates(true);
        options = (certificates(&file)?.into_iter()).fold(trusted, |options, certificate| {
            options.with_root_certificate(certificate)
        });
    }
    if sends_checksums(env)? {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    Ok(builder.with_client_options(options))
}

/// Whether the bucket is named in the host name instead of the path.
fn is_virtual_hosted(
    env: &impl Fn(&str) -> Option<String>,
    endpoint: Option<&str>,
) -> Result<bool, Error> {
    match env(ADDRESSING_STYLE)
        .map(|value| value.to_lowercase())
        .as_deref()
    {
        Some("virtual") => Ok(true),
        Some("path") => Ok(false),
        None | Some("auto") => {
            let url = endpoint.and_then(|endpoint| reqwest::Url::parse(endpoint).ok());
            let domain = url
                .as_ref()
                .and_then(reqwest::Url::domain)
                .unwrap_or_default();
            Ok(VIRTUAL_ONLY.iter().any(|suffix| domain.ends_with(suffix)))
        }
        Some(_) => Err(invalid(
            ADDRESSING_STYLE,
            "set the variable to auto, path or virtual",
        )),
    }
}

/// Puts the bucket before the endpoint's host name, which the S3 library leaves to its caller.
fn endpoint_of_bucket(endpoint: &str, bucket: &str) -> Result<String, Error> {
    let named = reqwest::Url::parse(endpoint).ok().and_then(|mut url| {
        let host = format!("{bucket}.{}", url.domain()?);
        url.set_host(Some(&host)).ok()?;
        Some(url.as_str().trim_end_matches('/').to_owned())
    });
    named.ok_or_else(|| Error::Destination {
        why: "the bucket and the endpoint do not form a host name".into(),
        next: "give the endpoint by name, or set AWS_S3_ADDRESSING_STYLE to path",
    })
}

/// Whether uploads carry checksums. This is configurable because buckets with Object Lock require
/// checksums, while some S3-compatible stores reject them.
fn sends_checksums(env: &impl Fn(&str) -> Option<String>) -> Result<bool, Error> {
    let name = "AWS_REQUEST_CHECKSUM_CALCULATION";
    match env(name).map(|value| value.to_lowercase()).as_deref() {
        None | Some("when_supported") => Ok(true),
        Some("when_required") => Ok(false),
        Some(_) => Err(invalid(
            name,
            "set the variable to when_supported or when_required",
        )),
    }
}

fn timeout(env: &impl Fn(&str) -> Option<String>) -> Result<Duration, Error> {
    let name = "AWS_TIMEOUT";
    env(name).map_or(Ok(REQUEST_WITHIN), |text| {
        let timeout = humantime::parse_duration(&text).ok();
        let timeout = timeout.filter(|timeout| !timeout.is_zero());
        timeout.ok_or_else(|| invalid(name, "use a duration such as 90s or 5m"))
    })
}

fn certificates(file: &str) -> Result<Vec<Certificate>, Error> {
    let unusable = |why: &dyn std::fmt::Display| Error::Destination {
        why: format!("cannot use AWS_CA_BUNDLE {file:?}: {why}"),
        next: "set AWS_CA_BUNDLE to a PEM file with the certificates to trust",
    };
    let pem = std::fs::read(file).map_err(|error| unusable(&error))?;
    let found = Certificate::from_pem_bundle(&pem).map_err(|error| unusable(&error))?;
    match found.is_empty() {
        true => Err(unusable(&"the file contains no certificate")),
        false => Ok(found),
    }
}

fn invalid(variable: &str, next: &'static str) -> Error {
    let why = format!("{variable} is invalid");
    Error::Destination { why, next }
}

fn is_name(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    !text.is_empty() && text.bytes().all(is_allowed)
}

fn is_plain(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_graphic())
}

fn is_url(text: &str) -> bool {
    is_plain(text)
        && reqwest::Url::parse(text)
            .is_ok_and(|url| matches!(url.scheme(), "http" | "https") && url.password().is_none())
}

#[cfg(test)]
mod tests {
    use object_store::aws::AmazonS3ConfigKey::{self, Endpoint, Region};

    use super::*;

    /// Reads one setting from the client builder, without building the client.
    fn configured(variables: &[(&str, &str)], key: AmazonS3ConfigKey) -> Result<String, String> {
        let keys = [("AWS_ACCESS_KEY_ID", "k"), ("AWS_SECRET_ACCESS_KEY", "s")];
        let env = |name: &str| {
            let found = variables.iter().chain(&keys).find(|one| one.0 == name);
            found.map(|one| one.1.to_owned())
        };
        let builder = timeout(&env).and_then(|timeout| configure(&env, "b", timeout));
        let builder = builder.map_err(|error| error.to_string())?;
        Ok(builder.get_config_value(&key).unwrap_or_default())
    }

    #[test]
    fn aws_endpoint_url_s3_and_aws_region_take_precedence_over_their_fallback_variables() {
        let endpoints = [
            ("AWS_ENDPOINT_URL_S3", "http://127.0.0.1:1"),
            ("AWS_ENDPOINT_URL", "http://127.0.0.1:2"),
        ];
        let regions = [("AWS_REGION", "one"), ("AWS_DEFAULT_REGION", "two")];
        for (pair, key) in [(endpoints, Endpoint), (regions, Region)] {
            assert_eq!(configured(&pair, key).unwrap(), pair[0].1);
            assert_eq!(configured(&pair[..1], key).unwrap(), pair[0].1);
            assert_eq!(configured(&pair[1..], key).unwrap(), pair[1].1);
        }
    }

    #[test]
    fn the_bucket_is_in_the_host_name_if_the_store_or_the_operator_asks_for_that() {
        for (endpoint, style, expected) in [
            ("https://s3.test", "auto", Some("https://s3.test")),
            ("http://s3.test:9/", "virtual", Some("http://b.s3.test:9")),
            (
                "https://a.aliyuncs.com",
                "auto",
                Some("https://b.a.aliyuncs.com"),
            ),
            (
                "https://a.myqcloud.com",
                "path",
                Some("https://a.myqcloud.com"),
            ),
            ("http://127.0.0.1:1", "virtual", None),
            ("https://s3.test", "host", None),
        ] {
            let variables = [("AWS_ENDPOINT_URL", endpoint), (ADDRESSING_STYLE, style)];
            assert_eq!(configured(&variables, Endpoint).ok().as_deref(), expected);
        }
    }

    #[test]
    fn s3_request_checksums_are_enabled_unless_turned_off() {
        let key = AmazonS3ConfigKey::Checksum;
        assert_eq!(configured(&[], key).unwrap(), "sha256");
        let off = [("AWS_REQUEST_CHECKSUM_CALCULATION", "WHEN_REQUIRED")];
        assert_eq!(configured(&off, key).unwrap(), "");
    }

    #[test]
    fn error_names_the_invalid_aws_variable() {
        let empty = tempfile::NamedTempFile::new().unwrap();
        for variable in [
            ("AWS_ENDPOINT_URL_S3", "127.0.0.1:1"),
            ("AWS_DEFAULT_REGION", "a b"),
            ("AWS_TIMEOUT", "0s"),
            ("AWS_REQUEST_CHECKSUM_CALCULATION", "never"),
            ("AWS_CA_BUNDLE", empty.path().to_str().unwrap()),
        ] {
            let why = configured(&[variable], Region).unwrap_err();
            assert!(why.contains(variable.0), "{why}");
        }
    }
}
