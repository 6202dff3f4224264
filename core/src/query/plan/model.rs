//! Tests the planner against a model. For random records, indexes, filters and sorts, every candidate
//! is executed on simple maps. The result must equal the records that the filter accepts one by
//! one, in the order of their sort keys. This covers every plan that could be selected.

mod generators;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use proptest::prelude::*;

use self::generators::{PlannerTestCase, planner_case_strategy, word_index_case_strategy};
use super::super::index_key::OVERSIZED_VALUES_KEY;
use super::super::{EncodedRecord, IndexEntry, IndexFields};
use super::*;
use crate::doc;
use crate::document::Document;
use crate::limits::PLAN_RANGES_MAX;

#[derive(Clone, Debug)]
struct ModelRecord {
    key: String,
    seq: u64,
    time_us: i64,
    document: Document,
}

impl ModelRecord {
    fn encoded(&self) -> EncodedRecord<'_> {
        let ModelRecord { key, seq, time_us, document } = self;
        EncodedRecord {
            key,
            seq: *seq,
            time_us: *time_us,
            provenance: Default::default(),
            document,
        }
    }

    fn passes(&self, filter: &Filter) -> bool {
        filter.accepts_record(&self.encoded()).unwrap()
    }
}

/// An index in table order: by key, then by descending sequence number.
#[derive(Debug)]
struct ModelIndex {
    fields: IndexFields,
    sparse: bool,
    unique: bool,
    has_arrays: bool,
    entries: BTreeSet<(Vec<u8>, Reverse<u64>)>,
}

impl ModelIndex {
    /// The index of all records; `None` if a record has two arrays in the indexed fields.
    fn build(fields: &[&str], sparse: bool, records: &BTreeMap<u64, ModelRecord>) -> Option<Self> {
        let fields = IndexFields::parse(fields).ok()?;
        let mut entries = BTreeSet::new();
        let mut has_arrays = false;
        for record in records.values() {
            let mut keys = fields.keys(&record.document.to_object()).ok()?;
            if (keys.has_array_element_values || (fields.word_fields().is_some() && sparse))
                && record.seq.is_multiple_of(7)
            {
                // As if the record had too many values.
                keys.keys = vec![OVERSIZED_VALUES_KEY.to_vec()];
            }
            has_arrays |= keys.is_from_array || fields.word_fields().is_some();
            if sparse {
                fields.remove_keys_of_missing_fields(&mut keys);
            }
            entries.extend(keys.keys.into_iter().map(|key| (key, Reverse(record.seq))));
        }
        let keys: BTreeSet<&Vec<u8>> = entries.iter().map(|(key, _)| key).collect();
        let unique = keys.len() == entries.len();
        Some(ModelIndex { fields, sparse, unique, has_arrays, entries })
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
        let ModelIndex { fields, unique, sparse, has_arrays, entries } = self;
        PlannerIndex {
            name,
            id,
            fields,
            unique: *unique,
            sparse: *sparse,
            has_arrays: *has_arrays,
            has_oversized_values: entries.iter().any(|(key, _)| key == OVERSIZED_VALUES_KEY),
            entry_count: entries.len() as u64,
        }
    }
}

struct PlannerModel {
    records: BTreeMap<u64, ModelRecord>,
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

    fn notations(&self, index: usize, field_index: usize) -> Notations {
        let index = &self.indexes[index];
        let mut notations = Notations::default();
        for (key, _) in &index.entries {
            let Some(values) = index.fields.decode(key) else { return Notations::UNKNOWN };
            let mut encoded = Vec::new();
            crate::query::order::encode(&values[field_index], false, &mut encoded);
            notations.add_encoded(&encoded);
        }
        notations
    }

    fn record_count(&self) -> u64 {
        self.seed % 5000
    }

    fn estimate_range_entries(&self, index: usize, from: &[u8], to: &[u8]) -> u64 {
        let seed = from.iter().chain(to).fold(self.seed ^ index as u64, |seed, byte| {
            seed.wrapping_mul(0x5851_F42D_4C95_7F2D).wrapping_add(u64::from(*byte))
        });
        seed >> 52
    }

    fn estimate_key_range_entries(&self, _: Bound<&[u8]>, _: Bound<&[u8]>) -> u64 {
        self.seed >> 7 & 0xFFF
    }
}

/// A record that was read, with the bytes of its index entry if it came from an index.
struct ScannedRecord<'a> {
    record: &'a ModelRecord,
    entry: Option<&'a [u8]>,
}

impl PlannerModel {
    fn matching_seqs(&self, filter: &Filter) -> BTreeSet<u64> {
        let records = self.records.values();
        records.filter(|record| record.passes(filter)).map(|record| record.seq).collect()
    }

    fn read(&self, access: &QueryAccessPath) -> Vec<ScannedRecord<'_>> {
        match access {
            QueryAccessPath::NoPossibleMatch => Vec::new(),
            QueryAccessPath::Ledger { range, reverse } => {
                let records_in_range = self.records.values().filter(|record| {
                    range.after_seq.is_none_or(|seq| record.seq > seq)
                        && range.until_seq.is_none_or(|seq| record.seq <= seq)
                        && range.after_us.is_none_or(|us| record.time_us > us)
                        && range.until_us.is_none_or(|us| record.time_us <= us)
                });
                reverse_if(
                    records_in_range.map(|record| ScannedRecord { record, entry: None }).collect(),
                    *reverse,
                )
            }
            QueryAccessPath::Keys { keys } => {
                let find_record =
                    |key: &String| self.records.values().find(move |record| record.key == *key);
                keys.iter()
                    .filter_map(find_record)
                    .map(|record| ScannedRecord { record, entry: None })
                    .collect()
            }
            QueryAccessPath::KeyRange { lower, upper, reverse } => {
                let by_key: BTreeMap<Vec<u8>, &ModelRecord> = self
                    .records
                    .values()
                    .map(|record| (record.key.as_bytes().to_vec(), record))
                    .collect();
                let records_in_range = by_key.range((lower.clone(), upper.clone()));
                reverse_if(
                    records_in_range
                        .map(|(_, record)| ScannedRecord { record, entry: None })
                        .collect(),
                    *reverse,
                )
            }
            QueryAccessPath::Index { index_id: index, ranges, reverse, needs_deduplication } => {
                self.read_index(&self.indexes[*index], ranges, *reverse, *needs_deduplication)
            }
            QueryAccessPath::Words { index_id: index, lookup, range, reverse, .. } => {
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
        needs_deduplication: bool,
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
            let is_first = seen.insert(*seq);
            assert!(is_first || needs_deduplication, "the record {seq} is met twice");
            if is_first {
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
        let empty_document = doc! {};
        let keep = |scanned: &ScannedRecord<'_>| {
            let passes = scanned.record.passes(&candidate.residual);
            if candidate.is_covered {
                let decided = match (&candidate.access, scanned.entry) {
                    (QueryAccessPath::Index { .. }, Some(_))
                        if candidate.residual.matches_everything() =>
                    {
                        true
                    }
                    (QueryAccessPath::Index { index_id: index, .. }, Some(key)) => {
                        let fields = &self.indexes[*index].fields;
                        let entry = IndexEntry::decode(fields, key, scanned.record.seq).unwrap();
                        candidate.residual.accepts_record(&entry).unwrap()
                    }
                    _ => {
                        let without_document =
                            EncodedRecord { document: &empty_document, ..scanned.record.encoded() };
                        candidate.residual.accepts_record(&without_document).unwrap()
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
        let actual: BTreeSet<u64> = matching.iter().map(|scanned| scanned.record.seq).collect();
        assert_eq!(actual.len(), matching.len(), "a record is given once");
        assert_eq!(&actual, expected, "exactly the records that match");
        let ordered = match candidate.order {
            OrderMatch::Sorted => matching,
            // The access path provides the order, except inside runs of records, which still need a sort.
            OrderMatch::SortedExceptWithinRuns(runs) => self.order_runs(candidate, runs, matching),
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
        let run_key =
            |scanned: &ScannedRecord<'_>| match (runs.grouping, &candidate.access, scanned.entry) {
                (RunGrouping::SingleRun, ..) => Vec::new(),
                (RunGrouping::Time, ..) => scanned.record.time_us.to_be_bytes().to_vec(),
                (
                    RunGrouping::Fields(field_count),
                    QueryAccessPath::Index { index_id: index, .. },
                    Some(key),
                ) => {
                    let prefix_len =
                        self.indexes[*index].fields.prefix_len(key, field_count).unwrap();
                    key[..prefix_len].to_vec()
                }
                (RunGrouping::Fields(_), ..) => panic!("only an index has fields"),
            };
        let mut out: Vec<ScannedRecord<'a>> = Vec::new();
        let mut run_start = 0;
        for scanned in scanned {
            if out.last().is_some_and(|last| run_key(last) != run_key(&scanned)) {
                run_start = out.len();
            }
            out.push(scanned);
            out[run_start..].sort_by_key(|scanned| {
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

impl PlannerTestCase {
    fn model(&self) -> PlannerModel {
        let build = |(fields, sparse): &(Vec<String>, bool)| {
            let fields: Vec<&str> = fields.iter().map(String::as_str).collect();
            ModelIndex::build(&fields, *sparse, &self.records)
        };
        let indexes = self.indexes.iter().filter_map(build).collect();
        PlannerModel { records: self.records.clone(), indexes }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(crate::cases::reduced_case_count(25, 5000)))]

    #[test]
    fn a_plan_gives_exactly_what_the_filter_accepts_in_the_order_asked_for(case in prop_oneof![3 => planner_case_strategy(), 1 => word_index_case_strategy()]) {
        let model = case.model();
        let names: Vec<String> = (0..model.indexes.len()).map(|id| format!("i{id}")).collect();
        let planner_indexes: Vec<PlannerIndex<'_>> =
            model.indexes.iter().zip(&names).enumerate().map(|(id, (index, name))| index.planner_index(name, id)).collect();
        for (filter, sort) in &case.queries {
            let (filter, sort) = (Filter::parse(filter).unwrap().for_collection(None), Sort::parse(sort).unwrap());
            let expected = model.matching_seqs(&filter);
            let statistics = RandomStatistics { seed: case.seed, indexes: &model.indexes };
            let candidates = candidate_plans(&filter, &sort, &planner_indexes, &statistics);
            prop_assert!(!candidates.is_empty());
            for candidate in &candidates {
                model.check(candidate, &sort, &expected);
            }
            let count_plan = plan_count(&filter, &planner_indexes, &statistics);
            let unsorted = super::candidate_plans(&filter, &Sort::default(), &planner_indexes, &statistics);
            prop_assert!(unsorted.iter().any(|candidate| candidate.access == count_plan.access));
            let chosen_plan = plan(&filter, &sort, case.limit, &planner_indexes, &statistics);
            prop_assert!(candidates.iter().any(|candidate| candidate.access == chosen_plan.access));
            Document::from_value(&chosen_plan.explain()).unwrap();
        }
    }
}

#[test]
fn lists_too_long_for_points_are_read_as_one_range() {
    let rows = (0..300_i64).map(|i| {
        let document = doc! { "a": i % 20, "b": i };
        (i as u64, ModelRecord { key: format!("k{i}"), seq: i as u64, time_us: i, document })
    });
    let records: BTreeMap<u64, ModelRecord> = rows.collect();
    for fields in [["a", "b"], ["-a", "b"], ["a", "-b"]] {
        let index = ModelIndex::build(&fields, false, &records).unwrap();
        let model = PlannerModel { records: records.clone(), indexes: vec![index] };
        let list = |count: i64, step: i64| (0..count).map(|i| i * step).collect::<Vec<i64>>();
        let filter = crate::doc! { "a": { "$in": list(150, 2) }, "b": { "$in": list(150, 3) } };
        let filter = Filter::parse(&filter.to_object()).unwrap();
        const { assert!(150 * 150 > PLAN_RANGES_MAX) };
        let sort = Sort::default();
        let expected = model.matching_seqs(&filter);
        let candidates = candidate_plans(
            &filter,
            &sort,
            &[model.indexes[0].planner_index("i", 0)],
            &RandomStatistics { seed: 1, indexes: &model.indexes },
        );
        assert!(
            candidates
                .iter()
                .any(|candidate| matches!(candidate.access, QueryAccessPath::Index { .. }))
        );
        candidates.iter().for_each(|candidate| model.check(candidate, &sort, &expected));
    }
}
