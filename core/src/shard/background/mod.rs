//! The background work of a shard: writing blocks, tables, indexes, restart points, statistics and TOML files.
//! `jobs.rs` lists all jobs, and `database/background.rs` has the threads.

pub mod flush_and_compaction;
pub mod index_builder;
pub mod job_scope;
pub mod jobs;
pub mod move_cleanup;
pub mod restart;
pub mod sealer;
pub mod statistics;
pub(super) mod table_workers;
pub mod toml_files;
mod wal_sync;
