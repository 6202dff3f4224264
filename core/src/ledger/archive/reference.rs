//! What a backup has of an archived segment instead of its blocks: the stub, and the tile hashes that the segment has added. The
//! ledger of a backup never changes an object.

use super::stub::Stub;
use crate::disk::fields::fields;
use crate::error::{Code, Error, Result};
use crate::ledger::Ledger;
use crate::ledger::tree::tiles::{LEVELS_MAX, hashes_at};
use crate::ledger::view::{Segment, View};
use crate::proof::Hash;

/// An archived segment, as another ledger can add it.
#[derive(Clone, Debug)]
pub struct Reference {
    stub: Stub,
    /// The hashes of each level above the leaves.
    levels: Vec<Vec<Hash>>,
}

fields!(Reference { stub, levels });

impl Reference {
    /// The position of its first leaf.
    pub fn first_seq(&self) -> u64 {
        self.stub.outline.trailer.first_seq
    }

    /// The position after its last leaf.
    pub fn end_seq(&self) -> u64 {
        self.stub.outline.trailer.end_seq
    }

    /// The number of its blocks.
    pub fn blocks(&self) -> u64 {
        self.stub.outline.trailer.blocks
    }

    /// The number of its records.
    pub fn records(&self) -> u64 {
        self.stub.outline.tally.records
    }
}

impl Ledger {
    /// The number of leaves for which [`Ledger::reference_at`] has references. The oldest format lacks the tiles for them.
    pub fn referable_end(&self) -> Result<u64> {
        let end_seq = self.archived_end()?;
        Ok(if end_seq > 0 && self.store.has_half_levels()? { end_seq } else { 0 })
    }

    /// The reference to the archived segment that contains leaf `seq`.
    pub fn reference_at(&self, seq: u64) -> Result<Option<Reference>> {
        let store = &*self.store;
        if seq >= self.referable_end()? {
            return Ok(None);
        }
        store.retrying_unloaded(|view| {
            let Some(segment) = store.archived_at(view, seq)? else { return Ok(None) };
            let trailer = &segment.trailer;
            let of_level = |level| {
                let first = hashes_at(level, trailer.first_seq);
                store.read_tile_hashes(level, first, hashes_at(level, trailer.end_seq) - first)
            };
            let levels = (1..LEVELS_MAX).map(of_level).collect::<Result<_>>()?;
            Ok(Some(Reference { stub: store.stub(segment.number)?, levels }))
        })
    }

    /// Whether this ledger can add references. One that stores the hashes of its leaves cannot.
    pub fn takes_references(&self) -> Result<bool> {
        self.store.has_leaf_level().map(|has_leaf_level| !has_leaf_level)
    }

    /// Adds the segment of `reference`. A block must follow before the end of the ledger is stored. Returns `integrity_violation`
    /// if it does not continue this ledger.
    pub fn append_reference(&self, reference: &Reference) -> Result<()> {
        let (store, outline) = (&*self.store, &reference.stub.outline);
        let (trailer, appender) = (&outline.trailer, &mut *store.lock());
        store.load_tail(appender)?;
        let mut view = View::clone(&store.current());
        let end = view.end;
        if (trailer.first_block, trailer.first_seq, outline.previous_hash)
            != (end.blocks, end.end_seq, end.head)
        {
            let detail = format!("block {} does not continue the copy of its log", end.blocks);
            return Err(Error::new(Code::IntegrityViolation, detail));
        }
        if view.tail.is_some() {
            store.finish_tail(&mut view, appender)?;
        }
        let number = view.segment_count() + 1;
        let path = store.segment_path(number);
        appender.dirty.dir = true;
        store.pool().forget(&path);
        let segment = store.write_stub(&path, number, &reference.stub)?;
        for (level, hashes) in (1..LEVELS_MAX).zip(&reference.levels).rev() {
            store.write_tiles(level, (trailer.first_block, trailer.first_seq), hashes, appender)?;
        }
        view.add_finished(segment, &outline.tally);
        store.publish(view, appender);
        Ok(())
    }

    /// Makes the finished segments of a backup like those of its source, which has archived its first `archived_end` leaves.
    /// `reference_at` is [`Ledger::reference_at`] of the source. Blocks that the source has brought back are fetched from the archive.
    pub fn align_archive(
        &self,
        archived_end: u64,
        reference_at: &dyn Fn(u64) -> Result<Option<Reference>>,
    ) -> Result<()> {
        let store = &*self.store;
        if archived_end == 0 && self.archived_end()? == 0 {
            return Ok(());
        }
        let _turn = store.stubs.turn.lock();
        let count = self.position().segment.saturating_sub(1) as usize;
        let segment = |place| store.segment(&store.current(), place).cloned();
        for place in (0..count).rev() {
            let segment = segment(place)?;
            if segment.archived.is_some() && segment.trailer.end_seq > archived_end {
                let stub = store.stub(segment.number)?;
                let stub = store.newer_stub(&stub)?.unwrap_or(stub);
                store.bring_back(segment.number, stub, &|| Ok(()))?;
            }
        }
        // The source has moved its objects to another place. The first stub changes last.
        let readdressed = |segment: &Segment| -> Result<Option<Stub>> {
            let (own, is_archived) = (&segment.trailer, segment.archived.is_some());
            let found = is_archived.then(|| reference_at(own.first_seq)).transpose()?.flatten();
            let Some(Reference { stub, .. }) = found else { return Ok(None) };
            let Stub { mut outline, objects } = store.stub(segment.number)?;
            if outline.shelf != stub.outline.shelf || outline.place == stub.outline.place {
                return Ok(None);
            }
            outline.place = stub.outline.place;
            Ok(Some(Stub::new(outline, objects)))
        };
        if count > 0 && readdressed(&*segment(0)?)?.is_some() {
            for place in (0..count).rev() {
                if let Some(stub) = readdressed(&*segment(place)?)? {
                    store.put_stub(place as u32 + 1, &stub)?;
                }
            }
        }
        for place in 0..count {
            let segment = segment(place)?;
            let own = &segment.trailer;
            if segment.archived.is_some() {
                continue;
            }
            let found = (own.end_seq <= archived_end).then(|| reference_at(own.first_seq));
            let is_same = |found: &Reference| {
                let trailer = &found.stub.outline.trailer;
                (trailer.first_seq, trailer.head) == (own.first_seq, own.head)
            };
            // If the segments of the two ledgers end at other blocks, the backup keeps its copies.
            let Some(reference) = found.transpose()?.flatten().filter(is_same) else { break };
            store.put_stub(segment.number, &reference.stub)?;
        }
        Ok(())
    }
}
