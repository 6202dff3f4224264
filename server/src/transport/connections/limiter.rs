//! Limits the number of connections, in total and for each client address.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use blockdb::unstable::system::Mutex;
use blockdb::{Code, Error};

use crate::config::Limits;

/// Counts the open connections.
#[derive(Debug, Default)]
pub struct ConnectionLimiter {
    /// One lock for both limits, so that a connection counts for both or for neither.
    counts: Mutex<ConnectionCounts>,
}

/// The counts of the connections, guarded by `ConnectionLimiter::counts`.
#[derive(Debug, Default)]
struct ConnectionCounts {
    /// The number of open connections, which is the sum of `by_address`.
    total: u32,
    /// The connections of each address. An address is removed with its last connection.
    by_address: HashMap<IpAddr, u32>,
}

/// The permit of a connection. The connection counts until this is dropped.
#[derive(Debug)]
pub struct ConnectionPermit {
    limiter: Arc<ConnectionLimiter>,
    address: IpAddr,
}

/// The limit that refused a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionLimit {
    /// There are too many connections.
    Total,
    /// There are too many from this address.
    PerAddress,
}

impl ConnectionLimit {
    /// The name in metrics and in the log.
    pub fn as_str(self) -> &'static str {
        match self {
            ConnectionLimit::Total => "too_many",
            ConnectionLimit::PerAddress => "too_many_of_address",
        }
    }

    /// The error for the requests of a refused connection from `address`.
    pub fn refusal_error(self, address: IpAddr, limits: &Limits) -> Error {
        let (from_clause, setting, max) = match self {
            ConnectionLimit::Total => (String::new(), "connections_max", limits.connections_max),
            ConnectionLimit::PerAddress => (
                format!(" from {address}"),
                "connections_per_address_max",
                limits.connections_per_address_max,
            ),
        };
        let detail = format!(
            "the server has reached its limit of {max} connections{from_clause}; raise `limits.{setting}`"
        );
        Error::new(Code::Unavailable, detail)
    }
}

impl ConnectionLimiter {
    /// Counts a connection from `address`, unless a limit is reached.
    pub fn try_acquire(
        self: &Arc<Self>,
        address: IpAddr,
        limits: &Limits,
    ) -> Result<ConnectionPermit, ConnectionLimit> {
        let mut counts = self.counts.lock();
        if counts.total >= limits.connections_max {
            return Err(ConnectionLimit::Total);
        }
        let address_count = counts.by_address.get(&address).copied().unwrap_or(0);
        if address_count >= limits.connections_per_address_max {
            return Err(ConnectionLimit::PerAddress);
        }
        counts.by_address.insert(address, address_count + 1);
        counts.total += 1;
        Ok(ConnectionPermit { limiter: self.clone(), address })
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut counts = self.limiter.counts.lock();
        counts.total -= 1;
        if let Some(count) = counts.by_address.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                counts.by_address.remove(&self.address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_limited_by_address_and_in_total_and_slots_are_freed() {
        let limits =
            Limits { connections_max: 3, connections_per_address_max: 2, ..Limits::default() };
        let limiter = Arc::new(ConnectionLimiter::default());
        let [address_1, address_2, address_3] =
            [1, 2, 3].map(|last| IpAddr::from([127, 0, 0, last]));
        let first = limiter.try_acquire(address_1, &limits).unwrap();
        let _second = limiter.try_acquire(address_1, &limits).unwrap();
        assert_eq!(
            limiter.try_acquire(address_1, &limits).unwrap_err(),
            ConnectionLimit::PerAddress
        );
        let third = limiter.try_acquire(address_2, &limits).unwrap();
        assert_eq!(limiter.try_acquire(address_3, &limits).unwrap_err(), ConnectionLimit::Total);
        drop((first, third));
        let _fourth = limiter.try_acquire(address_1, &limits).unwrap();
        assert_eq!(limiter.counts.lock().by_address.len(), 1);
    }
}
