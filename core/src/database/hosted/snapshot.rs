//! One collection at one moment, for a host that reads it without rights, locks or an entry in the audit log.

use std::path::Path;
use std::sync::Arc;

use crate::collection::{CollectionDescriptor, CollectionId};
use crate::database::Database;
use crate::error::{Code, Error, Result};
use crate::proof::HashSource;
use crate::proof::tlog_tiles::{TileContent, push_entry};
use crate::shard::entry::signed::TreeHead;
use crate::shard::metrics::CountedOp;
use crate::shard::state::CollectionView;

/// A collection as of one log entry.
#[derive(Debug)]
pub struct CollectionSnapshot {
    /// Its id.
    pub id: CollectionId,
    /// Its name, settings, schema and indexes.
    pub descriptor: Arc<CollectionDescriptor>,
    /// The number of its leaves.
    pub end_seq: u64,
    /// The number of its records, including all revisions.
    pub record_count: u64,
    /// The last checkpoint that was signed or is about to be signed.
    pub signed_head: Option<TreeHead>,
    /// Whether a key is erased with its record, and can then be used again.
    pub has_personal_keys: bool,
    view: CollectionView,
}

impl CollectionSnapshot {
    pub(crate) fn from_view(view: &CollectionView) -> Self {
        CollectionSnapshot {
            id: view.collection.id,
            descriptor: view.descriptor.clone(),
            end_seq: view.end_seq,
            record_count: view.record_count,
            signed_head: view.last_signed_checkpoint,
            has_personal_keys: view.collection.has_personal_keys,
            view: view.clone(),
        }
    }

    /// Its folder.
    pub fn dir(&self) -> &Path {
        &self.view.collection.dir
    }

    /// Returns the name of its log. `database` is the database of the collection.
    pub fn origin(&self, database: &Database) -> Result<String> {
        database.keys().origin(&self.view)
    }

    /// Whether it has a record with this key. An erased record counts, unless its key is personal.
    pub fn has_key(&self, key: &str) -> Result<bool> {
        Ok(self.view.get(key.as_bytes(), None)?.is_some())
    }

    /// Returns the number of gets, scans and queries until now.
    pub fn read_count(&self) -> u64 {
        let operations = [CountedOp::Get, CountedOp::Scan, CountedOp::Find];
        operations
            .iter()
            .map(|operation| self.view.collection.operation_counters.stats(*operation).count)
            .sum()
    }

    /// Whether all its leaves are in closed blocks by now.
    pub fn is_sealed(&self) -> bool {
        self.view.collection.ledger.position().end_seq >= self.end_seq
    }

    /// Returns when the block that ends at `size` was closed, in microseconds since the epoch.
    pub fn block_closed_at_us(&self, size: u64) -> Result<Option<i64>> {
        let header = self.view.collection.ledger.block_header_containing(size.saturating_sub(1))?;
        Ok(header.map(|(header, _)| header.timestamp))
    }

    /// Returns the Merkle tree of the blocks that are closed by now, and its size.
    pub fn tiles_and_sealed_size(&self) -> (impl HashSource + use<>, u64) {
        let tiles = self.view.collection.ledger.tiles();
        let size = tiles.size();
        (tiles, size)
    }

    /// Returns `count` hashes or leaves from `first` on, in the format of C2SP tlog-tiles. They must be signed.
    pub fn tile(&self, content: TileContent, first: u64, count: u64) -> Result<Vec<u8>> {
        let ledger = &self.view.collection.ledger;
        if let TileContent::Hashes { level } = content {
            return ledger.tiles().tile(level, first, count);
        }
        let mut bundle = Vec::new();
        let mut leaf_bytes = Vec::new();
        let mut leaf_count = 0;
        for leaf in ledger.iter(first).take(count as usize) {
            leaf_bytes.clear();
            leaf?.encode(ledger.collection_id(), &mut leaf_bytes)?;
            push_entry(&mut bundle, &leaf_bytes)?;
            leaf_count += 1;
        }
        match leaf_count == count {
            true => Ok(bundle),
            false => Err(Error::new(Code::Corrupt, "the ledger is shorter than the signed log")),
        }
    }
}
