//! Decides which missing files are made next. The newest stripes come first, because most queries concern them.
//!
//! | a column is made | in these stripes |
//! |---|---|
//! | for a field that the setting names, or that queries have requested | all |
//! | for another field, by any process | local ones that this process has written to, or that have lost files |
//! | for another field, by a process that *catches up* | all local ones |
//!
//! The last stripe is made again whenever the ledger passes a multiple of `tail_rows`. This needs no state, so it also
//! works if each record is written by another process.

use std::collections::BTreeSet;
use std::ops::Range;

use super::{ColumnFileMap, REPLACED_DISTANCE_COLUMN, field_id};
use crate::query::Target;

/// What a column contains: the values of a field, or with `None` those of [`REPLACED_DISTANCE_COLUMN`].
pub(super) type ColumnTarget = Option<Target>;

pub(super) fn column_name(column: &ColumnTarget) -> &str {
    column.as_ref().map_or(REPLACED_DISTANCE_COLUMN, Target::as_str)
}

/// What has happened to the stripes of a collection since the database was opened.
#[derive(Clone, Debug, Default)]
pub(super) struct StripeChanges {
    /// The first leaf that this process has written. 0 after a change of the setting `columns`.
    pub first_new_seq: Option<u64>,
    /// The first leaves of the stripes from which damage, an erasure or a repair has removed files.
    pub lost_stripes: BTreeSet<u64>,
    /// The first leaves of the stripes that cannot be read.
    pub damaged_stripes: BTreeSet<u64>,
}

impl StripeChanges {
    /// The leaves from here on get columns in any process. `None` if this process has written too few. If it has
    /// written most of the log, the rest costs less than its own writes, and is included.
    pub fn first_due_seq(&self, end_seq: u64, tail_rows: u64) -> Option<u64> {
        let first_seq = self.first_new_seq.filter(|seq| seq / tail_rows < end_seq / tail_rows)?;
        Some(if first_seq <= end_seq / 2 { 0 } else { first_seq })
    }

    /// Whether some stripes get columns in any process.
    pub fn has_due_stripes(&self, end_seq: u64, tail_rows: u64) -> bool {
        self.first_due_seq(end_seq, tail_rows).is_some() || !self.lost_stripes.is_empty()
    }
}

/// One read of the leaves of a stripe.
pub(super) struct Pass {
    pub seqs: Range<u64>,
    /// The columns that it makes.
    pub columns: Vec<ColumnTarget>,
    /// Whether all of them are named or requested, and so may be made from archived segments.
    pub may_fetch: bool,
    /// Whether the stripe is from before the opening, and has lost no files since.
    pub is_catching_up: bool,
    /// Whether it reads the last stripe, and no other pass follows.
    pub is_final: bool,
}

/// The state from which the passes follow.
pub(super) struct Planner<'a> {
    pub files: &'a ColumnFileMap,
    pub changes: &'a StripeChanges,
    /// The fields that are named or requested.
    pub required_fields: &'a [Target],
    /// The other fields that have columns.
    pub other_fields: &'a [Target],
    pub has_revisions: bool,
    pub may_catch_up: bool,
    /// Whether the last stripe is made again even if it lacks only a few leaves.
    pub should_complete_tail: bool,
    pub end_seq: u64,
    pub archived_end_seq: u64,
    pub stripe_rows: u64,
    pub tail_rows: u64,
}

impl Planner<'_> {
    /// The next passes, at most `count_max`.
    pub fn next_passes(&self, count_max: usize) -> Vec<Pass> {
        let stripe_rows = self.stripe_rows;
        let full_stripes = (0..self.end_seq / stripe_rows).rev();
        let full_stripes = full_stripes
            .filter_map(|number| self.pass(number * stripe_rows..(number + 1) * stripe_rows));
        let tail_start_seq = self.end_seq / stripe_rows * stripe_rows;
        let tail = self.pass(tail_start_seq..self.end_seq).filter(|pass| self.is_tail_due(pass));
        // Whole stripes come first, because they show better how large a column is. But files stay in memory until one
        // has a value, and only the last stripe may have the values of a new field.
        let awaits_tail = self.files.values().any(|file| {
            file.in_memory_content.is_some()
                && !self.files.contains_key(&(file.field_id, tail_start_seq))
        });
        if awaits_tail {
            return tail.into_iter().chain(full_stripes).take(count_max).collect();
        }
        let tail = tail.map(|pass| Pass { is_final: true, ..pass });
        full_stripes.chain(tail).take(count_max).collect()
    }

    /// `None` if the stripe lacks no column that may be made.
    fn pass(&self, seqs: Range<u64>) -> Option<Pass> {
        let changes = self.changes;
        let first_due_seq = changes.first_due_seq(self.end_seq, self.tail_rows);
        let is_due = first_due_seq.is_some_and(|first_seq| first_seq < seqs.end)
            || changes.lost_stripes.contains(&seqs.start);
        let includes_others = seqs.start >= self.archived_end_seq && (is_due || self.may_catch_up);
        let other_fields = if includes_others { self.other_fields } else { &[] };
        let has_fields = !self.required_fields.is_empty() || !other_fields.is_empty();

        let is_missing = |name: &str| self.covered_end_seq(name, &seqs) < seqs.end;
        let fields = self.required_fields.iter().chain(other_fields);
        let mut columns: Vec<ColumnTarget> =
            fields.filter(|field| is_missing(field.as_str())).cloned().map(Some).collect();
        if self.has_revisions && has_fields && is_missing(REPLACED_DISTANCE_COLUMN) {
            columns.push(None);
        }
        if columns.is_empty() || changes.damaged_stripes.contains(&seqs.start) {
            return None;
        }
        let may_fetch = !self.required_fields.is_empty()
            && columns.iter().flatten().all(|field| self.required_fields.contains(field));
        Some(Pass { seqs, columns, may_fetch, is_catching_up: !is_due, is_final: false })
    }

    fn is_tail_due(&self, pass: &Pass) -> bool {
        let is_behind = |column: &ColumnTarget| {
            let covered_end_seq = self.covered_end_seq(column_name(column), &pass.seqs);
            covered_end_seq / self.tail_rows < self.end_seq / self.tail_rows
        };
        self.end_seq >= self.tail_rows
            && (self.should_complete_tail || pass.columns.iter().any(is_behind))
    }

    /// The end of the leaves of a stripe that a column has.
    fn covered_end_seq(&self, name: &str, seqs: &Range<u64>) -> u64 {
        let file = self.files.get(&(field_id(name), seqs.start));
        file.map_or(seqs.start, |file| file.seqs.end)
    }
}
