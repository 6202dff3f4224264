//! Rebuilding tables, indexes and tiles from the ledger, in a repair or while the collection is in use.

pub(super) mod heal;
pub mod rebuild;
pub(super) mod unreadable;
