//! The gRPC protocol as other clients use it.

mod fuzz;
mod leases;
mod long_lists;
mod message_sizes;
mod shared_calls;
