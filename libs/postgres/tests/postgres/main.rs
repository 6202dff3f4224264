//! Tests against a real PostgreSQL.
#![cfg(unix)]

mod client;
mod following;
mod server;
mod values;
