//! Erases the bodies of a dropped collection. Each segment is rewritten with all slots erased:
//! salts and bodies are removed, commitments are kept, and leaf frames are copied unchanged, so
//! every leaf, root and proof stays valid. The new file replaces the old one by a rename. After a
//! crash, every segment is either completely old or completely new, and the next purge continues.
//!
//! A purge also finishes the last segment, even if it is not full. Its trailer contains the flag
//! `purged`. An older restart point is still valid for it if sequence number and head at the end
//! are equal.
//!
//! Each block is hashed and compared with its header and the tiles before its bodies are erased.
//! Otherwise damaged bodies would become commitments that cannot be verified. `damaged.rs` describes
//! what happens to a segment that fails this check.
//!
//! Some leaf frames contain commitments (`tree/leaf_hashes.rs`). The erased slots of these leaves have the
//! same ones, so all body frames have one format.

use super::damaged::AtDamage;
use crate::disk::header::HEADER_BYTES;
use crate::error::{Code, Error, Result, Storage};
use crate::ledger::format::block::{BlockBuilder, BlockHead};
use crate::ledger::format::footer::{IndexEntry, SparseIndex, Trailer};
use crate::ledger::read::locate::read_trailer;
use crate::ledger::read::window::{STREAM_BYTES, Window};
use crate::ledger::store::Store;
use crate::ledger::view::{Segment, View};
use crate::ledger::write::recover::purge_name;
use crate::proof::Frontier;
use crate::table::cache::Kind;

impl Store {
    /// Erases all bodies, except for those of segments whose damage cannot be passed over. Then
    /// returns the first damage. Readers can continue meanwhile.
    pub fn purge(&self, finished: &dyn Fn()) -> Result<()> {
        let _turn = self.rewriting.lock();
        self.load_tail(&mut self.lock())?;
        let mut purged = Ok(());
        for number in 1..=self.current().segment_count() {
            match self.despite_damage(number, |at_damage| self.purge_segment(number, at_damage)) {
                Err(error) if error.code() == Code::Corrupt => purged = purged.and(Err(error)),
                result => result?,
            }
            finished();
        }
        purged
    }

    fn purge_segment(&self, number: u32, at_damage: AtDamage) -> Result<()> {
        let appender = &mut *self.lock();
        self.load_tail(appender)?;
        let mut view = View::clone(&self.current());
        let mut window = self.window(number, STREAM_BYTES)?;
        let limit = self.blocks_end(&view, number)?;
        if window.is_archived() || read_trailer(&mut window)?.is_some_and(|trailer| trailer.purged)
        {
            return Ok(());
        }
        let temporary = self.dir().join(purge_name(number));
        let trailer = self.write_purged(&mut window, number, limit, &temporary, at_damage);
        let trailer = trailer.inspect_err(|_| {
            // If this fails too, the next open removes the file.
            let _ = self.pool().vfs().unlink(&temporary);
        })?;
        // Windows refuses to replace open files on some volumes.
        drop(window);
        let _replacing = self.replacing.lock();
        self.rename_segment(&temporary, number)?;
        self.sync_dir(self.dir())?;
        view.replace(Segment::new(number, self.cache().new_file_id(Kind::Frames), trailer));
        view.epoch += 1;
        self.publish(view, appender);
        Ok(())
    }

    /// Writes and syncs the erased copy of a segment whose blocks end at `limit`.
    fn write_purged(
        &self,
        window: &mut Window,
        number: u32,
        limit: u64,
        temporary: &std::path::Path,
        at_damage: AtDamage,
    ) -> Result<Trailer> {
        let file = self.new_file(temporary, &self.new_segment_header(number)?)?;
        let (mut offset, mut target) = (HEADER_BYTES as u64, HEADER_BYTES as u64);
        let mut index = SparseIndex::default();
        let mut last = None::<BlockHead>;
        let mut builder = BlockBuilder::default();
        let mut tree = Frontier::new();
        while offset < limit {
            let after = last.as_ref().map(BlockHead::id);
            let (start, head) = window.next_head(offset, limit, after, at_damage)?;
            let bytes = match at_damage {
                AtDamage::Pass => {
                    self.salvaged_block(window, start, &head, &|_| true, &mut builder)?
                }
                AtDamage::Fail => {
                    if last.is_none() {
                        tree = self.frontier(head.first_seq())?;
                    }
                    let leaves = self.checked(window, start, &head, &mut tree)?.leaves;
                    self.erased_block(window, start, &head, &leaves, &|_| true, &mut builder)?
                }
            };
            // Blocks whose heads are damaged become zeros.
            let entry = IndexEntry {
                first_seq: head.first_seq(),
                block: head.id(),
                offset: target + (start - offset),
            };
            if start > offset {
                file.write_all_at(&vec![0; (start - offset) as usize], target)
                    .during("write", temporary)?;
                index.add(entry);
            } else {
                index.note(entry);
            }
            target = entry.offset;
            file.write_all_at(&bytes, target).during("write", temporary)?;
            offset = start + head.block_bytes();
            target += bytes.len() as u64;
            last = Some(head);
        }
        let trailer =
            last.and_then(|last| index.trailer(target, last.id() + 1, last.end_seq(), last.hash()));
        let trailer = trailer
            .ok_or_else(|| Error::corrupt(window.path(), offset, "the segment has no block"))?;
        let trailer = Trailer { purged: true, ..trailer };
        file.write_all_at(&index.footer(&trailer), target).during("write", temporary)?;
        file.sync_data().during("write", temporary)?;
        Ok(trailer)
    }
}
