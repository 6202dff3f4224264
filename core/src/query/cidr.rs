//! Ranges of IP addresses in CIDR notation (RFC 4632), for `$cidr` and `$words`.

use std::net::{IpAddr, SocketAddr};

/// The addresses that begin with the same bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IpNetwork {
    address: IpAddr,
    prefix_bits: u32,
}

impl IpNetwork {
    /// Parses `10.0.0.0/8`, `fe80::/10` or a single address.
    pub fn parse(text: &str) -> Option<IpNetwork> {
        let (address, prefix_bits) =
            text.split_once('/').map_or((text, None), |(a, b)| (a, Some(b)));
        let address: IpAddr = address.parse().ok()?;
        let address_bits = if address.is_ipv4() { 32 } else { 128 };
        let prefix_bits =
            prefix_bits.map_or(Some(address_bits), |prefix_bits| prefix_bits.parse().ok())?;
        (prefix_bits <= address_bits).then_some(IpNetwork { address, prefix_bits })
    }

    /// Whether it has all addresses of its IP version.
    pub fn matches_all_addresses(self) -> bool {
        self.prefix_bits == 0
    }

    /// Whether the network has `address`. `::ffff:10.0.0.1` also counts as `10.0.0.1`.
    pub fn contains(self, address: IpAddr) -> bool {
        let common_prefix_bits = match (self.address, address.to_canonical(), address) {
            (IpAddr::V4(network), IpAddr::V4(other), _) => {
                (network.to_bits() ^ other.to_bits()).leading_zeros()
            }
            (IpAddr::V6(network), _, IpAddr::V6(other)) => {
                (network.to_bits() ^ other.to_bits()).leading_zeros()
            }
            _ => return false,
        };
        common_prefix_bits >= self.prefix_bits
    }

    /// The position of the first address of the network in a longer text.
    pub fn position_in(self, text: &str) -> Option<usize> {
        let is_address_char = |it: char| it.is_ascii_alphanumeric() || matches!(it, '.' | ':');
        let is_member =
            |part: &str| part.trim_matches('.').parse().is_ok_and(|address| self.contains(address));
        // Colons also separate an address from a label and a port.
        let matching_part = text.split(|it| !is_address_char(it)).find(|part| {
            is_member(part)
                || part.split(':').any(is_member)
                || part.split_once(':').is_some_and(|(_, rest)| is_member(rest))
        })?;
        Some(matching_part.as_ptr().addr() - text.as_ptr().addr())
    }
}

/// The addresses in a text with one or several of them, such as `10.1.2.3, [::1]:443`. Each can have a port or a zone.
pub(super) fn addresses_in(text: &str) -> impl Iterator<Item = IpAddr> {
    text.split(|it: char| it.is_whitespace() || ",;|\"'[]{}".contains(it)).filter_map(|part| {
        let without_port = part.split_once('%').map_or(part, |(address, _)| address).parse().ok();
        without_port.or_else(|| part.parse::<SocketAddr>().ok().map(|it| it.ip()))
    })
}
