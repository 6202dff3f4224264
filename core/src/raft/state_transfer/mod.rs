//! The files of a node as a whole: copying them to a node that the log cannot bring up to date, and comparing
//! them between nodes. `derived_files` sends tables and columns that a new replica could only rebuild from
//! the archive, and `missing_entries` decides whether a node needs a copy.

pub mod copy_receiver;
pub mod copy_sender;
mod derived_files;
pub mod ledger_comparison;
pub(super) mod missing_entries;
