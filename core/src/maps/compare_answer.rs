//! Evaluates the query of an answer on a ledger, without any map, and compares the results.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use crate::document::fields::{FieldPath, PathValues};
use crate::document::{Document, DocumentRef, Value};
use crate::error::Result;
use crate::host::cancel::Cancel;
use crate::ledger::{BodySlot, Ledger, StoredLeaf};
use crate::proof::answer::{
    Amount, Answer, Bound, Checker, Claim, Definition, Form, FoundRecord, Totals, key_bound,
};
use crate::proof::{Checkpoint, LeafKind};

/// How an answer differs from the ledger.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AnswerDiff {
    /// The records that it leaves out.
    pub omitted: Vec<u64>,
    /// Its records that were replaced.
    pub replaced: Vec<u64>,
    /// Its records that were erased since.
    pub erased: Vec<u64>,
    /// The totals of the ledger, if the answer has others.
    pub actual_totals: Option<Totals>,
    /// The field that marks soft-deleted records, and those records with it that the answer counts.
    pub soft_deleted: Option<(String, Vec<u64>)>,
}

/// A valid answer.
#[derive(Debug)]
pub struct ProvenResult {
    /// Its query and its map commitment.
    pub claim: Claim,
    window: Range<Bound>,
    records: Vec<FoundRecord>,
    totals: Option<Totals>,
}

impl ProvenResult {
    /// Checks an answer against `checkpoint`, which is that of its head, and which the caller has verified.
    pub fn from_answer(answer: &Answer, checkpoint: &Checkpoint) -> Result<ProvenResult> {
        let mut checker = Checker::new(&answer.head, checkpoint)?;
        let window = checker.rest().clone();
        let mut records = Vec::new();
        for page in &answer.pages {
            records.extend(checker.page(page)?);
        }
        Ok(ProvenResult { totals: checker.finish()?, claim: checker.claim, window, records })
    }

    /// Compares the answer with the documents that `ledger` has now.
    pub fn compare(&self, ledger: &Ledger, cancel: &dyn Cancel) -> Result<AnswerDiff> {
        let query = &self.claim.question;
        let definition = &self.claim.definition;
        let end = self.claim.statement.end.min(query.as_of_seq.map_or(u64::MAX, |seq| seq + 1));
        let answer_seqs: BTreeSet<u64> =
            self.records.iter().map(|record| record.leaf.seq).collect();
        let had_document = self.records.iter().filter(|record| record.content.is_ok());
        let had_document: BTreeSet<u64> = had_document.map(|record| record.leaf.seq).collect();
        let mut matches = BTreeMap::new();
        let mut diff = AnswerDiff::default();
        let mut soft_delete = None;
        // Replay the leaves to find the matches, and the last field that has marked soft-deleted records.
        for leaf in ledger.iter(0, true).take(end as usize) {
            let leaf = leaf?;
            if leaf.kind != LeafKind::Record {
                soft_delete = match soft_delete_field(&leaf) {
                    Some(Some(field)) => Some((field, true)),
                    Some(None) => soft_delete.map(|(field, _)| (field, false)),
                    None => soft_delete,
                };
                cancel.check()?;
                continue;
            }
            if let Some(prev_seq) = leaf.prev_seq.filter(|_| query.form != Form::History) {
                matches.remove(&prev_seq);
                diff.replaced.extend(answer_seqs.get(&prev_seq));
            }
            if leaf.is_erased() {
                diff.erased.extend(had_document.get(&leaf.seq));
            }
            let inside =
                map_entry(definition, &leaf).filter(|(position, _)| self.window.contains(position));
            matches.extend(inside.map(|(_, amount)| (leaf.seq, amount)));
        }
        // Find the matches that are soft-deleted.
        if let Some((field, is_set)) = soft_delete.filter(|it| query.counts_ended(&it.0))
            && (is_set || is_set_again(ledger, end, &field)?)
        {
            let path = FieldPath::parse(&field)?;
            let mut reader = ledger.reader();
            let mut seqs = Vec::new();
            for seq in matches.keys() {
                if let Some(BodySlot::Live { body, .. }) = reader.read(*seq)?.map(|leaf| leaf.slot)
                    && !PathValues::in_document(DocumentRef::from_trusted(&body), &path)?
                        .is_missing()
                {
                    seqs.push(*seq);
                }
            }
            diff.soft_deleted = (!seqs.is_empty()).then_some((field, seqs));
        }
        let totals =
            matches.values().fold(Totals::default(), |all, amount| all.with(*amount, false));
        match self.totals {
            Some(claimed) => diff.actual_totals = Some(totals).filter(|actual| *actual != claimed),
            None => {
                diff.omitted =
                    matches.into_keys().filter(|seq| !answer_seqs.contains(seq)).collect()
            }
        }
        Ok(diff)
    }

    /// The number of leaves that the answer is about.
    pub fn end(&self) -> u64 {
        let as_of = self.claim.question.as_of_seq;
        self.claim.statement.end.min(as_of.map_or(u64::MAX, |seq| seq.saturating_add(1)))
    }

    /// The number of records after [`ProvenResult::end`] that match the query, or that revise a record of the answer.
    pub fn later_changes(&self, ledger: &Ledger, cancel: &dyn Cancel) -> Result<u64> {
        let matches = |leaf: &StoredLeaf| {
            map_entry(&self.claim.definition, leaf)
                .is_some_and(|(position, _)| self.window.contains(&position))
        };
        let mut count = 0;
        for leaf in ledger.iter(self.end(), true) {
            let leaf = leaf?;
            if leaf.kind != LeafKind::Record {
                cancel.check()?;
                continue;
            }
            let previous =
                leaf.prev_seq.filter(|seq| *seq < self.end()).map(|seq| ledger.read(seq));
            count += u64::from(
                matches(&leaf) || previous.transpose()?.flatten().is_some_and(|it| matches(&it)),
            );
        }
        Ok(count)
    }
}

/// Whether a leaf from `first` on makes `field` the `ended_field` again. The operator may have cleared the setting
/// only to get an answer that counts soft-deleted records.
fn is_set_again(ledger: &Ledger, first: u64, field: &str) -> Result<bool> {
    for leaf in ledger.iter(first, true) {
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
fn map_entry(definition: &Definition, leaf: &StoredLeaf) -> Option<(Bound, Amount)> {
    if definition.is_of_keys() {
        let bytes = key_bound(std::str::from_utf8(leaf.key.as_deref()?).ok()?).bytes;
        return Some((Bound { bytes, seq: leaf.seq }, Amount::default()));
    }
    let BodySlot::Live { body, .. } = &leaf.slot else { return None };
    let document = DocumentRef::from_trusted(body);
    let mut bytes = Vec::new();
    definition.put_value(document, leaf.actor.as_deref(), &mut bytes).ok()?;
    Some((Bound { bytes, seq: leaf.seq }, definition.amount(document).ok()?))
}
