//! The order that an access provides, compared with the requested one.
//!
//! Index entries are ordered by their fields, and equal ones newest first. A reverse scan reverses
//! both. A requested order ends with the sequence number, ascending unless `-$seq` was given. So an
//! index provides the exact order in at most one of its two directions. In the other direction,
//! records with equal fields have the wrong order; they form runs.

use super::super::{IndexFields, Sort, SortField, Target, ValueOrder};
use super::{PartialSort, RunGrouping};

/// The relation between the order of an access and the requested one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OrderMatch {
    /// The order is provided, or none was requested.
    Sorted,
    /// The order is provided, except inside runs.
    SortedExceptWithinRuns(PartialSort),
    /// The order is not provided.
    Unsorted,
}

/// An order, and the reading direction that provides it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ScanOrder {
    pub(super) order: OrderMatch,
    pub(super) reverse: bool,
}

impl ScanOrder {
    fn sorted(reverse: bool) -> Self {
        ScanOrder { order: OrderMatch::Sorted, reverse }
    }

    fn runs(grouping: RunGrouping, newest_first: bool, reverse: bool) -> Self {
        ScanOrder {
            order: OrderMatch::SortedExceptWithinRuns(PartialSort { grouping, newest_first }),
            reverse,
        }
    }

    fn unsorted() -> Self {
        ScanOrder { order: OrderMatch::Unsorted, reverse: false }
    }
}

/// The end of a sort, after its document fields.
enum SortSuffix {
    /// By sequence number.
    Seq { newest_first: bool },
    /// By time, and for equal times by sequence number in the other direction.
    TimeThenSeq { descending: bool, newest_first: bool },
    /// Any other order.
    Other,
}

/// Commit times never decrease with sequence numbers. Therefore an order by time and then by
/// sequence number in the same direction equals an order by sequence number.
fn sort_suffix(sort_fields: &[SortField]) -> SortSuffix {
    let (time_descending, rest) = match sort_fields {
        [time, rest @ ..] if time.target == Target::Time => (Some(time.descending), rest),
        sort_fields => (None, sort_fields),
    };
    let newest_first = match rest {
        [] => false,
        [seq, ..] if seq.target == Target::Seq => seq.descending,
        _ => return SortSuffix::Other,
    };
    match time_descending {
        Some(descending) if descending != newest_first => {
            SortSuffix::TimeThenSeq { descending, newest_first }
        }
        _ => SortSuffix::Seq { newest_first },
    }
}

/// The order of a ledger scan.
pub(super) fn for_ledger_scan(sort: &Sort) -> ScanOrder {
    if sort.is_empty() {
        return ScanOrder::sorted(false);
    }
    match sort_suffix(sort.fields()) {
        SortSuffix::Seq { newest_first } => ScanOrder::sorted(newest_first),
        SortSuffix::TimeThenSeq { descending, newest_first } => {
            ScanOrder::runs(RunGrouping::Time, newest_first, descending)
        }
        SortSuffix::Other => ScanOrder::unsorted(),
    }
}

/// The order of a scan by key. Keys are unique, so sort fields after `$key` have no effect.
pub(super) fn for_key_scan(sort: &Sort) -> ScanOrder {
    match sort.fields() {
        [] => ScanOrder::sorted(false),
        [first, ..] if first.target == Target::Key => ScanOrder::sorted(first.descending),
        sort_fields => match sort_suffix(sort_fields) {
            SortSuffix::Seq { newest_first } => {
                ScanOrder::runs(RunGrouping::SingleRun, newest_first, false)
            }
            _ => ScanOrder::unsorted(),
        },
    }
}

/// Properties of the entries in an index scan.
pub(super) struct IndexScanInfo<'a> {
    pub(super) fields: &'a IndexFields,
    /// For each field, whether all entries that can match have the same value.
    pub(super) is_constant: &'a [bool],
    pub(super) unique: bool,
    /// Whether records may have several entries. Their sort values then differ from those in the
    /// entry.
    pub(super) has_arrays: bool,
    /// Whether the stored order of a field is that of the meaning of its values. The first call can be slow.
    pub(super) keeps_order: &'a dyn Fn(usize) -> bool,
}

/// The order of an index scan.
pub(super) fn for_index_scan(scan: &IndexScanInfo<'_>, sort: &Sort) -> ScanOrder {
    let all_constant = scan.is_constant.iter().all(|is_constant| *is_constant);
    if sort.is_empty() || (scan.unique && all_constant) {
        return ScanOrder::sorted(false);
    }
    let fields = scan.fields.fields();
    let mut field_index = scan.next_varying_field(0);
    let mut reverse = None;
    let mut sort_fields = sort.fields();
    while let [
        SortField { target: target @ (Target::Field(_) | Target::Actor), descending, order },
        rest @ ..,
    ] = sort_fields
    {
        if scan.has_arrays {
            return ScanOrder::unsorted();
        }
        sort_fields = rest;
        if fields
            .iter()
            .zip(scan.is_constant)
            .any(|(field, is_constant)| *is_constant && field.target == *target)
        {
            continue;
        }
        let Some(field) = fields.get(field_index) else {
            // All fields are used. If they are unique, further sort fields have no effect.
            return match scan.unique {
                true => ScanOrder::sorted(reverse.unwrap_or(false)),
                false => ScanOrder::unsorted(),
            };
        };
        let needs_reverse = field.descending != *descending;
        if field.target != *target || reverse.is_some_and(|reverse| reverse != needs_reverse) {
            return ScanOrder::unsorted();
        }
        let has_order = match order {
            ValueOrder::Stored => true,
            ValueOrder::Meaning(_) => (scan.keeps_order)(field_index),
            ValueOrder::EventTime(_) => false,
        };
        if !has_order {
            return ScanOrder::unsorted();
        }
        reverse = Some(needs_reverse);
        field_index = scan.next_varying_field(field_index + 1);
    }
    let all_fields_used = field_index == fields.len();
    match (sort_suffix(sort_fields), reverse) {
        (_, Some(reverse)) if all_fields_used && scan.unique => ScanOrder::sorted(reverse),
        (SortSuffix::Seq { newest_first }, None) if all_fields_used => {
            ScanOrder::sorted(!newest_first)
        }
        (SortSuffix::Seq { newest_first }, None) => {
            ScanOrder::runs(RunGrouping::SingleRun, newest_first, false)
        }
        (SortSuffix::Seq { newest_first }, Some(reverse))
            if all_fields_used && newest_first != reverse =>
        {
            ScanOrder::sorted(reverse)
        }
        (SortSuffix::Seq { newest_first }, Some(reverse)) => {
            ScanOrder::runs(RunGrouping::Fields(field_index), newest_first, reverse)
        }
        _ => ScanOrder::unsorted(),
    }
}

impl IndexScanInfo<'_> {
    /// The first field from `field_index` on that is not constant.
    fn next_varying_field(&self, field_index: usize) -> usize {
        let rest = self.is_constant.iter().enumerate().skip(field_index);
        rest.filter(|(_, is_constant)| !**is_constant)
            .map(|(field_index, _)| field_index)
            .next()
            .unwrap_or(self.is_constant.len())
    }
}
