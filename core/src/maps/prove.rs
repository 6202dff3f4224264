//! Makes the pages of an answer (a completeness proof) from the runs of a map. Of an entry next to the queried
//! range, a page reveals only the shortest prefix that proves its position.
//!
//! A *window* is the range of map entries that a page covers.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use super::MapRun;
use super::reader::{DecodedPage, MapRunReader};
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::ledger::{Ledger, LedgerBodySlot, StoredLeaf};
use crate::proof::answer::hashes::{self, hash, truncate_to_secret};
use crate::proof::answer::{
    Bound, CommittedMap, DisclosedEntry, DisclosedLeaf, DisclosedRun, Entry, EntryContent, Page,
    ProvenQuery, ResultForm, RunningTotals, bound_after_prefix, select_result_entries,
};
use crate::proof::multi::multi_path;
use crate::proof::{Erasure, Erasures, Hash, NoteSignature, Opening, Positions};

/// A page ends after the record with which it reaches this size.
const PROOF_PAGE_BYTES_TARGET: usize = 2 << 20;
/// The bytes of an entry without its value, and of a leaf with its share of the path but without its body.
const ENTRY_OVERHEAD_BYTES: usize = 80;
const LEAF_OVERHEAD_BYTES: usize = 800;

/// Builds the completeness proof of one query from one map commitment.
pub struct MapProver<'a> {
    /// The log.
    pub ledger: &'a Ledger,
    /// The tree size of the proof's checkpoint.
    pub tree_size: u64,
    /// The erasures of the log.
    pub erasures: &'a Erasures,
    /// Whether the record at a position has expired, and still has to be erased.
    pub is_expired: &'a dyn Fn(u64) -> Result<bool>,
    /// The runs of the map. There is at least one.
    pub runs: &'a [Arc<MapRun>],
    /// The query.
    pub query: &'a ProvenQuery,
    /// Limit of the records of a page. A key with more revisions gets a page of its own, which skips them.
    pub records_max: usize,
}

/// The leaves of a page.
#[derive(Default)]
struct PageLeaves {
    by_seq: BTreeMap<u64, StoredLeaf>,
    record_count: usize,
    bytes: usize,
    /// The records that the erasures among them name.
    proven_erased: Positions,
}

/// An entry in its page.
struct PageEntryRef {
    page: Rc<DecodedPage>,
    index: usize,
}

impl PageEntryRef {
    fn entry(&self) -> Entry<'_> {
        self.page.entries.get(self.index).0
    }
}

/// The entries of all runs in a window, in order.
struct MergeIterator<'a> {
    readers: &'a [MapRunReader<'a>],
    /// The positions that are left in each run.
    remaining: Vec<Range<u64>>,
}

impl<'a> MergeIterator<'a> {
    fn new(readers: &'a [MapRunReader<'a>], window: &Range<Bound>) -> Result<Self> {
        let remaining = readers.iter().map(|reader| {
            Ok(reader.count_entries_below(&window.start)?
                ..reader.count_entries_below(&window.end)?)
        });
        Ok(MergeIterator { readers, remaining: remaining.collect::<Result<_>>()? })
    }

    fn next(&mut self) -> Result<Option<PageEntryRef>> {
        let mut min_entry: Option<(usize, PageEntryRef)> = None;
        for (run_index, remaining) in
            self.remaining.iter().enumerate().filter(|(_, remaining)| !remaining.is_empty())
        {
            let (page, index) = self.readers[run_index].entry(remaining.start)?;
            let entry_ref = PageEntryRef { page, index };
            if min_entry.as_ref().is_none_or(|(_, min_entry)| entry_ref.entry() < min_entry.entry())
            {
                min_entry = Some((run_index, entry_ref));
            }
        }
        Ok(min_entry.map(|(run_index, entry_ref)| {
            self.remaining[run_index].start += 1;
            entry_ref
        }))
    }
}

/// The signature line of the note that names the types in `runs` which the operands of `query` cannot match.
pub fn mismatched_types_line(
    query: &ProvenQuery,
    map: &CommittedMap,
    runs: &[Arc<MapRun>],
) -> Result<Option<NoteSignature>> {
    let readers: Vec<MapRunReader<'_>> = runs.iter().map(|run| MapRunReader::new(run)).collect();
    query.types_line(map, &|prefix| {
        let end = bound_after_prefix(&prefix);
        let merged = MergeIterator::new(&readers, &(Bound::before(prefix)..end))?;
        Ok(merged.remaining.iter().any(|remaining| !remaining.is_empty()))
    })
}

impl MapProver<'_> {
    /// The first page of the window `remaining_window`. Fails with `erased` if one of its records was erased after the checkpoint.
    pub fn prove_page(&self, remaining_window: &Range<Bound>) -> Result<Page> {
        let readers: Vec<MapRunReader<'_>> =
            self.runs.iter().map(|run| MapRunReader::new(run)).collect();
        let mut leaves = PageLeaves::default();
        let window = match self.query.form {
            ResultForm::Totals => remaining_window.clone(),
            _ => self.fill_page(&readers, remaining_window, &mut leaves)?,
        };
        let runs =
            readers.iter().map(|reader| self.prove_run(reader, &window)).collect::<Result<_>>()?;
        let (leaves, path) = prove_leaves(self.ledger, leaves.by_seq.values(), self.tree_size)?;
        Ok(Page { from: window.start, to: window.end, runs, leaves, path })
    }

    /// Reads records until the page is full. Returns its window.
    fn fill_page(
        &self,
        readers: &[MapRunReader<'_>],
        remaining_window: &Range<Bound>,
        leaves: &mut PageLeaves,
    ) -> Result<Range<Bound>> {
        let definition = &self.runs[0].footer.definition;
        let needs_newest_only = definition.is_key_map() && self.query.form == ResultForm::Records;
        if needs_newest_only && self.query.key().is_some() {
            return self.fill_page_with_newest(readers, &remaining_window.start.bytes, leaves);
        }
        // The entries between two such bounds stay on one page.
        let group_bound_of = |it: Entry<'_>| Bound {
            bytes: it.value.to_vec(),
            seq: if needs_newest_only { 0 } else { it.seq },
        };
        let mut merged = MergeIterator::new(readers, remaining_window)?;
        let mut next = merged.next()?;
        while let Some(bound) = next.as_ref().map(|entry_ref| group_bound_of(entry_ref.entry())) {
            if leaves.record_count >= self.records_max || leaves.bytes >= PROOF_PAGE_BYTES_TARGET {
                return Ok(remaining_window.start.clone()..bound);
            }
            let mut group = Vec::new();
            while let Some(entry_ref) =
                next.take_if(|entry_ref| group_bound_of(entry_ref.entry()) == bound)
            {
                if needs_newest_only && group.len() == self.records_max {
                    return if bound == remaining_window.start {
                        self.fill_page_with_newest(readers, &bound.bytes, leaves)
                    } else {
                        Ok(remaining_window.start.clone()..bound)
                    };
                }
                leaves.bytes += ENTRY_OVERHEAD_BYTES + bound.bytes.len();
                group.push(entry_ref);
                next = merged.next()?;
            }
            let entries: Vec<Entry<'_>> = group.iter().map(PageEntryRef::entry).collect();
            select_result_entries(self.query, definition, &entries)?
                .iter()
                .try_for_each(|it| self.add_record(it.seq, leaves))?;
        }
        Ok(remaining_window.clone())
    }

    /// Reads the newest revision of the key with the value `key`. Returns the window that has only this one.
    fn fill_page_with_newest(
        &self,
        readers: &[MapRunReader<'_>],
        key: &[u8],
        leaves: &mut PageLeaves,
    ) -> Result<Range<Bound>> {
        let bound_after_seq = |seq: u64| Bound { bytes: key.to_vec(), seq: seq.saturating_add(1) };
        let upper_bound =
            self.query.as_of_seq.map_or_else(|| bound_after_prefix(key), bound_after_seq);
        for reader in readers.iter().rev() {
            let (page, index_in_page) =
                reader.entry(reader.count_entries_below(&upper_bound)?.saturating_sub(1))?;
            let (entry, _) = page.entries.get(index_in_page);
            if entry.value == key {
                self.add_record(entry.seq, leaves)?;
                return Ok(Bound { bytes: key.to_vec(), seq: entry.seq }..upper_bound);
            }
        }
        Ok(Bound::before(key.to_vec())..upper_bound)
    }

    /// Adds the record at `seq`. If it is erased, also adds the leaf that says so.
    fn add_record(&self, seq: u64, leaves: &mut PageLeaves) -> Result<()> {
        if (self.is_expired)(seq)? {
            return Err(Error::new(Code::Erased, format!("the record of leaf {seq} has expired")));
        }
        let record = self.read_leaf(seq)?;
        let mut erasure_seqs =
            self.erasures.candidate_leaves_for(seq).filter(|leaf| *leaf < self.tree_size);
        while record.is_erased() && !leaves.proven_erased.contains(seq) {
            let can_show_erased_record =
                self.runs[0].footer.definition.is_key_map() && record.key.is_some();
            let Some(erasure_seq) = erasure_seqs.next().filter(|_| can_show_erased_record) else {
                return Err(Error::new(
                    Code::Erased,
                    format!("the record of leaf {seq} was erased a moment ago"),
                ));
            };
            let leaf = self.read_leaf(erasure_seq)?;
            let body = Document::from_trusted(leaf.body().unwrap_or_default());
            let positions = Erasure::from_document(&body, erasure_seq)?.positions;
            if positions.contains(seq) {
                leaves.proven_erased.add(&positions);
                leaves.add(leaf);
            }
        }
        leaves.record_count += 1;
        leaves.add(record);
        Ok(())
    }

    fn read_leaf(&self, seq: u64) -> Result<StoredLeaf> {
        self.ledger
            .read(seq)?
            .ok_or_else(|| Error::new(Code::Corrupt, format!("the ledger lacks leaf {seq}")))
    }

    fn prove_run(&self, reader: &MapRunReader<'_>, window: &Range<Bound>) -> Result<DisclosedRun> {
        let footer = &reader.run.footer;
        let form = self.query.form;
        let first = reader.count_entries_below(&window.start)?;
        let end = reader.count_entries_below(&window.end)?;
        let predecessor_position = first.saturating_sub(1);
        let in_window_count = end.saturating_sub(first);
        let positions: Vec<u64> =
            DisclosedRun::positions(predecessor_position, in_window_count, form).collect();
        let mut entries = Vec::with_capacity(positions.len());
        for position in positions.iter().copied() {
            let (page, index_in_page) = reader.entry(position)?;
            let (Entry { value, seq, by: replaced_by }, meta) = page.entries.get(index_in_page);
            // A secret in the hash of an entry ensures that hidden values cannot be guessed.
            let blinding = meta.blinding.unwrap_or_else(|| {
                truncate_to_secret(&hash(&hashes::blinding_message(
                    &footer.map_key,
                    &[0; 16],
                    seq,
                    replaced_by,
                )))
            });
            let prefix_len = match position {
                _ if position < first => prefix_len_proving_below(value, &window.start),
                _ if position >= end => prefix_len_proving_at_or_above(value, &window.end),
                _ if form != ResultForm::Totals => None,
                _ => prefix_len_proving_at_or_above(value, &window.start)
                    .zip(prefix_len_proving_below(value, &window.end))
                    .map(|(a, b)| a.max(b)),
            };
            // Disclose a prefix of the value, and the hash chain of the rest.
            let content = match prefix_len.map(|length| value.split_at(length)) {
                Some((prefix, rest)) => {
                    let rest = hashes::chain(
                        rest,
                        hash(&hashes::chain_end_message(&blinding, seq, replaced_by)),
                    );
                    EntryContent::Cut { bytes: prefix.to_vec(), rest }
                }
                None => EntryContent::Whole {
                    value: value.to_vec(),
                    seq,
                    by: replaced_by,
                    blind: blinding,
                },
            };
            let running_totals = match footer.masks() {
                None => RunningTotals::Absent,
                Some(masks)
                    if form == ResultForm::Totals
                        && in_window_count > 0
                        && [predecessor_position, end - 1].contains(&position) =>
                {
                    RunningTotals::Open(
                        truncate_to_secret(&hash(&masks.mask_message(position))),
                        page.running_totals.totals[index_in_page],
                    )
                }
                Some(_) => RunningTotals::Hidden(page.running_totals.masked_hashes[index_in_page]),
            };
            entries.push(DisclosedEntry { content, running: running_totals });
        }
        let path = multi_path(reader, &positions, footer.entry_count)?;
        Ok(DisclosedRun {
            count: footer.entry_count,
            below: predecessor_position,
            inside: in_window_count,
            entries,
            path,
        })
    }
}

impl PageLeaves {
    fn add(&mut self, leaf: StoredLeaf) {
        let key_and_actor_bytes = leaf.key.as_ref().map_or(0, |key| key.len())
            + leaf.actor.as_ref().map_or(0, String::len);
        self.bytes += LEAF_OVERHEAD_BYTES
            + key_and_actor_bytes
            + if leaf.is_erased() { 0 } else { leaf.body_len as usize };
        self.by_seq.insert(leaf.seq, leaf);
    }
}

/// The number of bytes that show that `value` is below `bound`. `None` if only its position does.
fn prefix_len_proving_below(value: &[u8], bound: &Bound) -> Option<usize> {
    value
        .iter()
        .zip(&bound.bytes)
        .position(|(byte, bound_byte)| byte != bound_byte)
        .map(|index| index + 1)
}

/// The number of bytes that show that `value` is at or above `bound`. `None` if its position is needed.
fn prefix_len_proving_at_or_above(value: &[u8], bound: &Bound) -> Option<usize> {
    prefix_len_proving_below(value, bound)
        .or((bound.seq == 0).then_some(bound.bytes.len().min(value.len())))
}

/// Encodes the ascending `leaves` for a completeness proof, with their path in the tree of `tree_size` leaves.
pub fn prove_leaves<'l>(
    ledger: &Ledger,
    leaves: impl Iterator<Item = &'l StoredLeaf>,
    tree_size: u64,
) -> Result<(Vec<DisclosedLeaf>, Vec<Hash>)> {
    let mut revealed_leaves = Vec::new();
    let mut positions = Vec::new();
    for stored_leaf in leaves {
        let mut leaf = Vec::new();
        stored_leaf.encode(ledger.collection_id(), &mut leaf)?;
        let opening = match (&stored_leaf.body_slot, stored_leaf.body()) {
            (LedgerBodySlot::Live { salt, .. }, Some(body)) => {
                Some(Opening { salt: *salt, body: body.into() })
            }
            _ => None,
        };
        revealed_leaves.push(DisclosedLeaf { leaf, opening });
        positions.push(stored_leaf.seq);
    }
    if positions.is_empty() {
        Ok((revealed_leaves, Vec::new()))
    } else {
        Ok((revealed_leaves, multi_path(&ledger.tiles().proof_source(), &positions, tree_size)?))
    }
}
