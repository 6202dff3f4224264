//! A common interface for all engines. The workloads use only this trait.
//!
//! Each adapter uses the public API of its engine as the engine's documentation recommends, with the limits in
//! `EngineSettings`. `describe_options` describes all other settings that differ from the defaults, and the report prints them. All
//! engines get the same memory, and the same durability for the same call.

#[cfg(feature = "blockdb")]
mod blockdb;
#[cfg(feature = "peers")]
mod fjall;
#[cfg(feature = "rocksdb")]
mod rocksdb;
mod sqlite;

use anyhow::Result;
use std::path::Path;

use crate::data::{BenchRecord, Key};

#[cfg(not(feature = "peers"))]
const FJALL_MISSING_MESSAGE: &str = "this program was built without the feature `peers`";
#[cfg(not(feature = "rocksdb"))]
const ROCKSDB_MISSING_MESSAGE: &str = "this program was built without the feature `rocksdb`";

/// Records per sync in [`Engine::ingest_synced`]. It is the default batch of BlockDB.
pub const SYNCED_BATCH_RECORDS: usize = 1_000;

/// Settings that all engines share.
#[derive(Clone, Copy, serde::Serialize, serde::Deserialize)]
pub struct EngineSettings {
    /// Memory for caches and write buffers together.
    pub memory_bytes: usize,
    /// Number of concurrent reading threads, for engines with a cache per connection.
    pub readers: usize,
    /// Whether only loads run, and BlockDB syncs them as little as the other engines always do.
    #[cfg_attr(not(feature = "blockdb"), allow(dead_code, reason = "only BlockDB needs it"))]
    pub is_unsynced: bool,
}

/// An open engine.
pub trait Engine: Sync {
    /// Adds one record. It survives a power loss once the call has returned.
    fn put_durable(&self, item: &BenchRecord) -> Result<()>;
    /// Adds all records or none. They survive a power loss once the call has returned.
    fn put_batch_durable(&self, items: &[BenchRecord]) -> Result<()>;
    /// Adds many records in the engine's usual batches. They survive a power loss once the call has returned.
    fn ingest(&self, items: &mut dyn Iterator<Item = BenchRecord>) -> Result<()>;
    /// Like [`Engine::ingest`], but each batch is durable before it is visible.
    fn ingest_synced(&self, items: &mut dyn Iterator<Item = BenchRecord>) -> Result<()> {
        let mut batch = Vec::with_capacity(SYNCED_BATCH_RECORDS);
        for item in items {
            batch.push(item);
            if batch.len() == SYNCED_BATCH_RECORDS {
                self.put_batch_durable(&batch)?;
                batch.clear();
            }
        }
        if batch.is_empty() { Ok(()) } else { self.put_batch_durable(&batch) }
    }
    /// Returns a reader for one thread.
    fn reader(&self) -> Result<Box<dyn Reader + '_>>;
    /// Waits until background work has finished: flushes, compaction and checkpoints.
    fn wait_for_background_work(&self) -> Result<()>;
    /// Closes the engine cleanly.
    fn close(self: Box<Self>) -> Result<()>;
}

/// Reads for one thread. Every byte of a visited value is in memory.
pub trait Reader {
    /// Visits the value of a key. Returns false if the key is missing.
    fn get(&mut self, key: &Key, visit: &mut dyn FnMut(&[u8])) -> Result<bool>;
    /// Visits up to `limit` values in key order, beginning at `start`.
    fn scan(&mut self, start: &[u8], limit: usize, visit: &mut dyn FnMut(&[u8])) -> Result<()>;
}

/// The measured engines.
#[derive(
    Clone,
    Copy,
    PartialEq,
    Eq,
    Hash,
    PartialOrd,
    Ord,
    clap::ValueEnum,
    serde::Serialize,
    serde::Deserialize,
)]
#[serde(rename_all = "kebab-case")]
pub enum EngineKind {
    #[cfg(feature = "blockdb")]
    Blockdb,
    Rocksdb,
    /// RocksDB that looks a key up before it writes it, as BlockDB and SQLite must
    #[value(name = "rocksdb+check")]
    RocksdbCheck,
    Fjall,
    Sqlite,
}

impl EngineKind {
    pub fn name(self) -> &'static str {
        match self {
            #[cfg(feature = "blockdb")]
            Self::Blockdb => "blockdb",
            Self::Rocksdb => "rocksdb",
            Self::RocksdbCheck => "rocksdb+check",
            Self::Fjall => "fjall",
            Self::Sqlite => "sqlite",
        }
    }

    /// Returns true for BlockDB, and false for the engines it is compared with.
    pub fn is_blockdb(self) -> bool {
        self.name() == "blockdb"
    }

    /// Returns the name in the lock file of the package whose version the report shows.
    pub fn package_name(self) -> &'static str {
        match self {
            #[cfg(feature = "blockdb")]
            Self::Blockdb => "blockdb",
            Self::Rocksdb | Self::RocksdbCheck => "librocksdb-sys",
            Self::Fjall => "fjall",
            Self::Sqlite => "libsqlite3-sys",
        }
    }

    /// Describes the settings that differ from the engine's defaults, for the report.
    pub fn describe_options(self, settings: &EngineSettings) -> String {
        match self {
            #[cfg(feature = "blockdb")]
            Self::Blockdb => blockdb::options(settings),
            #[cfg(feature = "rocksdb")]
            Self::Rocksdb | Self::RocksdbCheck => {
                rocksdb::options(settings, self == Self::RocksdbCheck)
            }
            #[cfg(not(feature = "rocksdb"))]
            Self::Rocksdb | Self::RocksdbCheck => ROCKSDB_MISSING_MESSAGE.to_owned(),
            #[cfg(feature = "peers")]
            Self::Fjall => fjall::options(settings),
            #[cfg(not(feature = "peers"))]
            Self::Fjall => FJALL_MISSING_MESSAGE.to_owned(),
            Self::Sqlite => sqlite::options(settings),
        }
    }

    /// Opens the engine in a folder, and creates the folder if it is missing.
    pub fn open(self, dir: &Path, settings: &EngineSettings) -> Result<Box<dyn Engine>> {
        Ok(match self {
            #[cfg(feature = "blockdb")]
            Self::Blockdb => Box::new(blockdb::Blockdb::open(dir, settings)?),
            #[cfg(feature = "rocksdb")]
            Self::Rocksdb | Self::RocksdbCheck => {
                Box::new(rocksdb::Rocksdb::open(dir, settings, self == Self::RocksdbCheck)?)
            }
            #[cfg(not(feature = "rocksdb"))]
            Self::Rocksdb | Self::RocksdbCheck => anyhow::bail!(ROCKSDB_MISSING_MESSAGE),
            #[cfg(feature = "peers")]
            Self::Fjall => Box::new(fjall::Fjall::open(dir, settings)?),
            #[cfg(not(feature = "peers"))]
            Self::Fjall => anyhow::bail!(FJALL_MISSING_MESSAGE),
            Self::Sqlite => Box::new(sqlite::Sqlite::open(dir, settings)?),
        })
    }

    /// Verifies the written data if the engine supports this. The time is not measured.
    pub fn verify(self, dir: &Path, settings: &EngineSettings) -> Result<()> {
        match self {
            #[cfg(feature = "blockdb")]
            Self::Blockdb => blockdb::verify(dir, settings),
            _ => {
                let _ = (dir, settings);
                Ok(())
            }
        }
    }
}

/// Converts bytes to mebibytes, for the descriptions of options.
fn bytes_to_mib(bytes: usize) -> usize {
    bytes >> 20
}

#[cfg(test)]
mod tests;
