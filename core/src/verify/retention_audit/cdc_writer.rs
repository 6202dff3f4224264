//! Checks that only its follower has written to a followed collection or a journal, as far as this one log shows it.
//! From the leaf that names the journal on, each record is part of a transaction and names a commit of PostgreSQL, the
//! gaps only grow, the `ended_field` stays, and neither the gaps nor a journal are erased.

use serde::{Deserialize, Serialize};

use super::LogSummary;
use super::log_summary::LeafFields;
use crate::document::{Document, Timestamp};
use crate::proof::answer::LogFacts;
use crate::proof::answer::followed::{ENDED, GAPS_KEY, Gap, committed};
use crate::proof::{LeafKind, split_keyed};

/// The facts about a range of leaves. Its reader cannot know whether an earlier leaf has named a journal.
#[derive(Default)]
pub(super) struct CdcWriterCheck {
    /// The position of the first leaf that names a journal, and this name.
    journal_assignment: Option<(u64, String)>,
    /// The last record outside of a transaction.
    non_transactional_seq: Option<u64>,
    /// The last record in a transaction that names no commit.
    undated_seq: Option<u64>,
    /// The revisions of the record of gaps. An erased one has no list.
    gaps: Vec<(u64, Option<Vec<Gap>>)>,
}

/// What a monitor remembers about a followed collection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CdcWriterState {
    /// The position of the leaf that names the journal, and this name.
    claim: Option<(u64, String)>,
    /// The position of the newest record of gaps, and their bounds in microseconds.
    gaps_seq: Option<u64>,
    gaps: Vec<[Option<i64>; 2]>,
}

impl CdcWriterState {
    pub(super) fn is_unknown(&self) -> bool {
        *self == CdcWriterState::default()
    }
}

impl CdcWriterCheck {
    pub fn add(&mut self, entry: &LeafFields<'_>) {
        // A received leaf has a personal key in its body.
        let key_and_body = || match entry.key {
            Some(key) => Some((key, &entry.body?[..])),
            None => split_keyed(entry.body?),
        };
        let key = || entry.key.or_else(|| Some(key_and_body()?.0));
        let document = || Some(Document::from_trusted(entry.body?.slice_ref(key_and_body()?.1)));
        match entry.kind {
            LeafKind::Record if !entry.is_in_transaction => {
                self.non_transactional_seq = Some(entry.seq)
            }
            LeafKind::Record if key() == Some(GAPS_KEY.as_bytes()) => {
                self.gaps.push((entry.seq, document().and_then(|it| Gap::of_record(&it).ok())));
            }
            LeafKind::Record if document().is_some_and(|it| matches!(committed(&it), Ok(None))) => {
                self.undated_seq = Some(entry.seq)
            }
            LeafKind::Settings if self.journal_assignment.is_none() => {
                self.journal_assignment = entry.body.and_then(|body| {
                    Some((entry.seq, LogFacts::of_leaf(entry.kind, body)?.journal?))
                });
            }
            _ => {}
        }
    }

    pub fn append(&mut self, next: CdcWriterCheck) {
        self.journal_assignment = self.journal_assignment.take().or(next.journal_assignment);
        self.non_transactional_seq = next.non_transactional_seq.or(self.non_transactional_seq);
        self.undated_seq = next.undated_seq.or(self.undated_seq);
        self.gaps.extend(next.gaps);
    }
}

impl LogSummary {
    /// Returns a sentence for each rule that these next leaves of the collection `name` break.
    pub(super) fn judge_writer(&self, name: &str, state: &mut CdcWriterState) -> Vec<String> {
        let check = &self.writer;
        state.claim = state.claim.take().or_else(|| check.journal_assignment.clone());
        let is_journal = state.claim.as_ref().is_some_and(|(_, journal)| journal == name);
        let foreign_seq =
            check.non_transactional_seq.max(check.undated_seq.filter(|_| !is_journal));
        let mut violations = Vec::from_iter(
            foreign_seq.map(|seq| (seq, "is a record that the follower has not written")),
        );
        for (seq, gaps) in &check.gaps {
            state.gaps_seq = Some(*seq);
            let Some(gaps) = gaps else { continue };
            let mut earlier =
                state.gaps.iter().map(|it| it.map(|it| it.map(Timestamp::from_micros)));
            if !earlier.all(|[since, until]| Gap { since, until }.is_kept_in(gaps)) {
                violations.push((*seq, "hides a gap"));
            }
            state.gaps = gaps
                .iter()
                .map(|it| [it.since, it.until].map(|it| it.map(|it| it.micros())))
                .collect();
        }
        let Some((assignment_seq, _)) = state.claim else { return Vec::new() };
        for admin_leaf in &self.admin_leaves {
            let erases = |seq| admin_leaf.erasure().is_ok_and(|it| it.positions.contains(seq));
            let keeps_field =
                |settings: Document| matches!(settings.text("ended_field"), Ok(Some(ENDED)));
            let violation = match admin_leaf.kind {
                LeafKind::Erasure if is_journal => "erases records of the journal",
                LeafKind::Erasure if state.gaps_seq.is_some_and(erases) => "erases the gaps",
                LeafKind::Settings
                    if !is_journal && !admin_leaf.document().is_ok_and(keeps_field) =>
                {
                    "changes the ended_field"
                }
                _ => continue,
            };
            violations.push((admin_leaf.seq, violation));
        }
        let violations = violations.into_iter().filter(|(seq, _)| *seq > assignment_seq);
        violations.map(|(seq, violation)| format!("it belongs to the history of a PostgreSQL database, but the entry with seq {seq} {violation}")).collect()
    }
}
