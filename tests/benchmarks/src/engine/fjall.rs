//! fjall with its default settings, except for the sizes of cache and write buffer.

use anyhow::Result;
use fjall::{Database, Keyspace, KeyspaceCreateOptions, PersistMode};
use std::path::Path;
use std::time::Duration;

use super::{Engine, EngineSettings, Reader, bytes_to_mib};
use crate::data::{BenchRecord, Key};

const INGEST_BATCH: usize = 1_000;
/// fjall has no call that waits for compaction. It counts as idle after this many checks without activity.
const IDLE_POLL_COUNT: u32 = 5;
const POLL_INTERVAL: Duration = Duration::from_millis(10);

pub struct Fjall {
    db: Database,
    bench: Keyspace,
}

/// A quarter of the memory is for memtables (one being filled and one being written), and the rest for the block cache.
fn split_memory_budget(settings: &EngineSettings) -> (usize, usize) {
    let buffer = settings.memory_bytes / 8;
    (settings.memory_bytes - 2 * buffer, buffer)
}

pub fn options(settings: &EngineSettings) -> String {
    let (cache, buffer) = split_memory_budget(settings);
    format!(
        "cache {} MiB, memtables of {} MiB; durable writes as batches with PersistMode::SyncData; \
         ingest in batches of {INGEST_BATCH} not synced, then persist(SyncAll); no duplicate \
         check; background work counts as finished after {} ms without activity",
        bytes_to_mib(cache),
        bytes_to_mib(buffer),
        IDLE_POLL_COUNT * POLL_INTERVAL.as_millis() as u32
    )
}

impl Fjall {
    pub fn open(dir: &Path, settings: &EngineSettings) -> Result<Self> {
        let (cache, buffer) = split_memory_budget(settings);
        let db = Database::builder(dir).cache_size(cache as u64).open()?;
        let options = || KeyspaceCreateOptions::default().max_memtable_size(buffer as u64);
        let bench = db.keyspace("bench", options)?;
        Ok(Self { db, bench })
    }

    fn write(&self, items: &[BenchRecord], mode: Option<PersistMode>) -> Result<()> {
        let mut batch = self.db.batch().durability(mode);
        for item in items {
            batch.insert(&self.bench, &item.key[..], &item.value[..]);
        }
        Ok(batch.commit()?)
    }

    fn is_busy(&self) -> bool {
        self.db.outstanding_flushes() > 0
            || self.db.active_compactions() > 0
            || self.bench.sealed_memtable_count() > 0
    }
}

impl Engine for Fjall {
    fn put_durable(&self, item: &BenchRecord) -> Result<()> {
        self.write(std::slice::from_ref(item), Some(PersistMode::SyncData))
    }

    fn put_batch_durable(&self, items: &[BenchRecord]) -> Result<()> {
        self.write(items, Some(PersistMode::SyncData))
    }

    fn ingest(&self, items: &mut dyn Iterator<Item = BenchRecord>) -> Result<()> {
        let mut batch = self.db.batch();
        for item in items {
            batch.insert(&self.bench, &item.key[..], &item.value[..]);
            if batch.len() == INGEST_BATCH {
                std::mem::replace(&mut batch, self.db.batch()).commit()?;
            }
        }
        batch.commit()?;
        Ok(self.db.persist(PersistMode::SyncAll)?)
    }

    fn reader(&self) -> Result<Box<dyn Reader + '_>> {
        Ok(Box::new(FjallReader(&self.bench)))
    }

    // Flushes the memtable, and waits until the background work has ended.
    fn wait_for_background_work(&self) -> Result<()> {
        self.bench.rotate_memtable_and_wait()?;
        let mut idle_polls = 0;
        while idle_polls < IDLE_POLL_COUNT {
            std::thread::sleep(POLL_INTERVAL);
            idle_polls = if self.is_busy() { 0 } else { idle_polls + 1 };
        }
        Ok(())
    }

    fn close(self: Box<Self>) -> Result<()> {
        Ok(self.db.persist(PersistMode::SyncAll)?)
    }
}

struct FjallReader<'a>(&'a Keyspace);

impl Reader for FjallReader<'_> {
    fn get(&mut self, key: &Key, visit: &mut dyn FnMut(&[u8])) -> Result<bool> {
        let value = self.0.get(key)?;
        Ok(value.map(|value| visit(&value)).is_some())
    }

    fn scan(&mut self, start: &[u8], limit: usize, visit: &mut dyn FnMut(&[u8])) -> Result<()> {
        for entry in self.0.range(start..).take(limit) {
            let (_key, value) = entry.into_inner()?;
            visit(&value);
        }
        Ok(())
    }
}
