//! Checks the phrases from which the reasons of errors are inferred against the messages of this build, because
//! earlier clients and nodes decide by them too.

use super::*;
use crate::error::Error;
use crate::proof::history::replaced_log_error;
use crate::verify::Fault;
use crate::{Db, IndexOptions, InsertMany, doc};

/// A key that imitates the phrases of other errors.
const MISLEADING_KEY: &str = r#"\": unique index "" on n with an identical document; it is item 7, 7 items were inserted before"#;

fn assert_reason_inferred(error: &Error, expected: Reason) {
    assert_eq!(error.reason(), Some(expected), "{error}");
    assert_eq!(infer_reason(error.code(), error.detail()), Some(expected), "{error}");
    assert_eq!(infer_bulk_stop(error.detail()), error.bulk_stop(), "{error}");
}

#[test]
fn the_text_of_a_duplicate_gives_its_reason_whatever_the_key_is() {
    for key in ["a", MISLEADING_KEY] {
        let db = Db::open(":memory:").unwrap();
        let events = db.create_collection("events", Default::default()).unwrap();
        let unique = IndexOptions { unique: true, ..IndexOptions::default() };
        events.create_index("by_n", &["n"], unique).unwrap();
        events.insert((key, doc! { "n": 1 })).unwrap();
        let insert_error = |key: &str, n: i64| events.insert((key, doc! { "n": n })).unwrap_err();
        assert_reason_inferred(&insert_error(key, 1), Reason::IdenticalDocument);
        assert_reason_inferred(&insert_error(key, 2), Reason::KeyExists);
        assert_reason_inferred(&insert_error("b", 1), Reason::UniqueValue);

        let items = [("c", doc! { "n": 3 }), (key, doc! { "n": 4 })];
        let options = InsertMany { batch: 1, ..InsertMany::default() };
        let bulk_error = events.insert_many_with(items, options, &mut |_, _| {}).unwrap_err();
        assert_eq!(bulk_error.bulk_stop(), Some(BulkStop { item: Some(1), inserted: 1 }));
        assert_reason_inferred(&bulk_error, Reason::KeyExists);
    }
    assert_reason_inferred(&replaced_log_error("a/b", "a/b~2"), Reason::OtherHistory);
    let stop = BulkStop { item: None, inserted: 5 };
    assert_eq!(
        infer_bulk_stop(Error::invalid("no").with_bulk_stop_and_remark(stop).detail()),
        Some(stop)
    );
}

/// These messages need a cluster, an archive or a damaged folder, so the test reads the sources that word them.
#[test]
fn the_other_messages_keep_the_phrases_that_earlier_builds_decide_by() {
    macro_rules! assert_phrases_kept {
        ($($file:literal: $($phrase:literal),+;)*) => {$($(
            let is_kept = include_str!(concat!("../", $file)).contains($phrase);
            assert!(is_kept, "earlier builds need {:?} in the message of {}", $phrase, $file);
        )+)*};
    }
    assert_phrases_kept! {
        "shard/entry/idempotency.rs": "\"another request had this name; {";
        "transaction/duplicates.rs": " belongs to the erased record ";
        "shard/placement/transfer.rs": " ahead of the clock of its leader";
        "shard/state.rs": "{name:?} is not in this group of the cluster";
        "archive/object_store.rs": "\"the archive {} is not available: {";
        "shard/derived_files/maps/commitment.rs": "\"the maps of collection {:?} are being built", "\"maps_building\"";
        "database/verification_fault.rs": "\"invalid signature: {";
        "verify/report.rs": "\"{collection}: {description}\"";
        "verify/evidence.rs": "\"the checkpoint given\"", "\"the checkpoint of the receipt given\"",
            "\"the checkpoint of the answer given\"";
        "verify/signatures.rs": "\"{description} of {size} leaves is newer",
            "\"{description} of {size} leaves, because";
        "verify/maps.rs": "\"the answer given of {covered_leaf_count} leaves\"", "\"{} was not audited";
        "erasure/subjects/search.rs": "\"{name} ({} damaged leaves)\"";
    }
}

#[test]
fn the_errors_of_released_servers_get_their_reasons() {
    for (expected, detail) in [
        (Reason::RequestIdReused, "another request had this name; it wrote other records"),
        (Reason::KeyErased, r#"key "a" belongs to the erased record at seq 1; a key is never"#),
        (
            Reason::TimeAhead,
            "group 1 refuses the time, which is 20 s ahead of the clock of its leader;",
        ),
        (Reason::UniqueValue, r#"index "u" could not be built: records "3" and "1" have"#),
        (Reason::OtherGroup, r#"collection "a" is not in this group of the cluster"#),
        (Reason::ArchiveUnavailable, "line 1: the archive s3://a is not available: timeout"),
        (Reason::MapsBuilding, r#"the maps of collection "a" are being built, and have reached"#),
    ] {
        assert_eq!(infer_reason(expected.code(), detail), Some(expected));
        assert_eq!(infer_reason(Code::Internal, detail), None);
        assert_eq!(infer_reason(expected.code(), &format!("key {detail:?} is wrong")), None);
    }
    let redacted_detail = "the key, or a value of a unique index, exists already";
    assert_eq!(infer_reason(Code::DuplicateKey, redacted_detail), None);
}

#[test]
fn the_reports_of_released_servers_get_their_typed_fields() {
    let backfilled_is_unaudited = |line: &str| {
        let mut report = VerifyReport { not_checked: vec![line.to_owned()], ..Default::default() };
        backfill_verify_report(&mut report);
        assert_eq!(report.is_clean(), report.not_compared.is_none());
        report.not_compared.map(|it| it.is_unaudited)
    };
    assert_eq!(
        backfilled_is_unaudited("a: the checkpoint given of 9 leaves is newer than the 4"),
        Some(false)
    );
    assert_eq!(
        backfilled_is_unaudited("a: the answer given of 9 leaves was not audited, because"),
        Some(true)
    );
    assert_eq!(
        backfilled_is_unaudited("a: the checkpoint given, because the verifier keys accept"),
        None
    );
    assert_eq!(
        backfilled_is_unaudited("/data/the checkpoint given of May/x: not a file of BlockDB"),
        None
    );

    let fault = |extra_fields: &str| -> Fault {
        serde_json::from_str(&format!(r#"{{"file":"f",{extra_fields}}}"#)).unwrap()
    };
    let faults = vec![
        fault(r#""what":"invalid signature: no configured key""#),
        fault(r#""what":"key \"invalid signature: \" is missing""#),
        fault(r#""what":"new","reason":"of_a_later_release""#),
    ];
    let mut report = VerifyReport { faults, ..Default::default() };
    backfill_verify_report(&mut report);
    let reasons: Vec<_> = report.faults.iter().map(|fault| fault.reason).collect();
    assert_eq!(reasons, [Some(Reason::InvalidSignature), None, None]);

    let mut damaged = Vec::new();
    backfill_damaged_collections(
        &mut damaged,
        &["a (dropped)".to_owned(), "b (2 damaged leaves)".to_owned()],
    );
    assert_eq!(damaged, ["b"]);
}
