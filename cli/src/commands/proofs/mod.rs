//! Commands that sign, prove and verify the logs.

#[cfg(feature = "server")]
pub mod auditor;
pub mod check;
pub mod checkpoint;
#[cfg(feature = "server")]
pub mod evidence;
pub mod export_tlog;
#[cfg(feature = "server")]
pub mod monitor;
pub mod prove;
mod published_checkpoints;
pub mod receipt;
pub mod seal;
pub mod verdict;
pub mod verifier_key;
pub mod verify;
#[cfg(feature = "server")]
pub mod witness;
