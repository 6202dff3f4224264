//! Making documents disappear: the rules that protect or expire records, and the removal of erased documents and
//! purged collections from ledgers, tables and the log.

mod applied;
pub(crate) mod expiry;
pub mod log;
pub mod postponed;
pub mod purge;
pub mod removal;
pub mod retention;
pub(super) mod tables;
pub mod unremoved;
