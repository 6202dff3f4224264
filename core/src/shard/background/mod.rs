//! The background work of a shard: writing blocks, tables, indexes, restart points, statistics and TOML files.
//! `jobs.rs` lists all jobs, and `database/background.rs` has the threads.

pub mod builder;
pub mod departed;
pub mod flusher;
pub mod jobs;
pub mod rendering;
pub mod restart;
pub mod scope;
pub mod sealer;
pub mod statistics;
mod syncer;
pub(super) mod table_workers;
