//! RocksDB with the settings of its tuning guide: LZ4, Bloom filters and one block cache.

use anyhow::{Result, bail};
use rocksdb::{
    BlockBasedOptions, Cache, DB, DBCompressionType, Options, ReadOptions, WaitForCompactOptions,
    WriteBatch, WriteOptions,
};
use std::path::Path;

use super::{Engine, EngineSettings, Reader, bytes_to_mib};
use crate::data::{BenchRecord, Key};

const INGEST_BATCH: usize = 1_000;
const BLOOM_BITS: f64 = 10.0;

pub struct Rocksdb {
    db: DB,
    /// Look up every key before it is written, and reject existing keys.
    checks_duplicates: bool,
}

/// A quarter of the memory is for two write buffers, and the rest for the block cache.
fn split_memory_budget(settings: &EngineSettings) -> (usize, usize) {
    let buffer = settings.memory_bytes / 8;
    (settings.memory_bytes - 2 * buffer, buffer)
}

pub fn options(settings: &EngineSettings, checks_duplicates: bool) -> String {
    let (cache, buffer) = split_memory_budget(settings);
    let duplicate_note = match checks_duplicates {
        true => "; each key is looked up before it is written (no lock: two writers could race)",
        false => "; no duplicate check",
    };
    format!(
        "block cache {} MiB, 2 write buffers of {} MiB, LZ4 on every level, Bloom filter of \
         {BLOOM_BITS} bits, index and filters outside the cache (default); durable writes with \
         sync=true; ingest in batches of {INGEST_BATCH} with the log on and not synced, then one \
         synced flush of the log{duplicate_note}",
        bytes_to_mib(cache),
        bytes_to_mib(buffer)
    )
}

impl Rocksdb {
    pub fn open(dir: &Path, settings: &EngineSettings, checks_duplicates: bool) -> Result<Self> {
        let (cache, buffer) = split_memory_budget(settings);
        let mut table = BlockBasedOptions::default();
        table.set_block_cache(&Cache::new_lru_cache(cache));
        table.set_bloom_filter(BLOOM_BITS, false);
        let mut options = Options::default();
        options.create_if_missing(true);
        options.set_block_based_table_factory(&table);
        options.set_compression_type(DBCompressionType::Lz4);
        options.set_write_buffer_size(buffer);
        options.set_max_write_buffer_number(2);
        Ok(Self { db: DB::open(&options, dir)?, checks_duplicates })
    }

    fn refuse_duplicate(&self, key: &Key) -> Result<()> {
        if self.checks_duplicates && self.db.get_pinned(key)?.is_some() {
            bail!("duplicate key");
        }
        Ok(())
    }

    fn batch(&self, items: &[BenchRecord]) -> Result<WriteBatch> {
        let mut batch = WriteBatch::default();
        for item in items {
            self.refuse_duplicate(&item.key)?;
            batch.put(item.key, item.value);
        }
        Ok(batch)
    }
}

fn sync_write_options() -> WriteOptions {
    let mut options = WriteOptions::default();
    options.set_sync(true);
    options
}

impl Engine for Rocksdb {
    fn put_durable(&self, item: &BenchRecord) -> Result<()> {
        self.refuse_duplicate(&item.key)?;
        Ok(self.db.put_opt(item.key, item.value, &sync_write_options())?)
    }

    fn put_batch_durable(&self, items: &[BenchRecord]) -> Result<()> {
        Ok(self.db.write_opt(self.batch(items)?, &sync_write_options())?)
    }

    fn ingest(&self, items: &mut dyn Iterator<Item = BenchRecord>) -> Result<()> {
        let mut batch = WriteBatch::default();
        for item in items {
            self.refuse_duplicate(&item.key)?;
            batch.put(item.key, item.value);
            if batch.len() == INGEST_BATCH {
                self.db.write(std::mem::take(&mut batch))?;
            }
        }
        self.db.write(batch)?;
        Ok(self.db.flush_wal(true)?)
    }

    fn reader(&self) -> Result<Box<dyn Reader + '_>> {
        Ok(Box::new(RocksdbReader(&self.db)))
    }

    fn wait_for_background_work(&self) -> Result<()> {
        let mut wait = WaitForCompactOptions::default();
        wait.set_flush(true);
        Ok(self.db.wait_for_compact(&wait)?)
    }

    fn close(self: Box<Self>) -> Result<()> {
        self.db.cancel_all_background_work(true);
        Ok(())
    }
}

struct RocksdbReader<'a>(&'a DB);

impl Reader for RocksdbReader<'_> {
    fn get(&mut self, key: &Key, visit: &mut dyn FnMut(&[u8])) -> Result<bool> {
        let value = self.0.get_pinned(key)?;
        Ok(value.map(|value| visit(&value)).is_some())
    }

    fn scan(&mut self, start: &[u8], limit: usize, visit: &mut dyn FnMut(&[u8])) -> Result<()> {
        let mut cursor = self.0.raw_iterator_opt(ReadOptions::default());
        cursor.seek(start);
        let mut remaining = limit;
        while remaining > 0 {
            let Some(value) = cursor.value() else { break };
            visit(value);
            remaining -= 1;
            cursor.next();
        }
        Ok(cursor.status()?)
    }
}
