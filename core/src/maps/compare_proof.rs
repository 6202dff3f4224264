//! Evaluates the query of a completeness proof on a ledger, without any map, and compares the results.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::document::fields::{FieldPath, PathValues};
use crate::document::{Document, DocumentRef, Value};
use crate::error::Result;
use crate::host::cancel::Cancellation;
use crate::ledger::{Ledger, LedgerBodySlot, StoredLeaf};
use crate::proof::answer::{
    Amount, Answer, Bound, Checker, CompletenessClaim, FoundRecord, MapDefinition, ResultForm,
    Totals, key_bound,
};
use crate::proof::{Checkpoint, LeafKind};

/// How the result of a completeness proof differs from the ledger.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProofLedgerDiff {
    /// The matching records that the proof omits.
    pub omitted_seqs: Vec<u64>,
    /// Its records that were replaced.
    pub replaced_seqs: Vec<u64>,
    /// Its records that were erased since.
    pub erased_seqs: Vec<u64>,
    /// The totals of the ledger, if the proof has different ones.
    pub actual_totals: Option<Totals>,
    /// The field that marks soft-deleted records, and those records with it that the proof counts.
    pub soft_deleted: Option<(String, Vec<u64>)>,
}

/// The result of a verified completeness proof.
#[derive(Debug)]
pub struct ProvenResult {
    /// Its query and its map commitment.
    pub claim: CompletenessClaim,
    key_range: Range<Bound>,
    records: Vec<FoundRecord>,
    totals: Option<Totals>,
}

impl ProvenResult {
    /// Verifies a proof against `checkpoint`, which is that of its head, and which the caller has verified.
    pub fn from_proof(proof: &Answer, checkpoint: &Checkpoint) -> Result<ProvenResult> {
        let mut checker = Checker::new(&proof.head, checkpoint)?;
        // Before the first page is checked, this is the whole range of the query in the map.
        let key_range = checker.remaining_range().clone();
        let mut records = Vec::new();
        for page in &proof.pages {
            records.extend(checker.verify_page(page)?);
        }
        Ok(ProvenResult { totals: checker.finish()?, claim: checker.claim, key_range, records })
    }

    /// Compares the proven result with the documents that `ledger` has now.
    pub fn compare(&self, ledger: &Ledger, cancel: &dyn Cancellation) -> Result<ProofLedgerDiff> {
        // A claim has the query as `question`, and the map commitment as `statement`.
        let query = &self.claim.question;
        let definition = &self.claim.definition;
        let query_end = query.as_of_seq.map_or(u64::MAX, |seq| seq.saturating_add(1));
        let end = self.claim.statement.end.min(query_end);
        let proven_seqs: BTreeSet<u64> =
            self.records.iter().map(|record| record.leaf.seq).collect();
        let seqs_with_document = self.records.iter().filter(|record| record.content.is_ok());
        let seqs_with_document: BTreeSet<u64> =
            seqs_with_document.map(|record| record.leaf.seq).collect();
        let mut amounts_by_matching_seq = BTreeMap::new();
        let mut diff = ProofLedgerDiff::default();
        let mut soft_delete_field_and_is_set = None;
        // Replay the leaves to find the matches, and the last field that has marked soft-deleted records.
        for leaf in ledger.iter(0).take(end as usize) {
            let leaf = leaf?;
            if leaf.kind != LeafKind::Record {
                soft_delete_field_and_is_set = match soft_delete_field(&leaf) {
                    Some(Some(field)) => Some((field, true)),
                    Some(None) => soft_delete_field_and_is_set.map(|(field, _)| (field, false)),
                    None => soft_delete_field_and_is_set,
                };
                cancel.check()?;
                continue;
            }
            // A history has all revisions, and the other forms only the newest ones.
            if let Some(prev_seq) = leaf.prev_seq.filter(|_| query.form != ResultForm::History) {
                amounts_by_matching_seq.remove(&prev_seq);
                diff.replaced_seqs.extend(proven_seqs.get(&prev_seq));
            }
            if leaf.is_erased() {
                diff.erased_seqs.extend(seqs_with_document.get(&leaf.seq));
            }
            let entry_in_range = map_entry(definition, &leaf)
                .filter(|(position, _)| self.key_range.contains(position));
            amounts_by_matching_seq.extend(entry_in_range.map(|(_, amount)| (leaf.seq, amount)));
        }
        // Find the matches that are soft-deleted.
        if let Some((field, is_set)) =
            soft_delete_field_and_is_set.filter(|it| query.counts_soft_deleted(&it.0))
            && (is_set || is_soft_delete_field_set_again(ledger, end, &field)?)
        {
            let path = FieldPath::parse(&field)?;
            let mut reader = ledger.reader();
            let mut seqs = Vec::new();
            for seq in amounts_by_matching_seq.keys() {
                if let Some(LedgerBodySlot::Live { body, .. }) =
                    reader.read(*seq)?.map(|leaf| leaf.body_slot)
                    && PathValues::in_document(DocumentRef::from_trusted(&body), &path)?
                        .marks_soft_delete()
                {
                    seqs.push(*seq);
                }
            }
            diff.soft_deleted = (!seqs.is_empty()).then_some((field, seqs));
        }
        // This adds the amount of one record. With `true`, it would subtract it.
        let totals = amounts_by_matching_seq
            .values()
            .fold(Totals::default(), |all, amount| all.with_entry(*amount, false));
        match self.totals {
            Some(claimed) => diff.actual_totals = Some(totals).filter(|actual| *actual != claimed),
            None => {
                diff.omitted_seqs = amounts_by_matching_seq
                    .into_keys()
                    .filter(|seq| !proven_seqs.contains(seq))
                    .collect()
            }
        }
        Ok(diff)
    }

    /// The number of leaves that the proof covers.
    pub fn end_seq(&self) -> u64 {
        let as_of = self.claim.question.as_of_seq;
        self.claim.statement.end.min(as_of.map_or(u64::MAX, |seq| seq.saturating_add(1)))
    }

    /// The number of records after [`ProvenResult::end_seq`] that match the query, or that revise a proven record.
    pub fn count_later_changes(&self, ledger: &Ledger, cancel: &dyn Cancellation) -> Result<u64> {
        let is_match = |leaf: &StoredLeaf| {
            map_entry(&self.claim.definition, leaf)
                .is_some_and(|(position, _)| self.key_range.contains(&position))
        };
        let mut count = 0;
        for leaf in ledger.iter(self.end_seq()) {
            let leaf = leaf?;
            if leaf.kind != LeafKind::Record {
                cancel.check()?;
                continue;
            }
            let previous =
                leaf.prev_seq.filter(|seq| *seq < self.end_seq()).map(|seq| ledger.read(seq));
            count += u64::from(
                is_match(&leaf) || previous.transpose()?.flatten().is_some_and(|it| is_match(&it)),
            );
        }
        Ok(count)
    }
}

/// Whether a leaf from `first_seq` on makes `field` the `ended_field` again. The operator may have cleared the setting
/// only to get an answer that counts soft-deleted records.
fn is_soft_delete_field_set_again(ledger: &Ledger, first_seq: u64, field: &str) -> Result<bool> {
    for leaf in ledger.iter(first_seq) {
        if soft_delete_field(&leaf?).flatten().as_deref() == Some(field) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The setting `ended_field` in `leaf`. The outer `None` means that the leaf has no settings.
fn soft_delete_field(leaf: &StoredLeaf) -> Option<Option<String>> {
    let leaf =
        Some(leaf).filter(|it| [LeafKind::Genesis, LeafKind::Settings].contains(&it.kind))?;
    let body = Document::from_canonical(leaf.body()?).ok()?.try_to_object().ok()?;
    let settings = body.get("settings").and_then(Value::as_object).unwrap_or(&body);
    let field = settings.get("ended_field").and_then(Value::as_str).map(str::to_owned);
    settings.contains("revisions").then_some(field)
}

/// The position in the map and the amount of a record. `None` if it is erased, or if the map cannot contain it,
/// which an audit reports.
fn map_entry(definition: &MapDefinition, leaf: &StoredLeaf) -> Option<(Bound, Amount)> {
    if definition.is_key_map() {
        let bytes = key_bound(std::str::from_utf8(leaf.key.as_deref()?).ok()?).bytes;
        return Some((Bound { bytes, seq: leaf.seq }, Amount::default()));
    }
    let LedgerBodySlot::Live { body, .. } = &leaf.body_slot else { return None };
    let document = DocumentRef::from_trusted(body);
    let mut bytes = Vec::new();
    definition.encode_value(document, leaf.actor.as_deref(), &mut bytes).ok()?;
    Some((Bound { bytes, seq: leaf.seq }, definition.amount(document).ok()?))
}
