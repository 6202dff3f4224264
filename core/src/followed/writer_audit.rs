//! Checks that only its follower has written to a followed collection or a journal, as far as this one log shows it.
//! From the leaf that names the journal on, each record is part of a transaction and names a commit of PostgreSQL, the
//! gaps only grow, the `ended_field` stays, and neither the gaps nor a journal are erased.

use serde::{Deserialize, Serialize};

use crate::document::{Document, Timestamp};
use crate::proof::answer::LogFacts;
use crate::proof::answer::followed::{GAPS_KEY, Gap, SOFT_DELETE_FIELD, source_commit_time};
use crate::proof::{LeafKind, split_keyed_body};
use crate::verify::retention_audit::log_summary::LeafFields;
use crate::verify::retention_audit::{LogSummary, RetentionEvent, RetentionEventKind};

/// The facts about a range of leaves. Its reader cannot know whether an earlier leaf has named a journal.
#[derive(Default)]
pub(crate) struct FollowedWriterCheck {
    /// The position of the first leaf that names a journal, and this name.
    journal_assignment: Option<(u64, String)>,
    /// The last record outside of a transaction.
    non_transactional_seq: Option<u64>,
    /// The last record in a transaction that names no commit.
    commitless_seq: Option<u64>,
    /// The revisions of the record of gaps. An erased one has no list.
    gap_revisions: Vec<(u64, Option<Vec<Gap>>)>,
}

/// What a monitor remembers about a followed collection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FollowedWriterState {
    /// The position of the leaf that names the journal, and this name.
    #[serde(rename = "claim")]
    journal_assignment: Option<(u64, String)>,
    /// The position of the newest record of gaps, and their bounds in microseconds.
    gaps_seq: Option<u64>,
    gaps: Vec<[Option<i64>; 2]>,
}

impl FollowedWriterState {
    pub(crate) fn is_unknown(&self) -> bool {
        *self == FollowedWriterState::default()
    }
}

impl FollowedWriterCheck {
    pub fn add(&mut self, leaf: &LeafFields<'_>) {
        // A received leaf has a personal key in its body.
        let key_and_body = || match leaf.key {
            Some(key) => Some((key, &leaf.body?[..])),
            None => split_keyed_body(leaf.body?),
        };
        let key = || leaf.key.or_else(|| Some(key_and_body()?.0));
        let document = || Some(Document::from_trusted(leaf.body?.slice_ref(key_and_body()?.1)));
        match leaf.kind {
            LeafKind::Record if !leaf.is_in_transaction => {
                self.non_transactional_seq = Some(leaf.seq)
            }
            LeafKind::Record if key() == Some(GAPS_KEY.as_bytes()) => {
                self.gap_revisions
                    .push((leaf.seq, document().and_then(|it| Gap::list_from_record(&it).ok())));
            }
            LeafKind::Record
                if document().is_some_and(|it| matches!(source_commit_time(&it), Ok(None))) =>
            {
                self.commitless_seq = Some(leaf.seq)
            }
            LeafKind::Settings if self.journal_assignment.is_none() => {
                self.journal_assignment = leaf.body.and_then(|body| {
                    Some((leaf.seq, LogFacts::from_leaf(leaf.kind, body)?.journal?))
                });
            }
            _ => {}
        }
    }

    pub fn append(&mut self, next: FollowedWriterCheck) {
        self.journal_assignment = self.journal_assignment.take().or(next.journal_assignment);
        self.non_transactional_seq = next.non_transactional_seq.or(self.non_transactional_seq);
        self.commitless_seq = next.commitless_seq.or(self.commitless_seq);
        self.gap_revisions.extend(next.gap_revisions);
    }
}

impl LogSummary {
    /// Returns an event for each rule that these next leaves of the collection `name` break.
    pub(crate) fn check_followed_writer(
        &self,
        name: &str,
        state: &mut FollowedWriterState,
    ) -> Vec<RetentionEvent> {
        let check = &self.followed_writer_check;
        state.journal_assignment =
            state.journal_assignment.take().or_else(|| check.journal_assignment.clone());
        let is_journal =
            state.journal_assignment.as_ref().is_some_and(|(_, journal)| journal == name);
        let foreign_write_seq =
            check.non_transactional_seq.max(check.commitless_seq.filter(|_| !is_journal));
        let mut violations = Vec::from_iter(
            foreign_write_seq.map(|seq| (seq, "is a record that the follower has not written")),
        );
        for (seq, gaps) in &check.gap_revisions {
            state.gaps_seq = Some(*seq);
            let Some(gaps) = gaps else { continue };
            let mut earlier_gaps =
                state.gaps.iter().map(|it| it.map(|it| it.map(Timestamp::from_micros)));
            if !earlier_gaps.all(|[since, until]| Gap { since, until }.is_preserved_in(gaps)) {
                violations.push((*seq, "hides a gap"));
            }
            state.gaps = gaps
                .iter()
                .map(|it| [it.since, it.until].map(|it| it.map(|it| it.micros())))
                .collect();
        }
        let Some((assignment_seq, _)) = state.journal_assignment else { return Vec::new() };
        for admin_leaf in &self.admin_leaves {
            let erases = |seq| admin_leaf.erasure().is_ok_and(|it| it.positions.contains(seq));
            let keeps_soft_delete_field = |settings: Document| {
                matches!(settings.text("ended_field"), Ok(Some(SOFT_DELETE_FIELD)))
            };
            let violation = match admin_leaf.kind {
                LeafKind::Erasure if is_journal => "erases records of the journal",
                LeafKind::Erasure if state.gaps_seq.is_some_and(erases) => "erases the gaps",
                LeafKind::Settings
                    if !is_journal && !admin_leaf.document().is_ok_and(keeps_soft_delete_field) =>
                {
                    "changes the ended_field"
                }
                _ => continue,
            };
            violations.push((admin_leaf.seq, violation));
        }
        let violations = violations.into_iter().filter(|(seq, _)| *seq > assignment_seq);
        let to_event = |(seq, violation)| {
            let text = format!(
                "it belongs to the history of a PostgreSQL database, but the entry with seq {seq} {violation}"
            );
            RetentionEvent::new(RetentionEventKind::Violation, format!("foreign write {seq}"), text)
        };
        violations.map(to_event).collect()
    }
}
