//! `host tls dev`: creates a throwaway CA and certificates for testing TLS between nodes and with
//! clients.

use std::fs;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context, bail};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType,
};
use rustls::pki_types::{DnsName, ServerName};
use serde_json::json;
use vnode_cluster::tls::{
    ANY_NODE, CA_FILE, CERTIFICATE_FILE, CLIENT_CERTIFICATE_FILE, CLIENT_KEY_FILE, KEY_FILE, Tls,
    URI_SCHEME,
};
use vnode_ring::NodeName;

use super::args::TlsDev;
use super::output::Session;
use super::report::{Exit, Failure};

/// File name of the CA's private key. Nodes do not need this file.
const CA_KEY_FILE: &str = "ca-key.pem";

/// The subject name of the test CA. It is fixed, so that a later run can issue more certificates
/// using only the CA's key.
const CA_NAME: &str = "vnode host: CA to try TLS";

/// How long a new CA is valid. No certificate may be valid for longer.
const CA_VALID: Duration = Duration::from_secs(3650 * 24 * 60 * 60);

/// Host names that every client-facing certificate includes.
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Certificates are backdated by this much to allow for clock skew.
const SKEW: Duration = Duration::from_secs(60 * 60);

/// Creates a CA if none exists, then issues one certificate per `--node`. Without `--node`, it
/// issues one certificate that all nodes share.
pub(super) fn dev(session: &mut Session<'_>, args: &TlsDev) -> anyhow::Result<Exit> {
    let names = args.nodes.iter().map(|name| directory_name(name));
    let names = names.collect::<Result<Vec<NodeName>, _>>()?;
    let hosts = hosts(&args.hosts)?;
    if !(Duration::from_secs(1)..=CA_VALID).contains(&args.valid_for) {
        bail!(Failure::usage("--valid-for must be from 1s to 3650d"));
    }
    fs::create_dir_all(&args.dir)
        .with_context(|| format!("cannot create the directory {}", args.dir.display()))?;
    let (ca, made) = Ca::open(&args.dir)?;
    let mut directories = Vec::new();
    if names.is_empty() {
        directories.push((ANY_NODE, args.dir.clone()));
    }
    for name in &names {
        let directory = args.dir.join(name.as_str());
        fs::create_dir_all(&directory)
            .with_context(|| format!("cannot create the directory {}", directory.display()))?;
        fs::write(directory.join(CA_FILE), &ca.pem)
            .with_context(|| format!("cannot write {}", directory.join(CA_FILE).display()))?;
        directories.push((name.as_str(), directory));
    }
    for (node, directory) in &directories {
        ca.certify(directory, node, args.valid_for)?;
        ca.certify_hosts(directory, &hosts, args.valid_for)?;
    }
    report(session, args, &hosts, made, &directories)
}

fn report(
    session: &mut Session<'_>,
    args: &TlsDev,
    hosts: &[String],
    made: bool,
    directories: &[(&str, PathBuf)],
) -> anyhow::Result<Exit> {
    let dir = &args.dir;
    if session.wants_json() {
        let nodes = directories
            .iter()
            .map(|(node, directory)| json!({ "node": node, "tls_dir": directory, "hosts": hosts }));
        session.print_json(&json!({
            "ca": dir.join(CA_FILE), "ca_made": made, "certificates": nodes.collect::<Vec<_>>(),
        }))?;
        return Ok(Exit::Ok);
    }
    let ca = dir.join(CA_FILE);
    let mut text = match made {
        true => format!(
            "made {}, a CA for testing; its key is in {CA_KEY_FILE}\n",
            ca.display()
        ),
        false => format!("reused the existing CA certificate {}\n", ca.display()),
    };
    for (node, directory) in directories {
        let whose = match *node {
            ANY_NODE => "any node".to_owned(),
            node => format!("node {node}"),
        };
        let certificate = directory.join(CERTIFICATE_FILE);
        text += &format!(
            "made the certificate {} for {whose}; its key is in {KEY_FILE}\n",
            certificate.display()
        );
        text += &format!(
            "made {}, the server certificate for client connections to {}; its private key is in \
             {CLIENT_KEY_FILE}\n",
            directory.join(CLIENT_CERTIFICATE_FILE).display(),
            hosts.join(", ")
        );
    }
    let expiry = humantime::format_rfc3339_seconds(SystemTime::now() + args.valid_for);
    text += &format!("the certificates expire at {expiry}\n");
    if let Some((node, directory)) = directories.first() {
        let name = match *node {
            ANY_NODE => String::new(),
            node => format!(" --name {node}"),
        };
        text += &format!(
            "next: host --vnode kv{name} --tls-dir {0} --client-tls-dir {0}\n",
            directory.display()
        );
    }
    session.print(&text)?;
    Ok(Exit::Ok)
}

/// Returns the host names of the client-facing certificate: loopback and those given with `--host`.
fn hosts(given: &[String]) -> Result<Vec<String>, Failure> {
    let mut hosts = Vec::from(LOOPBACK.map(String::from));
    for host in given {
        let is_valid = match host.strip_prefix("*.") {
            Some(suffix) => DnsName::try_from(suffix).is_ok(),
            None => ServerName::try_from(host.as_str()).is_ok(),
        };
        if !is_valid {
            return Err(
                Failure::usage(format!("{host:?} is not a DNS name or an IP address"))
                    .next("give --host a name without a port, such as db.example or *.db.example"),
            );
        }
        if !hosts.contains(host) {
            hosts.push(host.clone());
        }
    }
    Ok(hosts)
}

/// Validates a node name that will also be used as a directory name.
fn directory_name(name: &str) -> Result<NodeName, Failure> {
    if matches!(name, "." | "..") {
        return Err(
            Failure::usage(format!("{name:?} is not a valid directory name"))
                .next("specify the node's name exactly as it is passed to --name"),
        );
    }
    NodeName::new(name).map_err(|error| Failure::usage(error.to_string()))
}

struct Ca {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

impl Ca {
    /// Opens the CA in `dir`, or creates a new CA. The returned `bool` is true if the CA was
    /// created.
    fn open(dir: &Path) -> anyhow::Result<(Ca, bool)> {
        let (path, key_path) = (dir.join(CA_FILE), dir.join(CA_KEY_FILE));
        let found = found(&path)?.zip(found(&key_path)?);
        if found.is_none() && (path.exists() || key_path.exists()) {
            let what = format!(
                "{} contains only one of {CA_FILE} and {CA_KEY_FILE}; a CA needs both files",
                dir.display()
            );
            let next = "use another directory, or move the existing CA file out of this one; nothing was \
                 written";
            bail!(Failure::new(what).next(next));
        }
        let made = found.is_none();
        let (pem, key) = match found {
            Some((pem, key)) => {
                let key = KeyPair::from_pem(&key).with_context(|| {
                    format!("{} is not a valid signing key", key_path.display())
                })?;
                (pem, key)
            }
            None => {
                let key = KeyPair::generate()?;
                let pem = ca_params()?.self_signed(&key)?.pem();
                write_key(&key_path, &key)?;
                fs::write(&path, &pem)
                    .with_context(|| format!("cannot write {}", path.display()))?;
                (pem, key)
            }
        };
        let issuer = Issuer::new(ca_params()?, key);
        Ok((Ca { issuer, pem }, made))
    }

    /// Writes a new key and peer certificate for `node`, and checks that they can be loaded. `node`
    /// may be the wildcard that matches all nodes.
    fn certify(&self, directory: &Path, node: &str, valid: Duration) -> anyhow::Result<()> {
        let mut params = params(&format!("vnode {node}"), valid)?;
        params.subject_alt_names = vec![SanType::URI(format!("{URI_SCHEME}{node}").try_into()?)];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        self.issue(params, directory, (CERTIFICATE_FILE, KEY_FILE))?;
        Tls::load(directory, &NodeName::new(node)?).context(
            "the new certificate does not verify against the existing CA; use another directory",
        )?;
        Ok(())
    }

    /// Writes the certificate that the node presents to clients. It is separate from the peer
    /// certificate, because other nodes would interpret its DNS names as node names.
    fn certify_hosts(
        &self,
        directory: &Path,
        hosts: &[String],
        valid: Duration,
    ) -> anyhow::Result<()> {
        let mut params = params("vnode host", valid)?;
        params.subject_alt_names = CertificateParams::new(hosts)?.subject_alt_names;
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        self.issue(
            params,
            directory,
            (CLIENT_CERTIFICATE_FILE, CLIENT_KEY_FILE),
        )
    }

    fn issue(
        &self,
        mut params: CertificateParams,
        directory: &Path,
        (certificate_file, key_file): (&str, &str),
    ) -> anyhow::Result<()> {
        let key = KeyPair::generate()?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        let pem = params.signed_by(&key, &self.issuer)?.pem();
        write_key(&directory.join(key_file), &key)?;
        let path = directory.join(certificate_file);
        fs::write(&path, pem).with_context(|| format!("cannot write {}", path.display()))
    }
}

fn ca_params() -> anyhow::Result<CertificateParams> {
    let mut params = params(CA_NAME, CA_VALID)?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

fn params(name: &str, valid: Duration) -> anyhow::Result<CertificateParams> {
    let mut params = CertificateParams::new(Vec::new())?;
    params.distinguished_name.push(DnType::CommonName, name);
    let now = SystemTime::now();
    params.not_before = (now - SKEW).into();
    params.not_after = (now + valid).into();
    Ok(params)
}

/// Reads a text file, or returns `None` if it does not exist.
fn found(path: &Path) -> anyhow::Result<Option<String>> {
    match vnode_config::text_file::read(path) {
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

/// Writes a private key to a new file that only its owner can ever read.
fn write_key(path: &Path, key: &KeyPair) -> anyhow::Result<()> {
    let write = || -> std::io::Result<()> {
        match fs::remove_file(path) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let mut file = fs::OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path)?;
        file.write_all(key.serialize_pem().as_bytes())
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::super::report::render;
    use super::super::testing::execute;
    use super::*;

    fn make(dir: &Path, more: &str) -> String {
        let (exit, text) = execute(&format!("host tls dev {} {more}", dir.display()));
        assert_eq!(exit.unwrap(), Exit::Ok);
        text
    }

    fn refusal(dir: &Path, more: &str) -> String {
        let (exit, _) = execute(&format!("host tls dev {} {more}", dir.display()));
        render(&exit.unwrap_err())
    }

    fn node(name: &str) -> NodeName {
        NodeName::new(name).unwrap()
    }

    #[test]
    fn tls_dev_without_node_names_creates_a_certificate_valid_for_any_node() {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path().join("new");
        let text = make(&dir, "");
        let shown = dir.display();
        assert!(
            text.starts_with(&format!("made {shown}/ca.pem, a CA")),
            "{text}"
        );
        let next = format!("\nnext: host --vnode kv --tls-dir {shown} --client-tls-dir {shown}\n");
        assert!(text.ends_with(&next), "{text}");
        for name in ["a", "node@127.0.0.1:7381"] {
            assert!(Tls::load(&dir, &node(name)).is_ok());
        }
        for key in [KEY_FILE, CLIENT_KEY_FILE, CA_KEY_FILE] {
            let mode = fs::metadata(dir.join(key)).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{key}");
        }
    }

    #[test]
    fn creating_certificates_for_more_nodes_reuses_the_existing_ca() {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path();
        make(dir, "--node a");
        let ca = fs::read(dir.join(CA_FILE)).unwrap();
        let text = make(dir, "--node b --node node@127.0.0.1:7381");
        assert!(
            text.starts_with(&format!(
                "reused the existing CA certificate {}/ca.pem",
                dir.display()
            )),
            "{text}"
        );
        for name in ["a", "b", "node@127.0.0.1:7381"] {
            let own = dir.join(name);
            assert_eq!(fs::read(own.join(CA_FILE)).unwrap(), ca);
            assert!(Tls::load(&own, &node(name)).is_ok());
            let error = Tls::load(&own, &node("c")).unwrap_err().to_string();
            let words = format!("the certificate is for {name}, but this node is c");
            assert!(error.contains(&words), "{error}");
        }
    }

    #[test]
    fn mismatched_or_incomplete_ca_files_are_rejected_and_not_overwritten() {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path();
        fs::write(dir.join(CA_FILE), "existing").unwrap();
        let error = refusal(dir, "");
        assert!(
            error.contains("contains only one of ca.pem and ca-key.pem"),
            "{error}"
        );
        assert_eq!(fs::read(dir.join(CA_FILE)).unwrap(), b"existing");
        fs::write(dir.join(CA_KEY_FILE), "no key").unwrap();
        assert!(refusal(dir, "").contains("ca-key.pem is not a valid signing key"));
        // Set up a valid CA key that does not match the CA certificate next to it.
        let other = dir.join("other");
        make(&other, "");
        fs::copy(other.join(CA_KEY_FILE), dir.join(CA_KEY_FILE)).unwrap();
        make(&dir.join("third"), "");
        fs::copy(dir.join("third").join(CA_FILE), dir.join(CA_FILE)).unwrap();
        let error = refusal(dir, "");
        assert!(
            error.contains("does not verify against the existing CA"),
            "{error}"
        );
    }

    #[test]
    fn client_facing_certificate_lists_the_requested_host_names() {
        let folder = tempfile::tempdir().unwrap();
        make(
            folder.path(),
            "--host db.example --host *.db.example --host 192.0.2.1",
        );
        let tls = vnode_cluster::tls::ClientTls::load(folder.path()).unwrap();
        for host in [
            "localhost",
            "::1",
            "db.example",
            "a.db.example",
            "192.0.2.1",
        ] {
            assert!(tls.is_for(host), "{host}");
        }
        assert!(!tls.is_for("other.example"));
        assert!(refusal(folder.path(), "--host a:1").contains("is not a DNS name"));
        assert!(refusal(folder.path(), "--valid-for 9000y").contains("--valid-for must be"));
    }

    #[test]
    fn tls_dev_rejects_node_names_that_would_escape_the_output_directory() {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path().join("new");
        for name in ["..", ".", "a/b", "../x"] {
            refusal(&dir, &format!("--node {name}"));
            assert!(!dir.exists(), "{name}");
        }
    }
}
