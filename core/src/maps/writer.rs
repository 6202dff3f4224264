//! Writes a run file from its entries, and computes its tree on the way.

use std::path::PathBuf;
use std::sync::Arc;

use super::entries::TotalsStart;
use super::pages::{self, Child, PAGE_ITEMS, PAGE_LEVELS};
use super::run::{RootPage, header};
use super::{Batch, Facts, Folder, Footer, Run};
use crate::disk::VfsFile;
use crate::disk::replace::temporary_path;
use crate::error::{Code, Error, Result, Storage};
use crate::proof::answer::hashes::{Masks, SENTINELS};
use crate::proof::answer::{Bound, Kinds, Totals};
use crate::proof::batch::parents;
use crate::proof::{Frontier, Hash};

/// Entries that are hashed together. They fill whole pages.
const BATCH_ENTRIES: usize = 64 * PAGE_ITEMS;
/// Bytes that are written at once.
const WRITE_BYTES: usize = 256 << 10;

/// A run that is being written. Unless it is finished, it leaves a file that [`Folder::keep_only`] deletes.
pub struct Writer<'f> {
    folder: &'f Folder,
    footer: Footer,
    erased: u64,
    path: PathBuf,
    file: Arc<dyn VfsFile>,
    /// The bytes from `offset` on.
    out: Vec<u8>,
    offset: u64,
    sentinels: Batch,
    /// The entries from `position` on, and the totals before them.
    batch: Batch,
    position: u64,
    totals: Totals,
    masks: Option<Masks>,
    kinds: Vec<Kinds>,
    /// For each height, the pages that have no parent yet.
    orphans: Vec<Vec<Child>>,
}

impl<'f> Writer<'f> {
    /// Begins a run that leaves out `erased` positions. The caller adds all entries except the two sentinels, in
    /// order.
    pub fn new(folder: &'f Folder, footer: Footer, erased: u64) -> Result<Self> {
        folder.create()?;
        let path = folder.new_path(&footer.seqs, erased);
        let temporary = temporary_path(&path);
        folder.remove(&temporary)?;
        let file = folder.vfs().create(&temporary, false).during("create", &temporary)?;
        let mut sentinels = Batch::default();
        let mut batch = Batch::default();
        let masks = footer.masks();
        SENTINELS.iter().for_each(|value| sentinels.push(value, Facts::default()));
        sentinels.hash_chains(&footer.key);
        batch.push(&SENTINELS[0], *sentinels.get(0).1);
        let kinds = vec![Kinds::default(); footer.definition.fields().len()];
        Ok(Writer {
            out: header(folder.owner).encode().to_vec(),
            offset: 0,
            position: 0,
            totals: masks.map(|masks| masks.first_totals()).unwrap_or_default(),
            kinds,
            orphans: Vec::new(),
            folder,
            footer,
            erased,
            path,
            file,
            sentinels,
            batch,
            masks,
        })
    }

    /// Adds the next entry.
    pub fn push(&mut self, value: &[u8], facts: &Facts) -> Result<()> {
        Kinds::add(&mut self.kinds, value);
        self.batch.push(value, *facts);
        let is_full = self.batch.len() == BATCH_ENTRIES
            || self.batch.bytes.len() >= WRITE_BYTES && self.batch.len().is_multiple_of(PAGE_ITEMS);
        if is_full {
            self.put_batch();
        }
        if self.out.len() >= WRITE_BYTES { self.write() } else { Ok(()) }
    }

    /// Completes the file. With `should_sync`, a power loss can remove it but not damage it.
    pub fn finish(mut self, is_kept: bool) -> Result<Run> {
        self.batch.push(&SENTINELS[1], *self.sentinels.get(1).1);
        self.put_batch();
        if self.position != self.footer.count {
            let detail =
                format!("a run has {} entries, and not {}", self.position, self.footer.count);
            return Err(Error::new(Code::Internal, detail));
        }
        let mut height = 0;
        while height + 1 < self.orphans.len() || self.orphans[height].len() > 1 {
            self.put_parent(height);
            height += 1;
        }
        let mut run = Run {
            footer: self.footer.clone(),
            kinds: std::mem::take(&mut self.kinds),
            erased: self.erased,
            path: self.path.clone(),
            bytes: 0,
            top: RootPage { handle: self.orphans[height].remove(0), height: height as u8 },
            pool: self.folder.pool.clone(),
        };
        run.put_footer(&mut self.out, self.offset);
        self.write()?;
        run.bytes = self.offset;
        let temporary = temporary_path(&self.path);
        if is_kept {
            self.file.sync_data().during("sync", &temporary)?;
        }
        drop(self.file);
        self.folder.vfs().rename(&temporary, &run.path).during("rename", &temporary)?;
        Ok(run)
    }

    fn put_batch(&mut self) {
        let batch = std::mem::take(&mut self.batch);
        let counting = self.masks.as_ref().map(|masks| TotalsStart {
            masks,
            position: self.position,
            totals: self.totals,
        });
        let (hashes, counted) = batch.leaf_hashes(counting);
        let (whole, rest) = hashes.split_at(hashes.len() / PAGE_ITEMS * PAGE_ITEMS);
        let mut roots = (1..PAGE_LEVELS).fold(parents(whole), |nodes, _| parents(&nodes));
        roots.extend((!rest.is_empty()).then(|| root_of(rest)));
        for (start, hash) in (0..).step_by(PAGE_ITEMS).zip(roots) {
            let range = start..batch.len().min(start + PAGE_ITEMS);
            let context = (&self.footer.definition, self.totals);
            self.totals = counted.totals.get(range.end - 1).copied().unwrap_or_default();
            let place = pages::frame(&mut self.out, self.offset, 0, |out| {
                pages::put_entries(&batch, range, context, out)
            });
            let (first, _) = batch.get(start);
            self.adopt(
                0,
                Child { first: Bound { bytes: first.value.to_vec(), seq: first.seq }, place, hash },
            );
        }
        self.position += batch.len() as u64;
        self.batch = batch;
        self.batch.clear();
    }

    fn adopt(&mut self, height: usize, child: Child) {
        if self.orphans.len() == height {
            self.orphans.push(Vec::new());
        }
        self.orphans[height].push(child);
        if self.orphans[height].len() == PAGE_ITEMS {
            self.put_parent(height);
        }
    }

    /// Writes the parent of the pages of this height that have none.
    fn put_parent(&mut self, height: usize) {
        let mut children = std::mem::take(&mut self.orphans[height]);
        if children.is_empty() {
            return;
        }
        let fill =
            |out: &mut Vec<u8>| children.iter().for_each(|child| pages::put_child(child, out));
        let place = pages::frame(&mut self.out, self.offset, height as u8 + 1, fill);
        let hash = root_of(&children.iter().map(|child| child.hash).collect::<Vec<_>>());
        self.adopt(height + 1, Child { first: children.swap_remove(0).first, place, hash });
    }

    fn write(&mut self) -> Result<()> {
        self.file.write_all_at(&self.out, self.offset).during("write", &self.path)?;
        self.offset += self.out.len() as u64;
        self.out.clear();
        Ok(())
    }
}

/// The root of the tree with these nodes at its bottom.
pub(super) fn root_of(nodes: &[Hash]) -> Hash {
    let mut tree = Frontier::new();
    nodes.iter().for_each(|node| tree.push(*node));
    tree.root()
}
