//! What happens to a request between its connection and the engine, for HTTP and gRPC alike.
//!
//! `middleware` applies limits and records the outcome, `database_id` and `access` decide whether the request is
//! served, and `admission` and `calls` give it a thread. `insert_queue`, `transactions`, `feed`, `stream`
//! and `cursors` have the state that outlasts one call of the engine. `write_tracking` and `forwarded` have the data that
//! a node of a cluster keeps with a request. `traffic` counts requests per token and collection. `import` inserts the
//! items of a stream. `call_streams` unpacks the calls that share a stream. `memory` reserves what a request needs
//! outside of the engine. `forwarded_copies` adds the destinations of forwarding to the report of an erasure.
//! `verification` verifies for a client.

pub mod access;
pub(crate) mod admission;
pub(crate) mod call_streams;
pub(crate) mod calls;
pub(crate) mod cancelled_writes;
pub mod console;
pub(crate) mod cursors;
pub(crate) mod database_id;
pub mod feed;
pub(crate) mod forwarded;
pub mod forwarded_copies;
pub(crate) mod import;
pub(crate) mod insert_queue;
mod memory;
pub mod middleware;
pub mod otlp;
pub mod problem;
pub mod stream;
pub mod traffic;
pub mod transactions;
pub(crate) mod verification;
pub(crate) mod write_tracking;
