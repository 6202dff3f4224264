//! The order that an access provides, compared with the requested one.
//!
//! Index entries are ordered by their fields, and equal ones newest first. A reverse scan reverses
//! both. A requested order ends with the sequence number, ascending unless `-$seq` was given. So an
//! index provides the exact order in at most one of its two directions. In the other direction,
//! records with equal fields have the wrong order; they form runs.

use super::super::{IndexFields, Sort, SortKey, Target};
use super::{RunBy, Runs};

/// The relation between the order of an access and the requested one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Order {
    /// The order is provided, or none was requested.
    Sorted,
    /// The order is provided, except inside runs.
    Runs(Runs),
    /// The order is not provided.
    Unsorted,
}

/// An order, and the reading direction that provides it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Directed {
    pub(super) order: Order,
    pub(super) reverse: bool,
}

impl Directed {
    fn sorted(reverse: bool) -> Self {
        Directed { order: Order::Sorted, reverse }
    }

    fn runs(by: RunBy, newest_first: bool, reverse: bool) -> Self {
        Directed { order: Order::Runs(Runs { by, newest_first }), reverse }
    }

    fn unsorted() -> Self {
        Directed { order: Order::Unsorted, reverse: false }
    }
}

/// The end of a sort, after its document fields.
enum Tail {
    /// By sequence number.
    Seq { newest_first: bool },
    /// By time, and for equal times by sequence number in the other direction.
    TimeThenSeq { descending: bool, newest_first: bool },
    /// Any other order.
    Other,
}

/// Commit times never decrease with sequence numbers. Therefore an order by time and then by
/// sequence number in the same direction equals an order by sequence number.
fn tail(keys: &[SortKey]) -> Tail {
    let (time, rest) = match keys {
        [time, rest @ ..] if time.target == Target::Time => (Some(time.descending), rest),
        keys => (None, keys),
    };
    let newest_first = match rest {
        [] => false,
        [seq, ..] if seq.target == Target::Seq => seq.descending,
        _ => return Tail::Other,
    };
    match time {
        Some(descending) if descending != newest_first => {
            Tail::TimeThenSeq { descending, newest_first }
        }
        _ => Tail::Seq { newest_first },
    }
}

/// The order of a ledger scan.
pub(super) fn of_ledger(sort: &Sort) -> Directed {
    if sort.is_empty() {
        return Directed::sorted(false);
    }
    match tail(sort.fields()) {
        Tail::Seq { newest_first } => Directed::sorted(newest_first),
        Tail::TimeThenSeq { descending, newest_first } => {
            Directed::runs(RunBy::Time, newest_first, descending)
        }
        Tail::Other => Directed::unsorted(),
    }
}

/// The order of a scan by key. Keys are unique, so sort fields after `$key` have no effect.
pub(super) fn of_keys(sort: &Sort) -> Directed {
    match sort.fields() {
        [] => Directed::sorted(false),
        [first, ..] if first.target == Target::Key => Directed::sorted(first.descending),
        keys => match tail(keys) {
            Tail::Seq { newest_first } => Directed::runs(RunBy::Whole, newest_first, false),
            _ => Directed::unsorted(),
        },
    }
}

/// Properties of the entries in an index scan.
pub(super) struct Entries<'a> {
    pub(super) fields: &'a IndexFields,
    /// For each field, whether all entries that can match have the same value.
    pub(super) pinned: &'a [bool],
    pub(super) unique: bool,
    /// Whether records may have several entries. Their sort values then differ from those in the
    /// entry.
    pub(super) arrays: bool,
}

/// The order of an index scan.
pub(super) fn of_index(entries: &Entries<'_>, sort: &Sort) -> Directed {
    let all_pinned = entries.pinned.iter().all(|pinned| *pinned);
    if sort.is_empty() || (entries.unique && all_pinned) {
        return Directed::sorted(false);
    }
    let fields = entries.fields.fields();
    let mut at = entries.next(0);
    let mut reverse = None;
    let mut keys = sort.fields();
    while let [
        SortKey { target: target @ (Target::Field(_) | Target::Actor), descending },
        rest @ ..,
    ] = keys
    {
        if entries.arrays {
            return Directed::unsorted();
        }
        keys = rest;
        if fields
            .iter()
            .zip(entries.pinned)
            .any(|(field, pinned)| *pinned && field.target == *target)
        {
            continue;
        }
        let Some(field) = fields.get(at) else {
            // All fields are used. If they are unique, further sort fields have no effect.
            return match entries.unique {
                true => Directed::sorted(reverse.unwrap_or(false)),
                false => Directed::unsorted(),
            };
        };
        let turned = field.descending != *descending;
        if field.target != *target || reverse.is_some_and(|reverse| reverse != turned) {
            return Directed::unsorted();
        }
        reverse = Some(turned);
        at = entries.next(at + 1);
    }
    let used_up = at == fields.len();
    match (tail(keys), reverse) {
        (_, Some(reverse)) if used_up && entries.unique => Directed::sorted(reverse),
        (Tail::Seq { newest_first }, None) if used_up => Directed::sorted(!newest_first),
        (Tail::Seq { newest_first }, None) => Directed::runs(RunBy::Whole, newest_first, false),
        (Tail::Seq { newest_first }, Some(reverse)) if used_up && newest_first != reverse => {
            Directed::sorted(reverse)
        }
        (Tail::Seq { newest_first }, Some(reverse)) => {
            Directed::runs(RunBy::Fields(at), newest_first, reverse)
        }
        _ => Directed::unsorted(),
    }
}

impl Entries<'_> {
    /// The first field from `at` on that is not constant.
    fn next(&self, at: usize) -> usize {
        let rest = self.pinned.iter().enumerate().skip(at);
        rest.filter(|(_, pinned)| !**pinned).map(|(at, _)| at).next().unwrap_or(self.pinned.len())
    }
}
