//! Writes sorted entries to table files: from a memtable for a flush, from a merge for a
//! compaction. On success, the files and their folder are synced, so a manifest may name them. On
//! failure, the new files are removed.

use crate::host::cancel::{CancelFlag, Cancellation};
use std::path::Path;
use std::sync::Arc;

use super::files::TableFiles;
use super::footer::TableMeta;
use super::merge::SortedEntries;
use super::writer::{TableOptions, TableWriter};
use crate::disk::pool::FilePool;
use crate::error::{IoResultExt, Result};
use crate::host::bugs::seeded_bug;

/// Number of entries written between two checks of the cancel flag.
const CANCEL_CHECK_ENTRIES: u64 = 1024;

/// Writes `entries` as primary tables on `level`, numbered from `first_number`. The next free number is
/// `first_number` plus the number of returned tables.
pub fn write_primary_tables(
    pool: &Arc<FilePool>,
    dir: &Path,
    collection_id: [u8; 16],
    first_number: u32,
    level: u8,
    entries: impl SortedEntries,
    options: &TableOptions,
) -> Result<Vec<TableMeta>> {
    let files = TableFiles::primary(pool.clone(), dir, collection_id);
    let mut next = first_number;
    let mut allocate_number = || {
        next += 1;
        next - 1
    };
    write_tables(&files, &mut allocate_number, level, entries, options, &CancelFlag::default())
}

/// Writes `entries` as tables on `level`, with numbers from `allocate_number`. Returns `closed`
/// soon after `cancel` is requested.
pub fn write_tables(
    files: &TableFiles,
    allocate_number: &mut dyn FnMut() -> u32,
    level: u8,
    entries: impl SortedEntries,
    options: &TableOptions,
    cancel: &dyn Cancellation,
) -> Result<Vec<TableMeta>> {
    let mut numbers = Vec::new();
    let mut allocate_number = || {
        let number = allocate_number();
        numbers.push(number);
        number
    };
    let result =
        write_and_sync_tables(files, &mut allocate_number, level, entries, options, cancel);
    if result.is_err() {
        for &number in &numbers {
            files.delete_best_effort(number);
        }
    }
    result
}

fn write_and_sync_tables(
    files: &TableFiles,
    allocate_number: &mut dyn FnMut() -> u32,
    level: u8,
    mut entries: impl SortedEntries,
    options: &TableOptions,
    cancel: &dyn Cancellation,
) -> Result<Vec<TableMeta>> {
    let mut tables = Vec::new();
    let mut writer: Option<TableWriter<'_>> = None;
    let mut count = 0u64;
    while let Some(entry) = entries.next_entry()? {
        if count.is_multiple_of(CANCEL_CHECK_ENTRIES) {
            cancel.check()?;
        }
        count += 1;
        if options.should_drop(&entry) {
            continue;
        }
        if let Some(full_writer) = writer.take_if(|writer| writer.is_full_before(entry.key)) {
            tables.push(full_writer.finish()?);
        }
        let current = match &mut writer {
            Some(current) => current,
            None => writer.insert(TableWriter::create(files, allocate_number(), level, options)?),
        };
        current.add(&entry)?;
    }
    if let Some(last) = writer {
        tables.push(last.finish()?);
    }
    if !tables.is_empty() && !seeded_bug!("publish_table_early") {
        let dir = files.dir();
        files.pool().vfs().sync_dir(dir).during("sync", dir)?;
    }
    Ok(tables)
}
