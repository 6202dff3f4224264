//! The tiles of the Merkle tree as derived files. `ledger/tree` writes and reads them.

use std::collections::BTreeSet;
use std::path::PathBuf;

use super::{DerivedCheck, DerivedFiles};
use crate::error::{Code, Result};
use crate::host::cancel::Cancellation;
use crate::host::sync::atomic::Ordering;
use crate::proof::Positions;
use crate::shard::Shard;
use crate::shard::open_collection::OpenCollection;
use crate::shard::state::CollectionView;

pub(in crate::shard) struct DerivedTiles;

impl DerivedFiles for DerivedTiles {
    fn folder_name(&self) -> &'static str {
        "tiles"
    }

    fn erase(
        &self,
        _: &Shard,
        _: &CollectionView,
        _: &Positions,
        _: &dyn Cancellation,
    ) -> Result<bool> {
        Ok(true)
    }

    /// Proofs of a purged collection still need them.
    fn delete_all(&self, _: &Shard, _: &OpenCollection) -> Result<()> {
        Ok(())
    }

    fn repair(
        &self,
        shard: &Shard,
        view: &CollectionView,
        _: &BTreeSet<PathBuf>,
        _: &dyn Cancellation,
    ) -> Result<bool> {
        let collection = &view.collection;
        if collection.are_tiles_rebuilt_since_signing.load(Ordering::Acquire) {
            return Ok(true);
        }
        match collection.ledger.rebuild_tiles() {
            // The ledger is damaged, too. Proofs that need the damaged tiles fail.
            Err(error) if error.code() == Code::Corrupt => return Ok(true),
            result => result?,
        }
        collection.are_tiles_rebuilt_since_signing.store(true, Ordering::Release);
        shard.sealer.mark_unsigned(&shard.env, collection.id);
        Ok(true)
    }

    fn begin_check<'v>(&self, _: &'v CollectionView) -> Result<Option<Box<dyn DerivedCheck + 'v>>> {
        Ok(None)
    }
}
