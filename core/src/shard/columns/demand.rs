//! Which fields get columns by themselves. A field is wanted after two queries have read many records for it. It keeps its
//! columns, also over restarts, until the budget is needed for fields that are in use.

use std::cmp::Reverse;

use crate::collection::query::Target;
use crate::sorting::ColdSort;

/// A field is wanted after so many long scans.
const SCANS_MIN: u32 = 2;
/// A scan is long if it reads `1 / LONG_SHARE` of a stripe.
const LONG_SHARE: u64 = 4;
/// The fields that get columns by themselves.
pub(super) const FIELDS_MAX: usize = 16;
/// The fields whose use is remembered.
const REMEMBERED_MAX: usize = 4 * FIELDS_MAX;
/// These columns may have `1 / BUDGET_SHARE` of the size of the ledger.
const BUDGET_SHARE: f64 = 4.0;
/// A field that was not used for this long gives way to others.
const IDLE_US: u64 = 3_600_000_000;

/// The use of the fields of a collection since the database was opened.
#[derive(Debug, Default)]
pub(super) struct Demand {
    fields: Vec<Used>,
    /// The records that queries have read for wanted fields since the columns were last complete.
    pub missed: u64,
    /// The first leaves of the stripes that cannot be read.
    pub damaged: Vec<u64>,
}

#[derive(Debug)]
struct Used {
    target: Target,
    long_scans: u32,
    /// In monotonic microseconds.
    last_us: u64,
    /// What its files needed for each leaf; 0 if it never had one.
    row_bytes: f64,
    has_files: bool,
}

impl Demand {
    /// Notes a query that needs `targets`, and has read `records` records for lack of columns. Returns whether a worker has
    /// to look at the collection, whose stripes have `rows` leaves and whose ledger ends at `closed_seq`.
    pub fn note(
        &mut self,
        targets: &[Target],
        records: u64,
        rows: u64,
        closed_seq: u64,
        now_us: u64,
    ) -> bool {
        let (is_long, mut is_wanted) = (records >= rows / LONG_SHARE, false);
        for target in targets {
            let is_known = self.fields.iter().any(|used| used.target == *target);
            if is_long || is_known {
                let used = self.entry(target, now_us);
                used.last_us = now_us;
                used.long_scans = used.long_scans.saturating_add(is_long.into());
                is_wanted |= used.is_wanted();
            }
        }
        self.missed = self.missed.saturating_add(if is_wanted { records } else { 0 });
        is_wanted && records > 0 && (is_long || self.is_worth(closed_seq % rows))
    }

    /// Whether queries have lost as much time as it takes to make the columns of `rows` leaves again. So a collection that is
    /// written and queried all the time spends at most half of this time on its last stripe.
    pub fn is_worth(&self, rows: u64) -> bool {
        self.missed >= rows
    }

    /// The field with this id, if it is remembered.
    pub fn target_of(&self, field: u64) -> Option<Target> {
        let mut targets = self.fields.iter().map(|used| &used.target);
        targets.find(|target| super::field_id(target.as_str()) == field).cloned()
    }

    /// Notes the fields that have files, each with their bytes for one leaf.
    pub fn note_files(&mut self, sizes: &[(Target, f64)], now_us: u64) {
        self.fields.iter_mut().for_each(|used| used.has_files = false);
        for (target, row_bytes) in sizes {
            let used = self.entry(target, now_us);
            (used.has_files, used.row_bytes) = (true, *row_bytes);
        }
    }

    /// The wanted fields that fit into the budget, if the ledger has `leaf_bytes` for each leaf. Fields that have files
    /// keep them while they are in use. Otherwise two large ones would replace each other for ever.
    pub fn chosen(
        &self,
        is_allowed: impl Fn(&Target) -> bool,
        leaf_bytes: f64,
        now_us: u64,
    ) -> Vec<Target> {
        let is_idle = |used: &Used| now_us.saturating_sub(used.last_us) > IDLE_US;
        let mut wanted: Vec<&Used> = self.fields.iter().filter(|used| used.is_wanted()).collect();
        wanted.retain(|used| is_allowed(&used.target) && (used.has_files || !is_idle(used)));
        // Among those in use, small ones come first. So a new large field does not push out several others.
        wanted.cold_sort_by_key(|used| match is_idle(used) {
            true => (true, false, 0, Reverse(used.last_us)),
            false => (false, !used.has_files, (used.row_bytes * 8.0) as u64, Reverse(0)),
        });
        let mut left = leaf_bytes / BUDGET_SHARE;
        wanted.retain(|used| {
            let fits = used.row_bytes <= left;
            left -= if fits { used.row_bytes } else { 0.0 };
            fits
        });
        wanted.iter().take(FIELDS_MAX).map(|used| used.target.clone()).collect()
    }

    fn entry(&mut self, target: &Target, now_us: u64) -> &mut Used {
        let at = self.fields.iter().position(|used| used.target == *target).unwrap_or_else(|| {
            let without_files = self.fields.iter().enumerate().filter(|(_, used)| !used.has_files);
            let oldest = without_files.min_by_key(|(_, used)| used.last_us).map(|(at, _)| at);
            if let Some(oldest) = oldest.filter(|_| self.fields.len() >= REMEMBERED_MAX) {
                self.fields.remove(oldest);
            }
            let (target, last_us) = (target.clone(), now_us);
            self.fields.push(Used {
                target,
                long_scans: 0,
                last_us,
                row_bytes: 0.0,
                has_files: false,
            });
            self.fields.len() - 1
        });
        &mut self.fields[at]
    }
}

impl Used {
    fn is_wanted(&self) -> bool {
        self.long_scans >= SCANS_MIN || self.row_bytes > 0.0
    }
}
