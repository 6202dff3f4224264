//! Decides which fields get columns automatically. A field is a candidate after two queries have scanned many records
//! for it. It keeps its columns, also over restarts, until the budget is needed for fields that are in use. The fields
//! that a sample of an import suggests get the rest of the budget.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;

use crate::query::Target;
use crate::sorting::SizeOptimizedSort;

/// A field is a candidate after this many long scans.
const CANDIDATE_LONG_SCANS_MIN: u32 = 2;
/// A scan is long if it reads `1 / LONG_SCAN_DIVISOR` of a stripe.
const LONG_SCAN_DIVISOR: u64 = 4;
/// The maximum number of fields that get columns automatically.
pub(super) const COLUMN_FIELDS_MAX: usize = 32;
/// The maximum number of fields whose use is tracked.
const TRACKED_FIELDS_MAX: usize = 4 * COLUMN_FIELDS_MAX;
/// These columns may have `1 / BUDGET_DIVISOR` of the size of the documents, or of the ledger
/// (see [`AverageLeafSize`]).
const BUDGET_DIVISOR: f64 = 2.0;
/// A field that was not used for this long loses its columns to others.
const IDLE_US: u64 = 3_600_000_000;

/// The average size of a leaf.
#[derive(Clone, Copy)]
pub(super) struct AverageLeafSize {
    /// The size in the ledger. This limits the columns that an import builds speculatively.
    pub stored_bytes: f64,
    /// The size of the uncompressed document. Columns are not compressed, so a column of long texts can be as large as
    /// the whole ledger.
    pub document_bytes: f64,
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
    /// The first leaves of the stripes that cannot be read.
    pub damaged_stripes: Vec<u64>,
    /// Whether an import has begun. Closing then completes all columns.
    pub has_import: bool,
    /// Whether damage, an erasure or a repair has removed files. Closing then completes all columns
    /// too.
    pub has_lost_files: bool,
    /// The fields that an erasure or a repair has left without files. They are suggested again if the records still
    /// have them.
    pub lost_field_ids: BTreeSet<u64>,
    /// The import whose records still have to be sampled.
    import: Option<PendingImport>,
}

#[derive(Debug)]
struct PendingImport {
    /// The first imported leaf.
    first_seq: u64,
    /// Whether its beginning was sampled. It is sampled once more at its end.
    was_sampled: bool,
}

#[derive(Debug)]
struct FieldUsage {
    /// The field: a path in the document, or a built-in field such as the key.
    target: Target,
    long_scan_count: u32,
    /// In monotonic microseconds. `None` if no query has used it.
    last_used_us: Option<u64>,
    /// The bytes per leaf in its files; 0 if it never had one.
    bytes_per_row: f64,
    has_files: bool,
    /// Whether an import has suggested it, and it has had no files since.
    is_suggested: bool,
}

impl ColumnDemand {
    /// Records a query that needs `targets`, and has read `records` records for lack of columns. Returns whether the
    /// collection must be queued for a worker. Its stripes have `stripe_rows` leaves, and its ledger ends at
    /// `ledger_end_seq`.
    pub fn record_query(
        &mut self,
        targets: &[Target],
        records: u64,
        stripe_rows: u64,
        ledger_end_seq: u64,
        now_us: u64,
    ) -> bool {
        let is_long = records >= stripe_rows / LONG_SCAN_DIVISOR;
        let mut has_candidate = false;
        for target in targets {
            let is_known = self.fields.iter().any(|usage| usage.target == *target);
            if is_long || is_known {
                let usage = self.get_or_insert_usage(target);
                usage.last_used_us = Some(now_us);
                usage.long_scan_count = usage.long_scan_count.saturating_add(is_long.into());
                has_candidate |= usage.is_candidate();
            }
        }
        self.scanned_records =
            self.scanned_records.saturating_add(if has_candidate { records } else { 0 });
        has_candidate
            && records > 0
            && (is_long || self.is_worth_building(ledger_end_seq % stripe_rows))
    }

    /// Whether queries have lost as much time as it takes to make the columns of `rows` leaves again. So a collection
    /// that is written and queried all the time spends at most half of this time on its last stripe.
    pub fn is_worth_building(&self, rows: u64) -> bool {
        self.scanned_records >= rows
    }

    /// Records that an import begins at this leaf.
    pub fn on_import(&mut self, first_seq: u64) {
        self.has_import = true;
        self.import.get_or_insert(PendingImport { first_seq, was_sampled: false });
    }

    /// The leaves of an import, if they are a long scan and most of the ledger. Returns them as soon as this is so,
    /// and once more at the end.
    pub fn take_import_range_to_sample(
        &mut self,
        end_seq: u64,
        stripe_rows: u64,
        has_import_ended: bool,
    ) -> Option<Range<u64>> {
        let import = self.import.take_if(|import| {
            (has_import_ended || !import.was_sampled)
                && end_seq
                    >= import.first_seq + import.first_seq.max(stripe_rows / LONG_SCAN_DIVISOR)
        })?;
        let first_seq = import.first_seq;
        self.import = (!has_import_ended).then_some(PendingImport { first_seq, was_sampled: true });
        Some(first_seq..end_seq)
    }

    /// Withdraws the suggested fields, because their names may be erased data.
    pub fn on_erasure(&mut self) {
        let field_id_of = |usage: &FieldUsage| super::field_id(usage.target.as_str());
        self.lost_field_ids
            .extend(self.fields.iter().filter(|usage| usage.is_suggested).map(field_id_of));
        self.fields.iter_mut().for_each(|usage| usage.is_suggested = false);
    }

    /// The field with this id, if it is remembered.
    pub fn target_of(&self, field_id: u64) -> Option<Target> {
        let mut targets = self.fields.iter().map(|usage| &usage.target);
        targets.find(|target| super::field_id(target.as_str()) == field_id).cloned()
    }

    /// Records the fields that have files, each with their bytes per leaf, and those that an import suggests.
    pub fn update_sizes(&mut self, sizes: &[(Target, f64)], suggested: &[Target]) {
        self.fields.iter_mut().for_each(|usage| usage.has_files = false);
        suggested.iter().for_each(|target| self.get_or_insert_usage(target).is_suggested = true);
        for (target, row_bytes) in sizes {
            let usage = self.get_or_insert_usage(target);
            usage.has_files = true;
            usage.is_suggested = false;
            usage.bytes_per_row = *row_bytes;
        }
    }

    /// Returns the candidates that fit into the budget. Fields that have files keep them while they are in use.
    /// Otherwise two large ones would replace each other for ever.
    pub fn choose_fields(
        &self,
        is_allowed: impl Fn(&Target) -> bool,
        leaf_bytes: AverageLeafSize,
        now_us: u64,
    ) -> Vec<Target> {
        let is_idle = |usage: &FieldUsage| {
            usage.last_used_us.is_none_or(|it| now_us.saturating_sub(it) > IDLE_US)
        };
        let mut candidates: Vec<&FieldUsage> =
            self.fields.iter().filter(|usage| usage.is_candidate()).collect();
        candidates.retain(|usage| {
            is_allowed(&usage.target) && (usage.has_files || usage.is_suggested || !is_idle(usage))
        });
        // Small ones come first. So a new large field does not push out several others.
        candidates.size_optimized_sort_by_key(|usage| {
            match (is_idle(usage), (usage.bytes_per_row * 8.0) as u64) {
                (true, bits) => (true, false, Reverse(usage.last_used_us), bits),
                (false, bits) => (false, !usage.has_files, Reverse(None), bits),
            }
        });
        let mut allocated_bytes = 0.0;
        candidates.retain(|usage| {
            let AverageLeafSize { stored_bytes, document_bytes } = leaf_bytes;
            let is_speculative = self.has_import && usage.last_used_us.is_none();
            let budget =
                if is_speculative { stored_bytes } else { stored_bytes.max(document_bytes) }
                    / BUDGET_DIVISOR;
            let fits = allocated_bytes + usage.bytes_per_row <= budget;
            allocated_bytes += if fits { usage.bytes_per_row } else { 0.0 };
            fits
        });
        candidates.iter().take(COLUMN_FIELDS_MAX).map(|usage| usage.target.clone()).collect()
    }

    fn get_or_insert_usage(&mut self, target: &Target) -> &mut FieldUsage {
        let index =
            self.fields.iter().position(|usage| usage.target == *target).unwrap_or_else(|| {
                let without_files =
                    self.fields.iter().enumerate().filter(|(_, usage)| !usage.has_files);
                let oldest = without_files
                    .min_by_key(|(_, usage)| usage.last_used_us)
                    .map(|(index, _)| index);
                if let Some(oldest) = oldest.filter(|_| self.fields.len() >= TRACKED_FIELDS_MAX) {
                    self.fields.remove(oldest);
                }
                let (long_scan_count, last_used_us, bytes_per_row, has_files, is_suggested) =
                    Default::default();
                let target = target.clone();
                self.fields.push(FieldUsage {
                    target,
                    long_scan_count,
                    last_used_us,
                    bytes_per_row,
                    has_files,
                    is_suggested,
                });
                self.fields.len() - 1
            });
        &mut self.fields[index]
    }
}

impl FieldUsage {
    fn is_candidate(&self) -> bool {
        self.long_scan_count >= CANDIDATE_LONG_SCANS_MIN
            || self.bytes_per_row > 0.0
            || self.is_suggested
    }
}
