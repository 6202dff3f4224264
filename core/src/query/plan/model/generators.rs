//! Generates random records, indexes and queries for the test of the planner. There are few
//! different values and paths, so that conditions often match records and indexes.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use proptest::sample::select;

use super::ModelRecord;
use crate::document::{Document, Object, Timestamp, Value};

/// Random records with some indexes, and queries for them.
#[derive(Debug)]
pub(super) struct PlannerTestCase {
    pub records: BTreeMap<u64, ModelRecord>,
    /// The fields of each index, and whether it is sparse.
    pub indexes: Vec<(Vec<String>, bool)>,
    /// The filter and the sort of each query.
    pub queries: Vec<(Object, Vec<String>)>,
    pub seed: u64,
    pub limit: Option<u64>,
}

pub(super) fn planner_case_strategy() -> impl Strategy<Value = PlannerTestCase> {
    let records = any::<bool>().prop_flat_map(records);
    let indexes = prop::collection::vec(index(), 1..5);
    let queries = prop::collection::vec((filter(), sort()), 6..10);
    let limit = prop::option::of(0..20_u64);
    (records, indexes, queries, any::<u64>(), limit).prop_map(
        |(records, indexes, queries, seed, limit)| PlannerTestCase {
            records,
            indexes,
            queries,
            seed,
            limit,
        },
    )
}

/// A case in which `a` and `o` have texts, with word indexes next to the others, and searches next to other
/// conditions.
pub(super) fn word_index_case_strategy() -> impl Strategy<Value = PlannerTestCase> {
    let texts = prop::collection::vec((text(0..6), text(0..4), text(0..4)), 17);
    let fields = [&["$words"][..], &["$words(a)"], &["$words(o.x)"], &["$words(a)", "$words(o.x)"]];
    let indexes = prop::collection::vec((select(fields.to_vec()), any::<bool>()), 0..3);
    let searches = prop::collection::vec((search(), any::<bool>()), 10);
    (planner_case_strategy(), texts, indexes, searches).prop_map(
        |(mut case, texts, indexes, searches)| {
            for (record, (a, first, second)) in case.records.values_mut().zip(texts) {
                let mut object = record.document.to_object();
                object.insert("a", a);
                object.insert("o", [first, second].map(|x| Object::from_iter([("x", x)])).to_vec());
                record.document = Document::from_value(&object).unwrap();
            }
            let owned = |fields: &[&str]| fields.iter().map(|field| (*field).to_owned()).collect();
            case.indexes
                .extend(indexes.into_iter().map(|(fields, sparse)| (owned(fields), sparse)));
            for ((filter, _), (search, is_only_condition)) in case.queries.iter_mut().zip(searches)
            {
                let both = vec![search.clone(), std::mem::take(filter)];
                *filter =
                    if is_only_condition { search } else { Object::from_iter([("$and", both)]) };
            }
            case
        },
    )
}

/// Some words of a few, with and without spaces. The long ones differ after the part that an index stores.
fn text(word_count_range: std::ops::Range<usize>) -> impl Strategy<Value = String> {
    let long = "x".repeat(crate::limits::WORD_KEY_BYTES_MAX);
    let short = ["a ", "A-", "%62", "ab ", "b ", "b", "北", "北", "京", "京 "].map(str::to_owned);
    let all = [&short[..], &[format!("{long} "), format!("{long}y ")]].concat();
    prop::collection::vec(select(all), word_count_range).prop_map(|words| words.concat())
}

/// Conditions with `$words`, also nested.
fn search() -> impl Strategy<Value = Object> {
    let operand = (select(vec!["", "", "\"", "\"", "*"]), text(1..4), select(vec!["", "", "*"]))
        .prop_map(|(quote, text, star)| format!("{quote}{}{star}", text.trim_end()));
    let words_condition =
        (select(vec![None, Some("a"), Some("o.x")]), operand).prop_map(|(path, operand)| {
            let words = Object::from_iter([("$words", operand)]);
            path.map_or(words.clone(), |path| Object::from_iter([(path, words)]))
        });
    words_condition.prop_recursive(2, 6, 3, |inner| {
        let other = metadata_condition().prop_map(|condition| Object::from_iter([condition]));
        let branches = prop::collection::vec(prop_oneof![5 => inner.clone(), 1 => other], 2..4);
        prop_oneof![
            4 => (select(vec!["$and", "$or"]), branches).prop_map(|it| Object::from_iter([it])),
            1 => inner.prop_map(|inner| Object::from_iter([("$not", inner)])),
        ]
    })
}

/// Amounts and times in all types that filters compare with each other.
fn coercible_value() -> impl Strategy<Value = Value> {
    const NOON_EPOCH_SECONDS: i64 = 1_772_625_600;
    let texts = [
        ["1", "1.0", "1.50", "-1", "+2", "10"],
        ["1.0000000000000000001", "1772625600", "2026-03-04", "2026-03-04 12:00", "1x", "2e+0"],
        [
            "2026-03-04T12:00:00Z",
            "2026-03-05 01:00:00 +1300",
            "2026-03-03T23:30:00-13:00",
            "2026-03-04T12:00:00.0000005Z",
            "2026-03-09 12:00 UTC",
            "1970-01-01T00:00:00Z",
        ],
    ];
    let numbers = [
        NOON_EPOCH_SECONDS,
        NOON_EPOCH_SECONDS + 1,
        NOON_EPOCH_SECONDS * 1000,
        NOON_EPOCH_SECONDS * 1000 - 1,
        NOON_EPOCH_SECONDS * 1_000_000_000 + 500,
    ];
    let times = [
        NOON_EPOCH_SECONDS * 1_000_000,
        NOON_EPOCH_SECONDS * 1_000_000 + 1,
        (NOON_EPOCH_SECONDS + 1800) * 1_000_000,
    ];
    let mut values: Vec<Value> = texts.into_iter().flatten().map(Value::from).collect();
    values.extend(numbers.map(Value::Int));
    values.extend([NOON_EPOCH_SECONDS as f64, NOON_EPOCH_SECONDS as f64 + 0.5].map(Value::Float));
    values.extend(times.repeat(3).into_iter().map(|us| Timestamp::from_micros(us).into()));
    select(values)
}

fn decimal() -> impl Strategy<Value = Value> {
    select(vec!["1.00", "1.5", "2", "1.0000000000000000001"])
        .prop_map(|text| Value::Object(Object::from_iter([("$decimal", text)])))
}

fn scalar() -> impl Strategy<Value = Value> {
    prop_oneof![
        5 => coercible_value(),
        2 => Just(Value::Null),
        1 => any::<bool>().prop_map(Value::Bool),
        4 => (0..4_i64).prop_map(Value::Int),
        2 => select(vec![0.0, 1.0, 1.5, -1.0]).prop_map(Value::Float),
        4 => select(vec!["", "a", "ab", "b"]).prop_map(Value::from),
        1 => select(vec![vec![], vec![0], vec![1]]).prop_map(Value::Binary),
        1 => (0..3_i64).prop_map(|us| Value::Timestamp(Timestamp::from_micros(us))),
    ]
}

/// Values from a small range, so that conditions often match.
fn value(with_arrays: bool) -> BoxedStrategy<Value> {
    let object = prop::collection::vec((select(vec!["x", "y"]), scalar()), 0..3)
        .prop_map(|fields| Value::Object(fields.into_iter().collect()))
        .boxed();
    let plain = prop_oneof![8 => scalar(), 1 => object.clone()];
    if !with_arrays {
        return plain.boxed();
    }
    let element = prop_oneof![
        8 => scalar(),
        1 => object,
        1 => prop::collection::vec(scalar(), 0..2).prop_map(Value::Array),
    ];
    let array = prop::collection::vec(element, 0..4).prop_map(Value::Array);
    prop_oneof![3 => plain, 2 => array].boxed()
}

const PATHS: [&str; 6] = ["a", "b", "c", "o", "o.x", "o.y"];

/// A path for a condition. The first two are more frequent, so that conditions often match an
/// index.
fn path() -> impl Strategy<Value = String> {
    select([&PATHS[..], &["a", "a", "b", "b"]].concat()).prop_map(str::to_owned)
}

fn document(with_arrays: bool) -> impl Strategy<Value = Document> {
    // Fields are often missing. `b` is never an array, so that it can be indexed together with
    // array fields.
    let field = |with_arrays: bool| prop::option::weighted(0.75, value(with_arrays));
    let object = (field(with_arrays), field(false)).prop_map(|(x, y)| {
        let fields = [("x", x), ("y", y)].into_iter();
        Value::Object(fields.filter_map(|(name, value)| Some((name, value?))).collect())
    });
    let object = object.boxed();
    let element = prop_oneof![6 => object.clone(), 1 => scalar()];
    let objects = prop::collection::vec(element, 0..4).prop_map(Value::Array);
    let inner = if with_arrays { prop_oneof![object, objects].boxed() } else { object };
    // The path `o.y` also reaches a field with this whole name.
    let o = prop::option::weighted(0.6, inner);
    let dotted = prop::option::weighted(0.3, value(false));
    (field(with_arrays), field(false), field(with_arrays), o, dotted).prop_map(
        |(a, b, c, o, dotted)| {
            let fields = [("a", a), ("b", b), ("c", c), ("o", o), ("o.y", dotted)].into_iter();
            let fields = fields.filter_map(|(name, value)| Some((name, value?)));
            Document::from_value(&fields.collect()).unwrap()
        },
    )
}

fn records(with_arrays: bool) -> impl Strategy<Value = BTreeMap<u64, ModelRecord>> {
    let row_strategy = (1..3_u64, 0..3_i64, document(with_arrays));
    (prop::collection::vec(row_strategy, 0..17), any::<u64>()).prop_map(|(rows, seed)| {
        let mut seq = 0;
        let mut time_us = 0;
        let row = |(index, (seq_step, time_step, document)): (usize, (u64, i64, Document))| {
            seq += seq_step;
            time_us += time_step / 2;
            // The order of keys differs from that of sequence numbers.
            let key = format!("k{:02}", (index as u64 * 7 + seed % 17) % 17);
            (seq, ModelRecord { key, seq, time_us, document })
        };
        rows.into_iter().enumerate().map(row).collect()
    })
}

/// The fields of an index, some descending, and whether it is sparse.
fn index() -> impl Strategy<Value = (Vec<String>, bool)> {
    let any_paths = prop::sample::subsequence(PATHS.to_vec(), 1..4).prop_shuffle();
    let common_paths = prop::sample::subsequence(vec!["a", "b"], 1..3).prop_shuffle();
    let paths = prop_oneof![any_paths, common_paths];
    (paths, prop::collection::vec(any::<bool>(), 3), any::<bool>()).prop_map(
        |(paths, directions, sparse)| {
            let sign = |descending: &bool| if *descending { "-" } else { "" };
            let fields = paths.iter().zip(&directions);
            (
                fields.map(|(path, descending)| format!("{}{path}", sign(descending))).collect(),
                sparse,
            )
        },
    )
}

fn operators() -> impl Strategy<Value = Object> {
    let comparable = scalar().prop_filter("null has no sides", |value| !value.is_null());
    let operator = prop_oneof![
        4 => value(true).prop_map(|value| ("$eq", value)),
        1 => value(true).prop_map(|value| ("$ne", value)),
        1 => (select(vec!["$eq", "$gt", "$lte"]), decimal()),
        6 => (select(vec!["$gt", "$gte", "$lt", "$lte"]), comparable),
        3 => prop::collection::vec(value(true), 0..4).prop_map(|list| ("$in", Value::Array(list))),
        2 => prop::collection::vec(0..4_i64, 2..4).prop_map(|list| ("$in", Value::from(list))),
        1 => prop::collection::vec(scalar(), 0..3).prop_map(|list| ("$nin", Value::Array(list))),
        2 => any::<bool>().prop_map(|must_exist| ("$exists", Value::Bool(must_exist))),
        2 => select(vec!["", "a", "ab"]).prop_map(|text| ("$prefix", Value::from(text))),
    ];
    prop::collection::vec(operator, 1..4).prop_map(|operators| operators.into_iter().collect())
}

/// Conditions on a record's metadata.
fn metadata_condition() -> impl Strategy<Value = (String, Value)> {
    let comparison = select(vec!["$eq", "$gt", "$gte", "$lt", "$lte", "$ne"]);
    let key = (0..18_u32).prop_map(|index| Value::String(format!("k{index:02}")));
    let seq = prop_oneof![
        (0..30_i64).prop_map(Value::Int),
        (-2..40_i32).prop_map(|halves| Value::Float(f64::from(halves) / 2.0)),
    ];
    let time = (0..8_i64).prop_map(|us| Value::Timestamp(Timestamp::from_micros(us)));
    let condition_for = |name: &'static str, operand: BoxedStrategy<Value>| {
        let list = prop::collection::vec(operand.clone(), 0..4)
            .prop_map(|list| ("$in", Value::Array(list)));
        let operator = prop_oneof![3 => (comparison.clone(), operand), 1 => list];
        prop::collection::vec(operator, 1..3).prop_map(move |operators| {
            (name.to_owned(), Value::Object(operators.into_iter().collect()))
        })
    };
    let prefix = select(vec!["", "k", "k0", "k1"]).prop_map(|text| {
        ("$key".to_owned(), Value::Object([("$prefix", text)].into_iter().collect()))
    });
    prop_oneof![
        condition_for("$key", key.boxed()),
        condition_for("$seq", seq.boxed()),
        condition_for("$time", time.boxed()),
        prefix
    ]
}

fn condition() -> impl Strategy<Value = (String, Value)> {
    let not = operators().prop_map(|inner| Object::from_iter([("$not", Value::Object(inner))]));
    prop_oneof![
        3 => (path(), scalar()),
        8 => (path(), operators().prop_map(Value::Object)),
        1 => (path(), not.prop_map(Value::Object)),
        3 => metadata_condition(),
    ]
}

fn filter() -> impl Strategy<Value = Object> {
    let flat = prop::collection::vec(condition(), 0..4).prop_map(Object::from_iter);
    flat.prop_recursive(2, 8, 3, |inner| {
        // Only disjunctions whose branches have one condition each can use an index.
        let simple = (select(vec!["a", "b"]), operators())
            .prop_map(|(path, operators)| Object::from_iter([(path, Value::Object(operators))]));
        let branch = prop_oneof![inner.clone(), simple];
        let branches = prop::collection::vec(branch.prop_map(Value::Object), 1..4);
        let extra = prop_oneof![
            3 => branches.clone().prop_map(|list| ("$or".to_owned(), Value::Array(list))),
            2 => branches.prop_map(|list| ("$and".to_owned(), Value::Array(list))),
            1 => inner.prop_map(|inner| ("$not".to_owned(), Value::Object(inner))),
        ];
        let conditions = prop::collection::vec(condition(), 0..3);
        (conditions, extra)
            .prop_map(|(conditions, extra)| conditions.into_iter().chain([extra]).collect())
    })
}

fn sort() -> impl Strategy<Value = Vec<String>> {
    let names = [&PATHS[..], &["$key", "$key", "$seq", "$seq", "$time", "$time"]].concat();
    let field = (select(names), any::<bool>())
        .prop_map(|(name, descending)| format!("{}{name}", if descending { "-" } else { "" }));
    let metadata_sort =
        (select(vec!["$seq", "$time", "$key"]), any::<bool>()).prop_map(|(name, descending)| {
            vec![format!("{}{name}", if descending { "-" } else { "" })]
        });
    let fields = prop_oneof![3 => prop::collection::vec(field, 0..4), 1 => metadata_sort];
    fields.prop_map(|fields| {
        let mut seen = BTreeSet::new();
        let is_first_use = |field: &String| seen.insert(field.trim_start_matches('-').to_owned());
        fields.into_iter().filter(is_first_use).collect()
    })
}
