//! Addresses to listen on.

use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs};

use super::codec::{Codec, Endpoint, Kind};

/// `IP:PORT`, `NAME:PORT`, or `:PORT` for all IPv4 interfaces.
pub(super) struct Address;

impl Codec for Address {
    type Value = SocketAddr;
    const KIND: Kind = Kind::Address;

    fn parse(text: &str) -> Result<SocketAddr, String> {
        if let Ok(address) = text.parse() {
            return Ok(address);
        }
        let invalid = || {
            format!(
                "{text:?} is not a listen address; use IP:PORT (such as 127.0.0.1:7379 or \
                 [::1]:7379), NAME:PORT or :PORT"
            )
        };
        let (host, port) = text.rsplit_once(':').ok_or_else(invalid)?;
        let port: u16 = port.parse().map_err(|_| invalid())?;
        match host.to_ascii_lowercase().as_str() {
            "" | "*" => Ok((Ipv4Addr::UNSPECIFIED, port).into()),
            "localhost" => Ok((Ipv4Addr::LOCALHOST, port).into()),
            name if Endpoint::is_host_name(name) => resolve(name, port),
            _ => Err(invalid()),
        }
    }

    fn show(value: &SocketAddr) -> String {
        value.to_string()
    }
}

/// Resolves a host name. Picks the lowest address, preferring IPv4, so that the node uses the same
/// address after a restart.
fn resolve(name: &str, port: u16) -> Result<SocketAddr, String> {
    let addresses = (name, port).to_socket_addrs().map_err(|error| {
        format!(
            "cannot resolve {name:?} ({error}); give an IP address, or :{port} to listen on all \
             interfaces"
        )
    })?;
    addresses
        .min()
        .ok_or_else(|| format!("{name:?} has no address"))
}
