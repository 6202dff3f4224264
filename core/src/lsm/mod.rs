//! Sorted maps from key to sequence number, in memory and on disk.
//!
//! The ledger stores every value once. Tables only store its position: an entry means that `key` at
//! `rank` is at sequence number `seq`.
//!
//! ```text
//!            insert                get_newest, get_exact, scan
//!              │                               │
//!              ▼                               ▼
//!          MemTable ── flush ──▶ level 0   ┌─ TableSet (one immutable version) ─┐
//!    (skip list, chunks)         ▒ ▒ ▒     │ memtables, newest first            │
//!                                │ compaction  level 0: may overlap, newest first│
//!                                ▼         │ level 1…: sorted, disjoint         │
//!                        level 1 ▒▒▒▒▒▒    └────────────────────────────────────┘
//!                        level 2 ▒▒▒▒▒▒▒▒▒▒▒▒        MANIFEST names the live files
//! ```
//!
//! Entries are ordered by key ascending (bytewise), then by rank *descending*. In a primary table
//! the rank is the revision, so the newest revision of a key comes first. In an index table, and
//! in all tables of a collection with personal keys, the rank is the sequence number. Like the database, tables are
//! append-only: every (key, rank) is written once, nothing is overwritten or deleted, and a merge keeps all entries.
//!
//! Invariants:
//! - For one key, ranks increase with sequence numbers. Sources are searched from new to old:
//!   memtables newest first, level 0 newest first, then level by level. So the first visible entry
//!   found is the newest visible one, and a compaction never moves a table below an older table
//!   with some of the same keys.
//! - All ranks of a key are in one table per level. A new table starts only where the key changes.
//! - A table file is immutable. The file and its folder are synced before a manifest names it. It
//!   is deleted after it was marked obsolete and the last reader has released it.
//! - Every byte of a table or manifest has a checksum, which includes the identity of the file and
//!   the offset. It is verified whenever the byte is read from disk.
//! - A snapshot is a number: a reader at `end_seq` sees exactly the entries with `seq < end_seq`.
//!
//! A lookup in a table reads a filter page, the index and one data block. All are in the shared
//! block cache and are read in place without an allocation. `docs/internals/format/table.md` describes the
//! format.

mod batch_lookup;
pub mod block;
pub mod bloom_filter;
pub mod cache;
pub mod compaction;
pub mod cursor;
mod decode;
mod external_sort;
pub mod files;
pub mod flush;
pub mod footer;
mod frame;
pub mod manifest;
pub mod memtable;
mod memtable_filter;
pub mod merge;
pub mod reader;
mod scan;
pub mod table_index;
pub mod table_set;
mod verify;
pub mod writer;

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;

pub use cache::BlockCache;
pub use compaction::{CompactionJob, CompactionOptions, WriteStall, pick_compaction};
pub use external_sort::TableSorter;
pub use files::TableFiles;
pub use flush::{write_primary_tables, write_tables};
pub use footer::TableMeta;
pub use manifest::TableManifest;
pub use memtable::MemTable;
pub use merge::{MergingIterator, SortedEntries, SortedIter};
pub use reader::Table;
pub use scan::{NewestOnlyScan, TableSetScan};
pub use table_set::TableSet;
pub use writer::{ErasureFilter, TableOptions};

use std::cmp::Ordering;

/// Limit of a table key. It is larger than that of a record key, because an index key contains the
/// indexed values and the record key. With it, the 16 keys of a block interval need at most 1 MiB.
pub const TABLE_KEY_BYTES_MAX: usize = 65_535;
/// Levels of a collection. With a ratio of 8, the last level is 2^15 times as large as the first.
pub const LEVEL_COUNT_MAX: usize = 7;

/// The result of a lookup: the rank and the sequence number of the matching entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableHit {
    /// The revision in a primary table, the sequence number in an index table.
    pub rank: u64,
    /// The sequence number, with which the ledger finds the record.
    pub seq: u64,
}

impl TableHit {
    /// The revision of the record. Only for a hit in a primary table.
    pub fn revision(self) -> u64 {
        self.rank
    }
}

/// One borrowed entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryRef<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The rank of the entry among those of its key.
    pub rank: u64,
    /// The sequence number.
    pub seq: u64,
}

impl EntryRef<'_> {
    /// The order of tables: key ascending, then rank descending.
    pub fn cmp_in_table_order(&self, other: &EntryRef<'_>) -> Ordering {
        self.key.cmp(other.key).then(other.rank.cmp(&self.rank))
    }
}

/// One owned entry, as returned by a scan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableEntry {
    /// The key.
    pub key: Vec<u8>,
    /// The rank of the entry among those of its key.
    pub rank: u64,
    /// The sequence number.
    pub seq: u64,
}

/// A boundary in table order: before (`key`, `rank`), or after all ranks of `key`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SeekBoundary<'a> {
    key: &'a [u8],
    rank: u64,
    is_after_key: bool,
}

impl<'a> SeekBoundary<'a> {
    /// Before the entry (`key`, `rank`).
    pub(crate) fn before_entry(key: &'a [u8], rank: u64) -> Self {
        SeekBoundary { key, rank, is_after_key: false }
    }

    /// Before every entry of `key`.
    pub(crate) fn before(key: &'a [u8]) -> Self {
        SeekBoundary::before_entry(key, u64::MAX)
    }

    /// After every entry of `key`.
    pub(crate) fn after(key: &'a [u8]) -> Self {
        SeekBoundary { key, rank: 0, is_after_key: true }
    }

    /// Whether the entry (`key`, `rank`) is before this boundary.
    #[inline]
    pub(crate) fn is_after_entry(&self, key: &[u8], rank: u64) -> bool {
        match key.cmp(self.key) {
            Ordering::Less => true,
            Ordering::Greater => false,
            Ordering::Equal => self.is_after_key || rank > self.rank,
        }
    }
}

/// Invalid bytes. The caller adds the file and the offset to make an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MalformedTable(pub &'static str);

impl MalformedTable {
    pub(crate) fn into_error(self, path: &std::path::Path, offset: u64) -> crate::Error {
        crate::Error::corrupt(path, offset, self.0)
    }
}

/// The result of parsing bytes in memory.
pub type ParseResult<T> = Result<T, MalformedTable>;
