//! Tests of groups that need no database.

use super::*;
use crate::document::{Document, Timestamp, Value};
use crate::host::parallel::Workers;
use crate::query::{EncodedRecord, IndexEntry, IndexFields};
use crate::{Code, doc};

fn sales() -> Vec<Document> {
    vec![
        doc! { "shop": "a", "cents": 5, "kind": { "name": "x" } },
        doc! { "shop": "b", "cents": 7.5, "kind": { "name": "x" } },
        doc! { "shop": "a", "cents": 2.0 },
        doc! { "shop": null, "cents": 1 },
        doc! { "cents": null, "kind": { "name": "y" } },
    ]
}

fn try_aggregate(request: &Aggregate, documents: &[Document]) -> Result<Vec<Document>> {
    let aggregation = Aggregation::parse(request)?;
    let aggregator = Aggregator::new(&aggregation, Workers::single(), u64::MAX);
    let mut writer = aggregator.writer();
    for (seq, document) in documents.iter().enumerate() {
        let key = format!("k-{seq}");
        let time_us = seq as i64 * 3_600_000_000;
        writer.add(
            &EncodedRecord {
                key: &key,
                seq: seq as u64,
                time_us,
                provenance: Default::default(),
                document,
            },
            1,
        )?;
    }
    writer.flush()?;
    aggregator.finish()
}

fn aggregate(request: &Aggregate, documents: &[Document]) -> Vec<Document> {
    try_aggregate(request, documents).unwrap()
}

#[test]
fn null_and_missing_are_one_group_and_have_no_part_in_functions() {
    let request = Aggregate::new().by("shop").sum("cents").avg("cents").distinct("kind.name");
    let expected = [
        doc! { "by": { "shop": null }, "count": 2, "sum": { "cents": 1 }, "avg": { "cents": 1.0 },
        "distinct": { "kind": { "name": 1 } } },
        doc! { "by": { "shop": "a" }, "count": 2, "sum": { "cents": 7.0 }, "avg": { "cents": 3.5 },
        "distinct": { "kind": { "name": 1 } } },
        doc! { "by": { "shop": "b" }, "count": 1, "sum": { "cents": 7.5 }, "avg": { "cents": 7.5 },
        "distinct": { "kind": { "name": 1 } } },
    ];
    assert_eq!(aggregate(&request, &sales()), expected);
}

#[test]
fn without_groups_there_is_one_result_even_without_records() {
    let request = Aggregate::new().sum("cents").min("cents").distinct("cents");
    let nothing = doc! { "count": 0, "sum": { "cents": null }, "min": { "cents": null },
    "distinct": { "cents": 0 } };
    assert_eq!(aggregate(&request, &[]), [nothing]);
    assert!(aggregate(&request.clone().by("shop"), &[]).is_empty());
}

#[test]
fn groups_are_sorted_by_any_value_of_the_result() {
    let sorted_shops = |sort: &str, limit: u64| -> Vec<Option<Value>> {
        let request = Aggregate::new().by("shop").max("cents").sort(sort).limit(limit);
        aggregate(&request, &sales()).iter().map(|group| group.get("by.shop").unwrap()).collect()
    };
    let null_shop = Some(Value::Null);
    let a = Some("a".into());
    let b = Some("b".into());
    assert_eq!(sorted_shops("-by.shop", 9), [b.clone(), a.clone(), null_shop.clone()]);
    assert_eq!(sorted_shops("max.cents", 9), [null_shop.clone(), a.clone(), b.clone()]);
    assert_eq!(sorted_shops("-max.cents", 1), [b]);
    assert_eq!(sorted_shops("-count", 2), [null_shop, a]);
    assert!(sorted_shops("count", 0).is_empty());
}

#[test]
fn periods_are_groups_in_the_order_of_time() {
    let request = Aggregate::new().per(Period::Hour).time("at").time_zone("Europe/Zurich");
    let document_at = |time: &str| doc! { "at": Timestamp::parse(time).unwrap() };
    let documents = [
        document_at("2026-10-25T01:10:00Z"),
        document_at("2026-10-25T00:10:00Z"),
        document_at("2026-10-25T01:50:00Z"),
        doc! {},
    ];
    let times = |request: &Aggregate| -> Vec<Option<Value>> {
        aggregate(request, &documents).iter().map(|group| group.get("time").unwrap()).collect()
    };
    let mut expected = vec![
        Some(Value::Null),
        Some("2026-10-25T02:00:00+02:00".into()),
        Some("2026-10-25T02:00:00+01:00".into()),
    ];
    assert_eq!(times(&request), expected);
    expected.reverse();
    assert_eq!(times(&request.clone().sort("-time")), expected);
    let error = try_aggregate(&request, &[doc! { "at": 12 }]).unwrap_err();
    assert!(error.detail().contains("found 12 in record \"k-0\""), "{error}");
}

#[test]
fn records_and_index_entries_give_the_same_groups() {
    let request = Aggregate::new().by("shop").min("cents").max("cents").distinct("cents");
    let aggregation = Aggregation::parse(&request).unwrap();
    let fields = IndexFields::parse(&["-cents", "shop"]).unwrap();
    assert!(aggregation.is_covered_by(&fields));
    assert!(!aggregation.is_covered_by(&IndexFields::parse(&["shop"]).unwrap()));
    let sum = Aggregation::parse(&Aggregate::new().sum("cents")).unwrap();
    assert!(!sum.is_covered_by(&fields), "entries do not tell 2.0 from 2");
    let aggregator = Aggregator::new(&aggregation, Workers::single(), u64::MAX);
    let mut writer = aggregator.writer();
    for document in sales() {
        let keys = fields.keys(&document.to_object()).unwrap().keys;
        writer.add(&IndexEntry::decode(&fields, &keys[0], 1).unwrap(), 1).unwrap();
    }
    writer.flush().unwrap();
    assert_eq!(aggregator.finish().unwrap(), aggregate(&request, &sales()));
}

#[test]
fn a_sum_that_does_not_fit_and_a_value_without_a_sum_are_refused() {
    let request = Aggregate::new().sum("n");
    let error = try_aggregate(&request, &[doc! { "n": i64::MAX }, doc! { "n": 1 }]).unwrap_err();
    assert!(error.detail().contains("use smaller groups"), "{error}");
    let error = try_aggregate(&request, &[doc! { "n": "1,2" }]).unwrap_err();
    assert!(error.detail().contains("or decimal text such as -12.50, found \"1,2\""));
}

/// The groups if a pass may use `bytes_max`, and the number of passes.
fn aggregate_with_budget(bytes_max: u64, request: &Aggregate) -> Result<(Vec<Document>, u64)> {
    let row = |n: i64| doc! { "few": n % 3, "many": n * n % 211, "n": n, "tags": [n % 50, n % 7] };
    let aggregation = Aggregation::parse(request)?;
    // The result with unlimited memory is the reference, so it has one worker.
    let workers = Workers::with_count(if bytes_max == u64::MAX { 1 } else { 3 });
    let mut aggregator = Aggregator::new(&aggregation, workers.clone(), bytes_max);
    let mut passes = 0;
    loop {
        // Each task fills the memory further, and adds to groups that the others have too.
        workers.map_owned((0..300).step_by(60), |first| {
            let mut writer = aggregator.writer();
            for document in (first..first + 60).map(row) {
                let provenance = Default::default();
                let document = &document;
                writer.add(
                    &EncodedRecord { key: "k", seq: 1, time_us: 0, provenance, document },
                    1,
                )?;
            }
            writer.flush()
        })?;
        passes += 1;
        if !aggregator.next_pass()? {
            return Ok((aggregator.finish()?, passes));
        }
    }
}

#[test]
fn several_passes_give_the_same_groups_as_one() {
    let base_request = Aggregate::new().sum("n").min("n").distinct("n").distinct("many");
    for request in [
        base_request.clone(),
        base_request.clone().by("few"),
        base_request.clone().by("many"),
        base_request.clone().by("many").sort("-count").sort("-distinct.n").limit(5),
        base_request.by("$each(tags)").sort("sum.n").limit(20),
    ] {
        let (expected, _) = aggregate_with_budget(u64::MAX, &request).unwrap();
        for bytes_max in [4000, 7000] {
            let (actual, passes) = aggregate_with_budget(bytes_max, &request).unwrap();
            assert!(passes > 1, "{request:?}");
            assert_eq!(actual, expected, "{request:?}");
        }
    }
}

#[test]
fn a_limit_returns_the_first_of_all_groups() {
    let base_request = Aggregate::new().by("few").by("many").sum("n");
    for request in [
        base_request.clone(),
        base_request.clone().sort("-count"),
        base_request.clone().sort("-count").sort("-by.many"),
        base_request.sort("by.few").sort("-sum.n"),
    ] {
        let (all_groups, _) = aggregate_with_budget(u64::MAX, &request).unwrap();
        for limit in [0, 1, 7] {
            let (limited_groups, _) =
                aggregate_with_budget(u64::MAX, &request.clone().limit(limit)).unwrap();
            assert_eq!(limited_groups, all_groups[..limit as usize], "{request:?}");
        }
    }
}

#[test]
fn sorting_by_the_keys_gives_the_order_of_their_values() {
    let base_request = Aggregate::new().by("few").by("many");
    let pairs = |request: Aggregate| -> Vec<[Option<i64>; 2]> {
        let value = |group: &Document, name: &str| group.get(name).unwrap()?.as_i64();
        let (all_groups, _) = aggregate_with_budget(u64::MAX, &request).unwrap();
        all_groups.iter().map(|group| [value(group, "by.few"), value(group, "by.many")]).collect()
    };
    assert!(pairs(base_request.clone().sort("by.few").sort("by.many")).is_sorted());
    assert!(
        pairs(base_request.sort("by.many").sort("by.few")).is_sorted_by_key(|it| (it[1], it[0]))
    );
}

#[test]
fn groups_that_need_too_many_passes_are_refused() {
    for request in [Aggregate::new().by("n"), Aggregate::new().distinct("n")] {
        let error = aggregate_with_budget(80, &request).unwrap_err();
        assert_eq!(error.code(), Code::TooLarge);
        assert!(error.detail().contains("use a filter"), "{error}");
    }
}

#[test]
fn an_invalid_part_is_named() {
    for (request, expected_text) in [
        (Aggregate::new().sum("a").sum("a"), "a is given twice in `sum`"),
        (Aggregate::new().min("$id"), "a field of `min`"),
        (Aggregate::new().by("a").sort("a"), "use by.a, count"),
        (Aggregate::new().sort("count").sort("-count"), "count is given twice"),
        (Aggregate::new().time("at"), "needs `per`"),
        (Aggregate::new().filter(doc! { "a": { "$near": 1 } }.to_object()), "$near"),
    ] {
        let error = Aggregation::parse(&request).unwrap_err();
        assert!(error.detail().contains(expected_text), "{error}");
    }
    assert!(Aggregation::parse(&Aggregate::new().sum("a").max("a").by("a")).is_ok());
}
