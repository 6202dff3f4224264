//! Limits the number of connections, in total and for each client address.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use blockdb::hosting::system::Mutex;
use blockdb::{Code, Error};

use crate::config::Limits;

/// Counts the open connections.
#[derive(Debug, Default)]
pub struct Places {
    /// One lock for both limits, so that a connection counts for both or for neither.
    taken: Mutex<Taken>,
}

/// The counts of the connections, guarded by `Places::taken`.
#[derive(Debug, Default)]
struct Taken {
    /// The number of open connections, which is the sum of `by_address`.
    all: u32,
    /// The connections of each address. An address is removed with its last connection.
    by_address: HashMap<IpAddr, u32>,
}

/// The permit of a connection. The connection counts until this is dropped.
#[derive(Debug)]
pub struct Place {
    places: Arc<Places>,
    address: IpAddr,
}

/// The limit that refused a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Full {
    /// There are too many connections.
    All,
    /// There are too many from this address.
    Address,
}

impl Full {
    /// The name in metrics and in the log.
    pub fn as_str(self) -> &'static str {
        match self {
            Full::All => "too_many",
            Full::Address => "too_many_of_address",
        }
    }

    /// The error for the requests of a refused connection from `address`.
    pub fn error(self, address: IpAddr, limits: &Limits) -> Error {
        let (from, setting, max) = match self {
            Full::All => (String::new(), "connections_max", limits.connections_max),
            Full::Address => (
                format!(" from {address}"),
                "connections_per_address_max",
                limits.connections_per_address_max,
            ),
        };
        let detail = format!(
            "the server has reached its limit of {max} connections{from}; raise `limits.{setting}`"
        );
        Error::new(Code::Unavailable, detail)
    }
}

impl Places {
    /// Counts a connection from `address`, unless a limit is reached.
    pub fn take(self: &Arc<Self>, address: IpAddr, limits: &Limits) -> Result<Place, Full> {
        let mut taken = self.taken.lock();
        if taken.all >= limits.connections_max {
            return Err(Full::All);
        }
        let of_address = taken.by_address.get(&address).copied().unwrap_or(0);
        if of_address >= limits.connections_per_address_max {
            return Err(Full::Address);
        }
        taken.by_address.insert(address, of_address + 1);
        taken.all += 1;
        Ok(Place { places: self.clone(), address })
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut taken = self.places.taken.lock();
        taken.all -= 1;
        if let Some(count) = taken.by_address.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                taken.by_address.remove(&self.address);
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
        let places = Arc::new(Places::default());
        let [one, two, three] = [1, 2, 3].map(|last| IpAddr::from([127, 0, 0, last]));
        let first = places.take(one, &limits).unwrap();
        let _second = places.take(one, &limits).unwrap();
        assert_eq!(places.take(one, &limits).unwrap_err(), Full::Address);
        let third = places.take(two, &limits).unwrap();
        assert_eq!(places.take(three, &limits).unwrap_err(), Full::All);
        drop((first, third));
        let _fourth = places.take(one, &limits).unwrap();
        assert_eq!(places.taken.lock().by_address.len(), 1);
    }
}
