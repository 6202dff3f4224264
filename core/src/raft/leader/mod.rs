//! What a leader does besides replicating entries: it sends heartbeats, and confirms that it still leads before it
//! answers a read. With leases, it lets the voters answer reads for some time. Before it hands over the leadership,
//! it waits for a successor that has applied the log.

pub mod applied_positions;
pub(super) mod heartbeats;
pub(super) mod lag_limit;
pub mod leadership_probe;
pub mod leases;
pub(super) mod quorum_check;
pub mod read_index;
pub mod request_coalescing;
pub(super) mod role_watch;
pub mod successor;
