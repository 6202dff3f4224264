//! Chooses the wildcard address for a node that other machines reach by a host name.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};

use blockdb::{Error, Result};

/// The wildcard address that accepts connections to `address`, a host name and a port.
pub fn unspecified_ip_for_host(address: &str) -> Result<IpAddr> {
    let resolved = address
        .to_socket_addrs()
        .map_err(|error| Error::invalid(format!("the address {address:?} is invalid: {error}")))?;
    Ok(unspecified_ip_for_addresses(resolved))
}

/// [`unspecified_ip_for_host`] with the port of `address`.
pub fn unspecified_socket_addr_for_host(address: &str) -> Result<SocketAddr> {
    let port = address.rsplit(':').next().and_then(|port| port.parse().ok());
    let port =
        port.ok_or_else(|| Error::invalid(format!("the address {address:?} has no port")))?;
    Ok(SocketAddr::new(unspecified_ip_for_host(address)?, port))
}

/// A name with both kinds of address gets IPv4, because clients try each address, and some machines have IPv6 turned
/// off.
fn unspecified_ip_for_addresses(mut resolved: impl Iterator<Item = SocketAddr>) -> IpAddr {
    match resolved.any(|address| address.is_ipv4()) {
        true => Ipv4Addr::UNSPECIFIED.into(),
        false => Ipv6Addr::UNSPECIFIED.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_only_ipv6_addresses_is_served_on_ipv6() {
        let wildcard_for = |list: &str| {
            unspecified_ip_for_addresses(list.split(' ').map(|text| text.parse().unwrap()))
        };
        assert_eq!(wildcard_for("[fd00::5]:1 [fd00::6]:1").to_string(), "::");
        assert_eq!(wildcard_for("[fd00::5]:1 10.0.0.5:1").to_string(), "0.0.0.0");
        assert_eq!(wildcard_for("10.0.0.5:1").to_string(), "0.0.0.0");
        assert_eq!(
            unspecified_socket_addr_for_host("[fd00::5]:7000").unwrap().to_string(),
            "[::]:7000"
        );
    }
}
