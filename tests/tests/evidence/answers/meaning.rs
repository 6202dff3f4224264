//! What completeness proofs and periods say besides their records: the present time, expiry, the soft-delete
//! field, and single maps.
//!
//! The `claim` of a checked proof has its query, and up to where the result is complete. A period proves all
//! records of a time range; it is closed if the log continues after it, so that no record can be added.

use blockdb::internals::maps::audit::{MapAudit, MapAuditResult};
use blockdb::proof::answer::{
    Answer, AnswerHeader, AnswerVerdict, LogFacts, ProvenQuery, ResultForm, check_answer,
};
use blockdb::proof::period::{self, Period};
use blockdb::proof::{Assessment, LeafKind, Note, Signer, VerifierKeys};
use blockdb::{
    AnswerOptions, Auditor, Code, CollectionOptions, Db, Durability, EraseOptions, Timestamp, doc,
};
use blockdb_tests::simulation::{SimMachine, tiny_tuning};

use super::audits::map_definitions;
use super::forged_log::ForgedLog;

const DAY_US: u64 = 86_400_000_000;

fn prove_and_check(db: &Db) -> AnswerVerdict {
    let proof = db.collection("pay").prove_find(doc! {}, &Default::default()).unwrap();
    let keys = VerifierKeys::parse(&db.verifier_key().unwrap()).unwrap();
    check_answer(&proof, &keys, AnswerOptions::default()).unwrap()
}

fn log_size(db: &Db) -> u64 {
    db.collection("pay").describe().unwrap().size
}

fn open_provable_db(options: CollectionOptions) -> (SimMachine, Db) {
    let machine = SimMachine::new(tiny_tuning(), Durability::Sync, 1);
    let db = machine.open().unwrap();
    let payments = db.create_collection("pay", options.set("provable", true)).unwrap();
    for key in ["a", "b", "c"] {
        payments.insert((key, doc! {})).unwrap();
    }
    (machine, db)
}

#[test]
fn an_idle_collection_answers_up_to_the_present_and_grows_only_when_it_is_asked() {
    let (machine, db) = open_provable_db(CollectionOptions::new());
    let first = prove_and_check(&db).claim;
    let size_before = log_size(&db);
    machine.clock.advance_us(59_000_000);
    assert_eq!(prove_and_check(&db).claim, first);
    machine.clock.advance_us(90 * DAY_US);
    // Waits until all writes are sealed and no background work is left.
    db.wait_until_idle().unwrap();
    assert_eq!(log_size(&db), size_before);

    let fresh = prove_and_check(&db).claim;
    assert!(fresh.time_us - first.time_us >= 90 * DAY_US as i64, "{fresh:?}");
    assert_eq!((prove_and_check(&db).claim, log_size(&db)), (fresh.clone(), size_before + 2));
    db.close().unwrap();
    machine.clock.advance_us(DAY_US);
    assert_eq!(prove_and_check(&machine.open_read_only().unwrap()).claim, fresh);
}

#[test]
fn a_period_of_an_idle_collection_is_closed_by_one_leaf() {
    let (machine, db) = open_provable_db(CollectionOptions::new());
    let until_us = prove_and_check(&db).claim.time_us + DAY_US as i64;
    let size_before = log_size(&db);
    machine.clock.advance_us(2 * DAY_US);
    let filter = doc! { "$time": { "$lte": Timestamp::from_micros(until_us) } };
    let request = doc! { "collection": "pay", "filter": filter.to_object(), "period": true };
    let first = db.perform_named("collection.prove_find", &request).unwrap();
    machine.clock.advance_us(DAY_US);
    assert_eq!(db.perform_named("collection.prove_find", &request).unwrap(), first);
    assert_eq!(log_size(&db), size_before + 2);

    let chunk: blockdb::api::operation::answers::CompletenessProofChunk =
        serde_json::from_str(&first).unwrap();
    let keys = VerifierKeys::parse(&db.verifier_key().unwrap()).unwrap();
    let found_period =
        period::check_period(&chunk.answer.0, &keys, Default::default()).unwrap().period;
    assert_eq!(
        (found_period.is_closed, found_period.time_us, found_period.records.len()),
        (true, until_us, 3)
    );
}

#[test]
fn expiry_is_shown_with_its_end_apart_from_other_erasures() {
    let (machine, db) = open_provable_db(CollectionOptions::new().set("retain_max_days", 1));
    let payments = db.collection("pay");
    let last = payments.get("c").unwrap().unwrap().timestamp;
    machine.clock.advance_us(2 * DAY_US);
    let is_clock_confirmed = true;
    db.expire(is_clock_confirmed).unwrap();
    payments.insert(("awkward", doc! {})).unwrap();
    let options = EraseOptions { reason: "asked".to_owned(), ..Default::default() };
    payments.erase(&["awkward"], &options).unwrap();

    let claim = prove_and_check(&db).claim;
    let mut assessment = Assessment::default();
    let (expired_count, latest_expired_time) = claim.facts.expired.unwrap();
    assert!(
        expired_count == 3
            && (0..1_000_000).contains(&(latest_expired_time.micros() - last.micros())),
        "{claim:?}"
    );
    claim.assess(&mut assessment);
    assert!(assessment.requirements[1].text.contains("1 other erased"), "{assessment:?}");
    assert!(db.verify(&Default::default(), &|_, _| {}).unwrap().faults.is_empty());
    db.close().unwrap();
    assert_eq!(prove_and_check(&machine.open_read_only().unwrap()).claim, claim);
}

#[test]
fn an_answer_that_counts_ended_records_is_refused_and_its_facts_cannot_be_changed() {
    let mut log = ForgedLog::new(1);
    log.put("k", doc! { "customer": 1, "cancelled": true });
    let facts = LogFacts { ended_field: Some("cancelled".to_owned()), ..LogFacts::default() };
    let seq = log.add_leaf(LeafKind::Settings, &facts.to_document().unwrap());
    let committed = log.commit_maps(&map_definitions(), &[]);
    let keys = VerifierKeys::parse(&log.signers.verifier_key_file()).unwrap();
    let error_code = |filter, edit: fn(&mut Vec<u8>)| {
        let query = ProvenQuery { filter, form: ResultForm::Records, as_of_seq: None };
        let Answer { head, pages } = log.honest_proof(&committed, 0, &query, 9);
        let (leaves, path) = log.leaves_with_proof(&[seq]);
        let mut note = Note::parse(&head.checkpoint).unwrap();
        // The leaf with the facts and its proof travel as a signature line of the checkpoint's note.
        let mut signature_line = LogFacts::line(&leaves, &path);
        edit(&mut signature_line.signature);
        note.add_or_replace_signature(signature_line).unwrap();
        let proof = Answer { head: AnswerHeader { checkpoint: note.to_string(), ..head }, pages };
        check_answer(&proof.encode(), &keys, Default::default()).err().map(|it| it.code())
    };
    assert_eq!(error_code(doc! { "$key": "k" }, |_| {}), None);
    assert_eq!(error_code(doc! {}, |_| {}), Some(Code::Unverified));
    let rename_field = |line: &mut Vec<u8>| {
        let offset = line.windows(9).position(|it| it == b"cancelled").unwrap();
        line[offset] = b'x';
    };
    assert_eq!(error_code(doc! { "$key": "k" }, rename_field), Some(Code::IntegrityViolation));
}

#[test]
fn after_an_erasure_an_auditor_signs_each_map_that_it_can_still_build() {
    let mut log = ForgedLog::new(1);
    let erased_seq = log.put("k1", doc! { "customer": 1 });
    log.put("k2", doc! { "customer": 2 });
    let committed = log.commit_maps(&map_definitions(), &[]);
    let proofs = [(0, doc! { "$key": "k9" }), (1, doc! { "customer": 9 })].map(|(map, filter)| {
        let query = ProvenQuery { filter, form: ResultForm::Records, as_of_seq: None };
        log.honest_proof(&committed, map, &query, 9).encode()
    });
    log.erase(&[erased_seq]);
    let findings =
        MapAudit::new(&log.ledger, &log.audit_folder(), &|| Ok(())).run(&|_| true).unwrap();
    let [MapAuditResult::Unchecked(..), MapAuditResult::Valid(audited_map)] = &findings[..] else {
        panic!("{findings:?}")
    };

    let signer = &log.signers.previous_log_key;
    let keys = VerifierKeys::parse(&log.signers.verifier_key_file()).unwrap();
    let key = Signer::verifier(signer).to_string();
    let audits = audited_map.sign(signer).unwrap();
    let options = AnswerOptions {
        auditor: Some(Auditor { key: &key, audits: &audits }),
        ..Default::default()
    };
    let codes = proofs.map(|it| check_answer(&it, &keys, options).err().map(|it| it.code()));
    assert_eq!(codes, [None, Some(Code::Unverified)]);
}

#[test]
fn a_period_cannot_leave_out_a_record_without_the_leaf_that_erases_or_replaces_it() {
    // Each block has one time. The period is the second one, with the leaves 3 to 6.
    let mut log = ForgedLog::new(1);
    for keys in [&["before"][..], &["kept", "erased", "replaced"], &["after"], &["replaced"]] {
        for key in keys {
            log.put(key, doc! {});
        }
        log.seal();
    }
    let erasure_seq = log.erase(&[4]);
    let replacing_seq = 9;
    let time = Timestamp::from_micros(log.ledger.read(3).unwrap().unwrap().time_us);
    let check = |seqs: &[u64], form| {
        let filter = doc! { "$time": { "$gte": time, "$lte": time } };
        let query = ProvenQuery { filter, form, as_of_seq: None };
        let (leaves, path) = log.leaves_with_proof(seqs);
        let head = AnswerHeader {
            question: query,
            map: 0,
            checkpoint: String::new(),
            leaves,
            path,
            since: None,
        };
        let period =
            Period::verify(&period::decode(&period::encode(&head))?, &log.checkpoint(log.size()))?;
        Ok::<_, blockdb::Error>((
            Vec::from_iter(period.records),
            period.is_closed,
            period.time_us >= time.micros(),
        ))
    };
    let all_seqs = [2, 3, 4, 5, 6, 7, replacing_seq, erasure_seq];
    assert_eq!(check(&all_seqs, ResultForm::Records).unwrap(), (vec![3], true, true));
    assert_eq!(check(&all_seqs, ResultForm::History).unwrap(), (vec![3, 5], true, true));
    assert_eq!(check(&all_seqs[..6], ResultForm::Records).unwrap(), (vec![3, 4, 5], true, true));
    // After a gap, the proof is complete only up to an earlier time.
    assert_eq!(check(&[2, 3, 5, 6, 7], ResultForm::Records).unwrap(), (vec![3], false, false));
    assert_eq!(
        check(&all_seqs[1..], ResultForm::Records).unwrap_err().code(),
        Code::IntegrityViolation
    );
}
