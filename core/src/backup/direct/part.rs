//! The work of one group for a direct backup. Any replica that has the blocks of the snapshot can do it, so a change
//! of the leader only repeats a call.
//!
//! `conflict` means that a collection has left the group or was purged after the snapshot. The backup then needs a
//! later snapshot.

use bytes::Bytes;

use super::Bucket;
use super::catalog::{Form, Piece};
use super::objects::{Packer, StoredObject, digest};
use crate::backup::original::Original;
use crate::backup::references::needs_objects;
use crate::collection::{CollectionId, Status};
use crate::disk::fields::{Field, fields};
use crate::error::{Code, Error, Result};
use crate::ledger::{Depth, StoredLeaf, WholeObject};
use crate::proof::{Hash, LeafKind, Positions};
use crate::shard::Shard;
use crate::shard::open_collection::OpenCollection;
use crate::shard::placement::carried::CarriedLeaf;

/// A piece ends with the block that gives it this size before compression. An erasure sends its piece again.
const PIECE_BYTES: u64 = 8 << 20;
/// One call ends with the piece that gives it this size before compression. All its pieces are in memory.
const CALL_BYTES: usize = 32 << 20;

/// About the size of a leaf without its body.
const LEAF_BYTES: usize = 128;

/// The end of a log at a snapshot.
#[derive(Clone, Copy, Debug)]
pub struct LogEnd {
    pub id: CollectionId,
    pub end_seq: u64,
    pub head: Hash,
    pub is_purged: bool,
}

/// A log that has changed since an earlier snapshot.
#[derive(Clone, Copy, Debug)]
pub struct Growth {
    pub before: LogEnd,
    pub now: LogEnd,
}

/// Whole blocks that the backup lacks.
#[derive(Clone, Copy, Debug)]
pub struct Gap {
    pub log: LogEnd,
    pub first_seq: u64,
    pub end_seq: u64,
}

/// The result of one call.
#[derive(Clone, Debug, Default)]
pub struct Delivery {
    /// The pieces in the order of the gaps, each with its collection and the position of its first leaf.
    pub pieces: Vec<(CollectionId, u64, Piece)>,
    /// The number of their blocks.
    pub blocks: u64,
    /// Whether they may lack documents that were erased after the snapshot.
    pub lacks_documents: bool,
}

fields! {
    LogEnd { id, end_seq, head, is_purged }
    Growth { before, now }
    Gap { log, first_seq, end_seq }
    Delivery { pieces, blocks, lacks_documents }
}

/// The runs of earlier records that a log has erased while it grew, and the number of its archived leaves. `None` if
/// it does not continue the earlier log.
pub type Examined = Option<(Vec<(u64, u64)>, u64)>;

impl LogEnd {
    pub fn of(original: &Original) -> LogEnd {
        let Original { end_seq, head, .. } = *original;
        LogEnd { id: original.descriptor.id, end_seq, head, is_purged: original.is_purged() }
    }

    /// Runs `read` on the collection, if this replica has its log up to this end.
    fn read<T>(&self, shard: &Shard, read: impl FnOnce(&OpenCollection) -> Result<T>) -> Result<T> {
        let unchanged = || {
            let state = shard.snapshot();
            let view = state.collections.get(&self.id).filter(|view| {
                let status = view.descriptor.status;
                status.is_complete() && (self.is_purged || status != Status::Purged)
            });
            view.map(|view| view.collection.clone()).ok_or_else(|| {
                let detail =
                    format!("collection {} was moved or purged during the backup", self.id);
                Error::new(Code::Conflict, detail)
            })
        };
        let collection = unchanged()?;
        if collection.ledger.position().end_seq < self.end_seq {
            shard.write_blocks()?;
        }
        let found = collection.ledger.has_block(self.end_seq, &self.head).and_then(|has_cut| {
            let lacking = || format!("the replica lacks the last block of collection {}", self.id);
            if has_cut { read(&collection) } else { Err(Error::new(Code::NotLeader, lacking())) }
        });
        // Its files may have been deleted or emptied meanwhile.
        unchanged().and(found)
    }
}

/// Compares a log with its earlier state.
pub fn examine(shard: &Shard, Growth { before, now }: &Growth) -> Result<Examined> {
    now.read(shard, |collection| {
        let is_longer = before.end_seq <= now.end_seq;
        if !is_longer || !collection.ledger.has_block(before.end_seq, &before.head)? {
            return Ok(None);
        }
        // The leaves of a purged collection have no bodies, and all its pieces are sent again.
        let new = before.end_seq..if now.is_purged { 0 } else { now.end_seq };
        let erased = erased_by(collection, |seq| new.contains(&seq), 0, before.end_seq)?;
        Ok(Some((erased.runs().to_vec(), collection.ledger.referable_end()?)))
    })
}

/// The records from `first_seq` until `end_seq` that are erased by the leaves whose positions pass `is_selected`.
fn erased_by(
    collection: &OpenCollection,
    wanted: impl Fn(u64) -> bool,
    first_seq: u64,
    end_seq: u64,
) -> Result<Positions> {
    let erasures = collection.erasures_for_table();
    let mut erased = Positions::default();
    for leaf in &erasures.leaves {
        if wanted(leaf.seq) && leaf.first < end_seq && leaf.last >= first_seq {
            erased.add(&collection.erasure_at(leaf.seq)?.positions.within(first_seq, end_seq));
        }
    }
    Ok(erased)
}

/// Makes pieces for the first of the `gaps`. Returns them, and the objects that the caller has to store. With
/// `copy_bucket`, archived segments are copied to this bucket. Otherwise the pieces refer to them.
pub fn pack(
    shard: &Shard,
    packer: &Packer,
    gaps: &[Gap],
    copies_to: Option<&dyn Bucket>,
) -> Result<(Delivery, Vec<(String, Bytes)>)> {
    let mut packing =
        Packing { shard, packer, delivery: Delivery::default(), objects: Vec::new(), bytes: 0 };
    for gap in gaps {
        let mut rest = *gap;
        while rest.first_seq < rest.end_seq && packing.bytes < CALL_BYTES {
            let piece = match copies_to {
                Some(bucket) => packing.copy(&rest, bucket)?,
                None => packing.refer(&rest)?,
            };
            let first_seq = std::mem::replace(&mut rest.first_seq, piece.end_seq);
            packing.delivery.pieces.push((rest.log.id, first_seq, piece));
        }
    }
    Ok((packing.delivery, packing.objects))
}

/// One call in progress. Its methods return the first piece of a gap.
struct Packing<'a> {
    shard: &'a Shard,
    packer: &'a Packer,
    delivery: Delivery,
    objects: Vec<(String, Bytes)>,
    /// The size of its pieces before compression.
    bytes: usize,
}

impl Packing<'_> {
    fn refer(&mut self, gap: &Gap) -> Result<Piece> {
        let found = gap
            .log
            .read(self.shard, |collection| collection.ledger.newest_reference_at(gap.first_seq));
        let found = found.map_err(needs_objects)?;
        let reference = match found
            .filter(|it| it.end_seq() <= gap.end_seq && it.end_seq() < gap.log.end_seq)
        {
            Some(reference) if reference.first_seq() == gap.first_seq => reference,
            // The next piece can be a reference again.
            found => return self.leaves(gap, found.map_or(gap.end_seq, |it| it.end_seq())),
        };
        // It may replace the last copy of these blocks.
        reference.check(&self.shard.env.archive, Depth::Content).map_err(needs_objects)?;
        // The segment was read, so this is the last piece of the call.
        self.bytes += CALL_BYTES;
        let object = self.store(&reference);
        Ok(Piece {
            end_seq: reference.end_seq(),
            records: reference.records(),
            form: Form::Reference,
            object,
        })
    }

    fn copy(&mut self, gap: &Gap, bucket: &dyn Bucket) -> Result<Piece> {
        let Some(object) =
            gap.log.read(self.shard, |collection| collection.ledger.object_at(gap.first_seq))?
        else {
            return self.leaves(gap, gap.end_seq);
        };
        let seqs = object.seqs();
        let is_whole = seqs.start == gap.first_seq && seqs.end <= gap.end_seq;
        let is_usable = !object.has_erased
            && !gap.log.is_purged
            && object.key().is_some() == self.packer.key.is_some();
        match (is_whole && is_usable)
            .then(|| self.copy_object(gap, &object, bucket))
            .transpose()?
            .flatten()
        {
            Some(piece) => Ok(piece),
            None => self.leaves(gap, seqs.end.min(gap.end_seq)),
        }
    }

    /// `None` if the service does not make an intact copy. Reading the leaves then shows whether the object is
    /// damaged.
    fn copy_object(
        &mut self,
        gap: &Gap,
        source: &WholeObject,
        bucket: &dyn Bucket,
    ) -> Result<Option<Piece>> {
        let name = format!("{}/{}", self.packer.prefix, digest(source.name.as_bytes()));
        if !bucket.copy(&source.place, &source.name, &name)? {
            return Ok(None);
        }
        let Some(bytes) = bucket.get(&[&name])?.pop().flatten() else { return Ok(None) };
        let leaves = gap.log.read(self.shard, |collection| {
            let read = || collection.ledger.leaves_of_object(&bytes, name.as_ref(), source.key());
            collection.ledger.is_sound_copy(source, &bytes)?.then(read).transpose()
        })?;
        let Some(leaves) = leaves else { return Ok(None) };
        let form = Form::Archived(digest(&bytes), source.key().cloned());
        self.piece(gap, &leaves, form, StoredObject { name, bytes: bytes.len() as u64 }).map(Some)
    }

    /// A piece with leaves before `end_seq`.
    fn leaves(&mut self, gap: &Gap, end_seq: u64) -> Result<Piece> {
        let log = gap.log;
        let stored = log.read(self.shard, |collection| {
            collection.ledger.checked_blocks(gap.first_seq..end_seq, PIECE_BYTES)
        })?;
        let leaves = stored.iter().map(|leaf| {
            let carried = CarriedLeaf::of(log.id, leaf)?;
            // The replica may not have deleted the documents of a purged collection yet.
            Ok(if log.is_purged { CarriedLeaf { opening: None, ..carried } } else { carried })
        });
        let object = self.store(&leaves.collect::<Result<Vec<_>>>()?);
        self.piece(gap, &stored, Form::Leaves, object)
    }

    /// Counts `leaves`, which were read a moment ago, and returns their piece.
    fn piece(
        &mut self,
        gap: &Gap,
        leaves: &[StoredLeaf],
        form: Form,
        object: StoredObject,
    ) -> Result<Piece> {
        let end_seq = gap.first_seq + leaves.len() as u64;
        let is_later = |seq: u64| seq >= gap.log.end_seq;
        let lost = gap.log.read(self.shard, |collection| {
            erased_by(collection, is_later, gap.first_seq, end_seq)
        })?;
        let count = |kind: LeafKind| leaves.iter().filter(|it| it.kind == kind).count() as u64;
        self.bytes += leaves.iter().map(|leaf| LEAF_BYTES + leaf.body_len as usize).sum::<usize>();
        self.delivery.blocks += count(LeafKind::BlockHeader);
        self.delivery.lacks_documents |= !lost.is_empty();
        Ok(Piece { end_seq, records: count(LeafKind::Record), form, object })
    }

    fn store(&mut self, value: &impl Field) -> StoredObject {
        let (object, content) = self.packer.pack(&*self.shard.env.host.random, value);
        self.objects.push((object.name.clone(), content));
        object
    }
}
