//! Builds the sorted run of any range of leaves. It merges the existing runs within this range, and sorted chunks
//! from the ledger for the rest. Writers and auditors use the same function, so they get the same roots.
//!
//! A map has either the keys of the records or the values of some fields. Each run has two
//! more entries than that, the sentinels at its ends. A *blinded* entry is hashed with a secret that is
//! derived from the salt of its record, and is removed when the record is erased.

use std::cell::Cell;
use std::ops::Range;
use std::sync::Arc;

use super::reader::RunScan;
use super::{MapEntryBatch, MapEntryMeta, MapRun, MapRunWriter, RunFolder, RunFooter};
use crate::document::DocumentRef;
use crate::document::fields::order;
use crate::error::{Code, Error, IoResultExt, Result};
use crate::host::bugs::seeded_bug;
use crate::host::cancel::Cancellation;
use crate::ledger::{Ledger, LedgerBodySlot, LedgerReader, StoredLeaf};
use crate::proof::answer::hashes::{Secret, map_key, map_root};
use crate::proof::answer::{CommittedMap, MapDefinition, ValueKinds};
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
    definition: &'a MapDefinition,
    /// The records that the runs leave out.
    erased_positions: &'a Positions,
    cancel: &'a dyn Cancellation,
    /// The record that has caused the error `Code::Erased`: it has no document, although it is not among
    /// `erased_positions`.
    pub missing_document_seq: Cell<Option<u64>>,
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
        definition: &'a MapDefinition,
        erased_positions: &'a Positions,
        cancel: &'a dyn Cancellation,
    ) -> Self {
        MapRunBuilder {
            ledger,
            folder,
            definition,
            erased_positions,
            cancel,
            missing_document_seq: Cell::new(None),
            is_durable: true,
        }
    }

    /// Returns the run of the leaves `seqs`, which may be one of `existing`. These can also be of other maps, or
    /// have entries of erased records. A record that the map cannot contain gives `invalid_argument` or
    /// `too_large`.
    pub fn build(&self, seqs: Range<u64>, existing: &[Arc<MapRun>]) -> Result<Arc<MapRun>> {
        let runs_of_map =
            || existing.iter().filter(|run| run.footer.definition == *self.definition);
        let reusable_runs: Vec<&Arc<MapRun>> = runs_of_map()
            .filter(|run| seqs.start <= run.seqs().start && run.seqs().end <= seqs.end)
            .filter(|run| run.compare_erased_count(self.erased_positions).is_le())
            .collect();
        let secret_map_key = runs_of_map()
            .next()
            .map_or_else(|| self.derive_map_key(), |run| Ok(run.footer.map_key))?;
        // Each level has the results of merges of the level below it.
        let mut levels: Vec<Vec<MergeInput>> = vec![Vec::new()];
        let mut next_seq = seqs.start;
        while next_seq < seqs.end {
            let candidates = reusable_runs.iter().filter(|run| run.seqs().start == next_seq);
            let input = match candidates.max_by_key(|run| (run.seqs().end, run.erased_count)) {
                Some(run) => MergeInput { run: Arc::clone(run), is_temporary: false },
                None => {
                    let later_run_starts = reusable_runs
                        .iter()
                        .map(|run| run.seqs().start)
                        .filter(|start| *start > next_seq);
                    let chunk_end_seq =
                        later_run_starts.fold(seqs.end.min(next_seq + CHUNK_LEAVES_MAX), u64::min);
                    MergeInput {
                        run: self.build_chunk(next_seq..chunk_end_seq, secret_map_key)?,
                        is_temporary: true,
                    }
                }
            };
            if input.run.seqs() == seqs
                && input.run.compare_erased_count(self.erased_positions).is_eq()
            {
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
        match self.ledger.read(0)?.map(|leaf| leaf.body_slot) {
            Some(LedgerBodySlot::Live { salt, .. }) => Ok(map_key(&salt, self.definition)),
            _ => Err(self.missing_document_error(0)),
        }
    }

    fn new_footer(
        &self,
        map_key: Secret,
        seqs: Range<u64>,
        first_erasable_seq: u64,
        entry_count: u64,
    ) -> Result<RunFooter> {
        let log_root = root_at(&self.ledger.tiles(), seqs.end)?;
        Ok(RunFooter {
            definition: self.definition.clone(),
            map_key,
            seqs,
            first_erasable_seq,
            entry_count: entry_count + 2,
            log_root,
        })
    }

    /// Makes the run of `seqs`, or of their first part if their values are long.
    fn build_chunk(&self, seqs: Range<u64>, secret_map_key: Secret) -> Result<Arc<MapRun>> {
        let mut chunk = RunChunk {
            builder: self,
            reader: self.ledger.reader(),
            batch: MapEntryBatch::default(),
            first_erasable_seq: u64::MAX,
        };
        // Only a map of fields needs the bodies.
        let mut leaves =
            self.ledger.iter_with_optional_bodies(seqs.start, !self.definition.is_key_map());
        let mut end_seq = seqs.start;
        while end_seq < seqs.end && chunk.batch.value_bytes.len() < CHUNK_BYTES_MAX {
            if (end_seq - seqs.start).is_multiple_of(CANCEL_CHECK_INTERVAL) {
                self.cancel.check()?;
            }
            let leaf = leaves.next().transpose()?.filter(|leaf| leaf.seq == end_seq);
            let leaf = leaf.ok_or_else(|| {
                Error::new(Code::Corrupt, format!("the ledger lacks leaf {end_seq}"))
            })?;
            if leaf.kind == LeafKind::Record {
                chunk.add(&leaf)?;
            }
            end_seq += 1;
        }
        let RunChunk { mut batch, first_erasable_seq, .. } = chunk;
        batch.sort();
        batch.compute_hash_chains(&secret_map_key);
        let footer = self.new_footer(
            secret_map_key,
            seqs.start..end_seq,
            first_erasable_seq,
            batch.len() as u64,
        )?;
        let erased_count = footer.count_erased(self.erased_positions);
        let mut writer = MapRunWriter::new(self.folder, footer, erased_count)?;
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
        // The masks, which hide the running totals, depend on the number of entries, so it must be known first.
        let entry_count = runs().map(|run| self.count_unerased(run)).sum::<Result<u64>>()?;
        let first_erasable_seq =
            runs().map(|run| run.footer.first_erasable_seq).fold(u64::MAX, u64::min);
        let footer = self.new_footer(
            first.footer.map_key,
            first.seqs().start..last.seqs().end,
            first_erasable_seq,
            entry_count,
        )?;
        let erased_count = footer.count_erased(self.erased_positions);
        // A single run that loses no entry needs only a new name.
        if inputs.len() == 1 && footer.entry_count == first.footer.entry_count {
            let path = self.folder.allocate_run_path(&footer.seqs, erased_count);
            self.folder.pool.evict(&first.path);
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
        while let Some(min_scan) = heap.first_mut() {
            let (entry, meta) = min_scan.current();
            if !self.is_erased(meta) {
                writer.push(entry.value, meta)?;
            }
            if !min_scan.advance()? {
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
        meta.blinding.is_some()
            && self.erased_positions.contains(meta.seq)
            && !seeded_bug!("map_keeps_erased")
    }

    fn count_unerased(&self, run: &MapRun) -> Result<u64> {
        let mut remaining = run.footer.entry_count - 2;
        if run.compare_erased_count(self.erased_positions).is_lt() {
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
        self.missing_document_seq.set(Some(seq));
        Error::new(Code::Erased, format!("leaf {seq} has no document"))
    }
}

/// Restores the order of a binary heap whose first item has changed.
fn sift_down<T>(heap: &mut [T], is_less: impl Fn(&T, &T) -> bool) {
    let mut index = 0;
    while 2 * index + 1 < heap.len() {
        let (left, right) = (2 * index + 1, 2 * index + 2);
        let child =
            if right < heap.len() && is_less(&heap[right], &heap[left]) { right } else { left };
        if !is_less(&heap[child], &heap[index]) {
            return;
        }
        heap.swap(index, child);
        index = child;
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
        let is_key_map = self.builder.definition.is_key_map();
        if let Some(key) = leaf.key.as_deref().filter(|_| is_key_map && !leaf.is_key_in_body) {
            return self.add_key(key, MapEntryMeta { seq, ..MapEntryMeta::default() });
        }
        self.add_blinded_entry(seq, 0, Some(leaf))?;
        match leaf.prev_seq.filter(|_| !is_key_map && !seeded_bug!("map_without_endings")) {
            Some(prev_seq) => self.add_blinded_entry(prev_seq, seq, None),
            None => Ok(()),
        }
    }

    fn add_key(&mut self, key: &[u8], meta: MapEntryMeta) -> Result<()> {
        let text = std::str::from_utf8(key);
        let text =
            text.map_err(|_| Error::invalid(format!("the key of leaf {} is not UTF-8", meta.seq)))?;
        let start = self.batch.value_bytes.len();
        // `false` chooses the ascending order.
        order::encode_text(text, false, &mut self.batch.value_bytes);
        self.batch.finish_entry(start, meta);
        Ok(())
    }

    /// Adds an entry that needs the document of the record at `seq`, unless this is erased. `replaced_by` is the
    /// position of the next revision if the entry cancels the record, and otherwise 0. `known_leaf` may be the
    /// record's leaf.
    fn add_blinded_entry(
        &mut self,
        seq: u64,
        replaced_by: u64,
        known_leaf: Option<&StoredLeaf>,
    ) -> Result<()> {
        let MapRunBuilder { definition, erased_positions, .. } = *self.builder;
        self.first_erasable_seq = self.first_erasable_seq.min(seq);
        if erased_positions.contains(seq) {
            return Ok(());
        }
        let known_leaf = known_leaf.filter(|leaf| leaf.body_slot != LedgerBodySlot::Skipped);
        let loaded_leaf = if known_leaf.is_none() { self.reader.read(seq)? } else { None };
        let leaf = known_leaf.or(loaded_leaf.as_ref()).filter(|leaf| {
            leaf.kind == LeafKind::Record && (replaced_by == 0 || seq < replaced_by)
        });
        let leaf = leaf.ok_or_else(|| {
            Error::invalid(format!(
                "leaf {replaced_by} replaces leaf {seq}, which is not an earlier record"
            ))
        })?;
        let (LedgerBodySlot::Live { salt, body }, Some(key)) = (&leaf.body_slot, &leaf.key) else {
            return Err(self.builder.missing_document_error(seq));
        };
        let meta =
            MapEntryMeta { seq, replaced_by, blinding: Some(*salt), ..MapEntryMeta::default() };
        if definition.is_key_map() {
            return self.add_key(key, meta);
        }
        let document = DocumentRef::from_trusted(body);
        let start = self.batch.value_bytes.len();
        let encoded =
            definition.encode_value(document, leaf.actor.as_deref(), &mut self.batch.value_bytes);
        let amount = encoded.and_then(|()| definition.amount(document));
        let amount =
            amount.map_err(|error| Error::invalid(format!("leaf {seq}: {}", error.detail())))?;
        self.batch.finish_entry(start, MapEntryMeta { amount, ..meta });
        Ok(())
    }
}

/// The map that consists of `runs`, as a map commitment has it.
pub fn committed_map_from_runs(definition: &MapDefinition, runs: &[Arc<MapRun>]) -> CommittedMap {
    let kinds = |field_index: usize| {
        ValueKinds(runs.iter().fold(0, |all, run| all | run.value_kinds[field_index].0))
    };
    CommittedMap {
        definition: definition.clone(),
        kinds: (0..definition.fields().len()).map(kinds).collect(),
        ends: runs.iter().map(|run| run.seqs().end).collect(),
        root: map_root(
            runs.iter().map(|run| (run.seqs().end, run.footer.entry_count, run.root_hash())),
        ),
    }
}
