//! Tests against a real PostgreSQL.
#![cfg(unix)]

mod client;
mod following;
mod values;
