//! Commands that write and read records.

pub mod aggregate;
pub mod diff;
pub mod find;
pub mod read;
pub mod sql;
pub mod txn;
pub mod watch;
pub mod write;
