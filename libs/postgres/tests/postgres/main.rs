//! Tests against a real PostgreSQL.
#![cfg(unix)]

mod client;
mod server;
mod values;
