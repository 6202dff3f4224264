//! Lets a backup refer to an archived segment instead of copying its blocks. A reference consists of the stub, and of
//! the tile hashes that the segment has added. The ledger of a backup never changes an object.

use std::sync::Arc;

use super::checking::Depth;
use super::following::RefreshedSegment;
use super::shelf::Shelf;
use super::stub::Stub;
use crate::archive::Archive;
use crate::disk::fields::{Field, fields};
use crate::error::{Code, Error, Result};
use crate::host::bugs::bug;
use crate::host::supervision;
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

/// The archived part of a log that a backup copies.
pub struct ArchivedSource<'a> {
    /// See [`Ledger::referable_end`]. 0 if the backup must have no references.
    pub end_seq: u64,
    /// See [`Ledger::newest_reference_at`].
    pub reference_at: Box<dyn Fn(u64) -> Result<Option<Reference>> + 'a>,
}

impl ArchivedSource<'_> {
    /// The stub of the source for the same blocks as `segment`.
    fn stub_like(&self, segment: &Segment) -> Result<Option<Stub>> {
        let own = &segment.trailer;
        let is_same = |it: &Stub| {
            (it.outline.trailer.first_seq, it.outline.trailer.head) == (own.first_seq, own.head)
        };
        Ok((self.reference_at)(own.first_seq)?.map(|it| it.stub).filter(is_same))
    }
}

impl Reference {
    /// Returns `corrupt` unless its objects exist.
    pub fn check(&self, archive: &Archive, depth: Depth) -> Result<()> {
        Shelf::of_stub(archive, &self.stub)?.check(&self.stub, depth)
    }

    /// Whether it names objects of this database, in their current object store.
    pub fn is_current(&self, archive: &Archive) -> Result<bool> {
        let outline = &self.stub.outline;
        Ok(outline.shelf.split('/').next() == Some(&archive.own_folder())
            && Shelf::of_stub(archive, &self.stub)?.place.address() == outline.place)
    }

    /// The position of its first leaf.
    pub fn first_seq(&self) -> u64 {
        self.stub.outline.trailer.first_seq
    }

    /// The position after its last leaf.
    pub fn end_seq(&self) -> u64 {
        self.stub.outline.trailer.end_seq
    }

    /// The number of its records.
    pub fn records(&self) -> u64 {
        self.stub.outline.tally.records
    }
}

impl Ledger {
    /// The number of leaves for which [`Ledger::reference_at`] has references. The oldest format lacks the tiles for
    /// them.
    pub fn referable_end(&self) -> Result<u64> {
        let end_seq = self.archived_end()?;
        Ok(if end_seq > 0 && self.store.tree().has_half_levels()? { end_seq } else { 0 })
    }

    /// Like [`Ledger::reference_at`], but names the objects that readers use: the newest ones, in their current
    /// object store. A stub can stay outdated for ever, for example after the settings have returned to an earlier
    /// object store.
    pub fn newest_reference_at(&self, seq: u64) -> Result<Option<Reference>> {
        let Some(reference) = self.reference_at(seq)? else { return Ok(None) };
        let archived = self.store.archived();
        let view = self.store.current();
        let Some(segment) = archived.segment_at(&view, seq)? else { return Ok(Some(reference)) };
        let RefreshedSegment { prefix: shelf, stub, .. } =
            archived.follow_segment(segment.number)?;
        archived.check_not_lost(reference.first_seq(), reference.end_seq())?;
        let Stub { mut outline, objects } = Stub::clone(&stub);
        shelf.place.address().clone_into(&mut outline.place);
        Ok(Some(Reference { stub: Stub::new(outline, objects), ..reference }))
    }

    /// The reference to the archived segment that contains leaf `seq`.
    pub fn reference_at(&self, seq: u64) -> Result<Option<Reference>> {
        let store = &*self.store;
        let archived = self.store.archived();
        if seq >= self.referable_end()? {
            return Ok(None);
        }
        store.retrying_unloaded(|view| {
            let Some(segment) = archived.segment_at(view, seq)? else { return Ok(None) };
            let trailer = &segment.trailer;
            let of_level = |level| {
                let first = hashes_at(level, trailer.first_seq);
                let count = hashes_at(level, trailer.end_seq) - first;
                store.tree().read_tile_hashes(level, first, count)
            };
            let levels = (1..LEVELS_MAX).map(of_level).collect::<Result<_>>()?;
            Ok(Some(Reference { stub: archived.stub(segment.number)?, levels }))
        })
    }

    /// Whether this ledger can add references. One that stores the hashes of its leaves cannot.
    pub fn takes_references(&self) -> Result<bool> {
        self.store.tree().has_leaf_level().map(|has_leaf_level| !has_leaf_level)
    }

    /// Adds the segment of `reference`. A block must follow before the end of the ledger is stored. Returns
    /// `integrity_violation` if it does not continue this ledger.
    pub fn append_reference(&self, reference: &Reference) -> Result<()> {
        let store = &*self.store;
        let outline = &reference.stub.outline;
        let trailer = &outline.trailer;
        let appender = &mut *store.lock();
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
            appender.finish_tail(store, &mut view)?;
        }
        let number = view.segment_count() + 1;
        let path = store.segment_path(number);
        appender.note_dir(true);
        store.pool().forget(&path);
        let segment = store.archived().write_stub(&path, number, &reference.stub)?;
        for (level, hashes) in (1..LEVELS_MAX).zip(&reference.levels).rev() {
            appender.write_tiles(store, level, (trailer.first_block, trailer.first_seq), hashes)?;
        }
        view.add_finished(segment, &outline.tally);
        store.publish(view, appender);
        Ok(())
    }

    /// The number of records to which the ledger of a backup refers. A segment without records counts as one, because
    /// it needs the archive too. Until [`Ledger::align_archive`] has succeeded, references can follow copies, so this
    /// looks at all segments.
    pub fn referred_records(&self) -> Result<u64> {
        let store = &*self.store;
        let archived = self.store.archived();
        let has_places = store.pool().archive().is_some_and(|archive| archive.has_places());
        if !has_places && self.archived_end()? == 0 {
            return Ok(0);
        }
        let of_segment = |number| match archived.contains(&store.current(), number) {
            Ok(true) => Ok(archived.outline(number)?.tally.records.max(1)),
            Err(error) if error.code() != Code::Corrupt => Err(error),
            // `check_segments` reports damage.
            _ => Ok(0),
        };
        (1..self.position().segment).map(of_segment).sum()
    }

    /// Gives the ledger of a backup the references of its source, and checks their objects. If the source has no
    /// reference for the same blocks, it fetches them from the archive. Returns whether it has fetched any.
    pub fn align_archive(&self, source: &ArchivedSource<'_>) -> Result<bool> {
        let store = &*self.store;
        let archived = self.store.archived();
        if source.end_seq == 0 && self.referred_records()? == 0 {
            return Ok(false);
        }
        let archive = archived.archive()?;
        let _turn = archived.stubs.turn.lock();
        let count = self.position().segment.saturating_sub(1);
        let segment = |number: u32| store.segment(&store.current(), number as usize - 1).cloned();

        // The stubs are the first segments, so they end where the two ledgers first differ.
        let mut referred = 0;
        while referred < count {
            let segment = segment(referred + 1)?;
            let stub =
                (segment.trailer.end_seq <= source.end_seq).then(|| source.stub_like(&segment));
            let Some(stub) = stub.transpose()?.flatten() else { break };
            let is_copy = segment.archived.is_none();
            // The stub is about to replace what may be the last good copy, so check every byte.
            let depth = if is_copy { Depth::Content } else { Depth::Length };
            if !bug!("copy_dropped_unchecked") {
                Shelf::of_stub(archive, &stub)?.check(&stub, depth)?;
            }
            let is_outdated =
                !is_copy && encoded(&archived.stub(segment.number)?) != encoded(&stub);
            if is_copy || is_outdated && !bug!("references_not_renewed") {
                archived.put_stub(segment.number, &stub)?;
            }
            referred += 1;
        }

        // Download the remaining archived segments, the newest first.
        let mut has_fetched = false;
        for number in (referred + 1..=count).rev() {
            let segment = segment(number)?;
            if segment.archived.is_some() {
                let stub = match source.stub_like(&segment)? {
                    Some(stub) => Arc::new(stub),
                    None => archived.follow_segment(number)?.stub,
                };
                archived.bring_back(number, stub, &supervision::check_rights)?;
                has_fetched = true;
            }
        }
        Ok(has_fetched)
    }
}

fn encoded(stub: &Stub) -> Vec<u8> {
    let mut bytes = Vec::new();
    stub.put(&mut bytes);
    bytes
}
