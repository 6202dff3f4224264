//! Commands that write and read records.

pub mod aggregate;
pub mod diff;
pub mod export;
pub mod find;
#[cfg(feature = "server")]
pub mod follow;
pub mod import;
mod listing;
mod query;
pub mod read;
pub mod search;
pub mod sql;
#[cfg(feature = "server")]
pub mod trace;
pub mod txn;
#[cfg(feature = "server")]
pub mod unusual;
pub mod watch;
pub mod write;
