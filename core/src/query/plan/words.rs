//! The plan that reads a word index. The conditions with `$words` become one [`Lookup`]. Its records come in the
//! order of the ledger, so the plan has the same orders and the same bounds as a scan.

use super::super::filter::Node;
use super::super::index_key::OVERFLOW_KEY;
use super::super::interval::ByteRange;
use super::super::words::{Lookup, WordFields};
use super::super::{Filter, Sort};
use super::conjunction::Conjunction;
use super::order::{self, Directed};
use super::own::LedgerPart;
use super::{Access, Draft, IndexStat, Statistics};
use crate::host::bugs::bug;
use crate::sorting::ColdSort;

/// The entries of a prefix are read at once, while a single key skips to the next candidate. So a prefix is left to
/// the check of the records if it has this many times more entries than another condition. That is the cost of a
/// record.
const PREFIX_RATIO_MAX: u64 = 20;

/// A lookup whose records include all matches of a condition, with its estimated size.
struct Candidates {
    lookup: Lookup,
    /// Whether all of them match.
    is_exact: bool,
    /// Their approximate number.
    records: u64,
    /// The approximate number of entries with the prefixes of `lookup`.
    prefix_entries: u64,
}

/// Returns `None` if no condition limits the index.
pub(super) fn draft(
    filter: &Filter,
    sort: &Sort,
    index: &IndexStat<'_>,
    fields: &WordFields,
    statistics: &dyn Statistics,
) -> Option<Draft> {
    let planner = Planner { index: index.id, fields, statistics };
    let nodes = filter.0.conjuncts().iter().enumerate();
    let found = nodes.filter_map(|(place, node)| Some((place, planner.candidates(node)?)));
    let (used, parts): (Vec<usize>, Vec<Candidates>) = worth_reading(found.collect()).unzip();
    let exact = used.iter().zip(&parts).filter(|(_, part)| part.is_exact && !index.has_overflow);
    let exact: Vec<usize> = exact.map(|(place, _)| *place).collect();
    let mut candidates = Candidates::all(parts)?;
    if index.has_overflow && !bug!("long_text_not_searched") {
        let overflow = planner.estimated(Lookup::Key(OVERFLOW_KEY.to_vec()));
        candidates = Candidates::any(vec![candidates, overflow]);
    }

    let conditions = Conjunction::of(filter);
    let part = LedgerPart::of(&conditions)?;
    let residual = conditions.without(&[exact, part.exact].concat());
    let Directed { order, reverse } = order::of_ledger(sort);
    let Candidates { lookup, records, prefix_entries, .. } = candidates;
    Some(Draft {
        entries: records.min(statistics.ledger_records(&part.range)),
        access: Access::Words {
            index: index.id,
            lookup,
            prefix_entries,
            range: part.range,
            reverse,
        },
        covered: residual.is_all(),
        residual,
        order,
        index_name: Some(index.name.to_owned()),
        conditions: vec![conditions.shown(&[used, part.places].concat())],
        how: format!("index {}: it lists the records with these words", index.name),
    })
}

/// Leaves out the parts of a conjunction whose prefixes cost more than they save. The smallest part always remains.
fn worth_reading<T>(parts: Vec<(T, Candidates)>) -> impl Iterator<Item = (T, Candidates)> {
    let fewest = parts.iter().map(|(_, part)| part.records).min().unwrap_or(0);
    let entries_max = fewest.saturating_mul(PREFIX_RATIO_MAX);
    let is_cheap =
        move |part: &Candidates| part.records == fewest || part.prefix_entries <= entries_max;
    parts.into_iter().filter(move |(_, part)| is_cheap(part))
}

struct Planner<'a> {
    index: usize,
    fields: &'a WordFields,
    statistics: &'a dyn Statistics,
}

impl Planner<'_> {
    /// Returns `None` if a match of `node` need not have any particular key.
    fn candidates(&self, node: &Node) -> Option<Candidates> {
        match node {
            Node::Words(path, phrase) if self.fields.includes(path.as_ref()) => {
                let (lookup, is_exact) = phrase.lookup()?;
                let mut candidates = self.estimated(lookup);
                let is_only_field = self.fields.equals(path.as_ref()) || bug!("words_of_any_field");
                candidates.is_exact &= (is_exact || bug!("phrase_not_checked")) && is_only_field;
                Some(candidates)
            }
            Node::And(nodes) => {
                let parts = nodes.iter().filter_map(|node| self.candidates(node));
                Candidates::cheap_part(parts, nodes.len())
            }
            Node::Or(nodes) => {
                let parts: Option<Vec<_>> = nodes.iter().map(|it| self.candidates(it)).collect();
                parts.map(Candidates::any)
            }
            _ => None,
        }
    }

    fn estimated(&self, lookup: Lookup) -> Candidates {
        let entries = |from: &[u8], to: &[u8]| self.statistics.range_entries(self.index, from, to);
        let (records, prefix_entries) = match lookup {
            Lookup::Key(ref key) => (entries(key, &[key, &[0][..]].concat()), 0),
            Lookup::Prefix(ref prefix) => {
                let range = ByteRange::of_prefix(prefix);
                let entries = entries(&range.from, &range.to);
                (entries, entries)
            }
            Lookup::All(parts) => {
                let count = parts.len();
                let parts = parts.into_iter().map(|part| self.estimated(part));
                return Candidates::cheap_part(parts, count).expect("a conjunction has a part");
            }
            Lookup::Any(parts) => {
                return Candidates::any(parts.into_iter().map(|it| self.estimated(it)).collect());
            }
        };
        Candidates { lookup, is_exact: true, records, prefix_entries }
    }
}

impl Candidates {
    /// The lookup for a conjunction of `count` conditions, from those `parts` that are worth reading.
    fn cheap_part(parts: impl Iterator<Item = Candidates>, count: usize) -> Option<Self> {
        let kept = worth_reading(parts.map(|part| ((), part)).collect());
        let kept: Vec<Candidates> = kept.map(|((), part)| part).collect();
        let has_all = kept.len() == count;
        Candidates::all(kept).map(|all| Candidates { is_exact: all.is_exact && has_all, ..all })
    }

    /// The intersection, with the smallest part first. `None` without parts.
    fn all(mut parts: Vec<Candidates>) -> Option<Self> {
        parts.cold_sort_by_key(|part| part.records);
        let records = parts.first()?.records;
        Some(Candidates::joined(parts, records, Lookup::all))
    }

    /// The union.
    fn any(parts: Vec<Candidates>) -> Self {
        let records = parts.iter().map(|part| part.records).fold(0, u64::saturating_add);
        Candidates::joined(parts, records, Lookup::any)
    }

    fn joined(parts: Vec<Candidates>, records: u64, join: fn(Vec<Lookup>) -> Lookup) -> Self {
        Candidates {
            is_exact: parts.iter().all(|part| part.is_exact),
            records,
            prefix_entries: parts.iter().map(|it| it.prefix_entries).fold(0, u64::saturating_add),
            lookup: join(parts.into_iter().map(|part| part.lookup).collect()),
        }
    }
}
