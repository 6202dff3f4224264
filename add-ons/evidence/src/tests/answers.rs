//! Evidence files of provable collections. They contain an answer: the completeness proof of their query.

use blockdb::api::witnessed::ProofRecipient;
use blockdb::proof::answer::{Answer, AnswerVerdict, ResultForm};
use blockdb::proof::{CheckOptions, Receipt};
use blockdb::{Code, CollectionOptions, Document, EraseOptions, ProveFindOptions, Timestamp, doc};

use super::OrdersFixture;
use crate::file_builder::{build_evidence, find_matches, prove_all};
use crate::pages::evidence_page;
use crate::reader::file::EvidenceFile;
use crate::{Completeness, Selection, check, collect, earlier_position};

const NOW: Timestamp = Timestamp::from_micros(0);

impl OrdersFixture {
    /// The newest totals of `o-1`, `o-2` and `o-3` are 40, 30 and 20, and have a provable index.
    fn provable() -> Self {
        let shop = OrdersFixture::new();
        shop.orders.create_index("by_total", &["total"], Default::default()).unwrap();
        shop.orders.make_provable("by_total", None).unwrap();
        shop
    }

    fn verdict(&self, html: &str) -> AnswerVerdict {
        match self.check(html).unwrap().findings.completeness {
            Completeness::ByMapCommitment(verdict) => *verdict,
            other => panic!("{other:?}"),
        }
    }

    fn evidence_file(&self, selection: &Selection) -> EvidenceFile {
        EvidenceFile::read(self.evidence_html(selection).unwrap().as_bytes()).unwrap()
    }

    fn key_revisions(&self, html: &str) -> Vec<String> {
        self.records(html).iter().map(|it| format!("{}/{}", it.key, it.revision)).collect()
    }
}

fn select(filter: Document) -> Selection {
    Selection { filter: filter.to_object(), ..Selection::default() }
}

fn large_orders() -> Selection {
    Selection { sort: vec!["-total".into()], ..select(doc! { "total": { "$gte": 25 } }) }
}

fn render_page(file: &EvidenceFile) -> String {
    evidence_page(&file.remarks, file.answer.as_deref(), &file.receipts)
}

const RECIPIENT_WITHOUT_KEYS: ProofRecipient<'_> = ProofRecipient { keys: None, has_server: false };

#[test]
fn a_file_has_the_answer_to_a_range_a_key_a_history_and_an_earlier_position() {
    let shop = OrdersFixture::provable();
    let first_seq = shop.orders.history("o-1").unwrap()[0].seq;
    let history = Selection {
        all_revisions: true,
        sort: vec!["-$seq".into()],
        ..select(doc! { "$key": "o-1" })
    };
    for (selection, expected) in [
        (large_orders(), &["o-1/2", "o-2/1"][..]),
        (Selection { limit: Some(2), ..large_orders() }, &["o-1/2", "o-2/1"]),
        (select(doc! { "$key": "o-3" }), &["o-3/1"]),
        (history, &["o-1/2", "o-1/1"]),
        (Selection { as_of_seq: Some(first_seq), ..Selection::default() }, &["o-1/1"]),
        (select(doc! { "$key": "o-9" }), &[]),
        (select(doc! { "total": 2.5 }), &[]),
    ] {
        let html = shop.evidence_html(&selection).unwrap();
        assert_eq!(shop.key_revisions(&html), expected);
        let claim = shop.verdict(&html).claim;
        assert_eq!(claim.question.filter.to_object(), selection.filter);
        assert_eq!(claim.question.form == ResultForm::History, selection.all_revisions);
        assert_eq!(earlier_position(&claim), selection.as_of_seq);
    }
}

#[test]
fn the_last_record_is_not_an_earlier_position() {
    let shop = OrdersFixture::provable();
    let as_of_seq = Some(shop.orders.put("o-4", doc! {}, None).unwrap().seq);
    let html = shop.evidence_html(&Selection { as_of_seq, ..large_orders() }).unwrap();
    assert_eq!(earlier_position(&shop.verdict(&html).claim), None);
}

#[test]
fn without_an_answer_the_file_has_the_first_format_and_the_reason_is_returned() {
    let plain = OrdersFixture::new();
    let shop = OrdersFixture::provable();
    for (shop, selection, reason) in [
        (&plain, large_orders(), "provable=true"),
        (&shop, select(doc! { "other": null }), "no provable index"),
        (&shop, select(doc! { "total": { "$ne": 20 } }), "cannot be proven"),
        (&shop, Selection { limit: Some(1), ..large_orders() }, "the limit"),
        (&shop, Selection { all_revisions: true, ..large_orders() }, "needs one key"),
        (
            &shop,
            Selection { as_of: Some("2999-01-01T00:00:00Z".into()), ..large_orders() },
            "of a time",
        ),
    ] {
        let evidence = collect(&shop.db, "orders", &selection, NOW).unwrap();
        let detail = evidence.unproven_reason.unwrap().detail;
        assert!(detail.contains(reason), "{detail}");
        assert!(evidence.html.contains("\nblockdb/evidence@1\n"));
        let findings = shop.check(&evidence.html).unwrap().findings;
        assert_eq!(findings.completeness, Completeness::NotClaimed);
        assert_eq!(
            findings.records.len(),
            selection.find(&shop.orders).unwrap().all().unwrap().len()
        );
    }
}

#[test]
fn after_writes_between_the_query_and_the_answer_the_file_has_the_records_of_the_answer() {
    let shop = OrdersFixture::provable();
    let limited = Selection { limit: Some(2), ..large_orders() };
    let [found, within_limit] =
        [&large_orders(), &limited].map(|it| find_matches(&shop.orders, it).unwrap());
    for (key, total) in [("o-2", 5), ("o-4", 50), ("o-5", 26)] {
        shop.orders.put(key, doc! { "total": total }, None).unwrap();
    }
    let evidence =
        build_evidence(&shop.db, "orders", &large_orders(), found, NOW, RECIPIENT_WITHOUT_KEYS)
            .unwrap();
    assert_eq!(evidence.unproven_reason, None);
    assert_eq!(shop.key_revisions(&evidence.html), ["o-4/1", "o-1/2", "o-5/1"]);

    let evidence =
        build_evidence(&shop.db, "orders", &limited, within_limit, NOW, RECIPIENT_WITHOUT_KEYS)
            .unwrap();
    assert!(evidence.unproven_reason.unwrap().detail.contains("the limit"));
    assert_eq!(shop.key_revisions(&evidence.html), ["o-1/2", "o-2/1"]);
}

#[test]
fn other_records_than_those_of_the_answer_are_refused() {
    let shop = OrdersFixture::provable();
    let file = shop.evidence_file(&large_orders());
    let [first, second] = [0, 1].map(|index| file.receipts[index].clone());
    let receipt_without_document =
        Receipt { opening: None, ..Receipt::decode(&second).unwrap() }.encode();
    let other = shop.orders.prove("o-3").unwrap();
    let totals = ProveFindOptions { totals: true, ..Default::default() };
    let totals = shop.orders.prove_find(large_orders().filter, &totals).ok();
    for (answer, receipts, reason) in [
        (&file.answer, vec![first.clone()], "which the file leaves out"),
        (&file.answer, vec![], "which the file leaves out"),
        (&file.answer, vec![first.clone(), second, other], "which the file shows"),
        (&file.answer, vec![first, receipt_without_document], "lacks its document"),
        (&totals, vec![], "totals instead of records"),
        (&Some(b"x".to_vec()), file.receipts.clone(), "not a completeness proof"),
    ] {
        let error = shop.check(evidence_page(&file.remarks, answer.as_deref(), &receipts));
        let error = error.unwrap_err();
        assert_eq!(error.code(), Code::IntegrityViolation);
        assert!(error.detail().contains(reason), "{error}");
    }
}

#[test]
fn the_answer_must_be_of_the_same_history() {
    let shop = OrdersFixture::provable();
    let mut file = shop.evidence_file(&large_orders());
    let options = CollectionOptions::new().set("provable", true);
    let other = shop.db.create_collection("other", options).unwrap();
    other.insert(("x", doc! {})).unwrap();
    shop.orders.put("o-4", doc! {}, None).unwrap();
    for (answer, reason) in [
        (other.prove_find(doc! {}, &Default::default()), "another log"),
        (
            shop.orders.prove_find(large_orders().filter, &Default::default()),
            "no consistency proof",
        ),
    ] {
        file.answer = Some(answer.unwrap());
        let error = shop.check(render_page(&file)).unwrap_err();
        assert!(error.detail().contains(reason), "{error}");
    }
}

#[test]
fn receipts_of_a_later_checkpoint_are_linked_to_the_answer() {
    let shop = OrdersFixture::provable();
    let mut file = shop.evidence_file(&large_orders());
    let records = shop.records(render_page(&file));
    let mut answer = Answer::decode(&file.answer.unwrap()).unwrap();
    shop.orders.put("o-4", doc! {}, None).unwrap();
    shop.orders.prove("o-4").unwrap();
    let answer_checkpoint = Some(&answer.head.checkpoint[..]);
    (file.receipts, answer.head.since) =
        prove_all(&shop.orders, &records, answer_checkpoint).unwrap();
    assert!(answer.head.since.is_some());
    file.answer = Some(answer.encode());
    assert_eq!(shop.verdict(&render_page(&file)).records.len(), 2);
    file.answer = None;
    assert_eq!(shop.records(render_page(&file)), records);
}

#[test]
fn a_removed_or_cut_answer_only_loses_the_claim() {
    let shop = OrdersFixture::provable();
    let mut file = shop.evidence_file(&large_orders());
    file.answer = Some(Answer::decode(&file.answer.unwrap()).unwrap().head.encode());
    let findings = shop.check(render_page(&file)).unwrap().findings;
    assert!(
        matches!(findings.completeness, Completeness::Unverified(why) if why.contains("pages"))
    );
    let truncated = EvidenceFile { receipts: Vec::new(), ..file.clone() };
    assert_eq!(shop.check(render_page(&truncated)).unwrap_err().code(), Code::Unverified);

    file.answer = None;
    let findings = shop.check(render_page(&file)).unwrap().findings;
    assert_eq!((findings.records.len(), findings.completeness), (2, Completeness::NotClaimed));
}

#[test]
fn a_file_without_records_meets_the_options_with_its_answer() {
    let shop = OrdersFixture::provable();
    let html = shop.evidence_html(&select(doc! { "$key": "o-9" })).unwrap();
    let code = |options| check(html.as_bytes(), &shop.keys(), options).err().map(|it| it.code());
    let default_options = CheckOptions::default();
    assert_eq!(code(CheckOptions { key: Some("o-9"), ..default_options }), None);
    assert_eq!(
        code(CheckOptions { key: Some("o-1"), ..default_options }),
        Some(Code::IntegrityViolation)
    );
    assert_eq!(
        code(CheckOptions { origin: Some("a/b/c"), ..default_options }),
        Some(Code::IntegrityViolation)
    );
    assert_eq!(code(CheckOptions { witnesses_min: 1, ..default_options }), Some(Code::Unverified));
    assert_eq!(OrdersFixture::new().check(&html).unwrap_err().code(), Code::IntegrityViolation);
}

#[test]
fn erased_records_are_in_the_answer_and_have_no_receipt() {
    let shop = OrdersFixture::provable();
    let options = EraseOptions { reason: "requested".to_owned(), ..Default::default() };
    shop.orders.erase(&["o-2"], &options).unwrap();
    let html = shop
        .evidence_html(&Selection { sort: vec!["$key".into()], ..Selection::default() })
        .unwrap();
    assert_eq!(shop.key_revisions(&html), ["o-1/2", "o-3/1"]);
    let verdict = shop.verdict(&html);
    assert_eq!((verdict.claim.erased, verdict.records.len()), (1, 3));
}
