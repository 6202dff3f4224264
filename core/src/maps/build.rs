//! Builds the sorted run of any range of leaves. It merges the existing runs within this range, and sorted chunks
//! from the ledger for the rest. Writers and auditors use the same function, so they get the same roots.

use std::cell::Cell;
use std::ops::Range;
use std::sync::Arc;

use super::reader::RunScan;
use super::{MapEntryBatch, MapEntryMeta, MapRun, MapRunWriter, RunFolder, RunFooter};
use crate::document::DocumentRef;
use crate::document::fields::order;
use crate::error::{Code, Error, Result, Storage};
use crate::host::bugs::bug;
use crate::host::cancel::Cancel;
use crate::ledger::{BodySlot, Ledger, LedgerReader, StoredLeaf};
use crate::proof::answer::hashes::{Secret, map_key, map_root};
use crate::proof::answer::{Definition, StatedMap, ValueKinds};
use crate::proof::{LeafKind, Positions, root_at};

/// Limits of a chunk, which is sorted in memory.
const CHUNK_LEAVES_MAX: u64 = 1 << 16;
const CHUNK_BYTES_MAX: usize = 16 << 20;
/// Limit of the runs that are read side by side.
const MERGE_INPUTS_MAX: usize = 64;
/// Leaves or entries between two checks of `cancel`.
const CANCEL_CHECK_INTERVAL: u64 = 4096;

/// Builds the runs of one map.
pub struct MapRunBuilder<'a> {
    ledger: &'a Ledger,
    folder: &'a RunFolder,
    definition: &'a Definition,
    /// The records that the runs leave out.
    erased: &'a Positions,
    cancel: &'a dyn Cancel,
    /// The record that has caused the error `erased`: it has no document, although it is not among `erased`.
    pub missing_seq: Cell<Option<u64>>,
    /// Whether runs are synced, also the parts of a merge. A power loss could otherwise leave a damaged file, which
    /// `verify` reports.
    pub is_durable: bool,
}

/// A run that is merged into another one.
struct MergeInput {
    run: Arc<MapRun>,
    /// Whether the run exists only for this merge, which then deletes it.
    is_temporary: bool,
}

impl<'a> MapRunBuilder<'a> {
    /// `cancel` is checked between steps, and ends the work with an error.
    pub fn new(
        ledger: &'a Ledger,
        folder: &'a RunFolder,
        definition: &'a Definition,
        erased: &'a Positions,
        cancel: &'a dyn Cancel,
    ) -> Self {
        MapRunBuilder {
            ledger,
            folder,
            definition,
            erased,
            cancel,
            missing_seq: Cell::new(None),
            is_durable: true,
        }
    }

    /// Returns the run of the leaves `seqs`, which may be one of `existing`. These can also be of other maps, or
    /// have entries of erased records. A record that the map cannot contain gives `invalid_argument` or
    /// `too_large`.
    pub fn build(&self, seqs: Range<u64>, existing: &[Arc<MapRun>]) -> Result<Arc<MapRun>> {
        let runs_of_map =
            || existing.iter().filter(|run| run.footer.definition == *self.definition);
        let usable: Vec<&Arc<MapRun>> = runs_of_map()
            .filter(|run| seqs.start <= run.seqs().start && run.seqs().end <= seqs.end)
            .filter(|run| run.compare_erased(self.erased).is_le())
            .collect();
        let key = runs_of_map()
            .next()
            .map_or_else(|| self.derive_map_key(), |run| Ok(run.footer.map_key))?;
        // Each level has the results of merges of the level below it.
        let mut levels: Vec<Vec<MergeInput>> = vec![Vec::new()];
        let mut next_seq = seqs.start;
        while next_seq < seqs.end {
            let candidates = usable.iter().filter(|run| run.seqs().start == next_seq);
            let input = match candidates.max_by_key(|run| (run.seqs().end, run.erased_count)) {
                Some(run) => MergeInput { run: Arc::clone(run), is_temporary: false },
                None => {
                    let next =
                        usable.iter().map(|run| run.seqs().start).filter(|start| *start > next_seq);
                    let end = next.fold(seqs.end.min(next_seq + CHUNK_LEAVES_MAX), u64::min);
                    MergeInput { run: self.build_chunk(next_seq..end, key)?, is_temporary: true }
                }
            };
            if input.run.seqs() == seqs && input.run.compare_erased(self.erased).is_eq() {
                return Ok(input.run);
            }
            next_seq = input.run.seqs().end;
            levels[0].push(input);
            let mut level = 0;
            while next_seq < seqs.end && levels[level].len() == MERGE_INPUTS_MAX {
                let merged = self.merge(&std::mem::take(&mut levels[level]))?;
                level += 1;
                levels.resize_with(levels.len().max(level + 1), Vec::new);
                levels[level].push(MergeInput { run: merged, is_temporary: true });
            }
        }
        self.merge(&levels.into_iter().rev().flatten().collect::<Vec<_>>())
    }

    /// Derives the secret key of the map from the salt of the genesis leaf.
    fn derive_map_key(&self) -> Result<Secret> {
        match self.ledger.read(0)?.map(|leaf| leaf.slot) {
            Some(BodySlot::Live { salt, .. }) => Ok(map_key(&salt, self.definition)),
            _ => Err(self.missing_document_error(0)),
        }
    }

    fn footer(
        &self,
        map_key: Secret,
        seqs: Range<u64>,
        first_erasable_seq: u64,
        entries: u64,
    ) -> Result<RunFooter> {
        let log_root = root_at(&self.ledger.tiles(), seqs.end)?;
        Ok(RunFooter {
            definition: self.definition.clone(),
            map_key,
            seqs,
            first_erasable_seq,
            entry_count: entries + 2,
            log_root,
        })
    }

    /// Makes the run of `seqs`, or of their first part if their values are long.
    fn build_chunk(&self, seqs: Range<u64>, key: Secret) -> Result<Arc<MapRun>> {
        let mut chunk = RunChunk {
            builder: self,
            reader: self.ledger.reader(),
            batch: MapEntryBatch::default(),
            first_erasable_seq: u64::MAX,
        };
        let mut leaves = self.ledger.iter(seqs.start, !self.definition.is_of_keys());
        let mut end = seqs.start;
        while end < seqs.end && chunk.batch.bytes.len() < CHUNK_BYTES_MAX {
            if (end - seqs.start).is_multiple_of(CANCEL_CHECK_INTERVAL) {
                self.cancel.check()?;
            }
            let leaf = leaves.next().transpose()?.filter(|leaf| leaf.seq == end);
            let leaf = leaf
                .ok_or_else(|| Error::new(Code::Corrupt, format!("the ledger lacks leaf {end}")))?;
            if leaf.kind == LeafKind::Record {
                chunk.add(&leaf)?;
            }
            end += 1;
        }
        let RunChunk { mut batch, first_erasable_seq, .. } = chunk;
        batch.sort();
        batch.hash_chains(&key);
        let footer = self.footer(key, seqs.start..end, first_erasable_seq, batch.len() as u64)?;
        let erased = footer.count_erased(self.erased);
        let mut writer = MapRunWriter::new(self.folder, footer, erased)?;
        batch.iter().try_for_each(|(entry, meta)| writer.push(entry.value, meta))?;
        writer.finish(self.is_durable).map(Arc::new)
    }

    /// Merges neighbouring runs, without the entries of erased records.
    fn merge(&self, inputs: &[MergeInput]) -> Result<Arc<MapRun>> {
        let runs = || inputs.iter().map(|input| &*input.run);
        let first = &inputs[0].run;
        let last = &inputs[inputs.len() - 1].run;
        debug_assert!(
            inputs.windows(2).all(|pair| pair[0].run.seqs().end == pair[1].run.seqs().start),
            "the runs of a merge cover their leaves in order and without gaps"
        );
        // The masks depend on the number of entries, so it must be known first.
        let entries = runs().map(|run| self.count_unerased(run)).sum::<Result<u64>>()?;
        let first_erasable_seq =
            runs().map(|run| run.footer.first_erasable_seq).fold(u64::MAX, u64::min);
        let footer = self.footer(
            first.footer.map_key,
            first.seqs().start..last.seqs().end,
            first_erasable_seq,
            entries,
        )?;
        let erased_count = footer.count_erased(self.erased);
        // A single run that loses no entry needs only a new name.
        if inputs.len() == 1 && footer.entry_count == first.footer.entry_count {
            let path = self.folder.new_path(&footer.seqs, erased_count);
            self.folder.pool.forget(&first.path);
            self.folder.vfs().rename(&first.path, &path).during("rename", &first.path)?;
            return Ok(Arc::new(MapRun { erased_count, path, ..MapRun::clone(first) }));
        }
        // Merge the inputs through a heap of their scans.
        let mut writer = MapRunWriter::new(self.folder, footer, erased_count)?;
        let mut heap = Vec::new();
        for run in runs() {
            let mut scan = Box::new(RunScan::new(run)?);
            heap.extend(scan.advance()?.then_some(scan));
        }
        heap.sort_by(|a, b| a.current().0.cmp(&b.current().0));
        let mut processed = 0_u64;
        while let Some(least) = heap.first_mut() {
            let (entry, meta) = least.current();
            if !self.is_erased(meta) {
                writer.push(entry.value, meta)?;
            }
            if !least.advance()? {
                heap.swap_remove(0);
            }
            sift_down(&mut heap, |a, b| a.current().0 < b.current().0);
            processed += 1;
            if processed.is_multiple_of(CANCEL_CHECK_INTERVAL) {
                self.cancel.check()?;
            }
        }
        let run = writer.finish(self.is_durable)?;
        inputs
            .iter()
            .filter(|input| input.is_temporary)
            .try_for_each(|input| self.folder.remove(&input.run.path))?;
        Ok(Arc::new(run))
    }

    fn is_erased(&self, meta: &MapEntryMeta) -> bool {
        meta.blinding.is_some() && self.erased.contains(meta.seq) && !bug!("map_keeps_erased")
    }

    fn count_unerased(&self, run: &MapRun) -> Result<u64> {
        let mut remaining = run.footer.entry_count - 2;
        if run.compare_erased(self.erased).is_lt() {
            let mut scan = RunScan::new(run)?;
            let mut processed = 0_u64;
            while scan.advance()? {
                remaining -= u64::from(self.is_erased(scan.current().1));
                processed += 1;
                if processed.is_multiple_of(CANCEL_CHECK_INTERVAL) {
                    self.cancel.check()?;
                }
            }
        }
        Ok(remaining)
    }

    fn missing_document_error(&self, seq: u64) -> Error {
        self.missing_seq.set(Some(seq));
        Error::new(Code::Erased, format!("leaf {seq} has no document"))
    }
}

/// Restores the order of a binary heap whose first item has changed.
fn sift_down<T>(heap: &mut [T], is_less: impl Fn(&T, &T) -> bool) {
    let mut at = 0;
    while 2 * at + 1 < heap.len() {
        let (left, right) = (2 * at + 1, 2 * at + 2);
        let child =
            if right < heap.len() && is_less(&heap[right], &heap[left]) { right } else { left };
        if !is_less(&heap[child], &heap[at]) {
            return;
        }
        heap.swap(at, child);
        at = child;
    }
}

/// The entries of some leaves.
struct RunChunk<'a> {
    builder: &'a MapRunBuilder<'a>,
    reader: LedgerReader,
    batch: MapEntryBatch,
    first_erasable_seq: u64,
}

impl RunChunk<'_> {
    fn add(&mut self, leaf: &StoredLeaf) -> Result<()> {
        let seq = leaf.seq;
        let is_key_map = self.builder.definition.is_of_keys();
        if let Some(key) = leaf.key.as_deref().filter(|_| is_key_map && !leaf.is_key_in_body) {
            return self.add_key(key, MapEntryMeta { seq, ..MapEntryMeta::default() });
        }
        self.add_salted(seq, 0, Some(leaf))?;
        match leaf.prev_seq.filter(|_| !is_key_map && !bug!("map_without_endings")) {
            Some(prev_seq) => self.add_salted(prev_seq, seq, None),
            None => Ok(()),
        }
    }

    fn add_key(&mut self, key: &[u8], meta: MapEntryMeta) -> Result<()> {
        let text = std::str::from_utf8(key);
        let text =
            text.map_err(|_| Error::invalid(format!("the key of leaf {} is not UTF-8", meta.seq)))?;
        let start = self.batch.bytes.len();
        order::encode_text(text, false, &mut self.batch.bytes);
        self.batch.finish_entry(start, meta);
        Ok(())
    }

    /// Adds an entry that needs the document of the record at `seq`, unless this is erased. `replaced_by` is the
    /// position of the next revision if the entry cancels the record, and otherwise 0. `cached_leaf` may be the
    /// record's leaf.
    fn add_salted(
        &mut self,
        seq: u64,
        replaced_by: u64,
        cached_leaf: Option<&StoredLeaf>,
    ) -> Result<()> {
        let MapRunBuilder { definition, erased, .. } = *self.builder;
        self.first_erasable_seq = self.first_erasable_seq.min(seq);
        if erased.contains(seq) {
            return Ok(());
        }
        let cached_leaf = cached_leaf.filter(|leaf| leaf.slot != BodySlot::Skipped);
        let read = if cached_leaf.is_none() { self.reader.read(seq)? } else { None };
        let leaf = cached_leaf.or(read.as_ref()).filter(|leaf| {
            leaf.kind == LeafKind::Record && (replaced_by == 0 || seq < replaced_by)
        });
        let leaf = leaf.ok_or_else(|| {
            Error::invalid(format!(
                "leaf {replaced_by} replaces leaf {seq}, which is not an earlier record"
            ))
        })?;
        let (BodySlot::Live { salt, body }, Some(key)) = (&leaf.slot, &leaf.key) else {
            return Err(self.builder.missing_document_error(seq));
        };
        let meta =
            MapEntryMeta { seq, replaced_by, blinding: Some(*salt), ..MapEntryMeta::default() };
        if definition.is_of_keys() {
            return self.add_key(key, meta);
        }
        let document = DocumentRef::from_trusted(body);
        let start = self.batch.bytes.len();
        let encoded = definition.put_value(document, leaf.actor.as_deref(), &mut self.batch.bytes);
        let amount = encoded.and_then(|()| definition.amount(document));
        let amount =
            amount.map_err(|error| Error::invalid(format!("leaf {seq}: {}", error.detail())))?;
        self.batch.finish_entry(start, MapEntryMeta { amount, ..meta });
        Ok(())
    }
}

/// The map that consists of `runs`, as a map commitment has it.
pub fn map_commitment(definition: &Definition, runs: &[Arc<MapRun>]) -> StatedMap {
    let kinds = |at: usize| ValueKinds(runs.iter().fold(0, |all, run| all | run.value_types[at].0));
    StatedMap {
        definition: definition.clone(),
        kinds: (0..definition.fields().len()).map(kinds).collect(),
        ends: runs.iter().map(|run| run.seqs().end).collect(),
        root: map_root(
            runs.iter().map(|run| (run.seqs().end, run.footer.entry_count, run.root_hash())),
        ),
    }
}
