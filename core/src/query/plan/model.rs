//! Tests the planner against a model. For random records, indexes, filters and sorts, every candidate
//! is executed on simple maps. The result must equal the records that the filter accepts one by
//! one, in the order of their sort keys. This covers every plan that could be selected.

mod generators;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use proptest::prelude::*;

use self::generators::{Case, case, case_with_words};
use super::super::index_key::OVERFLOW_KEY;
use super::super::{EncodedRecord, IndexEntry, IndexFields};
use super::*;
use crate::doc;
use crate::document::Document;
use crate::limits::PLAN_RANGES_MAX;

#[derive(Clone, Debug)]
struct Record {
    key: String,
    seq: u64,
    time_us: i64,
    document: Document,
}

impl Record {
    fn encoded(&self) -> EncodedRecord<'_> {
        let Record { key, seq, time_us, document } = self;
        EncodedRecord {
            key,
            seq: *seq,
            time_us: *time_us,
            provenance: Default::default(),
            document,
        }
    }

    fn passes(&self, filter: &Filter) -> bool {
        filter.check(&self.encoded()).unwrap()
    }
}

/// An index in table order: by key, then by descending sequence number.
#[derive(Debug)]
struct ModelIndex {
    fields: IndexFields,
    sparse: bool,
    unique: bool,
    holds_arrays: bool,
    entries: BTreeSet<(Vec<u8>, Reverse<u64>)>,
}

impl ModelIndex {
    /// The index of all records; `None` if a record has two arrays in the indexed fields.
    fn build(fields: &[&str], sparse: bool, records: &BTreeMap<u64, Record>) -> Option<Self> {
        let fields = IndexFields::parse(fields).ok()?;
        let mut entries = BTreeSet::new();
        let mut holds_arrays = false;
        for record in records.values() {
            let mut keys = fields.keys(&record.document.to_object()).ok()?;
            if (keys.from_elements || (fields.words().is_some() && sparse))
                && record.seq.is_multiple_of(7)
            {
                // As if the record had too many values.
                keys.keys = vec![OVERFLOW_KEY.to_vec()];
            }
            holds_arrays |= keys.from_array || fields.words().is_some();
            if sparse {
                fields.omit_missing(&mut keys);
            }
            entries.extend(keys.keys.into_iter().map(|key| (key, Reverse(record.seq))));
        }
        let keys: BTreeSet<&Vec<u8>> = entries.iter().map(|(key, _)| key).collect();
        let unique = keys.len() == entries.len();
        Some(ModelIndex { fields, sparse, unique, holds_arrays, entries })
    }

    /// Whether the entries of the record at `seq` satisfy `lookup`.
    fn selects(&self, lookup: &WordLookup, seq: u64) -> bool {
        let mut keys =
            self.entries.iter().filter(|(_, entry_seq)| entry_seq.0 == seq).map(|(key, _)| key);
        match lookup {
            WordLookup::Key(lookup_key) => keys.any(|key| key == lookup_key),
            WordLookup::Prefix(prefix) => keys.any(|key| key.starts_with(prefix)),
            WordLookup::All(parts) => parts.iter().all(|part| self.selects(part, seq)),
            WordLookup::Any(parts) => parts.iter().any(|part| self.selects(part, seq)),
        }
    }

    fn planner_index<'a>(&'a self, name: &'a str, id: usize) -> PlannerIndex<'a> {
        let ModelIndex { fields, unique, sparse, holds_arrays, entries } = self;
        PlannerIndex {
            name,
            id,
            fields,
            unique: *unique,
            sparse: *sparse,
            holds_arrays: *holds_arrays,
            has_overflow: entries.iter().any(|(key, _)| key == OVERFLOW_KEY),
            entries: entries.len() as u64,
        }
    }
}

struct Model {
    records: BTreeMap<u64, Record>,
    indexes: Vec<ModelIndex>,
}

/// Random estimates, unrelated to the real amounts in the indexes.
struct RandomStatistics<'a> {
    seed: u64,
    indexes: &'a [ModelIndex],
}

impl PlannerStatistics for RandomStatistics<'_> {
    fn has_entries(&self, index: usize, from: &[u8], to: &[u8]) -> bool {
        self.indexes[index].entries.iter().any(|(key, _)| (from..to).contains(&key.as_slice()))
    }

    fn records(&self) -> u64 {
        self.seed % 5000
    }

    fn range_entries(&self, index: usize, from: &[u8], to: &[u8]) -> u64 {
        let seed = from.iter().chain(to).fold(self.seed ^ index as u64, |seed, byte| {
            seed.wrapping_mul(0x5851_F42D_4C95_7F2D).wrapping_add(u64::from(*byte))
        });
        seed >> 52
    }

    fn key_range_entries(&self, _: Bound<&[u8]>, _: Bound<&[u8]>) -> u64 {
        self.seed >> 7 & 0xFFF
    }
}

/// A record that was read, with the bytes of its index entry if it came from an index.
struct ScannedRecord<'a> {
    record: &'a Record,
    entry: Option<&'a [u8]>,
}

impl Model {
    fn expected(&self, filter: &Filter) -> BTreeSet<u64> {
        let all = self.records.values();
        all.filter(|record| record.passes(filter)).map(|record| record.seq).collect()
    }

    fn read(&self, access: &QueryAccessPath) -> Vec<ScannedRecord<'_>> {
        match access {
            QueryAccessPath::Nothing => Vec::new(),
            QueryAccessPath::Ledger { range, reverse } => {
                let within = self.records.values().filter(|record| {
                    range.after_seq.is_none_or(|seq| record.seq > seq)
                        && range.until_seq.is_none_or(|seq| record.seq <= seq)
                        && range.after_us.is_none_or(|us| record.time_us > us)
                        && range.until_us.is_none_or(|us| record.time_us <= us)
                });
                reverse_if(
                    within.map(|record| ScannedRecord { record, entry: None }).collect(),
                    *reverse,
                )
            }
            QueryAccessPath::Keys { points } => {
                let find_record =
                    |key: &String| self.records.values().find(move |record| record.key == *key);
                points
                    .iter()
                    .filter_map(find_record)
                    .map(|record| ScannedRecord { record, entry: None })
                    .collect()
            }
            QueryAccessPath::KeyRange { lower, upper, reverse } => {
                let by_key: BTreeMap<Vec<u8>, &Record> = self
                    .records
                    .values()
                    .map(|record| (record.key.as_bytes().to_vec(), record))
                    .collect();
                let within = by_key.range((lower.clone(), upper.clone()));
                reverse_if(
                    within.map(|(_, record)| ScannedRecord { record, entry: None }).collect(),
                    *reverse,
                )
            }
            QueryAccessPath::Index { index, ranges, reverse, distinct } => {
                self.read_index(&self.indexes[*index], ranges, *reverse, *distinct)
            }
            QueryAccessPath::Words { index, lookup, range, reverse, .. } => {
                let mut scanned =
                    self.read(&QueryAccessPath::Ledger { range: *range, reverse: *reverse });
                scanned.retain(|scanned| self.indexes[*index].selects(lookup, scanned.record.seq));
                scanned
            }
        }
    }

    fn read_index<'a>(
        &'a self,
        index: &'a ModelIndex,
        ranges: &[ByteRange],
        reverse: bool,
        distinct: bool,
    ) -> Vec<ScannedRecord<'a>> {
        assert!(ranges.windows(2).all(|pair| pair[0].to <= pair[1].from), "{ranges:?}");
        let mut scanned = Vec::new();
        for range in ranges {
            let (from, to) =
                ((range.from.clone(), Reverse(u64::MAX)), (range.to.clone(), Reverse(u64::MAX)));
            if from < to {
                scanned.extend(index.entries.range(from..to));
            }
        }
        let mut seen = BTreeSet::new();
        let mut out = Vec::new();
        for (key, Reverse(seq)) in reverse_if(scanned, reverse) {
            let first = seen.insert(*seq);
            assert!(first || distinct, "the record {seq} is met twice");
            if first {
                out.push(ScannedRecord { record: &self.records[seq], entry: Some(key) });
            }
        }
        out
    }

    /// The records that pass the residual. It is evaluated only with the data that the candidate claims
    /// to need.
    fn apply_residual<'a>(
        &'a self,
        candidate: &CandidatePlan,
        scanned: Vec<ScannedRecord<'a>>,
    ) -> Vec<ScannedRecord<'a>> {
        let blank = doc! {};
        let keep = |scanned: &ScannedRecord<'_>| {
            let passes = scanned.record.passes(&candidate.residual);
            if candidate.covered {
                let decided = match (&candidate.access, scanned.entry) {
                    (QueryAccessPath::Index { .. }, Some(_)) if candidate.residual.is_all() => true,
                    (QueryAccessPath::Index { index, .. }, Some(key)) => {
                        let fields = &self.indexes[*index].fields;
                        let entry = IndexEntry::decode(fields, key, scanned.record.seq).unwrap();
                        candidate.residual.check(&entry).unwrap()
                    }
                    _ => {
                        let without_document =
                            EncodedRecord { document: &blank, ..scanned.record.encoded() };
                        candidate.residual.check(&without_document).unwrap()
                    }
                };
                assert_eq!(decided, passes, "decided without the document");
            }
            passes
        };
        scanned.into_iter().filter(keep).collect()
    }

    /// Executes a candidate and compares the result with `expected`.
    fn check(&self, candidate: &CandidatePlan, sort: &Sort, expected: &BTreeSet<u64>) {
        let matching = self.apply_residual(candidate, self.read(&candidate.access));
        let found: BTreeSet<u64> = matching.iter().map(|scanned| scanned.record.seq).collect();
        assert_eq!(found.len(), matching.len(), "a record is given once");
        assert_eq!(&found, expected, "exactly the records that match");
        let ordered = match candidate.order {
            OrderMatch::Sorted => matching,
            OrderMatch::Runs(runs) => self.order_runs(candidate, runs, matching),
            OrderMatch::Unsorted => return,
        };
        if !sort.is_empty() {
            let keys: Vec<Vec<u8>> = ordered
                .iter()
                .map(|scanned| sort.sort_key(&scanned.record.encoded()).unwrap())
                .collect();
            assert!(keys.is_sorted(), "in the order asked for");
        }
    }

    fn order_runs<'a>(
        &self,
        candidate: &CandidatePlan,
        runs: PartialSort,
        scanned: Vec<ScannedRecord<'a>>,
    ) -> Vec<ScannedRecord<'a>> {
        let run =
            |scanned: &ScannedRecord<'_>| match (runs.grouping, &candidate.access, scanned.entry) {
                (RunGrouping::All, ..) => Vec::new(),
                (RunGrouping::Time, ..) => scanned.record.time_us.to_be_bytes().to_vec(),
                (RunGrouping::Fields(fields), QueryAccessPath::Index { index, .. }, Some(key)) => {
                    let bytes = self.indexes[*index].fields.prefix_bytes(key, fields).unwrap();
                    key[..bytes].to_vec()
                }
                (RunGrouping::Fields(_), ..) => panic!("only an index has fields"),
            };
        let mut out: Vec<ScannedRecord<'a>> = Vec::new();
        let mut start = 0;
        for scanned in scanned {
            if out.last().is_some_and(|last| run(last) != run(&scanned)) {
                start = out.len();
            }
            out.push(scanned);
            out[start..].sort_by_key(|scanned| {
                if runs.newest_first { !scanned.record.seq } else { scanned.record.seq }
            });
        }
        out
    }
}

fn reverse_if<T>(mut items: Vec<T>, reverse: bool) -> Vec<T> {
    if reverse {
        items.reverse();
    }
    items
}

impl Case {
    fn model(&self) -> Model {
        let build = |(fields, sparse): &(Vec<String>, bool)| {
            let fields: Vec<&str> = fields.iter().map(String::as_str).collect();
            ModelIndex::build(&fields, *sparse, &self.records)
        };
        let indexes = self.indexes.iter().filter_map(build).collect();
        Model { records: self.records.clone(), indexes }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(crate::cases::reduced_cases(25, 5000)))]

    #[test]
    fn a_plan_gives_exactly_what_the_filter_accepts_in_the_order_asked_for(case in prop_oneof![3 => case(), 1 => case_with_words()]) {
        let model = case.model();
        let names: Vec<String> = (0..model.indexes.len()).map(|id| format!("i{id}")).collect();
        let stats: Vec<PlannerIndex<'_>> =
            model.indexes.iter().zip(&names).enumerate().map(|(id, (index, name))| index.planner_index(name, id)).collect();
        for (filter, sort) in &case.queries {
            let (filter, sort) = (Filter::parse(filter).unwrap(), Sort::parse(sort).unwrap());
            let expected = model.expected(&filter);
            let statistics = RandomStatistics { seed: case.seed, indexes: &model.indexes };
            let drafts = candidate_plans(&filter, &sort, &stats, &statistics);
            prop_assert!(!drafts.is_empty());
            for draft in &drafts {
                model.check(draft, &sort, &expected);
            }
            let counted = plan_count(&filter, &stats, &statistics);
            let unsorted = super::candidate_plans(&filter, &Sort::default(), &stats, &statistics);
            prop_assert!(unsorted.iter().any(|draft| draft.access == counted.access));
            let chosen = plan(&filter, &sort, case.limit, &stats, &statistics);
            prop_assert!(drafts.iter().any(|draft| draft.access == chosen.access));
            Document::from_value(&chosen.explain()).unwrap();
        }
    }
}

#[test]
fn lists_too_long_for_points_are_read_as_one_range() {
    let rows = (0..300_i64).map(|at| {
        let document = doc! { "a": at % 20, "b": at };
        (at as u64, Record { key: format!("k{at}"), seq: at as u64, time_us: at, document })
    });
    let records: BTreeMap<u64, Record> = rows.collect();
    for fields in [["a", "b"], ["-a", "b"], ["a", "-b"]] {
        let index = ModelIndex::build(&fields, false, &records).unwrap();
        let model = Model { records: records.clone(), indexes: vec![index] };
        let list = |count: i64, step: i64| (0..count).map(|at| at * step).collect::<Vec<i64>>();
        let filter = crate::doc! { "a": { "$in": list(150, 2) }, "b": { "$in": list(150, 3) } };
        let filter = Filter::parse(&filter.to_object()).unwrap();
        const { assert!(150 * 150 > PLAN_RANGES_MAX) };
        let sort = Sort::default();
        let expected = model.expected(&filter);
        let drafts = candidate_plans(
            &filter,
            &sort,
            &[model.indexes[0].planner_index("i", 0)],
            &RandomStatistics { seed: 1, indexes: &model.indexes },
        );
        assert!(
            drafts
                .iter()
                .any(|candidate| matches!(candidate.access, QueryAccessPath::Index { .. }))
        );
        drafts.iter().for_each(|candidate| model.check(candidate, &sort, &expected));
    }
}
