//! What a leader does besides replicating entries: it sends heartbeats, and confirms that it still leads before it
//! answers a read. With leases, it lets the voters answer reads for some time.

pub(super) mod heartbeats;
pub mod leadership_probe;
pub mod leases;
pub(super) mod quorum_check;
pub mod read_index;
pub mod request_coalescing;
pub(super) mod role_watch;
