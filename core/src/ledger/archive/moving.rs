//! Uploads a segment to the archive, and downloads it again.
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

use super::checking::Depth;
use super::object::{Block, Facts, Header, Object};
use super::shelf::{Demand, Listing, Settled, Shelf, newest, older};
use super::stub::{Outline, Stub, first_kept_hash};
use super::{ArchivedSegments, Destination};
use crate::archive::Place;
use crate::disk::Access;
use crate::disk::header::HEADER_BYTES;
use crate::error::{Code, Error, Result, Storage};
use crate::host::cancel::Cancel;
use crate::ledger::Ledger;
use crate::ledger::format::footer::{IndexEntry, SparseIndex, Trailer};
use crate::ledger::format::leaf::Tally;
use crate::ledger::read::window::{STREAM_BYTES, Window};
use crate::ledger::store::Store;
use crate::ledger::tree::levels::SegmentKind;
use crate::ledger::view::Segment;
use crate::proof::{Frontier, Positions};

/// The options for archiving a segment.
pub struct Sending<'a> {
    /// The object store and the folder that get the objects.
    pub to: &'a Destination,
    /// Whether this ledger creates objects. Otherwise it waits until another replica has created all of them.
    pub creates: bool,
    /// Whether objects may lack documents whose erasures this ledger does not have yet.
    pub awaits_erasures: bool,
    /// Whether it replaces objects of an earlier upload that lack the master key of the folder.
    pub renews_keys: bool,
    /// Called between the steps. An error ends the upload.
    pub cancel: &'a dyn Cancel,
}

/// The state of one segment's upload.
struct Move<'a> {
    store: &'a Store,
    sending: &'a Sending<'a>,
    segment: Arc<Segment>,
    shelf: Shelf,
    listing: Listing,
    /// The header of the objects that this upload creates.
    header: Header,
    window: Window,
    /// The next block in the file, and the tree before it.
    offset: u64,
    tree: Frontier,
    tally: Tally,
    /// The leaves with a document in the blocks so far.
    present: Positions,
}

impl Ledger {
    /// Moves the finished segment `number` to the archive. It must be durable, and so must a block after it. Returns
    /// false if this has to wait for another replica or for an erasure.
    pub fn send_segment(&self, number: u32, sending: &Sending<'_>) -> Result<bool> {
        let store = &*self.store;
        let archived = self.store.archived();
        let segment = store.segment(&*store.loaded()?, number as usize - 1)?.clone();
        let trailer = segment.trailer;
        archived.archive()?.prepare(&sending.to.place)?;
        let shelf = Shelf::new(sending.to, &trailer);
        let listing = shelf.list()?;
        if !sending.creates && !listing.keys().any(|(_, end_seq)| *end_seq == trailer.end_seq) {
            return Ok(false);
        }
        let mut moving = Move {
            store,
            sending,
            shelf,
            listing,
            header: archived.codec().new_header()?,
            window: store.window(number, STREAM_BYTES)?,
            offset: HEADER_BYTES as u64,
            tree: store.tree().frontier(trailer.first_seq)?,
            tally: Tally { last_time_us: i64::MIN, ..Tally::default() },
            present: Positions::default(),
            segment,
        };
        match moving.run() {
            Err(error) if error.code() == Code::Corrupt && !moving.is_unchanged()? => Ok(false),
            moved => moved,
        }
    }

    /// Replaces the stub of the last archived segment by its blocks. The objects stay in the archive. Returns false
    /// if no segment is archived, or if this has to wait for an erasure.
    pub fn bring_back(&self, cancel: &dyn Cancel) -> Result<bool> {
        let store = &*self.store;
        let archived = self.store.archived();
        let _turn = archived.stubs.turn.lock();
        let view = store.current();
        let Some(last) = archived.last(&view)? else { return Ok(false) };
        let stub = archived.follow_segment(last.number)?.stub;
        archived.check_not_lost(last.trailer.first_seq, last.trailer.end_seq)?;
        archived.bring_back(last.number, stub, cancel)
    }

    /// Names `object_store` in the stubs of the segments whose objects the operator has copied there, after it has
    /// compared these with their hashes. The first stub changes last, so an interrupted call continues.
    pub fn readdress(&self, place: &Arc<Place>, cancel: &dyn Cancel) -> Result<()> {
        let store = &*self.store;
        let archived = self.store.archived();
        let Some(last) = archived.last(&store.current())?.map(|last| last.number) else {
            return Ok(());
        };
        if archived.outline(1)?.place == place.address() {
            return Ok(());
        }
        archived.archive()?.prepare(place)?;
        for number in (1..=last).rev() {
            cancel.check()?;
            let _turn = archived.stubs.turn.lock();
            let outline = archived.outline(number)?;
            if outline.place == place.address() {
                continue;
            }
            if place.list(&outline.shelf)?.is_empty() {
                break;
            }
            let stub = archived.follow_segment(number)?.stub;
            archived.check_not_lost(outline.trailer.first_seq, outline.trailer.end_seq)?;
            let shelf = Shelf { place: place.clone(), folder: outline.shelf };
            match shelf.check(&stub, Depth::Content) {
                Err(error) if error.code() == Code::Corrupt => {
                    match archived.has_whole_segment(&shelf, &stub) {
                        // The objects are valid, but they are left from an earlier upload, and are not copies.
                        Ok(true) => break,
                        Err(other) if other.code() != Code::Corrupt => return Err(other),
                        _ => {
                            return Err(error.note(format!("copy it again from {}", outline.place)));
                        }
                    }
                }
                checked => checked?,
            }
            let Stub { mut outline, objects } = Stub::clone(&stub);
            place.address().clone_into(&mut outline.place);
            let _rewriting = store.rewriting.lock();
            archived.put_stub(number, &Stub::new(outline, objects))?;
        }
        Ok(())
    }
}

impl Move<'_> {
    fn run(&mut self) -> Result<bool> {
        let archived = self.store.archived();
        let store = self.store;
        let trailer = self.segment.trailer;
        let previous_hash =
            self.window.head(self.offset, trailer.footer_offset)?.header().previous_hash;
        // Upload the blocks, one object at a time.
        let mut objects = Vec::new();
        while self.offset < trailer.footer_offset {
            self.sending.cancel.check()?;
            let (blocks, facts) = self.read_blocks()?;
            // An erasure looks for objects under this lock, after it has hidden its records. So it misses none.
            let _turn = archived.stubs.turn.lock();
            if !self.may_continue()? {
                return Ok(false);
            }
            let Some(object) = self.send(&blocks, &facts)? else { return Ok(false) };
            objects.push(object);
        }
        // Replace the local file with a stub.
        let first = first_kept_hash(trailer.first_seq..trailer.end_seq);
        let outline = Outline {
            trailer,
            previous_hash,
            tally: self.tally,
            last_hashes: store.tree().leaf_hashes(first, trailer.end_seq - first)?,
            place: self.shelf.place.address().to_owned(),
            shelf: self.shelf.folder.clone(),
            stored_bytes: 0,
        };
        let _turns = (archived.stubs.turn.lock(), store.rewriting.lock());
        self.sending.cancel.check()?;
        if !self.may_continue()? {
            return Ok(false);
        }
        archived.put_stub(self.segment.number, &Stub::new(outline, objects)).map(|()| true)
    }

    /// Whether the file of the segment is the one with which the upload began.
    fn is_unchanged(&self) -> Result<bool> {
        let view = self.store.current();
        let now = self.store.segment(&view, self.segment.number as usize - 1)?;
        Ok(now.file_id == self.segment.file_id)
    }

    /// Whether no erasure has reached the blocks so far.
    fn may_continue(&self) -> Result<bool> {
        // Check the hidden records first: an erasure unhides its records only after it has replaced their file.
        let mut runs = self.present.runs().iter();
        Ok(!runs.any(|(first, last)| self.store.hidden.meets(*first, last + 1))
            && self.is_unchanged()?)
    }

    /// Reads the blocks of the next object, and compares them with the tree.
    fn read_blocks(&mut self) -> Result<(Vec<Block>, Facts)> {
        let limit = self.segment.trailer.footer_offset;
        let mut raw_bytes = 0;
        let mut blocks = Vec::new();
        let mut facts = Facts::default();
        let object_bytes = self.store.archived().codec().object_bytes();
        while self.offset < limit && raw_bytes < object_bytes {
            let head = self.window.head(self.offset, limit)?;
            // This also leaves the whole block in the window, so the bytes that are sent are those that are hashed.
            let bytes = self.window.get(self.offset, head.block_bytes() as usize)?;
            let bytes = bytes.map(Bytes::copy_from_slice).unwrap_or_default();
            let found =
                self.store.tree().checked(&mut self.window, self.offset, &head, &mut self.tree)?;
            facts.add(&head, &found);
            self.tally.add_all(&found.tally);
            raw_bytes += head.raw_bytes();
            self.offset += head.block_bytes();
            blocks.push(Block { head, bytes });
        }
        self.present.add(&facts.present);
        Ok((blocks, facts))
    }

    /// Makes sure that the archive has an object with these blocks, and returns its entry. `None` if another replica
    /// has to change it first.
    fn send(&mut self, blocks: &[Block], facts: &Facts) -> Result<Option<Object>> {
        let archived = self.store.archived();
        let shelf = &self.shelf;
        let seqs = blocks[0].head.first_seq()..blocks[blocks.len() - 1].head.end_seq();
        let is_new = newest(&self.listing, &seqs).is_none();
        if is_new {
            archived.create_object(shelf, &seqs, 1, &self.header, blocks)?;
            // Another replica may have sent it and erased from it since the list was made.
            self.listing = shelf.list()?;
        }
        // Read the newest generation back, and compare it with the local blocks.
        let mut may_lack = facts.missing.clone();
        match self.sending.awaits_erasures {
            true => may_lack = Positions::all(),
            false => may_lack.add(&self.store.hidden.all()),
        }
        let demand = Demand {
            seqs,
            digest: Some(facts.digest()),
            key: None,
            due: &facts.erased,
            may_lack: &may_lack,
            expected: Some((blocks, facts)),
            renews_key: self.sending.renews_keys,
            may_write: self.sending.creates,
            generation_min: 1,
        };
        let settled = archived.settle_object(shelf, &mut self.listing, &demand);
        let settled = settled.map_err(|error| match error.code() {
            Code::Corrupt => error.note(
                "this node still has its blocks; if no other node uses the object, `blockdb archive --clean --yes` deletes it, and they \
                 are sent again",
            ),
            _ => error,
        })?;
        let Some(Settled { object, .. }) = settled else { return Ok(None) };
        if object.key.is_some() != self.header.key.is_some() {
            let detail = format!(
                "{} and this database differ in whether they are encrypted; give all nodes the same master keys, and run \
                 `blockdb encrypt` on each",
                shelf.path(&object).display()
            );
            return Err(Error::new(Code::PreconditionFailed, detail));
        }
        // This replica may have completed an erasure before it had an archive. Then the older objects would stay.
        if !self.sending.awaits_erasures && older(&self.listing, &object).next().is_some() {
            archived.tidy(
                shelf,
                &self.listing,
                std::slice::from_ref(&object),
                &|_, _| false,
                self.sending.creates,
            )?;
        }
        Ok(Some(object))
    }
}

impl ArchivedSegments<'_> {
    /// Replaces the stub of segment `number` with the blocks that `stub` names. The caller holds `update_lock`.
    /// Returns false if an erasure is pending in the segment.
    pub(super) fn bring_back(
        &self,
        number: u32,
        stub: Arc<Stub>,
        cancel: &dyn Cancel,
    ) -> Result<bool> {
        let trailer = stub.outline.trailer;
        let path = self.store.segment_path(number);
        let is_hidden = || self.store.hidden.meets(trailer.first_seq, trailer.end_seq);
        if is_hidden() {
            return Ok(false);
        }
        let local = self.store.pool().vfs().open(&path, Access::Read).during("open", &path)?;
        let file = self.file(number, local, Some(stub))?;
        let window = Window::new(file, path, STREAM_BYTES)?;
        // An erasure or a purge that has skipped the stub will come back for its objects. So the stub must stay in
        // that case.
        let mut rewriting = None;
        let replaced = self.replace_finished(number, |temporary| {
            let segment = self.write_blocks(number, window, trailer, temporary, cancel)?;
            rewriting = Some(self.store.rewriting.lock());
            cancel.check()?;
            match is_hidden() {
                true => Err(Error::new(Code::Conflict, "an erasure has reached the segment")),
                false => Ok(segment),
            }
        });
        match replaced {
            Err(error) if error.code() == Code::Conflict => Ok(false),
            replaced => replaced.map(|()| true),
        }
    }

    /// Writes and syncs the blocks of the archived segment in `window` as the file `path`.
    pub(super) fn write_blocks(
        &self,
        number: u32,
        mut window: Window,
        trailer: Trailer,
        path: &Path,
        cancel: &dyn Cancel,
    ) -> Result<Segment> {
        let file = self.store.create_segment(path, number, SegmentKind::Plain)?;
        let mut index = SparseIndex::default();
        let mut offset = HEADER_BYTES as u64;
        while offset < trailer.footer_offset {
            cancel.check()?;
            let head = window.head(offset, trailer.footer_offset)?;
            let bytes = window.get(offset, head.block_bytes() as usize)?.unwrap_or_default();
            file.write_all_at(bytes, offset).during("write", path)?;
            index.note(IndexEntry { first_seq: head.first_seq(), block: head.id(), offset });
            offset += head.block_bytes();
        }
        let trailer = Trailer { entries: index.len(), ..trailer };
        let written = file.write_all_at(&index.footer(&trailer), offset);
        written.and_then(|()| file.sync_data()).during("write", path)?;
        Ok(self.store.new_segment(number, trailer))
    }
}
