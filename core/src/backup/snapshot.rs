//! The collections of a consistent snapshot, as a backup has to contain them.

use std::sync::Arc;

use crate::backup::may_follow;
use crate::collection::{CollectionDescriptor, CollectionStatus};
use crate::disk::fields::impl_binary_field;
use crate::error::{Code, Result};
use crate::proof::Hash;
use crate::shard::Shard;
use crate::shard::entry::signed::{SignedNote, TreeHead};
use crate::shard::log_generation::SealedSnapshot;
use crate::shard::open_collection::checkpoint_file::load_earlier_note;
use crate::shard::restart_point::PartialBackup;
use crate::shard::state::CollectionView;

/// A collection as a backup has to contain it.
#[derive(Clone, Debug, PartialEq)]
pub struct SourceCollection {
    /// Its descriptor.
    pub descriptor: CollectionDescriptor,
    /// The number of its leaves.
    pub end_seq: u64,
    /// The hash of its last block.
    pub head_hash: Hash,
    /// Its last signed checkpoint.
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
            let ledger = &view.collection.ledger;
            let head_hash = match ledger.position() {
                end if end.end_seq == end_seq => end.head_hash,
                _ => ledger.verified_head_hash(end_seq)?,
            };
            let checkpoint = match view.descriptor.status {
                CollectionStatus::Live => checkpoint_of_live_log(shard, view, end_seq)?,
                // The log of a dropped collection does not grow, so its last checkpoint stays valid.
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

    pub(crate) fn is_live(&self) -> bool {
        self.descriptor.status == CollectionStatus::Live
    }

    /// A value that grows with each new block, and with a drop and a purge.
    pub(crate) fn progress(&self) -> (u64, bool, bool) {
        (self.end_seq, !self.is_live(), self.is_purged())
    }

    /// Whether it is of a later snapshot than `other`. If both have the same progress, `is_recent` decides.
    pub(crate) fn replaces(&self, other: &SourceCollection, is_recent: bool) -> bool {
        self.progress() > other.progress() || is_recent && self.progress() == other.progress()
    }

    /// Takes the checkpoint of an earlier snapshot if it has none, for example because the newest one is for later leaves.
    pub(crate) fn keep_checkpoint_of(&mut self, earlier: &SourceCollection) {
        if self.last_checkpoint.is_none() && self.is_live() {
            self.last_checkpoint.clone_from(&earlier.last_checkpoint);
        }
    }
}

/// The newest checkpoint of a live collection, unless it has more than `end_seq` leaves. With it, a restored database proves these
/// leaves without a signing key.
pub(super) fn checkpoint_of_live_log(
    shard: &Shard,
    view: &CollectionView,
    end_seq: u64,
) -> Result<Option<Arc<SignedNote>>> {
    // Version 0.3 would take it for a checkpoint of the restored log.
    if !may_follow(&shard.env) {
        return Ok(None);
    }
    let note = match view.last_signed_checkpoint {
        Some(_) => shard.signer.latest_signed_note(shard, view),
        None => load_earlier_note(&*shard.env.host.vfs, view),
    };
    match note {
        // The records matter more than their proofs. `verify` reports the damage, and an alert the missing key.
        Err(error) if matches!(error.code(), Code::Corrupt | Code::Unavailable) => Ok(None),
        note => Ok(note?.filter(|note| note.tree_head.size <= end_seq)),
    }
}

impl BackupSnapshot {
    /// The descriptors of the collections in other groups than 0.
    pub(crate) fn other_group_descriptors(&self) -> Vec<CollectionDescriptor> {
        let in_other_groups = self.collections.iter().filter(|(group, _)| *group != 0);
        in_other_groups.map(|(_, source)| source.descriptor.clone()).collect()
    }
}
