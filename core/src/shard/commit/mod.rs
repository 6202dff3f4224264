//! The path of a write: callers queue their work, one of them numbers the entries and writes them to the log, and the
//! entries are applied. Only applying changes the state of a shard.

pub mod admin_op;
pub mod call_write_tracker;
pub mod committer;
pub mod deduplication;
pub(super) mod entry_staging;
pub(crate) mod signing_entry;
pub mod state;
pub mod throttle;
pub(super) mod write_queue;
