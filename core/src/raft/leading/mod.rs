//! What a leader does besides replicating entries: it sends heartbeats, and confirms that it still leads before it
//! answers a read. With leases, it lets the voters answer reads for some time.

pub mod confirming;
pub(super) mod heartbeats;
pub mod leases;
pub(super) mod roles;
pub mod rounds;
pub mod shared_round;
pub(super) mod voters;
