//! Resolves the setting `server.listen`, and refuses an address that would expose an unprotected server.

use std::net::{SocketAddr, ToSocketAddrs};

use blockdb::{Error, Result};

use super::{Config, wildcard_address};

impl Config {
    /// The address to listen on. An address that other machines can reach needs TLS and authentication.
    pub fn listen_address(&self) -> Result<SocketAddr> {
        let listen = &self.server.listen;
        let address_error =
            |reason: &str| Error::invalid(format!("the address {listen:?} {reason}"));
        let address =
            listen.to_socket_addrs().ok().and_then(|mut addresses| addresses.next()).ok_or_else(
                || address_error("is invalid; use host and port, such as 127.0.0.1:7420"),
            )?;
        match address.ip().is_loopback() || self.can_listen_publicly() {
            true => Ok(address),
            false if !self.tls.certificate.is_empty() => Err(address_error(
                "can be reached by other machines, so it needs TLS and authentication; set auth.required = true, or use --auth. \
                 --insecure serves all clients without tokens",
            )),
            false => Err(address_error(
                "can be reached by other machines, so it needs TLS and authentication. `blockdb certs ./certs \
                 --host NAME` creates certificates, and `blockdb serve --certs ./certs --auth` uses them. \
                 --insecure serves all clients without either",
            )),
        }
    }

    /// Whether the server may listen on addresses that other machines can reach.
    fn can_listen_publicly(&self) -> bool {
        self.insecure || (!self.tls.certificate.is_empty() && self.auth.required)
    }

    /// The address on which a node of a cluster listens for clients. A host name is the public name of its machine, which
    /// can be a loopback address there, or belong to a router. So the node listens on all addresses, if it may.
    pub fn node_listen_address(&self) -> Result<SocketAddr> {
        let address = self.listen_address()?;
        let listen = &self.server.listen;
        let is_host_name =
            listen.parse::<SocketAddr>().is_err() && !listen.starts_with("localhost:");
        if is_host_name && self.can_listen_publicly() {
            wildcard_address::unspecified_socket_addr_for_host(listen)
        } else {
            Ok(address)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_with_a_host_name_listens_on_all_addresses_only_with_certificates_and_tokens() {
        let mut config = Config::default();
        // Another way to write a name that every machine knows.
        config.server.listen = "LOCALHOST:7420".to_owned();
        assert!(config.node_listen_address().unwrap().ip().is_loopback());
        config.tls.certificate = "server.crt".to_owned();
        assert!(config.node_listen_address().unwrap().ip().is_loopback());
        config.auth.required = true;
        assert_eq!(config.node_listen_address().unwrap().to_string(), "0.0.0.0:7420");
        config.server.listen = "127.0.0.1:7420".to_owned();
        assert!(config.node_listen_address().unwrap().ip().is_loopback());
    }
}
