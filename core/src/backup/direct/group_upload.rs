//! The work of one group for a direct backup, which sends logs to a bucket in *pieces*: objects with some
//! whole blocks each. A *gap* is a range of blocks that the backup lacks. Any replica that has the blocks of
//! the snapshot can do the work, so a change of the leader only repeats a call.
//!
//! `conflict` means that a collection has left the group or was purged after the snapshot. The backup then needs a
//! later snapshot.

use bytes::Bytes;

use super::BackupBucket;
use super::catalog::{LogPiece, PieceFormat};
use super::objects::{ObjectPacker, StoredObject, sha256_hex};
use crate::backup::references::explain_missing_object;
use crate::backup::snapshot::SourceCollection;
use crate::collection::{CollectionId, CollectionStatus};
use crate::disk::fields::{BinaryField, impl_binary_field};
use crate::error::{Code, Error, Result};
use crate::ledger::{ArchivedObject, ObjectCheckDepth, StoredLeaf};
use crate::proof::{Hash, LeafKind, Positions};
use crate::shard::Shard;
use crate::shard::open_collection::OpenCollection;
use crate::shard::placement::transfer::TransferLeaf;

/// A piece ends with the block that gives it this size before compression. An erasure sends its piece again.
pub const PIECE_TARGET_BYTES: u64 = 8 << 20;
/// One call ends with the piece that gives it this size before compression. All its pieces are in memory.
pub const BATCH_BYTES: usize = 32 << 20;

/// About the size of a leaf without its body.
const LEAF_OVERHEAD_BYTES: usize = 128;

/// The end of a log at a snapshot.
#[derive(Clone, Copy, Debug)]
pub struct LogEnd {
    pub id: CollectionId,
    pub end_seq: u64,
    pub head_hash: Hash,
    pub is_purged: bool,
}

/// A log that has changed since an earlier snapshot.
#[derive(Clone, Copy, Debug)]
pub struct ChangedLog {
    pub previous: LogEnd,
    pub current: LogEnd,
}

/// Whole blocks that the backup lacks.
#[derive(Clone, Copy, Debug)]
pub struct MissingBlockRange {
    pub log: LogEnd,
    pub first_seq: u64,
    pub end_seq: u64,
}

/// The result of one call.
#[derive(Clone, Debug, Default)]
pub struct PieceBatch {
    /// The pieces in the order of the gaps, each with its collection and the position of its first leaf.
    pub pieces: Vec<(CollectionId, u64, LogPiece)>,
    /// The number of their blocks.
    pub block_count: u64,
    /// Whether they may lack documents that were erased after the snapshot.
    pub may_lack_erased_documents: bool,
}

/// What a log has got between two snapshots.
#[derive(Clone, Debug)]
pub struct LogGrowth {
    pub leaves: Vec<TransferLeaf>,
    /// The runs of the records that these leaves erase.
    pub erased: Vec<(u64, u64)>,
}

impl LogGrowth {
    pub fn leaf_bytes(&self) -> u64 {
        self.leaves.iter().map(|leaf| leaf.size_bytes() as u64).sum()
    }
}

/// What pieces have of archived segments.
#[derive(Clone, Copy, Debug)]
pub enum ArchivedSegments<'a> {
    References,
    /// With a bucket, its service is asked to make the copies.
    Copies(Option<&'a dyn BackupBucket>),
}

impl<'a> ArchivedSegments<'a> {
    pub fn new(uses_references: bool, bucket: Option<&'a dyn BackupBucket>) -> Self {
        if uses_references {
            ArchivedSegments::References
        } else {
            ArchivedSegments::Copies(bucket)
        }
    }
}

impl_binary_field! {
    LogGrowth { leaves, erased }
    LogEnd { id, end_seq, head_hash, is_purged }
    ChangedLog { previous, current }
    MissingBlockRange { log, first_seq, end_seq }
    PieceBatch { pieces, block_count, may_lack_erased_documents }
}

/// The runs of earlier records that a log has erased while it grew, and the number of its archived leaves. `None` if
/// it does not continue the earlier log.
pub type LogChanges = Option<(Vec<(u64, u64)>, u64)>;

impl LogEnd {
    pub fn from_source(source: &SourceCollection) -> LogEnd {
        let SourceCollection { end_seq, head_hash, .. } = *source;
        LogEnd { id: source.descriptor.id, end_seq, head_hash, is_purged: source.is_purged() }
    }

    fn to_transfer_leaves(self, stored_leaves: &[StoredLeaf]) -> Result<Vec<TransferLeaf>> {
        let leaves = stored_leaves.iter().map(|leaf| {
            let encoded = TransferLeaf::from_stored(self.id, leaf)?;
            // The replica may not have deleted the documents of a purged collection yet.
            Ok(if self.is_purged { TransferLeaf { salted_body: None, ..encoded } } else { encoded })
        });
        leaves.collect()
    }

    /// Runs `read` on the collection, if this replica has its log up to this end.
    fn with_collection<T>(
        &self,
        shard: &Shard,
        read: impl FnOnce(&OpenCollection) -> Result<T>,
    ) -> Result<T> {
        let current_collection = || {
            let state = shard.snapshot();
            let view = state.collections.get(&self.id).filter(|view| {
                let status = view.descriptor.status;
                status.has_all_leaves() && (self.is_purged || status != CollectionStatus::Purged)
            });
            view.map(|view| view.collection.clone()).ok_or_else(|| {
                let detail =
                    format!("collection {} was moved or purged during the backup", self.id);
                Error::new(Code::Conflict, detail)
            })
        };
        let collection = current_collection()?;
        if collection.ledger.position().end_seq < self.end_seq {
            shard.write_sealed_blocks()?;
        }
        let result =
            collection.ledger.has_block(self.end_seq, &self.head_hash).and_then(|has_last_block| {
                let missing_block_detail =
                    || format!("the replica lacks the last block of collection {}", self.id);
                if has_last_block {
                    read(&collection)
                } else {
                    Err(Error::new(Code::NotLeader, missing_block_detail()))
                }
            });
        // Its files may have been deleted or emptied meanwhile.
        current_collection().and(result)
    }
}

impl ChangedLog {
    /// The records that the new leaves erase. `None` if the log does not continue the earlier one.
    fn newly_erased(&self, collection: &OpenCollection) -> Result<Option<Vec<(u64, u64)>>> {
        let ChangedLog { previous, current } = self;
        let has_not_shrunk = previous.end_seq <= current.end_seq;
        if !has_not_shrunk || !collection.ledger.has_block(previous.end_seq, &previous.head_hash)? {
            return Ok(None);
        }
        // The leaves of a purged collection have no bodies, and all its documents are removed anyway.
        let new_seqs = previous.end_seq..if current.is_purged { 0 } else { current.end_seq };
        let erased =
            erased_positions(collection, |seq| new_seqs.contains(&seq), 0, previous.end_seq)?;
        Ok(Some(erased.runs().to_vec()))
    }
}

/// Compares a log with its earlier state.
pub fn find_changes(shard: &Shard, log: &ChangedLog) -> Result<LogChanges> {
    log.current.with_collection(shard, |collection| {
        let Some(erased) = log.newly_erased(collection)? else { return Ok(None) };
        Ok(Some((erased, collection.ledger.archived_end_seq()?)))
    })
}

/// Reads the new leaves of `logs`. Returns `None` if they have more than `bytes_max`, or if a log does not continue its earlier
/// state. Fails with `conflict` if one of their documents was erased after the snapshot.
pub fn read_growth(
    shard: &Shard,
    logs: &[ChangedLog],
    mut bytes_max: u64,
) -> Result<Option<Vec<LogGrowth>>> {
    let mut all_growth = Vec::new();
    for log in logs {
        let seqs = log.previous.end_seq..log.current.end_seq;
        let growth = log.current.with_collection(shard, |collection| {
            let Some(erased) = log.newly_erased(collection)? else { return Ok(None) };
            let stored_leaves = match seqs.is_empty() {
                true => Vec::new(),
                false => collection.ledger.read_verified_blocks(seqs.clone(), bytes_max)?,
            };
            if seqs.start + (stored_leaves.len() as u64) < seqs.end {
                return Ok(None);
            }
            if !erased_positions(collection, |seq| seq >= seqs.end, seqs.start, seqs.end)?
                .is_empty()
            {
                return Err(Error::new(
                    Code::Conflict,
                    "a new record was erased during the backup",
                ));
            }
            Ok(Some(LogGrowth { leaves: log.current.to_transfer_leaves(&stored_leaves)?, erased }))
        })?;
        let Some(growth) = growth.filter(|it| it.leaf_bytes() <= bytes_max) else {
            return Ok(None);
        };
        bytes_max -= growth.leaf_bytes();
        all_growth.push(growth);
    }
    Ok(Some(all_growth))
}

/// The records from `first_seq` until `end_seq` that are erased by the leaves whose positions pass `is_selected`.
fn erased_positions(
    collection: &OpenCollection,
    is_selected: impl Fn(u64) -> bool,
    first_seq: u64,
    end_seq: u64,
) -> Result<Positions> {
    let erasures = collection.erasures_including_pending();
    let mut erased = Positions::default();
    for leaf in &erasures.leaves {
        if is_selected(leaf.seq) && leaf.first < end_seq && leaf.last >= first_seq {
            erased
                .add(&collection.erasure_at(leaf.seq)?.positions.restricted_to(first_seq, end_seq));
        }
    }
    Ok(erased)
}

/// Makes pieces for the first of the `gaps`. It ends with the piece that gives them `bytes_max`. Returns them, and the
/// objects that the caller has to store.
pub fn pack_gaps(
    shard: &Shard,
    packer: &ObjectPacker,
    gaps: &[MissingBlockRange],
    archived: ArchivedSegments<'_>,
    bytes_max: usize,
) -> Result<(PieceBatch, Vec<(String, Bytes)>)> {
    let mut builder = PieceBatchBuilder {
        shard,
        packer,
        batch: PieceBatch::default(),
        objects: Vec::new(),
        uncompressed_bytes: 0,
    };
    for gap in gaps {
        let mut remaining_gap = *gap;
        while remaining_gap.first_seq < remaining_gap.end_seq
            && builder.uncompressed_bytes < bytes_max
        {
            let piece = match archived {
                ArchivedSegments::References => builder.reference_piece(&remaining_gap)?,
                ArchivedSegments::Copies(Some(bucket)) => {
                    builder.copy_piece(&remaining_gap, bucket)?
                }
                ArchivedSegments::Copies(None) => {
                    builder.leaves_piece(&remaining_gap, gap.end_seq)?
                }
            };
            let first_seq = std::mem::replace(&mut remaining_gap.first_seq, piece.end_seq);
            builder.batch.pieces.push((remaining_gap.log.id, first_seq, piece));
        }
    }
    Ok((builder.batch, builder.objects))
}

/// One call in progress. Its methods return the first piece of a gap.
struct PieceBatchBuilder<'a> {
    shard: &'a Shard,
    packer: &'a ObjectPacker,
    batch: PieceBatch,
    objects: Vec<(String, Bytes)>,
    /// The size of its pieces before compression.
    uncompressed_bytes: usize,
}

impl PieceBatchBuilder<'_> {
    fn reference_piece(&mut self, gap: &MissingBlockRange) -> Result<LogPiece> {
        let candidate = gap.log.with_collection(self.shard, |collection| {
            collection.ledger.newest_reference_at(gap.first_seq)
        });
        let candidate = candidate.map_err(explain_missing_object)?;
        let reference = match candidate
            .filter(|it| it.end_seq() <= gap.end_seq && it.end_seq() < gap.log.end_seq)
        {
            Some(reference) if reference.first_seq() == gap.first_seq => reference,
            // The next piece can be a reference again.
            candidate => {
                return self.leaves_piece(gap, candidate.map_or(gap.end_seq, |it| it.end_seq()));
            }
        };
        // It may replace the last copy of these blocks.
        reference
            .check_objects_exist(&self.shard.env.archive, ObjectCheckDepth::Content)
            .map_err(explain_missing_object)?;
        // The segment was read, so this is the last piece of the call.
        self.uncompressed_bytes += BATCH_BYTES;
        let object = self.queue_object(&reference);
        Ok(LogPiece {
            end_seq: reference.end_seq(),
            record_count: reference.record_count(),
            format: PieceFormat::ArchiveReference,
            object,
        })
    }

    fn copy_piece(
        &mut self,
        gap: &MissingBlockRange,
        bucket: &dyn BackupBucket,
    ) -> Result<LogPiece> {
        let Some(object) = gap
            .log
            .with_collection(self.shard, |collection| collection.ledger.object_at(gap.first_seq))?
        else {
            return self.leaves_piece(gap, gap.end_seq);
        };
        let seqs = object.seqs();
        let is_within_gap = seqs.start == gap.first_seq && seqs.end <= gap.end_seq;
        let is_usable = !object.has_pending_erasure
            && !gap.log.is_purged
            && object.key().is_some() == self.packer.key.is_some();
        match (is_within_gap && is_usable)
            .then(|| self.copy_object(gap, &object, bucket))
            .transpose()?
            .flatten()
        {
            Some(piece) => Ok(piece),
            None => self.leaves_piece(gap, seqs.end.min(gap.end_seq)),
        }
    }

    /// `None` if the service does not make an intact copy. Reading the leaves then shows whether the object is
    /// damaged.
    fn copy_object(
        &mut self,
        gap: &MissingBlockRange,
        source: &ArchivedObject,
        bucket: &dyn BackupBucket,
    ) -> Result<Option<LogPiece>> {
        let name = format!("{}/{}", self.packer.prefix, sha256_hex(source.name.as_bytes()));
        if !bucket.copy_from_archive(&source.object_store, &source.name, &name)? {
            return Ok(None);
        }
        let Some(bytes) = bucket.get(&[&name])?.pop().flatten() else { return Ok(None) };
        let leaves = gap.log.with_collection(self.shard, |collection| {
            let read = || collection.ledger.leaves_of_object(&bytes, name.as_ref(), source.key());
            collection.ledger.is_valid_copy(source, &bytes)?.then(read).transpose()
        })?;
        let Some(leaves) = leaves else { return Ok(None) };
        let format = PieceFormat::ArchiveObjectCopy(sha256_hex(&bytes), source.key().cloned());
        self.finish_piece(gap, &leaves, format, StoredObject { name, bytes: bytes.len() as u64 })
            .map(Some)
    }

    /// A piece with leaves before `end_seq`.
    fn leaves_piece(&mut self, gap: &MissingBlockRange, end_seq: u64) -> Result<LogPiece> {
        let log = gap.log;
        let stored_leaves = log.with_collection(self.shard, |collection| {
            collection.ledger.read_verified_blocks(gap.first_seq..end_seq, PIECE_TARGET_BYTES)
        })?;
        let object = self.queue_object(&log.to_transfer_leaves(&stored_leaves)?);
        self.finish_piece(gap, &stored_leaves, PieceFormat::Leaves, object)
    }

    /// Counts `leaves`, which were read a moment ago, and returns their piece.
    fn finish_piece(
        &mut self,
        gap: &MissingBlockRange,
        leaves: &[StoredLeaf],
        format: PieceFormat,
        object: StoredObject,
    ) -> Result<LogPiece> {
        let end_seq = gap.first_seq + leaves.len() as u64;
        let is_later = |seq: u64| seq >= gap.log.end_seq;
        let erased_later = gap.log.with_collection(self.shard, |collection| {
            erased_positions(collection, is_later, gap.first_seq, end_seq)
        })?;
        let count_leaves =
            |kind: LeafKind| leaves.iter().filter(|it| it.kind == kind).count() as u64;
        self.uncompressed_bytes +=
            leaves.iter().map(|leaf| LEAF_OVERHEAD_BYTES + leaf.body_len as usize).sum::<usize>();
        self.batch.block_count += count_leaves(LeafKind::BlockHeader);
        self.batch.may_lack_erased_documents |= !erased_later.is_empty();
        Ok(LogPiece { end_seq, record_count: count_leaves(LeafKind::Record), format, object })
    }

    fn queue_object(&mut self, value: &impl BinaryField) -> StoredObject {
        let (object, content) = self.packer.pack(&*self.shard.env.host.random, value);
        self.objects.push((object.name.clone(), content));
        object
    }
}
