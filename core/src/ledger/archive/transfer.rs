//! Uploads a segment to the archive, and downloads it again. After the upload, a stub replaces the segment: a
//! small local file that lists its objects. A generation is one version of an object.
//!
//! ```text
//!   for each object: hash the local blocks ──▶ create it, unless it exists ──▶ read it back ──▶ then the stub replaces the file
//! ```
//!
//! A crash leaves the local file or the stub. The next attempt reuses the objects that exist. Readers and the writer
//! continue. If an erasure affects the segment meanwhile, the upload is cancelled, and restarts after the erasure.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::object::{ObjectBlock, ObjectContents, ObjectHeader, StubObject};
use super::prefix::{
    ArchivePrefix, GenerationListing, ObjectRequirements, ResolvedObject, newest_generation,
    older_generations,
};
use super::stub::{Stub, StubOutline, first_stub_hash_seq};
use super::verify::ObjectCheckDepth;
use super::{ArchiveDestination, ArchivedSegments};
use crate::archive::ArchiveStore;
use crate::disk::FileAccess;
use crate::disk::header::HEADER_BYTES;
use crate::error::{Code, Error, IoResultExt, Result};
use crate::host::cancel::Cancellation;
use crate::ledger::Ledger;
use crate::ledger::files::LedgerFiles;
use crate::ledger::format::footer::{BlockIndexEntry, SegmentTrailer, SparseIndex};
use crate::ledger::format::leaf::LeafTotals;
use crate::ledger::read::buffered_file::{FileWindow, STREAM_READ_BYTES};
use crate::ledger::tree::stored_levels::SegmentKind;
use crate::ledger::view::FinishedSegment;
use crate::proof::{Frontier, Positions};

/// The options for archiving a segment.
pub struct SegmentUploadOptions<'a> {
    /// The object store and the folder that get the objects.
    pub destination: &'a ArchiveDestination,
    /// Whether this ledger creates objects. Otherwise it waits until another replica has created all of them.
    pub may_create: bool,
    /// Whether objects may lack documents whose erasures this ledger does not have yet.
    pub may_lack_erasures: bool,
    /// Called between the steps. An error ends the upload.
    pub cancel: &'a dyn Cancellation,
}

/// The state of one segment's upload.
struct SegmentUpload<'a> {
    files: &'a LedgerFiles,
    options: &'a SegmentUploadOptions<'a>,
    segment: Arc<FinishedSegment>,
    prefix: ArchivePrefix,
    listing: GenerationListing,
    /// The header of the objects that this upload creates.
    header: ObjectHeader,
    file_window: FileWindow,
    /// The next block in the file, and the tree before it.
    offset: u64,
    frontier: Frontier,
    totals: LeafTotals,
    /// The leaves with a document in the blocks so far.
    present_documents: Positions,
}

impl Ledger {
    /// Moves the finished segment `number` to the archive. It must be durable, and so must a block after it. Returns
    /// false if this has to wait for another replica or for an erasure.
    pub fn archive_segment(&self, number: u32, options: &SegmentUploadOptions<'_>) -> Result<bool> {
        let files = &*self.files;
        let archived = self.files.archived_segments();
        let segment = files.finished_segment(&*files.indexed_view()?, number as usize - 1)?.clone();
        let trailer = segment.trailer;
        archived.archive()?.create_store_if_new(&options.destination.object_store)?;
        let prefix = ArchivePrefix::new(options.destination, &trailer);
        let listing = prefix.list()?;
        if !options.may_create && !listing.keys().any(|(_, end_seq)| *end_seq == trailer.end_seq) {
            return Ok(false);
        }
        let mut upload = SegmentUpload {
            files,
            options,
            prefix,
            listing,
            header: archived.codec().new_header()?,
            file_window: files.open_window(number, STREAM_READ_BYTES)?,
            offset: HEADER_BYTES as u64,
            frontier: files.tree().frontier(trailer.first_seq)?,
            totals: LeafTotals { last_time_us: i64::MIN, ..LeafTotals::default() },
            present_documents: Positions::default(),
            segment,
        };
        match upload.run() {
            Err(error) if error.code() == Code::Corrupt && !upload.is_unchanged()? => Ok(false),
            result => result,
        }
    }

    /// Replaces the stub of the last archived segment by its blocks. The objects stay in the archive. Returns false
    /// if no segment is archived, or if this has to wait for an erasure.
    pub fn unarchive_last_segment(&self, cancel: &dyn Cancellation) -> Result<bool> {
        let files = &*self.files;
        let archived = self.files.archived_segments();
        let _guard = archived.stub_state.update_lock.lock();
        let view = files.current_view();
        let Some(last) = archived.last_segment(&view)? else { return Ok(false) };
        let stub = archived.refresh_segment(last.number)?.stub;
        archived.check_no_document_lost(last.trailer.first_seq, last.trailer.end_seq)?;
        archived.unarchive(last.number, stub, cancel)
    }

    /// Names `object_store` in the stubs of the segments whose objects the operator has copied there, after it has
    /// compared these with their hashes. The first stub changes last, so an interrupted call continues.
    pub fn switch_object_store(
        &self,
        object_store: &Arc<ArchiveStore>,
        cancel: &dyn Cancellation,
    ) -> Result<()> {
        let files = &*self.files;
        let archived = self.files.archived_segments();
        let Some(last_number) =
            archived.last_segment(&files.current_view())?.map(|segment| segment.number)
        else {
            return Ok(());
        };
        if archived.outline(1)?.store_address == object_store.address() {
            return Ok(());
        }
        archived.archive()?.create_store_if_new(object_store)?;
        for number in (1..=last_number).rev() {
            cancel.check()?;
            let _guard = archived.stub_state.update_lock.lock();
            let read_outline = archived.outline(number)?;
            if read_outline.store_address == object_store.address() {
                continue;
            }
            if object_store.list(&read_outline.prefix)?.is_empty() {
                break;
            }
            let stub = archived.refresh_segment(number)?.stub;
            archived.check_no_document_lost(
                read_outline.trailer.first_seq,
                read_outline.trailer.end_seq,
            )?;
            let prefix =
                ArchivePrefix { object_store: object_store.clone(), folder: read_outline.prefix };
            match prefix.check_objects(&stub, ObjectCheckDepth::Content) {
                Err(error) if error.code() == Code::Corrupt => {
                    match archived.has_complete_segment(&prefix, &stub) {
                        // The objects are valid, but they are left from an earlier upload, and are not copies.
                        Ok(true) => break,
                        Err(check_error) if check_error.code() != Code::Corrupt => {
                            return Err(check_error);
                        }
                        _ => {
                            return Err(error.note(format!(
                                "copy it again from {}",
                                read_outline.store_address
                            )));
                        }
                    }
                }
                result => result?,
            }
            let Stub { mut outline, objects } = Stub::clone(&stub);
            object_store.address().clone_into(&mut outline.store_address);
            let _rewrite_guard = files.rewrite_lock.lock();
            archived.install_stub(number, &Stub::new(outline, objects))?;
        }
        Ok(())
    }
}

impl SegmentUpload<'_> {
    fn run(&mut self) -> Result<bool> {
        let archived = self.files.archived_segments();
        let files = self.files;
        let trailer = self.segment.trailer;
        let previous_hash =
            self.file_window.read_head(self.offset, trailer.footer_offset)?.header().previous_hash;
        // Upload the blocks, one object at a time.
        let mut objects = Vec::new();
        while self.offset < trailer.footer_offset {
            self.options.cancel.check()?;
            let (blocks, contents) = self.read_blocks()?;
            // An erasure looks for objects under this lock, after it has hidden its records. So it misses none.
            let _guard = archived.stub_state.update_lock.lock();
            if !self.may_continue()? {
                return Ok(false);
            }
            let Some(object) = self.upload_object(&blocks, &contents)? else { return Ok(false) };
            objects.push(object);
        }
        // Replace the local file with a stub.
        let first_hash_seq = first_stub_hash_seq(trailer.first_seq..trailer.end_seq);
        let outline = StubOutline {
            trailer,
            previous_hash,
            totals: self.totals,
            trailing_leaf_hashes: files
                .tree()
                .leaf_hashes(first_hash_seq, trailer.end_seq - first_hash_seq)?,
            store_address: self.prefix.object_store.address().to_owned(),
            prefix: self.prefix.folder.clone(),
            stored_bytes: 0,
        };
        let _guards = (archived.stub_state.update_lock.lock(), files.rewrite_lock.lock());
        self.options.cancel.check()?;
        if !self.may_continue()? {
            return Ok(false);
        }
        archived.install_stub(self.segment.number, &Stub::new(outline, objects)).map(|()| true)
    }

    /// Whether the file of the segment is the one with which the upload began.
    fn is_unchanged(&self) -> Result<bool> {
        let view = self.files.current_view();
        let current = self.files.finished_segment(&view, self.segment.number as usize - 1)?;
        Ok(current.file_id == self.segment.file_id)
    }

    /// Whether no erasure has reached the blocks so far.
    fn may_continue(&self) -> Result<bool> {
        // Check the hidden records first: an erasure unhides its records only after it has replaced their file.
        let mut runs = self.present_documents.runs().iter();
        Ok(!runs.any(|(first, last)| self.files.hidden_records.overlaps(*first, last + 1))
            && self.is_unchanged()?)
    }

    /// Reads the blocks of the next object, and compares them with the tree.
    fn read_blocks(&mut self) -> Result<(Vec<ObjectBlock>, ObjectContents)> {
        let blocks_end_offset = self.segment.trailer.footer_offset;
        let mut raw_bytes = 0;
        let mut blocks = Vec::new();
        let mut contents = ObjectContents::default();
        let object_bytes = self.files.archived_segments().codec().object_bytes();
        while self.offset < blocks_end_offset && raw_bytes < object_bytes {
            let head = self.file_window.read_head(self.offset, blocks_end_offset)?;
            // This also leaves the whole block in the window, so the bytes that are sent are those that are hashed.
            let bytes = self.file_window.get(self.offset, head.block_bytes() as usize)?;
            let bytes = bytes.map(Bytes::copy_from_slice).unwrap_or_default();
            let inspection = self.files.tree().verify_block(
                &mut self.file_window,
                self.offset,
                &head,
                &mut self.frontier,
            )?;
            contents.add(&head, &inspection);
            self.totals.merge(&inspection.totals);
            raw_bytes += head.raw_bytes();
            self.offset += head.block_bytes();
            blocks.push(ObjectBlock { head, bytes });
        }
        self.present_documents.add(&contents.present_documents);
        Ok((blocks, contents))
    }

    /// Makes sure that the archive has an object with these blocks, and returns its entry. `None` if another replica
    /// has to change it first.
    fn upload_object(
        &mut self,
        blocks: &[ObjectBlock],
        contents: &ObjectContents,
    ) -> Result<Option<StubObject>> {
        let archived = self.files.archived_segments();
        let prefix = &self.prefix;
        let seqs = blocks[0].head.first_seq()..blocks[blocks.len() - 1].head.end_seq();
        let is_new = newest_generation(&self.listing, &seqs).is_none();
        if is_new {
            archived.create_object(prefix, &seqs, 1, &self.header, blocks)?;
            // Another replica may have sent it and erased from it since the list was made.
            self.listing = prefix.list()?;
        }
        // Read the newest generation back, and compare it with the local blocks.
        let mut allowed_missing = contents.erased_with_headers.clone();
        if self.options.may_lack_erasures {
            allowed_missing = Positions::all();
        } else {
            allowed_missing.add(&self.files.hidden_records.all())
        }
        let requirements = ObjectRequirements {
            seqs,
            digest: Some(contents.digest()),
            key: None,
            to_erase: &contents.erased,
            allowed_missing: &allowed_missing,
            expected_blocks: Some((blocks, contents)),
            // Objects of an earlier upload can lack the master key of the folder.
            should_renew_key: true,
            may_write: self.options.may_create,
            generation_min: 1,
        };
        let resolved = archived.resolve_object(prefix, &mut self.listing, &requirements);
        let resolved = resolved.map_err(|error| match error.code() {
            Code::Corrupt => error.note(
                "this node still has its blocks; if no other node uses the object, `blockdb archive --clean --yes` deletes it, and they \
                 are sent again",
            ),
            _ => error,
        })?;
        let Some(ResolvedObject { object, .. }) = resolved else { return Ok(None) };
        if object.key.is_some() != self.header.key.is_some() {
            let detail = format!(
                "{} and this database differ in whether they are encrypted; give all nodes the same master keys, and run \
                 `blockdb encrypt` on each",
                prefix.path(&object).display()
            );
            return Err(Error::new(Code::PreconditionFailed, detail));
        }
        // This replica may have completed an erasure before it had an archive. Then the older objects would stay.
        if !self.options.may_lack_erasures
            && older_generations(&self.listing, &object).next().is_some()
        {
            archived.delete_obsolete_objects(
                prefix,
                &self.listing,
                std::slice::from_ref(&object),
                &|_, _| false,
                self.options.may_create,
            )?;
        }
        Ok(Some(object))
    }
}

impl ArchivedSegments<'_> {
    /// Replaces the stub of segment `number` with the blocks that `stub` names. The caller holds `update_lock`.
    /// Returns false if an erasure is pending in the segment.
    pub(super) fn unarchive(
        &self,
        number: u32,
        stub: Arc<Stub>,
        cancel: &dyn Cancellation,
    ) -> Result<bool> {
        let trailer = stub.outline.trailer;
        let path = self.files.segment_path(number);
        let has_hidden_records =
            || self.files.hidden_records.overlaps(trailer.first_seq, trailer.end_seq);
        if has_hidden_records() {
            return Ok(false);
        }
        let stub_file =
            self.files.pool().vfs().open(&path, FileAccess::Read).during("open", &path)?;
        let file = self.virtual_file(number, stub_file, Some(stub))?;
        let window = FileWindow::new(file, path, STREAM_READ_BYTES)?;
        // An erasure or a purge that has skipped the stub will come back for its objects. So the stub must stay in
        // that case.
        let mut rewrite_guard = None;
        let result = self.replace_finished_segment(number, |temporary_path| {
            let segment = self.write_blocks(number, window, trailer, temporary_path, cancel)?;
            rewrite_guard = Some(self.files.rewrite_lock.lock());
            cancel.check()?;
            if has_hidden_records() {
                Err(Error::new(Code::Conflict, "an erasure has reached the segment"))
            } else {
                Ok(segment)
            }
        });
        match result {
            Err(error) if error.code() == Code::Conflict => Ok(false),
            result => result.map(|()| true),
        }
    }

    /// Writes and syncs the blocks of the archived segment in `window` as the file `path`.
    pub(super) fn write_blocks(
        &self,
        number: u32,
        mut window: FileWindow,
        trailer: SegmentTrailer,
        path: &Path,
        cancel: &dyn Cancellation,
    ) -> Result<FinishedSegment> {
        let file = self.files.create_segment(path, number, SegmentKind::Original)?;
        let mut index = SparseIndex::default();
        let mut offset = HEADER_BYTES as u64;
        while offset < trailer.footer_offset {
            cancel.check()?;
            let head = window.read_head(offset, trailer.footer_offset)?;
            let bytes = window.get(offset, head.block_bytes() as usize)?.unwrap_or_default();
            file.write_all_at(bytes, offset).during("write", path)?;
            index.add_if_stride_reached(BlockIndexEntry {
                first_seq: head.first_seq(),
                block_id: head.id(),
                offset,
            });
            offset += head.block_bytes();
        }
        let trailer = SegmentTrailer { index_entry_count: index.len(), ..trailer };
        let write_result = file.write_all_at(&index.encode_footer(&trailer), offset);
        write_result.and_then(|()| file.sync_data()).during("write", path)?;
        Ok(self.files.new_finished_segment(number, trailer))
    }
}
