//! Checks the content of one page of a completeness proof: its entries against the root of the map, and its
//! records against the checkpoint.
//!
//! A map consists of *runs*, each with the entries of a range of leaves in a Merkle tree of its own. For each run, a
//! page shows the entries between its bounds and one neighbour on each side.

use std::ops::Range;

use bytes::Bytes;

use super::hashes::{self, hash};
use super::{
    Bound, CommittedMap, DisclosedEntry, DisclosedLeaf, DisclosedRun, EntryContent, MapDefinition,
    Page, ProvenQuery, ResultForm, RunningTotals, Totals, key_bound,
};
use crate::document::Document;
use crate::error::Result;
use crate::proof::multi::multi_root;
use crate::proof::{
    Erasure, Hash, Leaf, LeafKind, LeafRef, decode_leaf, hash_leaf, integrity_error,
};

/// An entry of a map. The order of the fields is the order of the entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry<'a> {
    /// The encoded key or values.
    pub value: &'a [u8],
    /// The position of the record.
    pub seq: u64,
    /// For a tombstone, the position of the revision that supersedes the record. Otherwise 0.
    pub by: u64,
}

impl Entry<'_> {
    /// Whether it says that a later revision has replaced its record.
    pub(super) fn is_tombstone(&self) -> bool {
        self.by > 0
    }
}

/// A record of an answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundRecord {
    /// Its key.
    pub key: String,
    /// Its leaf.
    pub leaf: Leaf,
    /// Its document, or else the position and the reason of its erasure.
    pub content: Result<Document, (u64, String)>,
}

/// The entries among the sorted `entries` whose records answer a query.
pub fn select_result_entries<'a>(
    query: &ProvenQuery,
    definition: &MapDefinition,
    entries: &[Entry<'a>],
) -> Result<Vec<Entry<'a>>> {
    let last_seq = query.as_of_seq.unwrap_or(u64::MAX);
    let mut live_entries: Vec<Entry<'a>> = Vec::new();
    for entry in entries.iter().filter(|entry| entry.seq <= last_seq && entry.by <= last_seq) {
        let previous = live_entries.last().filter(|previous| previous.value == entry.value);
        if entry.is_tombstone() {
            if definition.is_key_map() || previous.is_none_or(|previous| previous.seq != entry.seq)
            {
                return Err(integrity_error(format!(
                    "an ending of leaf {} has no entry to end",
                    entry.seq
                )));
            }
            live_entries.pop();
            continue;
        }
        if previous.is_some() && definition.is_key_map() && query.form == ResultForm::Records {
            live_entries.pop();
        }
        live_entries.push(*entry);
    }
    Ok(live_entries)
}

/// Checks all runs of a page. Returns the sorted entries between its bounds, or their totals if the form asks for
/// them.
pub(super) fn check_runs<'p>(
    page: &'p Page,
    map: &CommittedMap,
    form: ResultForm,
) -> Result<(Vec<Entry<'p>>, Totals)> {
    if page.runs.len() != map.ends.len() {
        return Err(integrity_error(format!(
            "it has {} runs, but the map has {}",
            page.runs.len(),
            map.ends.len()
        )));
    }
    let mut entries = Vec::new();
    let mut totals = Totals::default();
    let mut run_summaries = Vec::new();
    for (run, seqs) in page.runs.iter().zip(map.runs()) {
        run_summaries.push((
            seqs.end,
            run.count,
            run_root(run, form, map.definition.is_key_map())?,
        ));
        let [lower, inside_entries @ .., upper] = &run.entries[..] else {
            return Err(integrity_error("a run lacks a neighbour"));
        };
        if !is_below(lower, &page.from) || !is_at_or_above(upper, &page.to) {
            return Err(integrity_error(
                "a neighbour is not outside the window, so entries can be missing",
            ));
        }
        if !inside_entries
            .iter()
            .all(|entry| is_at_or_above(entry, &page.from) && is_below(entry, &page.to))
        {
            return Err(integrity_error("an entry is not inside the window"));
        }
        match (form, lower.running, inside_entries.last().map(|last| last.running)) {
            (
                ResultForm::Totals,
                RunningTotals::Open(_, before),
                Some(RunningTotals::Open(_, after)),
            ) => {
                totals = totals.plus(after.minus(before));
            }
            (ResultForm::Totals, ..) => {}
            _ => add_entries(inside_entries, &seqs, &mut entries)?,
        }
    }
    if hashes::map_root(run_summaries) != map.root {
        return Err(integrity_error("the entries do not match the root of the map"));
    }
    entries.sort_unstable();
    Ok((entries, totals))
}

/// The root of the tree that the entries and the path of a run lead to.
fn run_root(run: &DisclosedRun, form: ResultForm, is_key_map: bool) -> Result<Hash> {
    let DisclosedRun {
        count: entry_count,
        below: lower_neighbour_position,
        inside: inside_count,
        ..
    } = *run;
    let last_inside_position = lower_neighbour_position
        .checked_add(inside_count)
        .filter(|last| *last < entry_count.saturating_sub(1));
    let last_inside_position =
        last_inside_position.ok_or_else(|| integrity_error("a window ends outside its run"))?;
    let disclosed_count =
        if form == ResultForm::Totals { inside_count.min(2) } else { inside_count };
    if run.entries.len() as u64 != disclosed_count + 2 {
        return Err(integrity_error("a run does not have the stated number of entries"));
    }
    let mut leaves = Vec::with_capacity(run.entries.len());
    for (position, entry) in
        DisclosedRun::positions(lower_neighbour_position, inside_count, form).zip(&run.entries)
    {
        // A value is hashed byte by byte from its end, so that a prefix can be disclosed.
        let value_chain_hash = match &entry.content {
            EntryContent::Whole { value, seq, by: superseded_by, blind: blinding }
                if !value.is_empty() =>
            {
                hashes::chain(
                    value,
                    hash(&hashes::chain_end_message(blinding, *seq, *superseded_by)),
                )
            }
            EntryContent::Cut { bytes: prefix, rest: rest_hash } if !prefix.is_empty() => {
                hashes::chain(prefix, *rest_hash)
            }
            _ => return Err(integrity_error("an entry has no value")),
        };
        let discloses_totals = form == ResultForm::Totals
            && inside_count > 0
            && [lower_neighbour_position, last_inside_position].contains(&position);
        leaves.push((
            position,
            match (&entry.running, is_key_map, discloses_totals) {
                (RunningTotals::Absent, true, _) => value_chain_hash,
                (RunningTotals::Hidden(totals), false, false) => {
                    hash(&hashes::index_entry_message(&value_chain_hash, totals))
                }
                (RunningTotals::Open(mask, totals), false, true) => {
                    hash(&hashes::index_entry_message(
                        &value_chain_hash,
                        &hash(&hashes::masked_totals_message(mask, totals)),
                    ))
                }
                _ => return Err(integrity_error("an entry has totals of the wrong form")),
            },
        ));
    }
    Ok(multi_root(&leaves, entry_count, &run.path)?.0)
}

fn is_below(entry: &DisclosedEntry, bound: &Bound) -> bool {
    match &entry.content {
        EntryContent::Whole { value, seq, .. } => bound.is_above(value, *seq),
        EntryContent::Cut { bytes: prefix, .. } => {
            *prefix < bound.bytes && !bound.bytes.starts_with(prefix)
        }
    }
}

/// Whether an entry is provably at or above a bound. For a disclosed prefix, both this and `is_below` can be false.
fn is_at_or_above(entry: &DisclosedEntry, bound: &Bound) -> bool {
    match &entry.content {
        EntryContent::Whole { value, seq, .. } => !bound.is_above(value, *seq),
        EntryContent::Cut { bytes: prefix, .. } => !bound.is_above(prefix, 0),
    }
}

fn add_entries<'p>(
    inside_entries: &'p [DisclosedEntry],
    seqs: &Range<u64>,
    entries: &mut Vec<Entry<'p>>,
) -> Result<()> {
    let start = entries.len();
    for disclosed in inside_entries {
        let EntryContent::Whole { value, seq, by: superseded_by, .. } = &disclosed.content else {
            return Err(integrity_error("an entry inside the window is cut"));
        };
        let entry = Entry { value, seq: *seq, by: *superseded_by };
        let belongs_to_run = if entry.is_tombstone() {
            seqs.contains(superseded_by) && seq < superseded_by
        } else {
            seqs.contains(seq)
        };
        if !belongs_to_run || entries[start..].last().is_some_and(|previous| *previous >= entry) {
            return Err(integrity_error(format!(
                "the entry of leaf {seq} is at the wrong position"
            )));
        }
        entries.push(entry);
    }
    Ok(())
}

/// The checkpoint to which the leaves of an answer belong.
#[derive(Clone, Copy, Debug)]
pub(super) struct SignedTree {
    pub size: u64,
    pub root: Hash,
}

impl SignedTree {
    /// Checks that all leaves are in the log, and match their bodies. Also returns the root of the log up to the first
    /// one.
    pub fn verify_leaves<'s>(
        &self,
        disclosed_leaves: &'s [DisclosedLeaf],
        path: &[Hash],
    ) -> Result<(Vec<LeafRef<'s>>, Hash)> {
        let mut leaves = Vec::new();
        let mut hashes = Vec::new();
        for DisclosedLeaf { leaf: bytes, opening } in disclosed_leaves {
            let leaf = decode_leaf(bytes)?;
            opening.iter().try_for_each(|opening| leaf.check_body(&opening.salt, &opening.body))?;
            hashes.push((leaf.seq, hash_leaf(bytes)));
            leaves.push(leaf);
        }
        let (root, prefix_root) = multi_root(&hashes, self.size, path)?;
        if root != self.root || leaves.iter().any(|leaf| leaf.collection != leaves[0].collection) {
            return Err(integrity_error(format!(
                "the leaves do not match the root of {} leaves",
                self.size
            )));
        }
        Ok((leaves, prefix_root))
    }

    /// Checks that a page has the record of each entry in `result_entries`, and no other leaves except erasures of
    /// them.
    pub fn verify_records(
        &self,
        page: &Page,
        result_entries: &[Entry<'_>],
        definition: &MapDefinition,
        collection_id: [u8; 16],
    ) -> Result<Vec<FoundRecord>> {
        if result_entries.is_empty() && page.leaves.is_empty() && page.path.is_empty() {
            return Ok(Vec::new());
        }
        let (leaves, _) = self.verify_leaves(&page.leaves, &page.path)?;
        let body =
            |index: usize| page.leaves[index].opening.as_ref().map(|opening| &opening.body[..]);
        let mut erasures = Vec::new();
        for (index, leaf) in leaves.iter().enumerate() {
            if let Some(body) = body(index).filter(|_| leaf.kind == LeafKind::Erasure) {
                erasures.push((index, Erasure::from_document(&parse_document(body)?, leaf.seq)?));
            }
        }
        // Match each entry with its leaf, and with its document or erasure.
        let mut is_used = vec![false; leaves.len()];
        let mut records = Vec::new();
        for entry in result_entries {
            let seq = entry.seq;
            let index = leaves.binary_search_by_key(&seq, |leaf| leaf.seq).ok();
            let index = index.filter(|index| {
                leaves[*index].kind == LeafKind::Record
                    && leaves[*index].collection == collection_id
            });
            let index = index
                .ok_or_else(|| integrity_error(format!("the record of leaf {seq} is missing")))?;
            let leaf = &leaves[index];
            let (key, document_bytes) = leaf.key_and_document(body(index).unwrap_or_default())?;
            let content = match body(index) {
                Some(_) => Ok(parse_document(document_bytes)?),
                None => {
                    let mut erased_by = None;
                    for (index, erasure) in
                        erasures.iter().filter(|it| it.1.positions.contains(seq))
                    {
                        is_used[*index] = true;
                        erased_by
                            .get_or_insert_with(|| (leaves[*index].seq, erasure.reason.clone()));
                    }
                    let withheld_error = || {
                        integrity_error(format!(
                            "the document of leaf {seq} is missing, and no erasure names it"
                        ))
                    };
                    Err(erased_by.filter(|_| definition.is_key_map()).ok_or_else(withheld_error)?)
                }
            };
            if encode_map_value(definition, key, content.as_ref().ok(), leaf.actor)? != entry.value
            {
                return Err(integrity_error(format!(
                    "the record of leaf {seq} does not have the value of its entry"
                )));
            }
            is_used[index] = true;
            records.push(FoundRecord { key: key.to_owned(), leaf: leaf.to_owned(), content });
        }
        match is_used.iter().position(|is_used| !is_used) {
            Some(index) => {
                Err(integrity_error(format!("leaf {} belongs to no entry", leaves[index].seq)))
            }
            None => Ok(records),
        }
    }
}

fn parse_document(bytes: &[u8]) -> Result<Document> {
    Document::from_canonical(Bytes::copy_from_slice(bytes))
}

/// The value of a record in a map. An index map needs its document.
pub(super) fn encode_map_value(
    definition: &MapDefinition,
    key: &str,
    document: Option<&Document>,
    actor: Option<&str>,
) -> Result<Vec<u8>> {
    let mut value = Vec::new();
    match document.filter(|_| !definition.is_key_map()) {
        Some(document) => {
            definition.encode_value(document.borrowed(), actor, &mut value).map(|()| value)
        }
        None => Ok(key_bound(key).bytes),
    }
}
