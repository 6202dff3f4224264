//! The collections of a consistent snapshot, as a backup has to contain them.

use crate::collection::{CollectionDescriptor, CollectionStatus};
use crate::disk::fields::impl_binary_field;
use crate::error::Result;
use crate::proof::Hash;
use crate::shard::Shard;
use crate::shard::entry::signed::TreeHead;
use crate::shard::log_generation::SealedSnapshot;
use crate::shard::restart_point::PartialBackup;

/// A collection as a backup has to contain it.
#[derive(Clone, Debug)]
pub struct SourceCollection {
    /// Its descriptor.
    pub descriptor: CollectionDescriptor,
    /// The number of its leaves.
    pub end_seq: u64,
    /// The hash of its last block.
    pub head_hash: Hash,
    /// If it was dropped, its last signed checkpoint.
    pub last_checkpoint: Option<(TreeHead, String)>,
}

/// One consistent state of a database.
#[derive(Clone, Debug)]
pub struct BackupSnapshot {
    /// Its time, in microseconds since the epoch.
    pub time_us: i64,
    /// The collections, each with the number of its group.
    pub collections: Vec<(u32, SourceCollection)>,
    /// What it lacks, if groups were skipped.
    pub partial: Option<PartialBackup>,
}

impl_binary_field! {
    SourceCollection { descriptor, end_seq, head_hash, last_checkpoint }
    BackupSnapshot { time_us, collections, partial }
}

impl SourceCollection {
    /// Returns the collections in the snapshot of one group.
    pub(crate) fn list(shard: &Shard, snapshot: &SealedSnapshot) -> Result<Vec<SourceCollection>> {
        let mut sources = Vec::new();
        for (id, &end_seq) in &snapshot.end_seqs {
            let view = &snapshot.state.collections[id];
            // The system collections of other groups only describe their collections.
            if !view.descriptor.status.is_owned_by_this_group()
                || (snapshot.state.is_secondary_group && *id == snapshot.state.system_collection_id)
            {
                continue;
            }
            let head_hash = view.collection.ledger.verified_head_hash(end_seq)?;
            // The log of a dropped collection does not grow, so its last checkpoint stays valid.
            let checkpoint = match view.descriptor.status {
                CollectionStatus::Live => None,
                _ => shard.signer.latest_signed_note(shard, view)?,
            };
            let last_checkpoint =
                checkpoint.map(|checkpoint| (checkpoint.tree_head, checkpoint.text.clone()));
            let descriptor = CollectionDescriptor::clone(&view.descriptor);
            sources.push(SourceCollection { descriptor, end_seq, head_hash, last_checkpoint });
        }
        Ok(sources)
    }

    /// Whether its documents were deleted.
    pub(crate) fn is_purged(&self) -> bool {
        self.descriptor.status == CollectionStatus::Purged
    }
}

impl BackupSnapshot {
    /// The descriptors of the collections in other groups than 0.
    pub(crate) fn other_group_descriptors(&self) -> Vec<CollectionDescriptor> {
        let in_other_groups = self.collections.iter().filter(|(group, _)| *group != 0);
        in_other_groups.map(|(_, source)| source.descriptor.clone()).collect()
    }
}
