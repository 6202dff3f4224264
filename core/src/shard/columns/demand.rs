//! Decides which fields get columns automatically. A field is a candidate after two queries have scanned many records
//! for it. It keeps its columns, also over restarts, until the budget is needed for fields that are in use. The fields
//! that a sample of an import suggests get the rest of the budget.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;

use crate::query::Target;
use crate::sorting::ColdSort;

/// A field is a candidate after this many long scans.
const SCANS_MIN: u32 = 2;
/// A scan is long if it reads `1 / LONG_SHARE` of a stripe.
const LONG_SHARE: u64 = 4;
/// The maximum number of fields that get columns automatically.
pub(super) const FIELDS_MAX: usize = 32;
/// The maximum number of fields whose use is tracked.
const REMEMBERED_MAX: usize = 4 * FIELDS_MAX;
/// These columns may have `1 / BUDGET_SHARE` of the size of the documents, or of the ledger (see [`LeafBytes`]).
const BUDGET_SHARE: f64 = 2.0;
/// A field that was not used for this long loses its columns to others.
const IDLE_US: u64 = 3_600_000_000;

/// The average size of a leaf.
#[derive(Clone, Copy)]
pub(super) struct LeafBytes {
    /// The size in the ledger. This limits the columns that an import builds speculatively.
    pub stored: f64,
    /// The size of the uncompressed document. Columns are not compressed, so a column of long texts can be as large as
    /// the whole ledger.
    pub document: f64,
}

/// The use of the fields of a collection since the database was opened.
/// The mutex `Columns::demand` guards it.
#[derive(Debug, Default)]
pub(super) struct Demand {
    /// The remembered fields. From `REMEMBERED_MAX` on, a new one replaces the least recently used
    /// one without files.
    fields: Vec<Used>,
    /// The number of records that queries have scanned for candidate fields since the columns were last complete.
    pub missed: u64,
    /// The first leaves of the stripes that cannot be read.
    pub damaged: Vec<u64>,
    /// Whether an import has begun. Closing then completes all columns.
    pub has_import: bool,
    /// Whether damage, an erasure or a repair has removed files. Closing then completes all columns
    /// too.
    pub has_lost_files: bool,
    /// The fields that an erasure or a repair has left without files. They are suggested again if the records still
    /// have them.
    pub lost_fields: BTreeSet<u64>,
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
struct Used {
    target: Target,
    long_scans: u32,
    /// In monotonic microseconds. `None` if no query has used it.
    last_us: Option<u64>,
    /// The bytes per leaf in its files; 0 if it never had one.
    row_bytes: f64,
    has_files: bool,
    /// Whether an import has suggested it, and it has had no files since.
    is_offered: bool,
}

impl Demand {
    /// Records a query that needs `targets`, and has read `records` records for lack of columns. Returns whether the
    /// collection must be queued for a worker. Its stripes have `rows` leaves, and its ledger ends at
    /// `ledger_end_seq`.
    pub fn note(
        &mut self,
        targets: &[Target],
        records: u64,
        rows: u64,
        closed_seq: u64,
        now_us: u64,
    ) -> bool {
        let is_long = records >= rows / LONG_SHARE;
        let mut is_wanted = false;
        for target in targets {
            let is_known = self.fields.iter().any(|used| used.target == *target);
            if is_long || is_known {
                let used = self.entry(target);
                used.last_us = Some(now_us);
                used.long_scans = used.long_scans.saturating_add(is_long.into());
                is_wanted |= used.is_wanted();
            }
        }
        self.missed = self.missed.saturating_add(if is_wanted { records } else { 0 });
        is_wanted && records > 0 && (is_long || self.is_worth(closed_seq % rows))
    }

    /// Whether queries have lost as much time as it takes to make the columns of `rows` leaves again. So a collection
    /// that is written and queried all the time spends at most half of this time on its last stripe.
    pub fn is_worth(&self, rows: u64) -> bool {
        self.missed >= rows
    }

    /// Records that an import begins at this leaf.
    pub fn note_import(&mut self, first_seq: u64) {
        self.has_import = true;
        self.import.get_or_insert(PendingImport { first_seq, was_sampled: false });
    }

    /// The leaves of an import, if they are a long scan and most of the ledger. Returns them as soon as this is so,
    /// and once more at the end.
    pub fn take_import(&mut self, end_seq: u64, rows: u64, is_end: bool) -> Option<Range<u64>> {
        let import = self.import.take_if(|import| {
            (is_end || !import.was_sampled)
                && end_seq >= import.first_seq + import.first_seq.max(rows / LONG_SHARE)
        })?;
        let first_seq = import.first_seq;
        self.import = (!is_end).then_some(PendingImport { first_seq, was_sampled: true });
        Some(first_seq..end_seq)
    }

    /// Withdraws the suggested fields, because their names may be erased data.
    pub fn note_erasure(&mut self) {
        let id = |used: &Used| super::field_id(used.target.as_str());
        self.lost_fields.extend(self.fields.iter().filter(|used| used.is_offered).map(id));
        self.fields.iter_mut().for_each(|used| used.is_offered = false);
    }

    /// The field with this id, if it is remembered.
    pub fn target_of(&self, field: u64) -> Option<Target> {
        let mut targets = self.fields.iter().map(|used| &used.target);
        targets.find(|target| super::field_id(target.as_str()) == field).cloned()
    }

    /// Records the fields that have files, each with their bytes per leaf, and those that an import suggests.
    pub fn note_files(&mut self, sizes: &[(Target, f64)], offered: &[Target]) {
        self.fields.iter_mut().for_each(|used| used.has_files = false);
        offered.iter().for_each(|target| self.entry(target).is_offered = true);
        for (target, row_bytes) in sizes {
            let used = self.entry(target);
            used.has_files = true;
            used.is_offered = false;
            used.row_bytes = *row_bytes;
        }
    }

    /// Returns the candidates that fit into the budget. Fields that have files keep them while they are in use.
    /// Otherwise two large ones would replace each other for ever.
    pub fn chosen(
        &self,
        is_allowed: impl Fn(&Target) -> bool,
        leaf_bytes: LeafBytes,
        now_us: u64,
    ) -> Vec<Target> {
        let is_idle =
            |used: &Used| used.last_us.is_none_or(|it| now_us.saturating_sub(it) > IDLE_US);
        let mut wanted: Vec<&Used> = self.fields.iter().filter(|used| used.is_wanted()).collect();
        wanted.retain(|used| {
            is_allowed(&used.target) && (used.has_files || used.is_offered || !is_idle(used))
        });
        // Small ones come first. So a new large field does not push out several others.
        wanted.cold_sort_by_key(|used| match (is_idle(used), (used.row_bytes * 8.0) as u64) {
            (true, bits) => (true, false, Reverse(used.last_us), bits),
            (false, bits) => (false, !used.has_files, Reverse(None), bits),
        });
        let mut taken = 0.0;
        wanted.retain(|used| {
            let LeafBytes { stored, document } = leaf_bytes;
            let is_guess = self.has_import && used.last_us.is_none();
            let budget = if is_guess { stored } else { stored.max(document) } / BUDGET_SHARE;
            let fits = taken + used.row_bytes <= budget;
            taken += if fits { used.row_bytes } else { 0.0 };
            fits
        });
        wanted.iter().take(FIELDS_MAX).map(|used| used.target.clone()).collect()
    }

    fn entry(&mut self, target: &Target) -> &mut Used {
        let at = self.fields.iter().position(|used| used.target == *target).unwrap_or_else(|| {
            let without_files = self.fields.iter().enumerate().filter(|(_, used)| !used.has_files);
            let oldest = without_files.min_by_key(|(_, used)| used.last_us).map(|(at, _)| at);
            if let Some(oldest) = oldest.filter(|_| self.fields.len() >= REMEMBERED_MAX) {
                self.fields.remove(oldest);
            }
            let (long_scans, last_us, row_bytes, has_files, is_offered) = Default::default();
            let target = target.clone();
            self.fields.push(Used {
                target,
                long_scans,
                last_us,
                row_bytes,
                has_files,
                is_offered,
            });
            self.fields.len() - 1
        });
        &mut self.fields[at]
    }
}

impl Used {
    fn is_wanted(&self) -> bool {
        self.long_scans >= SCANS_MIN || self.row_bytes > 0.0 || self.is_offered
    }
}
