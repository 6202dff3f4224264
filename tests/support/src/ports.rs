//! Loopback ports for servers that cannot choose their own: nodes that must know each other's addresses before they start,
//! and servers that restart. All other servers listen on [`ANY_PORT_ADDRESS`].
//!
//! A test cannot bind port 0, close the socket and use the port later, because the system can give the port to another
//! socket in between. So reserved ports are below the range that the system assigns. To keep other tests away, the process
//! holds the UDP port with the same number until it ends. The tests in Python and Node follow the same rule.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::Mutex;

/// A loopback address whose port the system chooses.
pub const ANY_PORT_ADDRESS: &str = "127.0.0.1:0";

/// Linux assigns ports from 32,768, and macOS and Windows from 49,152.
const RESERVED_PORT_RANGE: Range<u16> = 21_000..32_000;

/// The reservations of this process.
static RESERVED: Mutex<Vec<UdpSocket>> = Mutex::new(Vec::new());

/// Reserves a port until the process ends. It refuses connections until the test listens on it.
pub fn reserve() -> u16 {
    reserve_with_offsets(&[0])
}

/// Reserves a port, and returns it as `127.0.0.1:PORT`.
pub fn reserve_address() -> String {
    format!("127.0.0.1:{}", reserve())
}

/// Reserves the ports at these distances from a base, and returns the base. For programs that derive several ports from one.
pub fn reserve_with_offsets(offsets: &[u16]) -> u16 {
    // Processes begin at different ports. So a port is rarely used again while clients of an earlier test still call it.
    let start_offset = std::process::id().wrapping_mul(20)
        % u32::from(RESERVED_PORT_RANGE.end - RESERVED_PORT_RANGE.start);
    let first = RESERVED_PORT_RANGE.start + start_offset as u16;
    for base in (first..RESERVED_PORT_RANGE.end).chain(RESERVED_PORT_RANGE.start..first) {
        let sockets: Option<Vec<UdpSocket>> =
            offsets.iter().map(|offset| try_reserve(base + offset)).collect();
        if let Some(sockets) = sockets {
            RESERVED.lock().unwrap().extend(sockets);
            return base;
        }
    }
    panic!("no port of {RESERVED_PORT_RANGE:?} is free");
}

fn try_reserve(port: u16) -> Option<UdpSocket> {
    let reservation = UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok()?;
    // A program that is not a test may listen there.
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok()?;
    Some(reservation)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_reserved_port_is_free_for_its_test_and_for_no_other() {
        let port = reserve();
        drop(TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap());
        assert!(try_reserve(port).is_none());
    }

    #[test]
    fn no_port_is_reserved_twice() {
        let base = reserve_with_offsets(&[0, 1, 10]);
        let mut ports = BTreeSet::from([base, base + 1, base + 10]);
        for _ in 0..20 {
            assert!(ports.insert(reserve()), "{ports:?}");
        }
    }
}
