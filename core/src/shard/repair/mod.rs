//! Rebuilding tables, indexes and tiles from the ledger, in a repair or while the collection is in use.

pub(super) mod online_rebuild;
pub mod rebuild;
pub(super) mod unreadable_leaves;
