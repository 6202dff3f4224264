//! Makes pieces of a direct backup from its earlier ones, without the database. A *piece* is an object with whole blocks of
//! one log. Usually a leader sends such blocks again. But the backup has the last copy of documents whose removal waits, and
//! of leaves that a ledger or an archive has lost.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;

use bytes::Bytes;

use super::catalog::{CatalogLog, LogPiece, PieceFormat};
use super::group_upload::PIECE_TARGET_BYTES;
use super::objects::{ObjectPacker, ObjectUnpacker};
use crate::backup::ledger_copy::LedgerCopies;
use crate::collection::CollectionId;
use crate::disk::damage::none_if_corrupt;
use crate::error::Result;
use crate::host::{Host, supervision};
use crate::ledger::LedgerPosition;
use crate::proof::{LeafKind, Positions};
use crate::shard::placement::transfer::TransferLeaf;

/// The pieces of the last backup and of its tail.
#[derive(Debug)]
pub(super) struct PreviousPieces<'a> {
    /// Has the key of the last backup.
    pub unpacker: ObjectUnpacker<'a>,
    pub logs: BTreeMap<CollectionId, CatalogLog>,
    /// The documents that new pieces must not have.
    pub removed_positions: BTreeMap<CollectionId, Positions>,
}

/// Requests the objects of `pieces`. Those of the tail have none.
pub(super) fn get_contents(
    unpacker: &ObjectUnpacker<'_>,
    pieces: &[&LogPiece],
) -> Result<Vec<Option<Bytes>>> {
    let stored = pieces.iter().filter(|piece| !piece.is_in_tail());
    let names: Vec<&str> = stored.map(|piece| piece.object.name.as_str()).collect();
    let mut contents = if names.is_empty() { Vec::new() } else { unpacker.bucket.get(&names)? };
    contents.reverse();
    let mut content_of = |piece: &LogPiece| contents.pop_if(|_| !piece.is_in_tail()).flatten();
    Ok(pieces.iter().map(|piece| content_of(piece)).collect())
}

/// The leaves in a piece of the log `id`, whose `content` was received. It must not be a reference.
pub(super) fn decode_leaves(
    host: &Host,
    unpacker: &ObjectUnpacker<'_>,
    id: CollectionId,
    piece: &LogPiece,
    content: Option<Bytes>,
) -> Result<Vec<TransferLeaf>> {
    let (sha256, key) = match &piece.format {
        PieceFormat::InTail(leaves) => return Ok(leaves.to_vec()),
        PieceFormat::ArchiveObjectCopy(sha256, key) => (sha256, key),
        _ => return unpacker.unpack(&piece.object, content),
    };
    let bytes = unpacker.check_hash(&piece.object, sha256, content)?;
    // This ledger has no files. It only knows how to hash the leaves of this log.
    let ledger = LedgerCopies::new(host, Path::new(""), 0).ledger(id, LedgerPosition::default());
    let stored_leaves =
        ledger.leaves_of_object(&bytes, &unpacker.path(&piece.object), key.as_ref())?;
    stored_leaves.iter().map(|leaf| TransferLeaf::from_stored(id, leaf)).collect()
}

/// Consecutive leaves that become one piece.
#[derive(Default)]
struct PendingPiece {
    seqs: Range<u64>,
    leaves: Vec<TransferLeaf>,
    bytes: u64,
}

impl PreviousPieces<'_> {
    /// Fills the gaps of `log` with those intact previous pieces that pass `is_wanted`, which gets their first positions too.
    /// Joins neighbouring ones. Returns whether it has added a piece.
    pub fn fill_gaps(
        &self,
        host: &Host,
        packer: &ObjectPacker,
        log: &mut CatalogLog,
        is_wanted: &dyn Fn(u64, &LogPiece) -> bool,
    ) -> Result<bool> {
        let id = log.source.descriptor.id;
        let Some(previous_log) = self.logs.get(&id) else { return Ok(false) };
        let removed = self.removed_positions.get(&id);
        let piece_count = log.pieces.len();
        let mut pending = PendingPiece::default();
        for gap in log.gaps() {
            for (&first_seq, piece) in previous_log.pieces.range(gap.clone()) {
                if piece.is_archive_reference()
                    || piece.end_seq > gap.end
                    || !is_wanted(first_seq, piece)
                {
                    continue;
                }
                supervision::check_caller_rights()?;
                let content = get_contents(&self.unpacker, &[piece])?.pop().flatten();
                let leaves = decode_leaves(host, &self.unpacker, id, piece, content);
                // After damage the gap stays, and its leader fills it or reports it.
                let Some(mut leaves) = none_if_corrupt(leaves)? else { continue };
                for (seq, leaf) in (first_seq..).zip(&mut leaves) {
                    leaf.salted_body.take_if(|_| removed.is_some_and(|it| it.contains(seq)));
                }
                if pending.seqs.end != first_seq || pending.bytes >= PIECE_TARGET_BYTES {
                    self.store(host, packer, log, std::mem::take(&mut pending))?;
                    pending.seqs.start = first_seq;
                }
                pending.seqs.end = piece.end_seq;
                pending.bytes += leaves.iter().map(|leaf| leaf.size_bytes() as u64).sum::<u64>();
                pending.leaves.extend(leaves);
            }
        }
        self.store(host, packer, log, pending)?;
        Ok(log.pieces.len() > piece_count)
    }

    fn store(
        &self,
        host: &Host,
        packer: &ObjectPacker,
        log: &mut CatalogLog,
        PendingPiece { seqs, leaves, .. }: PendingPiece,
    ) -> Result<()> {
        if leaves.is_empty() {
            return Ok(());
        }
        let mut record_count = 0;
        for leaf in &leaves {
            record_count += u64::from(leaf.decode()?.kind == LeafKind::Record);
        }
        let object = packer.store(host, self.unpacker.bucket, &leaves)?;
        let piece =
            LogPiece { end_seq: seqs.end, record_count, format: PieceFormat::Leaves, object };
        log.pieces.insert(seqs.start, piece);
        Ok(())
    }
}
