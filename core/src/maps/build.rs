//! Builds the sorted run of any range of leaves. It merges the existing runs within this range, and sorted chunks
//! from the ledger for the rest. Writers and auditors use the same function, so they get the same roots.

use std::cell::Cell;
use std::ops::Range;
use std::sync::Arc;

use super::reader::Scan;
use super::{Batch, Facts, Folder, Footer, Run, Writer};
use crate::document::DocumentRef;
use crate::document::fields::order;
use crate::error::{Code, Error, Result, Storage};
use crate::host::bugs::bug;
use crate::host::cancel::Cancel;
use crate::ledger::{Ledger, LedgerReader, Slot, StoredLeaf};
use crate::proof::answer::hashes::{Secret, map_key, map_root};
use crate::proof::answer::{Definition, Kinds, StatedMap};
use crate::proof::{LeafKind, Positions, root_at};

/// Limits of a chunk, which is sorted in memory.
const PIECE_LEAVES: u64 = 1 << 16;
const PIECE_BYTES: usize = 16 << 20;
/// Limit of the runs that are read side by side.
const INPUTS_MAX: usize = 64;
/// Leaves or entries between two checks of `cancel`.
const STEP: u64 = 4096;

/// Builds the runs of one map.
pub struct Builder<'a> {
    ledger: &'a Ledger,
    folder: &'a Folder,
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
    run: Arc<Run>,
    /// Whether the run exists only for this merge, which then deletes it.
    is_temporary: bool,
}

impl<'a> Builder<'a> {
    /// `cancel` is checked between steps, and ends the work with an error.
    pub fn new(
        ledger: &'a Ledger,
        folder: &'a Folder,
        definition: &'a Definition,
        erased: &'a Positions,
        cancel: &'a dyn Cancel,
    ) -> Self {
        Builder {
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
    pub fn make(&self, seqs: Range<u64>, known: &[Arc<Run>]) -> Result<Arc<Run>> {
        let of_map = || known.iter().filter(|run| run.footer.definition == *self.definition);
        let usable: Vec<&Arc<Run>> = of_map()
            .filter(|run| seqs.start <= run.seqs().start && run.seqs().end <= seqs.end)
            .filter(|run| run.compare_erased(self.erased).is_le())
            .collect();
        let key = of_map().next().map_or_else(|| self.first_key(), |run| Ok(run.footer.key))?;
        // Each level has the results of merges of the level below it.
        let mut levels: Vec<Vec<MergeInput>> = vec![Vec::new()];
        let mut first = seqs.start;
        while first < seqs.end {
            let here = usable.iter().filter(|run| run.seqs().start == first);
            let input = match here.max_by_key(|run| (run.seqs().end, run.erased)) {
                Some(run) => MergeInput { run: Arc::clone(run), is_temporary: false },
                None => {
                    let next =
                        usable.iter().map(|run| run.seqs().start).filter(|start| *start > first);
                    let end = next.fold(seqs.end.min(first + PIECE_LEAVES), u64::min);
                    MergeInput { run: self.piece(first..end, key)?, is_temporary: true }
                }
            };
            if input.run.seqs() == seqs && input.run.compare_erased(self.erased).is_eq() {
                return Ok(input.run);
            }
            first = input.run.seqs().end;
            levels[0].push(input);
            let mut level = 0;
            while first < seqs.end && levels[level].len() == INPUTS_MAX {
                let merged = self.merge(&std::mem::take(&mut levels[level]))?;
                level += 1;
                levels.resize_with(levels.len().max(level + 1), Vec::new);
                levels[level].push(MergeInput { run: merged, is_temporary: true });
            }
        }
        self.merge(&levels.into_iter().rev().flatten().collect::<Vec<_>>())
    }

    /// Derives the secret key of the map from the salt of the genesis leaf.
    fn first_key(&self) -> Result<Secret> {
        match self.ledger.read(0)?.map(|leaf| leaf.slot) {
            Some(Slot::Live { salt, .. }) => Ok(map_key(&salt, self.definition)),
            _ => Err(self.missing(0)),
        }
    }

    fn footer(&self, key: Secret, seqs: Range<u64>, reach: u64, entries: u64) -> Result<Footer> {
        let log_root = root_at(&self.ledger.tiles(), seqs.end)?;
        Ok(Footer {
            definition: self.definition.clone(),
            key,
            seqs,
            reach,
            count: entries + 2,
            log_root,
        })
    }

    /// Makes the run of `seqs`, or of their first part if their values are long.
    fn piece(&self, seqs: Range<u64>, key: Secret) -> Result<Arc<Run>> {
        let mut piece = Piece {
            builder: self,
            reader: self.ledger.reader(),
            batch: Batch::default(),
            reach: u64::MAX,
        };
        let mut leaves = self.ledger.iter(seqs.start, !self.definition.is_of_keys());
        let mut end = seqs.start;
        while end < seqs.end && piece.batch.bytes.len() < PIECE_BYTES {
            if (end - seqs.start).is_multiple_of(STEP) {
                self.cancel.check()?;
            }
            let leaf = leaves.next().transpose()?.filter(|leaf| leaf.seq == end);
            let leaf = leaf
                .ok_or_else(|| Error::new(Code::Corrupt, format!("the ledger lacks leaf {end}")))?;
            if leaf.kind == LeafKind::Record {
                piece.add(&leaf)?;
            }
            end += 1;
        }
        let Piece { mut batch, reach, .. } = piece;
        batch.sort();
        batch.hash_chains(&key);
        let footer = self.footer(key, seqs.start..end, reach, batch.len() as u64)?;
        let erased = footer.erased_in(self.erased);
        let mut writer = Writer::new(self.folder, footer, erased)?;
        batch.iter().try_for_each(|(entry, facts)| writer.push(entry.value, facts))?;
        writer.finish(self.is_durable).map(Arc::new)
    }

    /// Merges neighbouring runs, without the entries of erased records.
    fn merge(&self, inputs: &[MergeInput]) -> Result<Arc<Run>> {
        let runs = || inputs.iter().map(|input| &*input.run);
        let first = &inputs[0].run;
        let last = &inputs[inputs.len() - 1].run;
        debug_assert!(
            inputs.windows(2).all(|pair| pair[0].run.seqs().end == pair[1].run.seqs().start),
            "the runs of a merge cover their leaves in order and without gaps"
        );
        // The masks depend on the number of entries, so it must be known first.
        let entries = runs().map(|run| self.entries_left(run)).sum::<Result<u64>>()?;
        let reach = runs().map(|run| run.footer.reach).fold(u64::MAX, u64::min);
        let footer =
            self.footer(first.footer.key, first.seqs().start..last.seqs().end, reach, entries)?;
        let erased = footer.erased_in(self.erased);
        // A single run that loses no entry needs only a new name.
        if inputs.len() == 1 && footer.count == first.footer.count {
            let path = self.folder.new_path(&footer.seqs, erased);
            self.folder.pool.forget(&first.path);
            self.folder.vfs().rename(&first.path, &path).during("rename", &first.path)?;
            return Ok(Arc::new(Run { erased, path, ..Run::clone(first) }));
        }
        // Merge the inputs through a heap of their scans.
        let mut writer = Writer::new(self.folder, footer, erased)?;
        let mut heap = Vec::new();
        for run in runs() {
            let mut scan = Box::new(Scan::new(run)?);
            heap.extend(scan.advance()?.then_some(scan));
        }
        heap.sort_by(|a, b| a.get().0.cmp(&b.get().0));
        let mut done = 0_u64;
        while let Some(least) = heap.first_mut() {
            let (entry, facts) = least.get();
            if !self.is_erased(facts) {
                writer.push(entry.value, facts)?;
            }
            if !least.advance()? {
                heap.swap_remove(0);
            }
            sink_first(&mut heap, |a, b| a.get().0 < b.get().0);
            done += 1;
            if done.is_multiple_of(STEP) {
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

    fn is_erased(&self, facts: &Facts) -> bool {
        facts.blind.is_some() && self.erased.contains(facts.seq) && !bug!("map_keeps_erased")
    }

    fn entries_left(&self, run: &Run) -> Result<u64> {
        let mut left = run.footer.count - 2;
        if run.compare_erased(self.erased).is_lt() {
            let mut scan = Scan::new(run)?;
            let mut done = 0_u64;
            while scan.advance()? {
                left -= u64::from(self.is_erased(scan.get().1));
                done += 1;
                if done.is_multiple_of(STEP) {
                    self.cancel.check()?;
                }
            }
        }
        Ok(left)
    }

    fn missing(&self, seq: u64) -> Error {
        self.missing_seq.set(Some(seq));
        Error::new(Code::Erased, format!("leaf {seq} has no document"))
    }
}

/// Restores the order of a binary heap whose first item has changed.
fn sink_first<T>(heap: &mut [T], is_less: impl Fn(&T, &T) -> bool) {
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
struct Piece<'a> {
    builder: &'a Builder<'a>,
    reader: LedgerReader,
    batch: Batch,
    reach: u64,
}

impl Piece<'_> {
    fn add(&mut self, leaf: &StoredLeaf) -> Result<()> {
        let seq = leaf.seq;
        let is_of_keys = self.builder.definition.is_of_keys();
        if let Some(key) = leaf.key.as_deref().filter(|_| is_of_keys && !leaf.is_key_in_body) {
            return self.add_key(key, Facts { seq, ..Facts::default() });
        }
        self.add_salted(seq, 0, Some(leaf))?;
        match leaf.prev_seq.filter(|_| !is_of_keys && !bug!("map_without_endings")) {
            Some(prev_seq) => self.add_salted(prev_seq, seq, None),
            None => Ok(()),
        }
    }

    fn add_key(&mut self, key: &[u8], facts: Facts) -> Result<()> {
        let text = std::str::from_utf8(key);
        let text = text
            .map_err(|_| Error::invalid(format!("the key of leaf {} is not UTF-8", facts.seq)))?;
        let start = self.batch.bytes.len();
        order::encode_text(text, false, &mut self.batch.bytes);
        self.batch.end_entry(start, facts);
        Ok(())
    }

    /// Adds an entry that needs the document of the record at `seq`, unless this is erased. `replaced_by` is the
    /// position of the next revision if the entry cancels the record, and otherwise 0. `cached_leaf` may be the
    /// record's leaf.
    fn add_salted(&mut self, seq: u64, by: u64, known: Option<&StoredLeaf>) -> Result<()> {
        let Builder { definition, erased, .. } = *self.builder;
        self.reach = self.reach.min(seq);
        if erased.contains(seq) {
            return Ok(());
        }
        let known = known.filter(|leaf| leaf.slot != Slot::Skipped);
        let read = if known.is_none() { self.reader.read(seq)? } else { None };
        let leaf = known
            .or(read.as_ref())
            .filter(|leaf| leaf.kind == LeafKind::Record && (by == 0 || seq < by));
        let leaf = leaf.ok_or_else(|| {
            Error::invalid(format!("leaf {by} replaces leaf {seq}, which is not an earlier record"))
        })?;
        let (Slot::Live { salt, body }, Some(key)) = (&leaf.slot, &leaf.key) else {
            return Err(self.builder.missing(seq));
        };
        let facts = Facts { seq, by, blind: Some(*salt), ..Facts::default() };
        if definition.is_of_keys() {
            return self.add_key(key, facts);
        }
        let document = DocumentRef::from_trusted(body);
        let start = self.batch.bytes.len();
        let put = definition.put_value(document, leaf.actor.as_deref(), &mut self.batch.bytes);
        let amount = put.and_then(|()| definition.amount(document));
        let amount =
            amount.map_err(|error| Error::invalid(format!("leaf {seq}: {}", error.detail())))?;
        self.batch.end_entry(start, Facts { amount, ..facts });
        Ok(())
    }
}

/// The map that consists of `runs`, as a map commitment has it.
pub fn stated(definition: &Definition, runs: &[Arc<Run>]) -> StatedMap {
    let kinds = |at: usize| Kinds(runs.iter().fold(0, |all, run| all | run.kinds[at].0));
    StatedMap {
        definition: definition.clone(),
        kinds: (0..definition.fields().len()).map(kinds).collect(),
        ends: runs.iter().map(|run| run.seqs().end).collect(),
        root: map_root(runs.iter().map(|run| (run.seqs().end, run.footer.count, run.tree()))),
    }
}
