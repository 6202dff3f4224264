//! Removes documents from the pieces of a direct backup without the database. A *piece* is an object with
//! whole blocks of one log. Usually a leader sends such a piece again. If its ledger or its archive has lost
//! these leaves, the backup has their last copy, and must neither drop it nor keep the erased documents.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;

use super::BackupBucket;
use super::catalog::{CatalogLog, LogPiece, PieceFormat};
use super::objects::{ObjectPacker, ObjectUnpacker};
use crate::backup::ledger_copy::LedgerCopies;
use crate::collection::CollectionId;
use crate::disk::damage::none_if_corrupt;
use crate::error::Result;
use crate::host::{Host, supervision};
use crate::ledger::LedgerPosition;
use crate::proof::Positions;
use crate::shard::placement::transfer::TransferLeaf;

/// The pieces of the last backup, and what was erased since.
#[derive(Debug)]
pub(super) struct PreviousPieces<'a> {
    /// Has the key of the last backup.
    pub unpacker: ObjectUnpacker<'a>,
    pub logs: BTreeMap<CollectionId, CatalogLog>,
    pub erased_positions: BTreeMap<CollectionId, Positions>,
}

/// The leaves in a piece of the log `id`, whose `content` was received. It must not be a reference.
pub(super) fn decode_leaves(
    host: &Host,
    unpacker: &ObjectUnpacker<'_>,
    id: CollectionId,
    piece: &LogPiece,
    content: Option<Bytes>,
) -> Result<Vec<TransferLeaf>> {
    let PieceFormat::ArchiveObjectCopy(sha256, key) = &piece.format else {
        return unpacker.unpack(&piece.object, content);
    };
    let bytes = unpacker.check_hash(&piece.object, sha256, content)?;
    // This ledger has no files. It only knows how to hash the leaves of this log.
    let ledger = LedgerCopies::new(host, Path::new(""), 0).ledger(id, LedgerPosition::default());
    let stored_leaves =
        ledger.leaves_of_object(&bytes, &unpacker.path(&piece.object), key.as_ref())?;
    stored_leaves.iter().map(|leaf| TransferLeaf::from_stored(id, leaf)).collect()
}

impl PreviousPieces<'_> {
    /// Fills the gaps of `logs` with the intact previous pieces, without the erased documents. Returns whether it has
    /// added one.
    pub fn fill_gaps(
        &self,
        host: &Host,
        bucket: &dyn BackupBucket,
        packer: &ObjectPacker,
        logs: &mut BTreeMap<CollectionId, CatalogLog>,
    ) -> Result<bool> {
        let mut has_added = false;
        for (id, previous_log) in &self.logs {
            let Some(log) = logs.get_mut(id) else { continue };
            let erased = if log.source.is_purged() {
                Positions::all()
            } else {
                self.erased_positions.get(id).cloned().unwrap_or_default()
            };
            let gaps = log.gaps();
            for (first_seq, piece) in &previous_log.pieces {
                if piece.is_archive_reference()
                    || !gaps.iter().any(|gap| gap.start <= *first_seq && piece.end_seq <= gap.end)
                {
                    continue;
                }
                supervision::check_caller_rights()?;
                let content = bucket.get(&[&piece.object.name])?.pop().flatten();
                let leaves = decode_leaves(host, &self.unpacker, *id, piece, content);
                // After damage the gap stays, and its leader reports it.
                let Some(mut leaves) = none_if_corrupt(leaves)? else { continue };
                for (seq, leaf) in (*first_seq..).zip(&mut leaves) {
                    leaf.salted_body.take_if(|_| erased.contains(seq));
                }
                let (object, content) = packer.pack(&*host.random, &leaves);
                bucket.put(vec![(object.name.clone(), content)])?;
                log.pieces.insert(
                    *first_seq,
                    LogPiece { format: PieceFormat::Leaves, object, ..piece.clone() },
                );
                has_added = true;
            }
        }
        Ok(has_added)
    }
}
