//! What answers and periods say besides their records: the present time, expiry, the ended field, and single maps.

use blockdb::internals::maps::audit::{MapAudit, MapAuditResult};
use blockdb::proof::answer::{
    Answer, AnswerVerdict, Form, Head, LogFacts, ProvenQuery, check_answer,
};
use blockdb::proof::period::{self, Period};
use blockdb::proof::{Assessment, LeafKind, Note, Signer, VerifierKeys};
use blockdb::{
    AnswerOptions, Auditor, Code, CollectionOptions, Db, Durability, EraseOptions, Timestamp, doc,
};
use blockdb_tests::simulation::{SimMachine, tiny_tuning};

use super::audits::definitions;
use super::forge::Forge;

const DAY_US: u64 = 86_400_000_000;

fn ask(db: &Db) -> AnswerVerdict {
    let answer = db.collection("pay").prove_find(doc! {}, &Default::default()).unwrap();
    let keys = VerifierKeys::parse(&db.verifier_key().unwrap()).unwrap();
    check_answer(&answer, &keys, AnswerOptions::default()).unwrap()
}

fn size(db: &Db) -> u64 {
    db.collection("pay").describe().unwrap().size
}

fn provable(options: CollectionOptions) -> (SimMachine, Db) {
    let machine = SimMachine::new(tiny_tuning(), Durability::Sync, 1);
    let db = machine.open().unwrap();
    let pay = db.create_collection("pay", options.set("provable", true)).unwrap();
    for key in ["a", "b", "c"] {
        pay.insert((key, doc! {})).unwrap();
    }
    (machine, db)
}

#[test]
fn an_idle_collection_answers_up_to_the_present_and_grows_only_when_it_is_asked() {
    let (machine, db) = provable(CollectionOptions::new());
    let first = ask(&db).claim;
    let before = size(&db);
    machine.clock.advance_us(59_000_000);
    assert_eq!(ask(&db).claim, first);
    machine.clock.advance_us(90 * DAY_US);
    db.settle().unwrap();
    assert_eq!(size(&db), before);

    let fresh = ask(&db).claim;
    assert!(fresh.time_us - first.time_us >= 90 * DAY_US as i64, "{fresh:?}");
    assert_eq!((ask(&db).claim, size(&db)), (fresh.clone(), before + 2));
    db.close().unwrap();
    machine.clock.advance_us(DAY_US);
    assert_eq!(ask(&machine.open_read_only().unwrap()).claim, fresh);
}

#[test]
fn a_period_of_an_idle_collection_is_closed_by_one_leaf() {
    let (machine, db) = provable(CollectionOptions::new());
    let until = ask(&db).claim.time_us + DAY_US as i64;
    let before = size(&db);
    machine.clock.advance_us(2 * DAY_US);
    let filter = doc! { "$time": { "$lte": Timestamp::from_micros(until) } };
    let request = doc! { "collection": "pay", "filter": filter.to_object(), "period": true };
    let first = db.perform_named("collection.prove_find", &request).unwrap();
    machine.clock.advance_us(DAY_US);
    assert_eq!(db.perform_named("collection.prove_find", &request).unwrap(), first);
    assert_eq!(size(&db), before + 2);

    let piece: blockdb::api::operation::answers::AnswerPiece =
        serde_json::from_str(&first).unwrap();
    let keys = VerifierKeys::parse(&db.verifier_key().unwrap()).unwrap();
    let found = period::check_period(&piece.answer.0, &keys, Default::default()).unwrap().period;
    assert_eq!((found.is_closed, found.time_us, found.records.len()), (true, until, 3));
}

#[test]
fn expiry_is_shown_with_its_end_apart_from_other_erasures() {
    let (machine, db) = provable(CollectionOptions::new().set("retain_max_days", 1));
    let pay = db.collection("pay");
    let last = pay.get("c").unwrap().unwrap().timestamp;
    machine.clock.advance_us(2 * DAY_US);
    db.expire(true).unwrap();
    pay.insert(("awkward", doc! {})).unwrap();
    let options = EraseOptions { reason: "asked".to_owned(), ..Default::default() };
    pay.erase(&["awkward"], &options).unwrap();

    let claim = ask(&db).claim;
    let mut assessment = Assessment::default();
    let (records, until) = claim.facts.expired.unwrap();
    assert!(
        records == 3 && (0..1_000_000).contains(&(until.micros() - last.micros())),
        "{claim:?}"
    );
    claim.assess(&mut assessment);
    assert!(assessment.requirements[1].text.contains("1 other erased"), "{assessment:?}");
    assert!(db.verify(&Default::default(), &|_, _| {}).unwrap().faults.is_empty());
    db.close().unwrap();
    assert_eq!(ask(&machine.open_read_only().unwrap()).claim, claim);
}

#[test]
fn an_answer_that_counts_ended_records_is_refused_and_its_facts_cannot_be_changed() {
    let mut forge = Forge::new(1);
    forge.put("k", doc! { "customer": 1, "cancelled": true });
    let facts = LogFacts { ended_field: Some("cancelled".to_owned()), ..LogFacts::default() };
    let seq = forge.add(LeafKind::Settings, &facts.to_document().unwrap());
    let stated = forge.state(&definitions(), &[]);
    let keys = VerifierKeys::parse(&forge.signers.file()).unwrap();
    let code = |filter, edit: fn(&mut Vec<u8>)| {
        let question = ProvenQuery { filter, form: Form::Records, as_of_seq: None };
        let Answer { head, pages } = forge.answer(&stated, 0, &question, 9);
        let (leaves, path) = forge.show(&[seq]);
        let mut note = Note::parse(&head.checkpoint).unwrap();
        let mut line = LogFacts::line(&leaves, &path);
        edit(&mut line.signature);
        note.put(line).unwrap();
        let answer = Answer { head: Head { checkpoint: note.to_string(), ..head }, pages };
        check_answer(&answer.encode(), &keys, Default::default()).err().map(|it| it.code())
    };
    assert_eq!(code(doc! { "$key": "k" }, |_| {}), None);
    assert_eq!(code(doc! {}, |_| {}), Some(Code::Unverified));
    let rename = |line: &mut Vec<u8>| {
        let at = line.windows(9).position(|it| it == b"cancelled").unwrap();
        line[at] = b'x';
    };
    assert_eq!(code(doc! { "$key": "k" }, rename), Some(Code::IntegrityViolation));
}

#[test]
fn after_an_erasure_an_auditor_signs_each_map_that_it_can_still_build() {
    let mut forge = Forge::new(1);
    let erased = forge.put("k1", doc! { "customer": 1 });
    forge.put("k2", doc! { "customer": 2 });
    let stated = forge.state(&definitions(), &[]);
    let answers = [(0, doc! { "$key": "k9" }), (1, doc! { "customer": 9 })].map(|(map, filter)| {
        let question = ProvenQuery { filter, form: Form::Records, as_of_seq: None };
        forge.answer(&stated, map, &question, 9).encode()
    });
    forge.erase(&[erased]);
    let findings =
        MapAudit::new(&forge.ledger, &forge.scratch(), &|| Ok(())).run(&|_| true).unwrap();
    let [MapAuditResult::Unchecked(..), MapAuditResult::Valid(right)] = &findings[..] else {
        panic!("{findings:?}")
    };

    let signer = &forge.signers.older;
    let keys = VerifierKeys::parse(&forge.signers.file()).unwrap();
    let key = Signer::verifier(signer).to_string();
    let audits = right.sign(signer).unwrap();
    let options = AnswerOptions {
        auditor: Some(Auditor { key: &key, audits: &audits }),
        ..Default::default()
    };
    let codes = answers.map(|it| check_answer(&it, &keys, options).err().map(|it| it.code()));
    assert_eq!(codes, [None, Some(Code::Unverified)]);
}

#[test]
fn a_period_cannot_leave_out_a_record_without_the_leaf_that_erases_or_replaces_it() {
    // Each block has one time. The period is the second one, with the leaves 3 to 6.
    let mut forge = Forge::new(1);
    for keys in [&["before"][..], &["kept", "erased", "replaced"], &["after"], &["replaced"]] {
        for key in keys {
            forge.put(key, doc! {});
        }
        forge.seal();
    }
    let erasure = forge.erase(&[4]);
    let replacing = 9;
    let time = Timestamp::from_micros(forge.ledger.read(3).unwrap().unwrap().time_us);
    let check = |seqs: &[u64], form| {
        let filter = doc! { "$time": { "$gte": time, "$lte": time } };
        let question = ProvenQuery { filter, form, as_of_seq: None };
        let (leaves, path) = forge.show(seqs);
        let head = Head { question, map: 0, checkpoint: String::new(), leaves, path, since: None };
        let period =
            Period::of(&period::decode(&period::encode(&head))?, &forge.checkpoint(forge.size()))?;
        Ok::<_, blockdb::Error>((
            Vec::from_iter(period.records),
            period.is_closed,
            period.time_us >= time.micros(),
        ))
    };
    let all = [2, 3, 4, 5, 6, 7, replacing, erasure];
    assert_eq!(check(&all, Form::Records).unwrap(), (vec![3], true, true));
    assert_eq!(check(&all, Form::History).unwrap(), (vec![3, 5], true, true));
    assert_eq!(check(&all[..6], Form::Records).unwrap(), (vec![3, 4, 5], true, true));
    // After a gap, the proof is complete only up to an earlier time.
    assert_eq!(check(&[2, 3, 5, 6, 7], Form::Records).unwrap(), (vec![3], false, false));
    assert_eq!(check(&all[1..], Form::Records).unwrap_err().code(), Code::IntegrityViolation);
}
