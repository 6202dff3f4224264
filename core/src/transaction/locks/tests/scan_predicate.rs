//! The predicate of scans covers every document that would change the result, and few others.

use super::*;
use crate::doc;
use crate::document::Document;
use crate::query::Filter;

fn parse_filter(document: Document) -> Filter {
    Filter::parse(&document.to_object()).expect("a filter")
}

fn covers(predicate: &ScanPredicate, key: &str, document: &Document) -> bool {
    predicate.covers(key.as_bytes(), document)
}

#[test]
fn a_range_holds_its_first_key_and_not_its_end() {
    let bounded_range = ScanPredicate::from_bounds(b"b".to_vec(), Some(b"d".to_vec()));
    for (key, is_covered) in [("a", false), ("b", true), ("czz", true), ("d", false), ("da", false)]
    {
        assert_eq!(covers(&bounded_range, key, &doc! {}), is_covered, "{key}");
    }
    let open_ended_range = ScanPredicate::from_bounds(b"b".to_vec(), None);
    assert!(covers(&open_ended_range, "zz", &doc! {}) && !covers(&open_ended_range, "a", &doc! {}));
    assert!(covers(&ScanPredicate::whole_collection(), "a", &doc! {}));
}

#[test]
fn a_filter_is_asked_about_the_document_and_its_key() {
    let red = ScanPredicate::whole_collection()
        .with_filter(parse_filter(doc! { "tags": "red", "n": { "$gte": 3 } }));
    assert!(covers(&red, "k", &doc! { "n": 3, "tags": ["blue", "red"] }));
    assert!(!covers(&red, "k", &doc! { "n": 2, "tags": ["red"] }));
    let by_key_prefix = ScanPredicate::whole_collection()
        .with_filter(parse_filter(doc! { "$key": { "$prefix": "u" } }));
    assert!(covers(&by_key_prefix, "u1", &doc! {}) && !covers(&by_key_prefix, "v1", &doc! {}));
    let range_with_filter =
        ScanPredicate::from_bounds(b"m".to_vec(), None).with_filter(parse_filter(doc! { "n": 1 }));
    assert!(!covers(&range_with_filter, "a", &doc! { "n": 1 }), "outside the range");
    assert!(!covers(&range_with_filter, "m", &doc! { "n": 2 }));
    assert!(covers(&range_with_filter, "m", &doc! { "n": 1 }));
}

#[test]
fn a_filter_on_fields_that_are_assigned_at_commit_covers_its_whole_range() {
    for condition in [
        doc! { "$seq": { "$lt": 100 } },
        doc! { "$not": { "$seq": { "$gt": 100 } } },
        doc! { "$or": [{ "n": 1 }, { "$time": { "$exists": true } }] },
    ] {
        let predicate =
            ScanPredicate::from_bounds(b"m".to_vec(), None).with_filter(parse_filter(condition));
        assert!(covers(&predicate, "m", &doc! {}) && !covers(&predicate, "a", &doc! {}));
    }
    let all = ScanPredicate::whole_collection().with_filter(Filter::all());
    assert!(covers(&all, "k", &doc! {}));
}

#[test]
fn a_filter_that_matches_missing_fields_covers_documents_without_them() {
    let is_null_predicate =
        ScanPredicate::whole_collection().with_filter(parse_filter(doc! { "n": null }));
    assert!(
        covers(&is_null_predicate, "k", &doc! {})
            && !covers(&is_null_predicate, "k", &doc! { "n": 1 })
    );
    let not_equal_predicate =
        ScanPredicate::whole_collection().with_filter(parse_filter(doc! { "n": { "$ne": 1 } }));
    assert!(
        covers(&not_equal_predicate, "k", &doc! {})
            && !covers(&not_equal_predicate, "k", &doc! { "n": 1 })
    );
}

#[test]
fn a_filter_covers_writes_that_it_cannot_evaluate() {
    let red = ScanPredicate::whole_collection().with_filter(parse_filter(doc! { "tags": "red" }));
    assert!(red.covers(&[0xff, 0xfe], &doc! {}), "not a valid key");
}

#[test]
fn a_filter_covers_documents_with_its_value_in_an_array_of_objects() {
    let exams =
        ScanPredicate::whole_collection().with_filter(parse_filter(doc! { "scores.type": "exam" }));
    assert!(covers(&exams, "k", &doc! { "scores": [{ "type": "quiz" }, { "type": "exam" }] }));
    assert!(!covers(&exams, "k", &doc! { "scores": [{ "type": "quiz" }] }));
}
