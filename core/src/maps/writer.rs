//! Writes a run file from its entries, and computes its tree on the way.

use std::path::PathBuf;
use std::sync::Arc;

use super::entries::TotalsStart;
use super::pages::{self, PAGE_ITEMS, PAGE_LEVELS, PageHandle};
use super::run::{RootPage, header};
use super::{MapEntryBatch, MapEntryMeta, MapRun, RunFolder, RunFooter};
use crate::disk::VfsFile;
use crate::disk::replace::temporary_path;
use crate::error::{Code, Error, Result, Storage};
use crate::proof::answer::hashes::{Masks, SENTINELS};
use crate::proof::answer::{Bound, Totals, ValueKinds};
use crate::proof::batch::parents;
use crate::proof::{Frontier, Hash};

/// Entries that are hashed together. They fill whole pages.
const BATCH_ENTRIES: usize = 64 * PAGE_ITEMS;
/// Bytes that are written at once.
const WRITE_BYTES: usize = 256 << 10;

/// A run that is being written. Unless it is finished, it leaves a file that [`RunFolder::remove_all_except`] deletes.
pub struct MapRunWriter<'f> {
    folder: &'f RunFolder,
    footer: RunFooter,
    erased_count: u64,
    path: PathBuf,
    file: Arc<dyn VfsFile>,
    /// The bytes from `offset` on.
    out: Vec<u8>,
    offset: u64,
    sentinels: MapEntryBatch,
    /// The entries from `position` on, and the totals before them.
    batch: MapEntryBatch,
    position: u64,
    totals: Totals,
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
        let path = folder.new_path(&footer.seqs, erased_count);
        let temporary = temporary_path(&path);
        folder.remove(&temporary)?;
        let file = folder.vfs().create(&temporary, false).during("create", &temporary)?;
        let mut sentinels = MapEntryBatch::default();
        let mut batch = MapEntryBatch::default();
        let masks = footer.masks();
        SENTINELS.iter().for_each(|value| sentinels.push(value, MapEntryMeta::default()));
        sentinels.hash_chains(&footer.map_key);
        batch.push(&SENTINELS[0], *sentinels.get(0).1);
        let value_types = vec![ValueKinds::default(); footer.definition.fields().len()];
        Ok(MapRunWriter {
            out: header(folder.collection_id).encode().to_vec(),
            offset: 0,
            position: 0,
            totals: masks.map(|masks| masks.first_totals()).unwrap_or_default(),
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
            || self.batch.bytes.len() >= WRITE_BYTES && self.batch.len().is_multiple_of(PAGE_ITEMS);
        if is_full {
            self.put_batch();
        }
        if self.out.len() >= WRITE_BYTES { self.flush() } else { Ok(()) }
    }

    /// Completes the file. With `should_sync`, a power loss can remove it but not damage it.
    pub fn finish(mut self, should_sync: bool) -> Result<MapRun> {
        self.batch.push(&SENTINELS[1], *self.sentinels.get(1).1);
        self.put_batch();
        if self.position != self.footer.entry_count {
            let detail =
                format!("a run has {} entries, and not {}", self.position, self.footer.entry_count);
            return Err(Error::new(Code::Internal, detail));
        }
        let mut height = 0;
        while height + 1 < self.pending_children.len() || self.pending_children[height].len() > 1 {
            self.put_parent(height);
            height += 1;
        }
        let mut run = MapRun {
            footer: self.footer.clone(),
            value_types: std::mem::take(&mut self.value_types),
            erased_count: self.erased_count,
            path: self.path.clone(),
            bytes: 0,
            root_page: RootPage {
                handle: self.pending_children[height].remove(0),
                height: height as u8,
            },
            pool: self.folder.pool.clone(),
        };
        run.put_footer(&mut self.out, self.offset);
        self.flush()?;
        run.bytes = self.offset;
        let temporary = temporary_path(&self.path);
        if should_sync {
            self.file.sync_data().during("sync", &temporary)?;
        }
        drop(self.file);
        self.folder.vfs().rename(&temporary, &run.path).during("rename", &temporary)?;
        Ok(run)
    }

    fn put_batch(&mut self) {
        let batch = std::mem::take(&mut self.batch);
        let totals_start = self.masks.as_ref().map(|masks| TotalsStart {
            masks,
            position: self.position,
            totals: self.totals,
        });
        let (hashes, running_totals) = batch.leaf_hashes(totals_start);
        let (full_pages, rest) = hashes.split_at(hashes.len() / PAGE_ITEMS * PAGE_ITEMS);
        let mut roots = (1..PAGE_LEVELS).fold(parents(full_pages), |nodes, _| parents(&nodes));
        roots.extend((!rest.is_empty()).then(|| merkle_root(rest)));
        for (start, hash) in (0..).step_by(PAGE_ITEMS).zip(roots) {
            let range = start..batch.len().min(start + PAGE_ITEMS);
            let context = (&self.footer.definition, self.totals);
            self.totals = running_totals.totals.get(range.end - 1).copied().unwrap_or_default();
            let file_range = pages::put_page(&mut self.out, self.offset, 0, |out| {
                pages::put_entries(&batch, range, context, out)
            });
            let (first, _) = batch.get(start);
            self.add_child(
                0,
                PageHandle {
                    first: Bound { bytes: first.value.to_vec(), seq: first.seq },
                    file_range,
                    hash,
                },
            );
        }
        self.position += batch.len() as u64;
        self.batch = batch;
        self.batch.clear();
    }

    fn add_child(&mut self, height: usize, child: PageHandle) {
        if self.pending_children.len() == height {
            self.pending_children.push(Vec::new());
        }
        self.pending_children[height].push(child);
        if self.pending_children[height].len() == PAGE_ITEMS {
            self.put_parent(height);
        }
    }

    /// Writes the parent of the pages of this height that have none.
    fn put_parent(&mut self, height: usize) {
        let mut children = std::mem::take(&mut self.pending_children[height]);
        if children.is_empty() {
            return;
        }
        let fill =
            |out: &mut Vec<u8>| children.iter().for_each(|child| pages::put_child(child, out));
        let file_range = pages::put_page(&mut self.out, self.offset, height as u8 + 1, fill);
        let hash = merkle_root(&children.iter().map(|child| child.hash).collect::<Vec<_>>());
        self.add_child(
            height + 1,
            PageHandle { first: children.swap_remove(0).first, file_range, hash },
        );
    }

    fn flush(&mut self) -> Result<()> {
        self.file.write_all_at(&self.out, self.offset).during("write", &self.path)?;
        self.offset += self.out.len() as u64;
        self.out.clear();
        Ok(())
    }
}

/// The root of the tree with these nodes at its bottom.
pub(super) fn merkle_root(nodes: &[Hash]) -> Hash {
    let mut tree = Frontier::new();
    nodes.iter().for_each(|node| tree.push(*node));
    tree.root()
}
