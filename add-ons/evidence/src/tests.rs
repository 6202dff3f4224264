//! Makes evidence files of real databases, changes them, and checks them. `node/verifier/test` opens them in a browser.

mod answers;

use blockdb::proof::{CheckOptions, Receipt, VerifierKeys};
use blockdb::{Code, Collection, CollectionOptions, Db, Error, Record, Result, Timestamp, doc};
use tempfile::TempDir;

use crate::pages::evidence_page;
use crate::reader::file::{EvidenceFile, OPENING_TAG};
use crate::{CheckedEvidence, RECORDS_MAX, Selection, UnsignedMetadata, check, collect, is_html};

/// A database with three orders, of which `o-1` has two revisions.
struct OrdersFixture {
    db: Db,
    orders: Collection,
    _dir: TempDir,
}

impl OrdersFixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let db = Db::open(dir.path()).unwrap();
        let orders =
            db.create_collection("orders", CollectionOptions::new().revisions(true)).unwrap();
        for (key, total) in [("o-1", 10), ("o-2", 30), ("o-3", 20), ("o-1", 40)] {
            orders.put(key, doc! { "total": total }, None).unwrap();
        }
        OrdersFixture { db, orders, _dir: dir }
    }

    fn evidence_html(&self, selection: &Selection) -> Result<String> {
        Ok(collect(&self.db, "orders", selection, Timestamp::from_micros(0))?.html)
    }

    fn evidence_for_all(&self) -> String {
        self.evidence_html(&Selection::default()).unwrap()
    }

    fn keys(&self) -> VerifierKeys {
        VerifierKeys::parse(&self.db.verifier_key().unwrap()).unwrap()
    }

    fn check(&self, html: impl AsRef<[u8]>) -> Result<CheckedEvidence> {
        check(html.as_ref(), &self.keys(), CheckOptions::default())
    }

    fn records(&self, html: impl AsRef<[u8]>) -> Vec<Record> {
        let checked = self.check(html).unwrap();
        assert!(checked.is_page_known);
        checked.findings.records.into_iter().map(|checked| checked.record).collect()
    }

    /// The error for a well-formed file with these receipts.
    fn check_error(&self, receipts: &[Vec<u8>]) -> Error {
        let error =
            self.check(evidence_page(&UnsignedMetadata::default(), None, receipts)).unwrap_err();
        assert_eq!(error.code(), Code::IntegrityViolation, "{error}");
        error
    }
}

#[test]
fn a_file_has_the_records_that_find_returns() {
    let shop = OrdersFixture::new();
    let first_seq = shop.orders.history("o-1").unwrap()[0].seq;
    let sorted = Selection { sort: vec!["-total".into()], ..Selection::default() };
    let large = doc! { "total": { "$gte": 25 } }.to_object();
    for (selection, expected) in [
        (sorted.clone(), &[("o-1", 2), ("o-2", 1), ("o-3", 1)][..]),
        (Selection { limit: Some(1), ..sorted.clone() }, &[("o-1", 2)]),
        (Selection { filter: large, ..sorted.clone() }, &[("o-1", 2), ("o-2", 1)]),
        (Selection { as_of_seq: Some(first_seq), ..sorted.clone() }, &[("o-1", 1)]),
        (
            Selection { all_revisions: true, ..sorted },
            &[("o-1", 2), ("o-2", 1), ("o-3", 1), ("o-1", 1)],
        ),
    ] {
        let records = shop.records(shop.evidence_html(&selection).unwrap());
        let found: Vec<_> = records.iter().map(|it| (it.key.as_str(), it.revision)).collect();
        assert_eq!(found, expected);
        assert_eq!(records, selection.find(&shop.orders).unwrap().all().unwrap());
    }
}

#[test]
fn personal_keys_are_shown_and_erased_records_are_left_out() {
    let shop = OrdersFixture::new();
    let people =
        shop.db.create_collection("people", CollectionOptions::new().personal_keys(true)).unwrap();
    people.insert_many([("ada", doc! {}), ("bob", doc! {})]).unwrap();
    let options = blockdb::EraseOptions { reason: "requested".to_owned(), ..Default::default() };
    people.erase(&["ada"], &options).unwrap();
    let evidence = collect(&shop.db, "people", &Selection::default(), Timestamp::from_micros(0));
    assert_eq!(shop.records(evidence.unwrap().html), [people.get("bob").unwrap().unwrap()]);
}

#[test]
fn no_match_and_too_many_matches_are_errors() {
    let shop = OrdersFixture::new();
    let no_match_selection =
        Selection { filter: doc! { "total": 1 }.to_object(), ..Selection::default() };
    assert_eq!(shop.evidence_html(&no_match_selection).unwrap_err().code(), Code::NotFound);

    let many = shop.db.create_collection("many", Default::default()).unwrap();
    many.insert_many((0..=RECORDS_MAX).map(|number| (format!("{number}"), doc! {}))).unwrap();
    let error = collect(&shop.db, "many", &Selection::default(), Timestamp::from_micros(0));
    assert!(error.unwrap_err().detail().starts_with("more than 5000 records match"));

    for key in ["large-1", "large-2"] {
        shop.orders.put(key, doc! { "text": ("x".repeat(11 << 20)) }, None).unwrap();
    }
    assert!(
        shop.evidence_html(&Selection::default()).unwrap_err().detail().contains("exceed 20 MiB")
    );
}

#[test]
fn a_changed_byte_anywhere_in_the_data_fails() {
    let shop = OrdersFixture::new();
    let html = shop.evidence_html(&Selection { limit: Some(1), ..Selection::default() }).unwrap();
    // The page is left out, because reading it for each byte would take long.
    let mut block = html.as_bytes()
        [html.find(OPENING_TAG).unwrap()..html.rfind("</script>").unwrap() + 9]
        .to_vec();
    let keys = shop.keys();
    assert!(check(&block, &keys, CheckOptions::default()).is_ok());
    for offset in 0..block.len() {
        for mask in [0x01, 0x20, 0x80] {
            block[offset] ^= mask;
            assert!(check(&block, &keys, CheckOptions::default()).is_err(), "{offset} {mask}");
            block[offset] ^= mask;
        }
    }
}

#[test]
fn a_changed_document_fails_also_with_a_new_checksum() {
    let shop = OrdersFixture::new();
    let mut receipts = shop.check(shop.evidence_for_all()).unwrap().receipts;
    let mut receipt = Receipt::decode(&receipts[1]).unwrap();
    receipt.opening.as_mut().unwrap().body = doc! { "total": 99 }.as_bytes().to_vec();
    receipts[1] = receipt.encode();
    assert!(shop.check_error(&receipts).detail().starts_with("record 2 of 3: body:"));
}

#[test]
fn the_keys_in_the_file_prove_nothing() {
    let shop = OrdersFixture::new();
    let other = OrdersFixture::new();
    let html = shop.evidence_for_all();
    assert_eq!(other.check(&html).unwrap_err().code(), Code::IntegrityViolation);
    let result_without_keys = check(html.as_bytes(), &VerifierKeys::new(), CheckOptions::default());
    assert_eq!(result_without_keys.unwrap_err().code(), Code::Unverified);
}

#[test]
fn a_second_block_an_empty_list_and_a_duplicate_are_refused() {
    let shop = OrdersFixture::new();
    let html = shop.evidence_for_all();
    let twice = format!("<!-- {} -->{html}", &html[html.find(OPENING_TAG).unwrap()..]);
    assert!(shop.check(twice).unwrap_err().detail().contains("2 data blocks"));
    assert!(shop.check_error(&[]).detail().contains("no record"));
    let receipt = shop.orders.prove("o-2").unwrap();
    assert!(shop.check_error(&[receipt.clone(), receipt]).detail().contains("twice"));
    assert_eq!(shop.check("<html></html>").unwrap_err().code(), Code::InvalidArgument);
}

#[test]
fn receipts_of_different_checkpoints_need_a_consistency_proof() {
    let shop = OrdersFixture::new();
    let earlier = shop.orders.prove("o-2").unwrap();
    shop.orders.put("o-4", doc! {}, None).unwrap();
    let anchor = shop.orders.prove("o-4").unwrap();
    let since = shop.orders.checkpoint().ok();
    assert!(shop.check_error(&[earlier, anchor.clone()]).detail().contains("same history"));

    // The log grows while a file is made.
    shop.orders.put("o-5", doc! {}, None).unwrap();
    shop.orders.checkpoint().unwrap();
    let options = blockdb::ProveOptions { since, ..Default::default() };
    let later = shop.orders.prove_with("o-2", &options).unwrap();
    assert_eq!(
        shop.records(evidence_page(&UnsignedMetadata::default(), None, &[later, anchor.clone()]))
            .len(),
        2
    );

    let other = shop.db.create_collection("other", Default::default()).unwrap();
    other.insert(("x", doc! {})).unwrap();
    assert!(
        shop.check_error(&[other.prove("x").unwrap(), anchor]).detail().contains("another log")
    );
}

#[test]
fn a_changed_page_around_valid_data_is_reported() {
    let shop = OrdersFixture::new();
    let html = shop.evidence_for_all();
    for changed in [html.replace("<main>", "<main>o-9 is proven"), format!("{html}<p>")] {
        let checked = shop.check(changed).unwrap();
        assert_eq!(checked.findings.records.len(), 3);
        assert_eq!(checked.require_known_page().unwrap_err().code(), Code::Unverified);
    }
}

#[test]
fn line_ends_and_encodings_do_not_matter() {
    let shop = OrdersFixture::new();
    let html = shop.evidence_for_all();
    let windows_text = format!("\u{FEFF}{}", html.replace('\n', "\r\n"));
    let utf16: Vec<u8> = windows_text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [windows_text.into_bytes(), utf16] {
        assert!(is_html(&bytes));
        assert_eq!(
            EvidenceFile::read(&bytes).unwrap(),
            EvidenceFile::read(html.as_bytes()).unwrap()
        );
    }
    assert!(!is_html(&shop.orders.prove("o-1").unwrap()));
}

#[test]
fn during_a_rotation_the_old_key_and_the_new_one_prove_the_file() {
    let shop = OrdersFixture::new();
    let old = shop.keys();
    shop.db.rotate_key().unwrap();
    shop.orders.put("o-4", doc! {}, None).unwrap();
    let html = shop.evidence_for_all();
    let with_old = check(html.as_bytes(), &old, CheckOptions::default()).unwrap().findings;
    let with_both = shop.check(&html).unwrap().findings;
    assert_eq!((with_old.signer_fingerprints.len(), with_both.signer_fingerprints.len()), (1, 2));
}
