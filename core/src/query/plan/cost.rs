//! Estimates the cost of each candidate and selects the cheapest. The unit is reading one index entry
//! during a scan. Only the ratios matter.
//!
//! The number of matches is estimated from a candidate without remaining conditions. If there is none,
//! it is the smallest estimate over all candidates, each reduced by a guess for its remaining
//! conditions.
//!
//! If the order is right and there is a limit, only the share of entries that contains enough
//! matches is read. The length of a run is assumed to be the square root of the number of entries.
//! For a count, matches are not fetched.

use super::super::filter::{Node, Test};
use super::order::Order;
use super::{Access, Draft, Plan, RunBy, Runs, Statistics};

/// Reading a record by its sequence number: finding its position in the ledger, decompressing a
/// frame, decoding the document.
const RECORD: f64 = 20.0;
/// Reading the next record in a ledger scan, with and without its document.
const NEXT_RECORD: f64 = 4.0;
const NEXT_LEAF: f64 = 2.0;
/// Searching the texts of a record for words.
const SEARCH: f64 = 2.0;
/// The assumed share of the entries with a prefix that belong to rare words. They are read whatever the limit is.
const RARE_SHARE: f64 = 0.1;
/// Starting a range or looking up a key, which searches every table.
const SEEK: f64 = 5.0;
/// Starting a ledger scan. It is as expensive as several hundred records, so that small collections
/// prefer an index. All plans are fast for them, and the plan then stays the same when the
/// collection grows.
const LEDGER_START: f64 = 2000.0;
/// Sorting one record, per doubling of the number of records.
const SORT_STEP: f64 = 0.1;

/// The use of the matches.
#[derive(Clone, Copy)]
pub(super) enum Aim {
    /// They are returned, up to a limit.
    Show { limit: Option<u64> },
    /// They are counted.
    Count,
}

pub(super) fn cheapest(drafts: Vec<Draft>, aim: Aim, statistics: &dyn Statistics) -> Plan {
    with_cost(drafts, aim, statistics).1
}

/// Returns the cheapest plan and its cost.
pub(super) fn with_cost(drafts: Vec<Draft>, aim: Aim, statistics: &dyn Statistics) -> (f64, Plan) {
    let matches = matches(&drafts, statistics);
    let mut best: Option<(Costs, Draft)> = None;
    for draft in drafts {
        let costs = costs(&draft, matches, aim);
        // If costs are equal, keep the first candidate, so that plans are stable.
        if best.as_ref().is_none_or(|(best, _)| costs.all < best.all) {
            best = Some((costs, draft));
        }
    }
    match best {
        Some((costs, draft)) => (costs.all, finish(draft, costs.read)),
        None => (0.0, finish(Draft::nothing("there is nothing to read"), 0.0)),
    }
}

/// The approximate number of matching records; see the module documentation.
fn matches(drafts: &[Draft], statistics: &dyn Statistics) -> f64 {
    let exact = drafts.iter().filter(|draft| draft.residual.is_all());
    let guessed = drafts.iter().map(|draft| draft.entries as f64 * share(&draft.residual.0));
    let known = exact.map(|draft| draft.entries).min().map(|entries| entries as f64);
    known.unwrap_or_else(|| guessed.fold(statistics.records() as f64, f64::min))
}

struct Costs {
    all: f64,
    /// The number of entries or records read.
    read: f64,
}

fn costs(draft: &Draft, matches: f64, aim: Aim) -> Costs {
    let entries = draft.entries as f64;
    let matches = matches.min(entries);
    let wanted = match aim {
        Aim::Show { limit: Some(limit) } => matches.min(limit as f64),
        Aim::Show { limit: None } | Aim::Count => matches,
    };
    let share_read = if matches > 0.0 { wanted / matches } else { 1.0 };
    // The number of records whose document is needed, to check conditions or to sort or return a
    // match.
    let fetched = |read: f64, matching: f64| match (draft.covered, aim) {
        (true, Aim::Count) => 0.0,
        (true, Aim::Show { .. }) => matching,
        (false, _) => read,
    };
    let (read, records, sorted) = match draft.order {
        Order::Sorted => (entries * share_read, fetched(entries * share_read, wanted), 0.0),
        Order::Runs(Runs { by: RunBy::Whole, .. }) => {
            (entries, fetched(entries * share_read, wanted), entries)
        }
        Order::Runs(_) => {
            let read = (entries * share_read + entries.sqrt()).min(entries);
            (read, fetched(entries * share_read, wanted), read)
        }
        Order::Unsorted => (entries, fetched(entries, matches), matches),
    };
    let reading = match &draft.access {
        Access::Nothing => 0.0,
        Access::Ledger { .. } => {
            let next = if draft.residual.needs_document() { NEXT_RECORD } else { NEXT_LEAF };
            let search = if draft.residual.searches_words() { SEARCH } else { 0.0 };
            LEDGER_START + read * (next + search)
        }
        Access::Keys { .. } => read * SEEK + records * RECORD,
        Access::KeyRange { .. } => SEEK + read + records * RECORD,
        Access::Index { ranges, .. } => ranges.len() as f64 * SEEK + read + records * RECORD,
        Access::Words { lookup, prefix_entries, .. } => {
            let start = *prefix_entries as f64 * RARE_SHARE;
            start + lookup.range_count() as f64 * (SEEK + read) + records * RECORD
        }
    };
    let all = reading + sorted * (sorted + 1.0).log2() * SORT_STEP;
    Costs { all, read }
}

fn finish(draft: Draft, read: f64) -> Plan {
    let runs = if let Order::Runs(runs) = draft.order { Some(runs) } else { None };
    let estimate = read.ceil() as u64;
    let why = match draft.access {
        Access::Nothing => draft.how,
        _ => {
            let early = if estimate < draft.entries { ", until the limit is reached" } else { "" };
            let order = order_in_words(draft.order);
            let unit = unit(&draft.access, estimate);
            format!("{}; {order}about {estimate} {unit} to read{early}", draft.how)
        }
    };
    Plan {
        access: draft.access,
        residual: draft.residual,
        sorted: draft.order == Order::Sorted,
        runs,
        covered: draft.covered,
        estimate,
        why,
        index_name: draft.index_name,
        conditions: draft.conditions,
    }
}

fn order_in_words(order: Order) -> &'static str {
    match order {
        Order::Sorted => "",
        Order::Runs(Runs { by: RunBy::Whole, .. }) => {
            "entries are sorted before records are read; "
        }
        Order::Runs(_) => "records with equal values are sorted; ",
        Order::Unsorted => "all matches are sorted; ",
    }
}

fn unit(access: &Access, count: u64) -> &'static str {
    match (access, count) {
        (Access::Index { .. } | Access::Words { .. }, 1) => "entry",
        (Access::Index { .. } | Access::Words { .. }, _) => "entries",
        (_, 1) => "record",
        _ => "records",
    }
}

/// The assumed share of records that a filter accepts.
fn share(node: &Node) -> f64 {
    match node {
        Node::And(nodes) => nodes.iter().map(share).product::<f64>().max(0.001),
        Node::Or(nodes) => nodes.iter().map(share).sum::<f64>().min(1.0),
        Node::Not(node) => (1.0 - share(node)).max(0.001),
        Node::Words(..) => 0.1,
        Node::Is(_, test) => match test {
            Test::Equals(_) | Test::Prefix(_) | Test::Exists(false) => 0.1,
            Test::Contains(_) | Test::ContainsFolded(_) | Test::Matches(_) | Test::Element(_) => {
                0.1
            }
            Test::In(values) => (0.1 * values.len() as f64).min(0.5),
            Test::Side(..) | Test::Moment(..) => 0.3,
            Test::Unfit(_) => 0.1,
            Test::Exists(true) => 0.9,
        },
    }
}
