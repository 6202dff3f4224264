//! Tests of the whole module: with a model, with changed bytes, and with failing disks. The files
//! in this folder describe their tests.

mod compaction_picker;
mod faults;
mod format;
mod memory_disk;
mod model;
mod scans;
mod sorting;
mod speed;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use self::memory_disk::MemoryDisk;
use super::*;
use crate::disk::Vfs;
use crate::disk::compression::Compression;
use crate::disk::pool::FilePool;
use crate::error::Result;

const COLLECTION_ID: [u8; 16] = [7; 16];

/// A folder of tables on an in-memory disk.
struct TableFixture {
    disk: Arc<MemoryDisk>,
    pool: Arc<FilePool>,
    files: Arc<TableFiles>,
    cache: Arc<BlockCache>,
    next_file_number: u32,
}

impl TableFixture {
    fn new(cache_bytes: u64) -> Self {
        let disk = Arc::new(MemoryDisk::default());
        let vfs: Arc<dyn Vfs> = disk.clone();
        let pool = Arc::new(FilePool::new(vfs, 16));
        let files = Arc::new(TableFiles::primary(pool.clone(), Path::new("c"), COLLECTION_ID));
        let cache = Arc::new(BlockCache::new(cache_bytes));
        TableFixture { disk, pool, files, cache, next_file_number: 1 }
    }

    fn open_tables(&self, metas: Vec<TableMeta>) -> Vec<Arc<Table>> {
        metas.into_iter().map(|meta| Table::new(&self.files, &self.cache, meta)).collect()
    }

    fn write_tables(
        &mut self,
        entries: impl SortedEntries,
        options: &TableOptions,
    ) -> Vec<Arc<Table>> {
        let mut allocate_number = || {
            self.next_file_number += 1;
            self.next_file_number - 1
        };
        let cancel = crate::host::cancel::CancelFlag::default();
        let metas =
            // The number is the level of the new tables.
            write_tables(&self.files, &mut allocate_number, 0, entries, options, &cancel).unwrap();
        self.open_tables(metas)
    }

    fn close_file(&self, table: &Table) {
        self.pool.evict(&table.path());
    }
}

/// `count` entries with ascending keys. Each has the rank 1, which is that of a first revision.
fn ascending_entries(count: u64) -> SortedIter<impl Iterator<Item = Result<TableEntry>>> {
    SortedIter::new((0..count).map(|number| {
        Ok(TableEntry { key: format!("user:{number:011}").into_bytes(), rank: 1, seq: number * 3 })
    }))
}

fn small_table_options() -> TableOptions {
    TableOptions { block_bytes: 128, table_bytes_max: 2048, ..TableOptions::default() }
}

fn verified_entries(table: &Table) -> Result<Vec<TableEntry>> {
    let mut entries = Vec::new();
    table.verify(&mut |entry| {
        entries.push(TableEntry { key: entry.key.to_vec(), rank: entry.rank, seq: entry.seq });
        Ok(())
    })?;
    Ok(entries)
}
