//! The predicate of scans covers every document that would change the result, and few others.

use super::*;
use crate::doc;
use crate::document::Document;
use crate::query::Filter;

fn filter(document: Document) -> Filter {
    Filter::parse(&document.to_object()).expect("a filter")
}

fn covers(predicate: &ScanPredicate, key: &str, document: &Document) -> bool {
    predicate.covers(key.as_bytes(), document)
}

#[test]
fn a_range_holds_its_first_key_and_not_its_end() {
    let within = ScanPredicate::keys(b"b".to_vec(), Some(b"d".to_vec()));
    for (key, covered) in [("a", false), ("b", true), ("czz", true), ("d", false), ("da", false)] {
        assert_eq!(covers(&within, key, &doc! {}), covered, "{key}");
    }
    let from = ScanPredicate::keys(b"b".to_vec(), None);
    assert!(covers(&from, "zz", &doc! {}) && !covers(&from, "a", &doc! {}));
    assert!(covers(&ScanPredicate::everything(), "a", &doc! {}));
}

#[test]
fn a_filter_is_asked_about_the_document_and_its_key() {
    let red =
        ScanPredicate::everything().matching(filter(doc! { "tags": "red", "n": { "$gte": 3 } }));
    assert!(covers(&red, "k", &doc! { "n": 3, "tags": ["blue", "red"] }));
    assert!(!covers(&red, "k", &doc! { "n": 2, "tags": ["red"] }));
    let named = ScanPredicate::everything().matching(filter(doc! { "$key": { "$prefix": "u" } }));
    assert!(covers(&named, "u1", &doc! {}) && !covers(&named, "v1", &doc! {}));
    let narrow = ScanPredicate::keys(b"m".to_vec(), None).matching(filter(doc! { "n": 1 }));
    assert!(!covers(&narrow, "a", &doc! { "n": 1 }), "outside the range");
    assert!(!covers(&narrow, "m", &doc! { "n": 2 }));
    assert!(covers(&narrow, "m", &doc! { "n": 1 }));
}

#[test]
fn a_filter_on_fields_that_are_assigned_at_commit_covers_its_whole_range() {
    for condition in [
        doc! { "$seq": { "$lt": 100 } },
        doc! { "$not": { "$seq": { "$gt": 100 } } },
        doc! { "$or": [{ "n": 1 }, { "$time": { "$exists": true } }] },
    ] {
        let predicate = ScanPredicate::keys(b"m".to_vec(), None).matching(filter(condition));
        assert!(covers(&predicate, "m", &doc! {}) && !covers(&predicate, "a", &doc! {}));
    }
    let all = ScanPredicate::everything().matching(Filter::all());
    assert!(covers(&all, "k", &doc! {}));
}

#[test]
fn a_filter_that_matches_missing_fields_covers_documents_without_them() {
    let none = ScanPredicate::everything().matching(filter(doc! { "n": null }));
    assert!(covers(&none, "k", &doc! {}) && !covers(&none, "k", &doc! { "n": 1 }));
    let not = ScanPredicate::everything().matching(filter(doc! { "n": { "$ne": 1 } }));
    assert!(covers(&not, "k", &doc! {}) && !covers(&not, "k", &doc! { "n": 1 }));
}

#[test]
fn a_filter_covers_writes_that_it_cannot_evaluate() {
    let red = ScanPredicate::everything().matching(filter(doc! { "tags": "red" }));
    assert!(red.covers(&[0xff, 0xfe], &doc! {}), "not a valid key");
}

#[test]
fn a_filter_covers_documents_with_its_value_in_an_array_of_objects() {
    let exams = ScanPredicate::everything().matching(filter(doc! { "scores.type": "exam" }));
    assert!(covers(&exams, "k", &doc! { "scores": [{ "type": "quiz" }, { "type": "exam" }] }));
    assert!(!covers(&exams, "k", &doc! { "scores": [{ "type": "quiz" }] }));
}
