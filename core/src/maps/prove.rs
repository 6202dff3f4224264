//! Makes the pages of an answer (a completeness proof) from the runs of a map. Of an entry next to the queried
//! range, a page reveals only the shortest prefix that proves its position.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use super::MapRun;
use super::reader::{DecodedPage, MapRunReader};
use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::ledger::{BodySlot, Ledger, StoredLeaf};
use crate::proof::answer::hashes::{self, hash, secret_of};
use crate::proof::answer::{
    Bound, Content, Entry, Form, Page, ProvenQuery, RunningTotals, ShownEntry, ShownLeaf, ShownRun,
    StatedMap, after, results,
};
use crate::proof::multi::multi_path;
use crate::proof::{Erasure, Erasures, Hash, NoteSignature, Opening, Positions};

/// A page ends after the record with which it reaches this size.
const PAGE_BYTES: usize = 2 << 20;
/// The bytes of an entry without its value, and of a leaf with its share of the path but without its body.
const ENTRY_BYTES: usize = 80;
const LEAF_BYTES: usize = 800;

/// Answers one query from one map commitment.
pub struct MapProver<'a> {
    /// The log.
    pub ledger: &'a Ledger,
    /// The size of the answer's checkpoint.
    pub tree_size: u64,
    /// The erasures of the log.
    pub erasures: &'a Erasures,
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
    records: usize,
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
        let remaining =
            readers.iter().map(|reader| Ok(reader.rank(&window.start)?..reader.rank(&window.end)?));
        Ok(MergeIterator { readers, remaining: remaining.collect::<Result<_>>()? })
    }

    fn next(&mut self) -> Result<Option<PageEntryRef>> {
        let mut least: Option<(usize, PageEntryRef)> = None;
        for (at, remaining) in
            self.remaining.iter().enumerate().filter(|(_, remaining)| !remaining.is_empty())
        {
            let (page, index) = self.readers[at].entry(remaining.start)?;
            let entry_ref = PageEntryRef { page, index };
            if least.as_ref().is_none_or(|(_, least)| entry_ref.entry() < least.entry()) {
                least = Some((at, entry_ref));
            }
        }
        Ok(least.map(|(at, entry_ref)| {
            self.remaining[at].start += 1;
            entry_ref
        }))
    }
}

/// The line that names the types in `runs` which the operands of `query` cannot match.
pub fn mismatched_types_line(
    query: &ProvenQuery,
    map: &StatedMap,
    runs: &[Arc<MapRun>],
) -> Result<Option<NoteSignature>> {
    let readers: Vec<MapRunReader<'_>> = runs.iter().map(|run| MapRunReader::new(run)).collect();
    query.types_line(map, &|prefix| {
        let end = after(&prefix);
        let merged = MergeIterator::new(&readers, &(Bound::before(prefix)..end))?;
        Ok(merged.remaining.iter().any(|remaining| !remaining.is_empty()))
    })
}

impl MapProver<'_> {
    /// The first page of the window `rest`. Fails with `erased` if one of its records was erased after the checkpoint.
    pub fn page(&self, rest: &Range<Bound>) -> Result<Page> {
        let readers: Vec<MapRunReader<'_>> =
            self.runs.iter().map(|run| MapRunReader::new(run)).collect();
        let mut leaves = PageLeaves::default();
        let window = match self.query.form {
            Form::Totals => rest.clone(),
            _ => self.fill(&readers, rest, &mut leaves)?,
        };
        let runs =
            readers.iter().map(|reader| self.prove_run(reader, &window)).collect::<Result<_>>()?;
        let (leaves, path) = prove_leaves(self.ledger, leaves.by_seq.values(), self.tree_size)?;
        Ok(Page { from: window.start, to: window.end, runs, leaves, path })
    }

    /// Reads records until the page is full. Returns its window.
    fn fill(
        &self,
        readers: &[MapRunReader<'_>],
        rest: &Range<Bound>,
        leaves: &mut PageLeaves,
    ) -> Result<Range<Bound>> {
        let definition = &self.runs[0].footer.definition;
        let wants_newest = definition.is_of_keys() && self.query.form == Form::Records;
        if wants_newest && self.query.key().is_some() {
            return self.fill_newest(readers, &rest.start.bytes, leaves);
        }
        // The entries between two such bounds stay on one page.
        let bound_of = |it: Entry<'_>| Bound {
            bytes: it.value.to_vec(),
            seq: if wants_newest { 0 } else { it.seq },
        };
        let mut merged = MergeIterator::new(readers, rest)?;
        let mut next = merged.next()?;
        while let Some(bound) = next.as_ref().map(|entry_ref| bound_of(entry_ref.entry())) {
            if leaves.records >= self.records_max || leaves.bytes >= PAGE_BYTES {
                return Ok(rest.start.clone()..bound);
            }
            let mut group = Vec::new();
            while let Some(entry_ref) =
                next.take_if(|entry_ref| bound_of(entry_ref.entry()) == bound)
            {
                if wants_newest && group.len() == self.records_max {
                    return match bound == rest.start {
                        true => self.fill_newest(readers, &bound.bytes, leaves),
                        false => Ok(rest.start.clone()..bound),
                    };
                }
                leaves.bytes += ENTRY_BYTES + bound.bytes.len();
                group.push(entry_ref);
                next = merged.next()?;
            }
            let entries: Vec<Entry<'_>> = group.iter().map(PageEntryRef::entry).collect();
            results(self.query, definition, &entries)?
                .iter()
                .try_for_each(|it| self.add_record(it.seq, leaves))?;
        }
        Ok(rest.clone())
    }

    /// Reads the newest revision of the key with the value `key`. Returns the window that has only this one.
    fn fill_newest(
        &self,
        readers: &[MapRunReader<'_>],
        key: &[u8],
        leaves: &mut PageLeaves,
    ) -> Result<Range<Bound>> {
        let until = |seq: u64| Bound { bytes: key.to_vec(), seq: seq + 1 };
        let to = self.query.as_of_seq.map_or_else(|| after(key), until);
        for reader in readers.iter().rev() {
            let (page, at) = reader.entry(reader.rank(&to)?.saturating_sub(1))?;
            let (entry, _) = page.entries.get(at);
            if entry.value == key {
                self.add_record(entry.seq, leaves)?;
                return Ok(Bound { bytes: key.to_vec(), seq: entry.seq }..to);
            }
        }
        Ok(Bound::before(key.to_vec())..to)
    }

    /// Adds the record at `seq`. If it is erased, also adds the leaf that says so.
    fn add_record(&self, seq: u64, leaves: &mut PageLeaves) -> Result<()> {
        let record = self.read(seq)?;
        let mut erasure_seqs =
            self.erasures.leaves_about(seq).filter(|leaf| *leaf < self.tree_size);
        while record.is_erased() && !leaves.proven_erased.contains(seq) {
            let can_be_shown = self.runs[0].footer.definition.is_of_keys() && record.key.is_some();
            let Some(erasure_seq) = erasure_seqs.next().filter(|_| can_be_shown) else {
                return Err(Error::new(
                    Code::Erased,
                    format!("the record of leaf {seq} was erased a moment ago"),
                ));
            };
            let leaf = self.read(erasure_seq)?;
            let body = Document::from_trusted(leaf.body().unwrap_or_default());
            let positions = Erasure::from_document(&body, erasure_seq)?.positions;
            if positions.contains(seq) {
                leaves.proven_erased.add(&positions);
                leaves.add(leaf);
            }
        }
        leaves.records += 1;
        leaves.add(record);
        Ok(())
    }

    fn read(&self, seq: u64) -> Result<StoredLeaf> {
        self.ledger
            .read(seq)?
            .ok_or_else(|| Error::new(Code::Corrupt, format!("the ledger lacks leaf {seq}")))
    }

    fn prove_run(&self, reader: &MapRunReader<'_>, window: &Range<Bound>) -> Result<ShownRun> {
        let footer = &reader.run.footer;
        let form = self.query.form;
        let first = reader.rank(&window.start)?;
        let end = reader.rank(&window.end)?;
        let below = first.saturating_sub(1);
        let inside = end.saturating_sub(first);
        let positions: Vec<u64> = ShownRun::positions(below, inside, form).collect();
        let mut entries = Vec::with_capacity(positions.len());
        for position in positions.iter().copied() {
            let (page, at) = reader.entry(position)?;
            let (Entry { value, seq, by: replaced_by }, meta) = page.entries.get(at);
            let blind = meta.blinding.unwrap_or_else(|| {
                secret_of(&hash(&hashes::blind(&footer.map_key, &[0; 16], seq, replaced_by)))
            });
            let prefix_len = match position {
                _ if position < first => prefix_len_below(value, &window.start),
                _ if position >= end => prefix_len_from(value, &window.end),
                _ if form != Form::Totals => None,
                _ => prefix_len_from(value, &window.start)
                    .zip(prefix_len_below(value, &window.end))
                    .map(|(a, b)| a.max(b)),
            };
            let content = match prefix_len.map(|length| value.split_at(length)) {
                Some((bytes, rest)) => {
                    let rest =
                        hashes::chain(rest, hash(&hashes::chain_end(&blind, seq, replaced_by)));
                    Content::Cut { bytes: bytes.to_vec(), rest }
                }
                None => Content::Whole { value: value.to_vec(), seq, by: replaced_by, blind },
            };
            let running = match footer.masks() {
                None => RunningTotals::Absent,
                Some(masks)
                    if form == Form::Totals
                        && inside > 0
                        && [below, end - 1].contains(&position) =>
                {
                    RunningTotals::Open(
                        secret_of(&hash(&masks.mask(position))),
                        page.running_totals.totals[at],
                    )
                }
                Some(_) => RunningTotals::Hidden(page.running_totals.masked_hashes[at]),
            };
            entries.push(ShownEntry { content, running });
        }
        let path = multi_path(reader, &positions, footer.entry_count)?;
        Ok(ShownRun { count: footer.entry_count, below, inside, entries, path })
    }
}

impl PageLeaves {
    fn add(&mut self, leaf: StoredLeaf) {
        let texts = leaf.key.as_ref().map_or(0, |key| key.len())
            + leaf.actor.as_ref().map_or(0, String::len);
        self.bytes +=
            LEAF_BYTES + texts + if leaf.is_erased() { 0 } else { leaf.body_len as usize };
        self.by_seq.insert(leaf.seq, leaf);
    }
}

/// The number of bytes that show that `value` is below `bound`. `None` if only its position does.
fn prefix_len_below(value: &[u8], bound: &Bound) -> Option<usize> {
    value
        .iter()
        .zip(&bound.bytes)
        .position(|(byte, bound_byte)| byte != bound_byte)
        .map(|at| at + 1)
}

/// The number of bytes that show that `value` is at or above `bound`. `None` if its position is needed.
fn prefix_len_from(value: &[u8], bound: &Bound) -> Option<usize> {
    prefix_len_below(value, bound)
        .or((bound.seq == 0).then_some(bound.bytes.len().min(value.len())))
}

/// The `leaves`, which ascend, as an answer has them, and their proof in the tree of `tree_size` leaves.
pub fn prove_leaves<'l>(
    ledger: &Ledger,
    leaves: impl Iterator<Item = &'l StoredLeaf>,
    tree_size: u64,
) -> Result<(Vec<ShownLeaf>, Vec<Hash>)> {
    let mut shown = Vec::new();
    let mut positions = Vec::new();
    for stored in leaves {
        let mut leaf = Vec::new();
        stored.encode(ledger.collection(), &mut leaf)?;
        let opening = match (&stored.slot, stored.body()) {
            (BodySlot::Live { salt, .. }, Some(body)) => {
                Some(Opening { salt: *salt, body: body.into() })
            }
            _ => None,
        };
        shown.push(ShownLeaf { leaf, opening });
        positions.push(stored.seq);
    }
    match positions.is_empty() {
        true => Ok((shown, Vec::new())),
        false => Ok((shown, multi_path(&ledger.tiles().proof_source(), &positions, tree_size)?)),
    }
}
