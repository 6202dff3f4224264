//! Commands for backups, repairs and statistics, and those that present the program itself.

#[cfg(feature = "server")]
pub mod archive;
pub mod backup;
pub mod bench;
pub mod demo;
pub mod manual;
pub mod repair;
pub mod restore;
pub mod stats;
pub mod top;
