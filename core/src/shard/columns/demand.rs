//! Decides which fields get columns automatically. A field is *requested* after two queries have scanned many records
//! for it. It is *common* if the last sample has found it (`sampling.rs`). A column for a field that is only common is
//! a *guess*.
//!
//! Only the files outlast a restart. So a column that exists is never replaced by a guess, unless its field has
//! vanished from the recent records, or the guess is a *new* field. The replaced field is not new, so it cannot return
//! in the same way.

use std::cmp::Reverse;

use super::field_id;
use crate::query::Target;
use crate::sorting::SizeOptimizedSort;

/// A field is requested after this many long scans.
const REQUEST_LONG_SCANS_MIN: u32 = 2;
/// The maximum number of fields that get columns automatically.
pub(super) const COLUMN_FIELDS_MAX: usize = 32;
/// The maximum number of fields whose use is tracked.
const TRACKED_FIELDS_MAX: usize = 4 * COLUMN_FIELDS_MAX;
/// These columns may have `1 / BUDGET_DIVISOR` of the size of the documents, or of the ledger
/// (see [`AverageRecordSize`]).
const BUDGET_DIVISOR: f64 = 2.0;
/// A new guess must fit into this share of the budget. So small changes of the sizes do not delete it again.
const NEW_GUESS_BUDGET_SHARE: f64 = 0.9;
/// A field that was not used for this long loses its columns to requested ones.
const IDLE_US: u64 = 3_600_000_000;

/// The average size of a record.
#[derive(Clone, Copy)]
pub(super) struct AverageRecordSize {
    /// The size in the ledger. This limits guesses.
    pub stored_bytes: f64,
    /// The size of the uncompressed document. Columns are not compressed, so a column of long texts can be as large as
    /// the whole ledger.
    pub document_bytes: f64,
}

/// The size of the column of a field.
#[derive(Clone, Copy, Debug)]
pub(super) struct ColumnSize {
    pub bytes_per_row: f64,
    /// The end of the ledger when it was measured.
    pub end_seq: u64,
}

/// A field that a sample has found.
pub(super) struct CommonField {
    pub target: Target,
    /// Whether it first appears among the recent records, and all later ones have it.
    pub is_new: bool,
}

/// A field that has files.
pub(super) struct ExistingColumn {
    pub target: Target,
    /// `None` if the files have too few records to show it.
    pub size: Option<ColumnSize>,
    /// Whether its recent files have no value.
    pub has_vanished: bool,
}

/// The use of the fields of a collection since the database was opened.
/// The mutex `CollectionColumns::demand` guards it.
#[derive(Debug, Default)]
pub(super) struct ColumnDemand {
    /// The remembered fields. From `TRACKED_FIELDS_MAX` on, a new one replaces the least recently used
    /// one without files.
    fields: Vec<FieldUsage>,
    /// The number of records that queries have scanned for candidate fields since the columns were last complete.
    pub scanned_records: u64,
}

#[derive(Debug)]
struct FieldUsage {
    /// The field: a path in the document, or a built-in field such as the key.
    target: Target,
    long_scan_count: u32,
    /// In monotonic microseconds. `None` if no query has used it.
    last_used_us: Option<u64>,
    /// Stays known without files, so that a column that is too large is not made again.
    size: Option<ColumnSize>,
    has_files: bool,
    /// Whether it has had files since the opening. An erasure can delete all of them.
    had_files: bool,
    has_vanished: bool,
    is_common: bool,
    is_new: bool,
    /// Whether a sample has found it while it had no files.
    was_sampled: bool,
}

/// The claims to the budget, from the strongest to the weakest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    /// It has files, and queries use them. Two large fields would otherwise replace each other for ever.
    InUse,
    /// Queries need it, and it has no files.
    Needed,
    /// It has files that no query uses.
    Idle,
    /// It is common, and has no files.
    NewGuess,
    /// It has files that no query uses, and recent records lack it.
    Vanished,
}

impl ColumnDemand {
    /// Records a query that needs `targets`, and has read `records` records for lack of columns. Returns whether one
    /// of them has columns, or may get some.
    pub fn record_query(
        &mut self,
        targets: &[Target],
        records: u64,
        is_long_scan: bool,
        now_us: u64,
    ) -> bool {
        let mut has_candidate = false;
        for target in targets {
            let is_known = self.fields.iter().any(|usage| usage.target == *target);
            if is_long_scan || is_known {
                let usage = self.get_or_insert_usage(target);
                usage.last_used_us = Some(now_us);
                usage.long_scan_count = usage.long_scan_count.saturating_add(is_long_scan.into());
                has_candidate |= usage.priority(now_us).is_some();
            }
        }
        self.scanned_records =
            self.scanned_records.saturating_add(if has_candidate { records } else { 0 });
        has_candidate
    }

    /// Whether queries have lost as much time as it takes to make the columns of `rows` leaves again. So a collection
    /// that is written and queried all the time spends at most half of this time on its last stripe.
    pub fn is_worth_building(&self, rows: u64) -> bool {
        self.scanned_records >= rows
    }

    /// The field with this id, if it is remembered.
    pub fn target_of(&self, id: u64) -> Option<Target> {
        let mut targets = self.fields.iter().map(|usage| &usage.target);
        targets.find(|target| field_id(target.as_str()) == id).cloned()
    }

    /// Whether queries of the last hour have requested this field.
    pub fn is_requested(&self, target: &Target, now_us: u64) -> bool {
        let usage = self.fields.iter().find(|usage| usage.target == *target);
        usage.is_some_and(|usage| usage.was_requested() && !usage.is_idle(now_us))
    }

    /// Records the fields that have files in a ledger that ends at `end_seq`.
    pub fn set_existing_columns(&mut self, columns: &[ExistingColumn], end_seq: u64) {
        for usage in &mut self.fields {
            usage.has_files = false;
            // Values repeat more in more records, so a column that was too large may fit now.
            usage.size.take_if(|size| end_seq >= 2 * size.end_seq);
        }
        for column in columns {
            let usage = self.get_or_insert_usage(&column.target);
            usage.has_files = true;
            usage.had_files = true;
            usage.has_vanished = column.has_vanished;
            usage.size = column.size.or(usage.size);
        }
    }

    /// Replaces the common fields.
    pub fn set_common_fields(&mut self, fields: &[CommonField]) {
        for usage in &mut self.fields {
            usage.is_common = fields.iter().any(|field| field.target == usage.target);
            usage.is_new = false;
        }
        for field in fields {
            let usage = self.get_or_insert_usage(&field.target);
            usage.is_common = true;
            usage.is_new = field.is_new;
            usage.was_sampled |= !usage.has_files;
        }
    }

    /// Records the size of a file that is not stored yet, if it is the first one for its field.
    pub fn record_first_size(&mut self, id: u64, size: ColumnSize) {
        if let Some(usage) = self.fields.iter_mut().find(|it| field_id(it.target.as_str()) == id) {
            usage.size.get_or_insert(size);
        }
    }

    /// Returns the fields that fit into the budget. A field of unknown size fits until its first file is encoded.
    pub fn choose_fields(
        &self,
        is_allowed: impl Fn(&Target) -> bool,
        record_size: AverageRecordSize,
        now_us: u64,
    ) -> Vec<Target> {
        let allowed = self.fields.iter().filter(|usage| is_allowed(&usage.target));
        let mut candidates: Vec<(Priority, &FieldUsage)> =
            allowed.filter_map(|usage| Some((usage.priority(now_us)?, usage))).collect();
        // Small ones come first. So a new large field does not push out several others.
        candidates.size_optimized_sort_by_key(|(priority, usage)| {
            let last_used_us = usage.last_used_us.filter(|_| *priority == Priority::Idle);
            (*priority, Reverse(last_used_us), (usage.bytes_per_row() * 8.0) as u64)
        });
        let guess_budget = record_size.stored_bytes / BUDGET_DIVISOR;
        let total_budget = guess_budget.max(record_size.document_bytes / BUDGET_DIVISOR);
        let mut total_bytes = 0.0;
        let mut unrequested_bytes = 0.0;
        let mut has_guess = false;
        let mut chosen = Vec::new();
        for (priority, usage) in candidates {
            let bytes = usage.bytes_per_row();
            let is_guess = usage.is_guess() || priority == Priority::NewGuess;
            // Files from before the opening may have been requested, so they keep the larger budget.
            let has_guess_budget = is_guess || (priority == Priority::Vanished && has_guess);
            let share = if priority == Priority::NewGuess { NEW_GUESS_BUDGET_SHARE } else { 1.0 };
            if total_bytes + bytes > total_budget * share
                || (has_guess_budget && unrequested_bytes + bytes > guess_budget * share)
            {
                continue;
            }
            total_bytes += bytes;
            unrequested_bytes += if usage.was_requested() { 0.0 } else { bytes };
            has_guess |= is_guess && usage.size.is_some();
            chosen.push((priority, usage));
        }
        // If too many fit, new fields replace unused columns, other than that of the commit time.
        chosen.size_optimized_sort_by_key(|(priority, usage)| {
            let is_time_column = usage.has_files && usage.target == Target::Time;
            *priority >= Priority::Idle && !usage.is_new && !is_time_column
        });
        // A new field may prove too large, so it replaces nothing until its size is known.
        let unmeasured = chosen.iter().filter(|(_, usage)| usage.is_new && usage.size.is_none());
        chosen.truncate(COLUMN_FIELDS_MAX + unmeasured.count());
        chosen.into_iter().map(|(_, usage)| usage.target.clone()).collect()
    }

    fn get_or_insert_usage(&mut self, target: &Target) -> &mut FieldUsage {
        let index = self.fields.iter().position(|usage| usage.target == *target);
        let index = index.unwrap_or_else(|| {
            if self.fields.len() >= TRACKED_FIELDS_MAX {
                self.forget_oldest_field();
            }
            self.fields.push(FieldUsage::new(target.clone()));
            self.fields.len() - 1
        });
        &mut self.fields[index]
    }

    fn forget_oldest_field(&mut self) {
        let unwanted =
            self.fields.iter().enumerate().filter(|(_, it)| !it.has_files && !it.is_common);
        if let Some((index, _)) = unwanted.min_by_key(|(_, usage)| usage.last_used_us) {
            self.fields.remove(index);
        }
    }
}

impl FieldUsage {
    fn new(target: Target) -> Self {
        FieldUsage {
            target,
            long_scan_count: 0,
            last_used_us: None,
            size: None,
            has_files: false,
            had_files: false,
            has_vanished: false,
            is_common: false,
            is_new: false,
            was_sampled: false,
        }
    }

    fn bytes_per_row(&self) -> f64 {
        self.size.map_or(0.0, |size| size.bytes_per_row)
    }

    fn was_requested(&self) -> bool {
        self.long_scan_count >= REQUEST_LONG_SCANS_MIN
    }

    fn is_guess(&self) -> bool {
        self.was_sampled && !self.was_requested()
    }

    fn is_idle(&self, now_us: u64) -> bool {
        self.last_used_us.is_none_or(|used_us| now_us.saturating_sub(used_us) > IDLE_US)
    }

    /// `None` if the field has no claim to a column.
    fn priority(&self, now_us: u64) -> Option<Priority> {
        let is_in_use = !self.is_idle(now_us);
        if self.has_files && is_in_use {
            Some(Priority::InUse)
        } else if self.has_files && self.has_vanished && !self.is_common {
            Some(Priority::Vanished)
        } else if self.has_files {
            Some(Priority::Idle)
        } else if is_in_use && (self.was_requested() || self.had_files) {
            Some(Priority::Needed)
        } else {
            self.is_common.then_some(Priority::NewGuess)
        }
    }
}
