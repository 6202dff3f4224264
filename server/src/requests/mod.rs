//! What happens to a request between its connection and the engine, for HTTP and gRPC alike.
//!
//! `front` applies limits and records the outcome, `identity` and `access` decide whether the request is served, and
//! `sharing` and `calls` give it a thread. The other modules hold the state that outlasts a call of the engine: queued
//! inserts, open transactions, feeds and long answers.

pub mod access;
pub(crate) mod calls;
pub mod commits;
pub(crate) mod cursors;
pub(crate) mod front;
pub(crate) mod identity;
pub(crate) mod inserts;
pub(crate) mod sharing;
pub mod stream;
pub mod transactions;
