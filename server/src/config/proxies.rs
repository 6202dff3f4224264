//! Finds the address of a client behind the proxies of `server.proxies`.
//!
//! Each proxy appends the address of its peer to `X-Forwarded-For`. So the list is read from its end, and only as long
//! as a trusted proxy has written the entry. The client can have invented all entries before its own.

use std::net::{IpAddr, SocketAddr};

use axum::http::{HeaderMap, HeaderName};
use blockdb::unstable::collections::IpNetwork;
use blockdb::{Error, Result};

/// The header in which proxies list addresses.
pub const X_FORWARDED_FOR_HEADER: HeaderName = HeaderName::from_static("x-forwarded-for");

/// Refuses a setting with an entry that is invalid, or that would let every client choose its address.
pub fn check(proxies: &[String]) -> Result<()> {
    match proxies
        .iter()
        .find(|proxy| IpNetwork::parse(proxy).is_none_or(IpNetwork::matches_all_addresses))
    {
        None => Ok(()),
        Some(proxy) => Err(Error::invalid(format!(
            "server.proxies: {proxy:?} does not identify a proxy; write its address or network, as \"10.0.0.5\" or \"10.0.0.0/24\""
        ))),
    }
}

/// The address of the client, if `peer` is one of `proxies` and has named it.
pub fn client_address(proxies: &[String], peer: IpAddr, headers: &HeaderMap) -> Option<IpAddr> {
    let is_proxy = |address| {
        proxies.iter().filter_map(|it| IpNetwork::parse(it)).any(|it| it.contains(address))
    };
    let header_values = headers.get_all(X_FORWARDED_FOR_HEADER).iter().rev();
    let mut entries = header_values.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
    let mut client = None;
    while is_proxy(client.unwrap_or(peer))
        && let Some(address) = entries.next().and_then(parse_address)
    {
        client = Some(address);
    }
    client
}

/// Parses an entry of the header. Some proxies add the port.
fn parse_address(entry: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(entry).ok()?.trim();
    text.parse().ok().or_else(|| text.parse::<SocketAddr>().ok().map(|address| address.ip()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_entries_of_trusted_proxies_count() {
        let proxies = ["10.0.0.0/24".to_owned()];
        for (peer, lines, expected) in [
            ("10.0.0.5", &["192.0.2.7"][..], Some("192.0.2.7")),
            ("::ffff:10.0.0.5", &["[2001:db8::7]:4711"], Some("2001:db8::7")),
            ("10.0.0.5", &["192.0.2.66, 192.0.2.7, 10.0.0.6"], Some("192.0.2.7")),
            ("10.0.0.5", &["192.0.2.66", "unknown, 192.0.2.7"], Some("192.0.2.7")),
            ("10.0.0.5", &["192.0.2.66, unknown"], None),
            ("10.0.0.5", &[], None),
            ("10.0.1.5", &["192.0.2.66"], None),
        ] {
            let headers =
                lines.iter().map(|line| (X_FORWARDED_FOR_HEADER, line.parse().unwrap())).collect();
            let actual = client_address(&proxies, peer.parse().unwrap(), &headers);
            assert_eq!(actual, expected.map(|it| it.parse().unwrap()), "{peer} {lines:?}");
        }
    }

    #[test]
    fn names_and_the_whole_internet_are_refused() {
        for invalid_proxy in ["proxy.example.com", "0.0.0.0/0", "10.0.0.5:443"] {
            assert!(check(&[invalid_proxy.to_owned()]).is_err(), "{invalid_proxy}");
        }
    }
}
