//! What happens to a request between its connection and the engine, for HTTP and gRPC alike.
//!
//! `middleware` applies limits and records the outcome, `database_id` and `access` decide whether the request is
//! served, and `admission` and `calls` give it a thread. `insert_queue`, `transactions`, `commit_notifier`, `stream`
//! and `cursors` have the state that outlasts one call of the engine. `last_write` and `forwarded` have the data that
//! a node of a cluster keeps with a request. `traffic` counts requests per token and collection. `import` inserts the
//! items of a stream. `call_streams` unpacks the calls that share a stream.

pub mod access;
pub(crate) mod agreed;
pub(crate) mod call_streams;
pub(crate) mod calls;
pub mod commits;
pub(crate) mod console;
pub(crate) mod cursors;
pub(crate) mod forwarded;
pub(crate) mod front;
pub(crate) mod given_up;
pub(crate) mod identity;
pub(crate) mod import;
pub(crate) mod inserts;
#[cfg(feature = "otlp")]
pub(crate) mod otlp;
pub(crate) mod problem;
pub(crate) mod sharing;
pub mod stream;
pub(crate) mod traffic;
pub mod transactions;
