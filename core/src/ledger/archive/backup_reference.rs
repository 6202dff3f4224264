//! Lets a backup refer to an archived segment instead of copying its blocks. A reference has the stub and the tile
//! hashes that the segment has added. A *stub* is the local file that replaces an archived segment and lists its
//! objects. A backup's ledger never changes an object.

use std::sync::Arc;

use super::prefix::ArchivePrefix;
use super::refresh::RefreshedSegment;
use super::stub::Stub;
use super::verify::ObjectCheckDepth;
use crate::archive::Archive;
use crate::disk::fields::{BinaryField, impl_binary_field};
use crate::error::{Code, Error, Result};
use crate::host::bugs::seeded_bug;
use crate::host::supervision;
use crate::ledger::Ledger;
use crate::ledger::tree::tiles::{LEVELS_MAX, hash_count};
use crate::ledger::view::{FinishedSegment, LedgerView};
use crate::proof::Hash;

/// An archived segment, as another ledger can add it.
#[derive(Clone, Debug)]
pub struct SegmentReference {
    stub: Stub,
    /// The hashes of each level above the leaves.
    tile_hashes_by_level: Vec<Vec<Hash>>,
}

impl_binary_field!(SegmentReference { stub, tile_hashes_by_level });

/// The archived part of a log that a backup copies.
pub struct BackupSourceArchive<'a> {
    /// The number of leaves for which there are references. 0 if the backup must have no references.
    pub end_seq: u64,
    /// See [`Ledger::newest_reference_at`].
    pub reference_at: Box<dyn Fn(u64) -> Result<Option<SegmentReference>> + 'a>,
}

impl BackupSourceArchive<'_> {
    /// The stub of the source for the same blocks as `segment`.
    fn matching_stub(&self, segment: &FinishedSegment) -> Result<Option<Stub>> {
        let trailer = &segment.trailer;
        let is_same = |it: &Stub| {
            (it.outline.trailer.first_seq, it.outline.trailer.head_hash)
                == (trailer.first_seq, trailer.head_hash)
        };
        Ok((self.reference_at)(trailer.first_seq)?.map(|it| it.stub).filter(is_same))
    }
}

impl SegmentReference {
    /// Returns `corrupt` unless its objects exist.
    pub fn check_objects_exist(&self, archive: &Archive, depth: ObjectCheckDepth) -> Result<()> {
        ArchivePrefix::for_stub(archive, &self.stub)?.check_objects(&self.stub, depth)
    }

    /// Reads and hashes its objects. Returns `corrupt` if a restore would lack one.
    pub fn verify_objects(&self, archive: &Archive) -> Result<()> {
        ArchivePrefix::for_stub(archive, &self.stub)?.check_unreplaced_objects(&self.stub)
    }

    /// Whether it names objects of this database, in their current object store.
    pub fn is_current(&self, archive: &Archive) -> Result<bool> {
        let outline = &self.stub.outline;
        Ok(outline.prefix.split('/').next() == Some(&archive.database_folder())
            && ArchivePrefix::for_stub(archive, &self.stub)?.object_store.address()
                == outline.store_address)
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
    pub fn record_count(&self) -> u64 {
        self.stub.outline.totals.record_count
    }
}

impl Ledger {
    /// Like [`Ledger::reference_at`], but names the objects that readers use: the newest ones, in their current
    /// object store. A stub can stay outdated for ever, for example after the settings have returned to an earlier
    /// object store.
    pub fn newest_reference_at(&self, seq: u64) -> Result<Option<SegmentReference>> {
        let Some(reference) = self.reference_at(seq)? else { return Ok(None) };
        let archived = self.files.archived_segments();
        let view = self.files.current_view();
        let Some(segment) = archived.segment_at(&view, seq)? else { return Ok(Some(reference)) };
        let RefreshedSegment { prefix, stub, .. } = archived.refresh_segment(segment.number)?;
        archived.check_no_document_lost(reference.first_seq(), reference.end_seq())?;
        let Stub { mut outline, objects } = Stub::clone(&stub);
        prefix.object_store.address().clone_into(&mut outline.store_address);
        Ok(Some(SegmentReference { stub: Stub::new(outline, objects), ..reference }))
    }

    /// The reference to the archived segment that contains leaf `seq`.
    pub fn reference_at(&self, seq: u64) -> Result<Option<SegmentReference>> {
        let files = &*self.files;
        let archived = self.files.archived_segments();
        if seq >= self.archived_end_seq()? {
            return Ok(None);
        }
        files.with_view(|view| {
            let Some(segment) = archived.segment_at(view, seq)? else { return Ok(None) };
            let trailer = &segment.trailer;
            let level_hashes = |level| {
                let first = hash_count(level, trailer.first_seq);
                let count = hash_count(level, trailer.end_seq) - first;
                files.tree().read_tile_hashes(level, first, count)
            };
            let tile_hashes_by_level = (1..LEVELS_MAX).map(level_hashes).collect::<Result<_>>()?;
            Ok(Some(SegmentReference {
                stub: archived.stub(segment.number)?,
                tile_hashes_by_level,
            }))
        })
    }

    /// Whether this ledger can add references. One that stores the hashes of its leaves cannot.
    pub fn accepts_references(&self) -> Result<bool> {
        self.files.tree().stores_leaf_hashes().map(|stores_leaf_hashes| !stores_leaf_hashes)
    }

    /// Adds the segment of `reference`. A block must follow before the end of the ledger is stored. Returns
    /// `integrity_violation` if it does not continue this ledger.
    pub fn append_reference(&self, reference: &SegmentReference) -> Result<()> {
        let files = &*self.files;
        let outline = &reference.stub.outline;
        let trailer = &outline.trailer;
        let appender = &mut *files.lock_appender();
        files.index_active_segment(appender)?;
        let mut view = LedgerView::clone(&files.current_view());
        let end = view.end;
        if (trailer.first_block, trailer.first_seq, outline.previous_hash)
            != (end.block_count, end.end_seq, end.head_hash)
        {
            let detail = format!("block {} does not continue the copy of its log", end.block_count);
            return Err(Error::new(Code::IntegrityViolation, detail));
        }
        if view.active_segment.is_some() {
            appender.finish_active_segment(files, &mut view)?;
        }
        let number = view.segment_count() + 1;
        let path = files.segment_path(number);
        appender.mark_dir_dirty(true);
        files.pool().evict(&path);
        let segment = files.archived_segments().write_stub(&path, number, &reference.stub)?;
        for (level, hashes) in (1..LEVELS_MAX).zip(&reference.tile_hashes_by_level).rev() {
            appender.write_tiles(files, level, (trailer.first_block, trailer.first_seq), hashes)?;
        }
        view.add_finished_segment(segment, &outline.totals);
        files.publish(view, appender);
        Ok(())
    }

    /// The number of records to which the ledger of a backup refers. A segment without records counts as one, because
    /// it needs the archive too. Until [`Ledger::sync_references`] has succeeded, references can follow copies, so this
    /// looks at all segments.
    pub fn referenced_record_count(&self) -> Result<u64> {
        let files = &*self.files;
        let archived = self.files.archived_segments();
        let has_object_stores =
            files.pool().archive().is_some_and(|archive| archive.has_ever_had_object_store());
        if !has_object_stores && self.archived_end_seq()? == 0 {
            return Ok(0);
        }
        let segment_records = |number| match archived.is_archived(&files.current_view(), number) {
            Ok(true) => Ok(archived.outline(number)?.totals.record_count.max(1)),
            Err(error) if error.code() != Code::Corrupt => Err(error),
            // `check_segments` reports damage.
            _ => Ok(0),
        };
        (1..self.position().segment_number).map(segment_records).sum()
    }

    /// Gives the ledger of a backup the references of its source, and checks their objects. If the source has no
    /// reference for the same blocks, it fetches them from the archive. Returns whether it has fetched any.
    pub fn sync_references(&self, source: &BackupSourceArchive<'_>) -> Result<bool> {
        let files = &*self.files;
        let archived = self.files.archived_segments();
        if source.end_seq == 0 && self.referenced_record_count()? == 0 {
            return Ok(false);
        }
        let archive = archived.archive()?;
        let _guard = archived.stub_state.update_lock.lock();
        let finished_count = self.position().segment_number.saturating_sub(1);
        let segment = |number: u32| {
            files.finished_segment(&files.current_view(), number as usize - 1).cloned()
        };

        // The stubs are the first segments, so they end where the two ledgers first differ.
        let mut referenced_count = 0;
        while referenced_count < finished_count {
            let segment = segment(referenced_count + 1)?;
            let stub =
                (segment.trailer.end_seq <= source.end_seq).then(|| source.matching_stub(&segment));
            let Some(stub) = stub.transpose()?.flatten() else { break };
            let is_copy = segment.stub_summary.is_none();
            // The stub is about to replace what may be the last good copy, so check every byte.
            let depth = if is_copy { ObjectCheckDepth::Content } else { ObjectCheckDepth::Length };
            if !seeded_bug!("copy_dropped_unchecked") {
                ArchivePrefix::for_stub(archive, &stub)?.check_objects(&stub, depth)?;
            }
            let is_outdated =
                !is_copy && encode_stub(&archived.stub(segment.number)?) != encode_stub(&stub);
            if is_copy || is_outdated && !seeded_bug!("references_not_renewed") {
                archived.install_stub(segment.number, &stub)?;
            }
            referenced_count += 1;
        }

        // Download the remaining archived segments, the newest first.
        let mut has_fetched = false;
        for number in (referenced_count + 1..=finished_count).rev() {
            let segment = segment(number)?;
            if segment.stub_summary.is_some() {
                let stub = match source.matching_stub(&segment)? {
                    Some(stub) => Arc::new(stub),
                    None => archived.refresh_segment(number)?.stub,
                };
                archived.unarchive(number, stub, &supervision::check_caller_rights)?;
                has_fetched = true;
            }
        }
        Ok(has_fetched)
    }
}

fn encode_stub(stub: &Stub) -> Vec<u8> {
    let mut bytes = Vec::new();
    stub.encode_to(&mut bytes);
    bytes
}
