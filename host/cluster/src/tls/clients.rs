//! The certificate that a node presents to RESP and HTTP clients. Clients present no certificate.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{Connection, ServerConfig, ServerConnection};

use super::files::{CERTIFICATE_NEXT, Files};
use super::reload::Current;
use super::{Expiry, Reload, TlsError, expiry};
use crate::net::TcpStream;
use crate::stream::{self, PeerStream};

/// The first byte of a TLS connection. No RESP or HTTP request begins with it.
pub const HANDSHAKE_BYTE: u8 = 0x16;

/// The server side of TLS for clients.
pub struct ClientTls {
    directory: PathBuf,
    current: Current<Loaded>,
}

struct Loaded {
    config: Arc<ServerConfig>,
    chain: Vec<CertificateDer<'static>>,
    expiries: Vec<Expiry>,
}

impl ClientTls {
    /// Reads the certificate and its key from a directory.
    ///
    /// # Errors
    /// Names the file, what is wrong with it and what to do.
    pub fn load(directory: &Path) -> Result<ClientTls, TlsError> {
        Ok(ClientTls {
            directory: directory.to_owned(),
            current: Current::load(Files::for_clients(directory), Loaded::read)?,
        })
    }

    /// The TLS configuration for the next client connection.
    pub fn config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.current.get().config)
    }

    /// Whether the certificate is valid for a host name.
    pub fn is_for(&self, host: &str) -> bool {
        let loaded = self.current.get();
        match (
            loaded.chain.first().map(ParsedCertificate::try_from),
            ServerName::try_from(host),
        ) {
            (Some(Ok(own)), Ok(host)) => rustls::client::verify_server_name(&own, &host).is_ok(),
            _ => false,
        }
    }

    /// Completes the handshake, and returns a stream that can move between threads.
    ///
    /// # Errors
    /// The handshake failed.
    pub async fn accept(&self, mut socket: TcpStream) -> io::Result<PeerStream> {
        let tls = ServerConnection::new(self.config()).map_err(io::Error::other)?;
        let session = stream::tls_handshake(&mut socket, Connection::Server(tls)).await?;
        Ok(PeerStream::new(socket, Some(session)))
    }
}

impl Reload for ClientTls {
    fn reload(&self, force: bool) -> Result<bool, TlsError> {
        let files = Files::for_clients(&self.directory);
        self.current.reload(files, force, Loaded::read)
    }

    fn expiries(&self) -> Vec<Expiry> {
        self.current.get().expiries.clone()
    }
}

impl Loaded {
    fn read(files: Files) -> Result<Loaded, TlsError> {
        let chain = files.chain()?;
        let now = i64::try_from(UnixTime::now().as_secs()).unwrap_or(i64::MAX);
        if let Some(Err(why)) = chain.first().map(|own| expiry::check(own, now)) {
            return Err(files.unusable(files.certificate, why, CERTIFICATE_NEXT));
        }
        let key = files.private_key()?;
        let provider = super::provider();
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .and_then(|builder| {
                builder
                    .with_no_client_auth()
                    .with_single_cert(chain.clone(), key)
            })
            .map_err(|error| files.refused_key(&error))?;
        // A missing CA file is not an error for client connections. The CA is read only to report
        // its expiry.
        let authorities = files.authorities().unwrap_or_default();
        Ok(Loaded {
            config: Arc::new(config),
            expiries: expiry::of(&files, ["client", "client_ca"], &chain, &authorities),
            chain,
        })
    }
}
