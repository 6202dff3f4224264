//! Making documents disappear: the rules that protect or expire records, and the removal of erased documents
//! and purged collections from ledgers, tables and the log. `postponed` has the erasures that wait for the
//! end of a retention period or of a legal hold.

mod apply;
pub(crate) mod expiry;
pub mod log_cleaner;
pub mod pending_removals;
pub mod postponed;
pub mod purge;
pub mod removal;
pub mod retention;
pub(super) mod tables;
