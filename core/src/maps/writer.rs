//! Writes a run file from its entries, and computes its Merkle tree on the way. A map is an index from which
//! completeness proofs are made, and a run is its sorted part for one range of leaves.

use std::path::PathBuf;
use std::sync::Arc;

use super::entries::RunningTotalsStart;
use super::pages::{self, ITEMS_PER_PAGE, MERKLE_LEVELS_PER_PAGE, PageHandle};
use super::run::{RootPage, run_file_header};
use super::{MapEntryBatch, MapEntryMeta, MapRun, RunFolder, RunFooter};
use crate::disk::VfsFile;
use crate::disk::atomic_replace::temporary_path;
use crate::error::{Code, Error, IoResultExt, Result};
use crate::proof::answer::hashes::{Masks, SENTINELS};
use crate::proof::answer::{Bound, Totals, ValueKinds};
use crate::proof::batch::parents;
use crate::proof::{Frontier, Hash};

/// Entries that are hashed together. They fill whole pages.
const BATCH_ENTRIES: usize = 64 * ITEMS_PER_PAGE;
/// Bytes that are written at once.
const WRITE_BUFFER_BYTES: usize = 256 << 10;

/// A run that is being written. Unless it is finished, it leaves a file that [`RunFolder::remove_all_except`] deletes.
pub struct MapRunWriter<'f> {
    folder: &'f RunFolder,
    footer: RunFooter,
    erased_count: u64,
    path: PathBuf,
    file: Arc<dyn VfsFile>,
    /// The bytes from `offset` on.
    buffer: Vec<u8>,
    flushed_bytes: u64,
    /// The two entries that each run has at its ends: one below and one above all values.
    sentinels: MapEntryBatch,
    /// The entries from `position` on, and the totals before them.
    batch: MapEntryBatch,
    encoded_entry_count: u64,
    /// The running count of the records and the sum of their amounts, from which aggregates are proven.
    totals: Totals,
    /// The secrets that hide the running totals. The map of the keys has none.
    masks: Option<Masks>,
    value_types: Vec<ValueKinds>,
    /// For each height, the pages that have no parent yet.
    pending_children: Vec<Vec<PageHandle>>,
}

impl<'f> MapRunWriter<'f> {
    /// Begins a run that leaves out `erased_count` positions. The caller adds all entries except the two sentinels, in
    /// order.
    pub fn new(folder: &'f RunFolder, footer: RunFooter, erased_count: u64) -> Result<Self> {
        folder.create()?;
        let path = folder.allocate_run_path(&footer.seqs, erased_count);
        let temp_path = temporary_path(&path);
        folder.remove(&temp_path)?;
        let file = folder.vfs().create(&temp_path, false).during("create", &temp_path)?;
        let mut sentinels = MapEntryBatch::default();
        let mut batch = MapEntryBatch::default();
        let masks = footer.masks();
        SENTINELS.iter().for_each(|value| sentinels.push(value, MapEntryMeta::default()));
        sentinels.compute_hash_chains(&footer.map_key);
        batch.push(&SENTINELS[0], *sentinels.get(0).1);
        let value_types = vec![ValueKinds::default(); footer.definition.fields().len()];
        Ok(MapRunWriter {
            buffer: run_file_header(folder.collection_id).encode().to_vec(),
            flushed_bytes: 0,
            encoded_entry_count: 0,
            // The totals begin with a secret value, so only their differences have a meaning.
            totals: masks.map(|masks| masks.initial_totals()).unwrap_or_default(),
            value_types,
            pending_children: Vec::new(),
            folder,
            footer,
            erased_count,
            path,
            file,
            sentinels,
            batch,
            masks,
        })
    }

    /// Adds the next entry.
    pub fn push(&mut self, value: &[u8], meta: &MapEntryMeta) -> Result<()> {
        ValueKinds::add(&mut self.value_types, value);
        self.batch.push(value, *meta);
        let is_full = self.batch.len() == BATCH_ENTRIES
            || self.batch.value_bytes.len() >= WRITE_BUFFER_BYTES
                && self.batch.len().is_multiple_of(ITEMS_PER_PAGE);
        if is_full {
            self.encode_batch_pages();
        }
        if self.buffer.len() >= WRITE_BUFFER_BYTES { self.flush() } else { Ok(()) }
    }

    /// Completes the file. With `should_sync`, a power loss can remove it but not damage it.
    pub fn finish(mut self, should_sync: bool) -> Result<MapRun> {
        self.batch.push(&SENTINELS[1], *self.sentinels.get(1).1);
        self.encode_batch_pages();
        if self.encoded_entry_count != self.footer.entry_count {
            let detail = format!(
                "a run has {} entries, and not {}",
                self.encoded_entry_count, self.footer.entry_count
            );
            return Err(Error::new(Code::Internal, detail));
        }
        let mut height = 0;
        while height + 1 < self.pending_children.len() || self.pending_children[height].len() > 1 {
            self.encode_parent_page(height);
            height += 1;
        }
        let mut run = MapRun {
            footer: self.footer.clone(),
            value_kinds: std::mem::take(&mut self.value_types),
            erased_count: self.erased_count,
            path: self.path.clone(),
            file_bytes: 0,
            root_page: RootPage {
                handle: self.pending_children[height].remove(0),
                height: height as u8,
            },
            pool: self.folder.pool.clone(),
        };
        run.encode_footer(&mut self.buffer, self.flushed_bytes);
        self.flush()?;
        run.file_bytes = self.flushed_bytes;
        let temp_path = temporary_path(&self.path);
        if should_sync {
            self.file.sync_data().during("sync", &temp_path)?;
        }
        drop(self.file);
        self.folder.vfs().rename(&temp_path, &run.path).during("rename", &temp_path)?;
        Ok(run)
    }

    fn encode_batch_pages(&mut self) {
        let batch = std::mem::take(&mut self.batch);
        let totals_start = self.masks.as_ref().map(|masks| RunningTotalsStart {
            masks,
            position: self.encoded_entry_count,
            totals: self.totals,
        });
        let (hashes, running_totals) = batch.leaf_hashes(totals_start);
        let (full_pages, rest) = hashes.split_at(hashes.len() / ITEMS_PER_PAGE * ITEMS_PER_PAGE);
        let mut roots =
            (1..MERKLE_LEVELS_PER_PAGE).fold(parents(full_pages), |nodes, _| parents(&nodes));
        roots.extend((!rest.is_empty()).then(|| merkle_root(rest)));
        for (start, hash) in (0..).step_by(ITEMS_PER_PAGE).zip(roots) {
            let range = start..batch.len().min(start + ITEMS_PER_PAGE);
            let totals_before = self.totals;
            self.totals = running_totals.totals.get(range.end - 1).copied().unwrap_or_default();
            let file_range = pages::encode_page(&mut self.buffer, self.flushed_bytes, 0, |out| {
                pages::encode_entries(&batch, range, &self.footer.definition, totals_before, out)
            });
            let (first, _) = batch.get(start);
            self.add_child(
                0,
                PageHandle {
                    first_entry: Bound { bytes: first.value.to_vec(), seq: first.seq },
                    file_range,
                    hash,
                },
            );
        }
        self.encoded_entry_count += batch.len() as u64;
        self.batch = batch;
        self.batch.clear();
    }

    fn add_child(&mut self, height: usize, child: PageHandle) {
        if self.pending_children.len() == height {
            self.pending_children.push(Vec::new());
        }
        self.pending_children[height].push(child);
        if self.pending_children[height].len() == ITEMS_PER_PAGE {
            self.encode_parent_page(height);
        }
    }

    /// Writes the parent of the pages of this height that have none.
    fn encode_parent_page(&mut self, height: usize) {
        let mut children = std::mem::take(&mut self.pending_children[height]);
        if children.is_empty() {
            return;
        }
        let encode_children =
            |out: &mut Vec<u8>| children.iter().for_each(|child| pages::encode_child(child, out));
        let file_range = pages::encode_page(
            &mut self.buffer,
            self.flushed_bytes,
            height as u8 + 1,
            encode_children,
        );
        let hash = merkle_root(&children.iter().map(|child| child.hash).collect::<Vec<_>>());
        self.add_child(
            height + 1,
            PageHandle { first_entry: children.swap_remove(0).first_entry, file_range, hash },
        );
    }

    fn flush(&mut self) -> Result<()> {
        self.file.write_all_at(&self.buffer, self.flushed_bytes).during("write", &self.path)?;
        self.flushed_bytes += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }
}

/// The root of the tree with these nodes at its bottom.
pub(super) fn merkle_root(nodes: &[Hash]) -> Hash {
    let mut tree = Frontier::new();
    nodes.iter().for_each(|node| tree.push(*node));
    tree.root()
}
