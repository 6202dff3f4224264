//! The work of one group for a direct backup. Any replica that has the cut can do it, so a change of the leader only repeats a call.
//!
//! `conflict` means that a collection has left the group or was purged after the cut. The backup then needs a later cut.

use bytes::Bytes;

use super::catalog::Piece;
use super::objects::Packer;
use crate::collection::{CollectionId, Status};
use crate::database::backup::original::Original;
use crate::disk::fields::fields;
use crate::error::{Code, Error, Result};
use crate::proof::{Hash, LeafKind, Positions};
use crate::shard::Shard;
use crate::shard::core::Core;
use crate::shard::placement::carried::CarriedLeaf;

/// A piece ends with the block that gives it this size before compression. An erasure sends its piece again.
const PIECE_BYTES: u64 = 8 << 20;
/// One call ends with the piece that gives it this size before compression. All its pieces are in memory.
const CALL_BYTES: usize = 32 << 20;

/// The end of a log at a cut.
#[derive(Clone, Copy, Debug)]
pub struct LogEnd {
    pub id: CollectionId,
    pub end_seq: u64,
    pub head: Hash,
    pub is_purged: bool,
}

/// A log that has changed since an earlier cut.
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
    /// Whether they may lack documents that were erased after the cut.
    pub lacks_documents: bool,
}

fields! {
    LogEnd { id, end_seq, head, is_purged }
    Growth { before, now }
    Gap { log, first_seq, end_seq }
    Delivery { pieces, blocks, lacks_documents }
}

/// The runs of earlier records that a log has erased while it grew, and the number of its archived leaves. `None` if it does not
/// continue the earlier log.
pub type Examined = Option<(Vec<(u64, u64)>, u64)>;

impl LogEnd {
    pub fn of(original: &Original) -> LogEnd {
        let Original { end_seq, head, .. } = *original;
        LogEnd { id: original.descriptor.id, end_seq, head, is_purged: original.is_purged() }
    }

    /// Runs `read` on the collection, if this replica has its log up to this end.
    fn read<T>(&self, shard: &Shard, read: impl FnOnce(&Core) -> Result<T>) -> Result<T> {
        let unchanged = || {
            let state = shard.snapshot();
            let view = state.collections.get(&self.id).filter(|view| {
                let status = view.descriptor.status;
                status.is_complete() && (self.is_purged || status != Status::Purged)
            });
            view.map(|view| view.core.clone()).ok_or_else(|| {
                let detail =
                    format!("collection {} was moved or purged during the backup", self.id);
                Error::new(Code::Conflict, detail)
            })
        };
        let core = unchanged()?;
        if core.ledger.position().end_seq < self.end_seq {
            shard.write_blocks()?;
        }
        let found = core.ledger.has_block(self.end_seq, &self.head).and_then(|has_cut| {
            let lacking = || format!("the replica lacks the last block of collection {}", self.id);
            if has_cut { read(&core) } else { Err(Error::new(Code::NotLeader, lacking())) }
        });
        // Its files may have been deleted or emptied meanwhile.
        unchanged().and(found)
    }
}

/// Compares a log with its earlier state.
pub fn examine(shard: &Shard, Growth { before, now }: &Growth) -> Result<Examined> {
    now.read(shard, |core| {
        let is_longer = before.end_seq <= now.end_seq;
        if !is_longer || !core.ledger.has_block(before.end_seq, &before.head)? {
            return Ok(None);
        }
        // The leaves of a purged collection have no bodies, and all its pieces are sent again.
        let new = before.end_seq..if now.is_purged { 0 } else { now.end_seq };
        let erased = erased_by(core, |seq| new.contains(&seq), 0, before.end_seq)?;
        Ok(Some((erased.runs().to_vec(), core.ledger.referable_end()?)))
    })
}

/// The records from `first_seq` until `end_seq` that are erased by the leaves whose positions are `wanted`.
fn erased_by(
    core: &Core,
    wanted: impl Fn(u64) -> bool,
    first_seq: u64,
    end_seq: u64,
) -> Result<Positions> {
    let (erasures, mut erased) = (core.erasures_for_table(), Positions::default());
    for leaf in &erasures.leaves {
        if wanted(leaf.seq) && leaf.first < end_seq && leaf.last >= first_seq {
            erased.add(&core.erasure_at(leaf.seq)?.positions.within(first_seq, end_seq));
        }
    }
    Ok(erased)
}

/// Makes pieces for the first of the `gaps`. Returns them, and the objects that the caller has to store.
pub fn pack(
    shard: &Shard,
    packer: &Packer,
    gaps: &[Gap],
) -> Result<(Delivery, Vec<(String, Bytes)>)> {
    let (mut delivery, mut objects, mut bytes) = (Delivery::default(), Vec::new(), 0);
    for Gap { log, first_seq, end_seq } in gaps {
        let mut first_seq = *first_seq;
        while first_seq < *end_seq && bytes < CALL_BYTES {
            let archived = log.read(shard, |core| core.ledger.reference_at(first_seq))?;
            let archived =
                archived.filter(|it| it.end_seq() <= *end_seq && it.end_seq() < log.end_seq);
            if let Some(reference) = archived.as_ref().filter(|it| it.first_seq() == first_seq) {
                let (object, content) = packer.pack(&*shard.env.host.random, reference);
                bytes += content.len();
                objects.push((object.name.clone(), content));
                let (end_seq, records) = (reference.end_seq(), reference.records());
                delivery.pieces.push((
                    log.id,
                    first_seq,
                    Piece { end_seq, records, is_reference: true, object },
                ));
                first_seq = end_seq;
                continue;
            }
            // The next piece can be a reference again.
            let seqs = first_seq..archived.map_or(*end_seq, |it| it.end_seq());
            let (stored, lacks_documents) = log.read(shard, |core| {
                let stored = core.ledger.checked_blocks(seqs, PIECE_BYTES)?;
                let is_later = |seq: u64| seq >= log.end_seq;
                let lost = erased_by(core, is_later, first_seq, first_seq + stored.len() as u64)?;
                Ok((stored, !lost.is_empty()))
            })?;
            let count = |kind: LeafKind| stored.iter().filter(|it| it.kind == kind).count() as u64;
            let leaves = stored.iter().map(|leaf| {
                let carried = CarriedLeaf::of(log.id, leaf)?;
                // The replica may not have deleted the documents of a purged collection yet.
                Ok(if log.is_purged { CarriedLeaf { opening: None, ..carried } } else { carried })
            });
            let leaves = leaves.collect::<Result<Vec<_>>>()?;
            let (object, content) = packer.pack(&*shard.env.host.random, &leaves);
            bytes += leaves.iter().map(CarriedLeaf::bytes).sum::<usize>();
            objects.push((object.name.clone(), content));

            let end_seq = first_seq + leaves.len() as u64;
            let piece =
                Piece { end_seq, records: count(LeafKind::Record), is_reference: false, object };
            delivery.pieces.push((log.id, first_seq, piece));
            delivery.blocks += count(LeafKind::BlockHeader);
            delivery.lacks_documents |= lacks_documents;
            first_seq = end_seq;
        }
    }
    Ok((delivery, objects))
}
