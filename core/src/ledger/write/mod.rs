//! How blocks get into a ledger: sealed from leaves in memory, copied from another ledger, or received from
//! another machine. Opening removes what is not durable (`recover`). `repair` replaces damaged files with
//! blocks from another copy of the log.

pub(super) mod append;
pub(super) mod copy;
pub(super) mod import;
pub(super) mod recover;
mod repair;
pub(super) mod seal;
