//! The answers of the engine agree with `find`, `count` and `history`, after any mix of writes, erasures, restarts and crashes. No
//! file has a trace of an erased value.
#![allow(clippy::unwrap_used, reason = "the tests share their steps")]

use blockdb::internals::host::simulated::SeededRng;
use blockdb::internals::maps::RunScan;
use blockdb::proof::VerifierKeys;
use blockdb::{
    AnswerOptions, CheckedAnswer, Code, Collection, CollectionOptions, Db, Document, Durability,
    EraseOptions, ErasedRevisions, IndexOptions, ProveFindOptions, Record, Result, Value,
    VerifyOptions, VerifyReport, check_answer, doc,
};
use blockdb_tests::simulation::campaign::{Campaign, CaseId};
use blockdb_tests::simulation::file_search::files_with;
use blockdb_tests::simulation::{FOLDER, SimMachine, mix_seeds, tiny_tuning};

use crate::backup::{images, moments};

fn machine(seed: u64) -> SimMachine {
    SimMachine::new(tiny_tuning(), Durability::Sync, seed)
}

fn create(db: &Db, has_personal_keys: bool) -> Collection {
    let options =
        CollectionOptions::new().revisions(true).personal_keys(has_personal_keys).block_records(7);
    let payments = db.create_collection("payments", options).unwrap();
    payments
        .create_index("by_customer", &["customer", "-to.day"], IndexOptions::default())
        .unwrap();
    payments.create_index("by_secret", &["secret"], IndexOptions::default()).unwrap();
    payments
}

fn make_provable(payments: &Collection) {
    payments.make_provable("by_customer", Some("amount")).unwrap();
    payments.make_provable("by_secret", None).unwrap();
}

/// A value that shares no beginning with another one, so a run has it in one piece.
fn secret(n: u64) -> String {
    format!("{}secret-{n}.", char::from_u32(0x100 + n as u32).unwrap())
}

fn payment(n: u64) -> Document {
    let amounts: [Value; 4] =
        [(n as i64).into(), format!("{n}.05").into(), 0.1.into(), Value::Null];
    let customer = (mix_seeds(n, 1) % 4) as i64;
    let day = format!("day-{}", mix_seeds(n, 2) % 9);
    doc! { "customer": customer, "to": { "day": day }, "amount": amounts[n as usize % 4].clone(), "secret": secret(n) }
}

fn add(payments: &Collection, numbers: std::ops::Range<u64>) {
    numbers.for_each(|n| drop(payments.put(&format!("k{}", n % 50), payment(n), None).unwrap()));
}

fn erase(payments: &Collection, key: &str, revisions: ErasedRevisions) -> Result<()> {
    payments
        .erase(&[key], &EraseOptions { revisions, reason: "asked".into(), ..Default::default() })
        .map(drop)
}

fn ask(db: &Db, filter: &Document, options: &ProveFindOptions) -> Result<CheckedAnswer> {
    let answer = db.collection("payments").prove_find(filter.clone(), options)?;
    check_answer(&answer, &VerifierKeys::parse(&db.verifier_key()?)?, AnswerOptions::default())
}

fn by_seq(mut records: Vec<Record>) -> Vec<Record> {
    records.sort_by_key(|record| record.seq);
    records
}

/// Compares the answers to some questions with the results of queries.
#[track_caller]
pub fn compare(db: &Db, dice: &mut SeededRng) {
    let payments = db.collection("payments");
    let plain = ProveFindOptions::default();
    let key = format!("k{}", dice.below(55));
    let customer = dice.below(5) as i64;
    let day = format!("day-{}", dice.below(9));
    let of_keys = [
        doc! { "$key": &key },
        doc! { "$key": { "$prefix": "k1" } },
        doc! { "$key": { "$gt": &key } },
    ];
    let of_index = [
        doc! { "customer": customer },
        doc! { "customer": customer, "to.day": { "$lte": &day } },
        doc! { "customer": { "$gte": 1 } },
    ];
    for filter in of_keys.iter().chain(&of_index) {
        let found = payments.find(filter.clone()).unwrap().all().unwrap();
        let answer = ask(db, filter, &plain).unwrap();
        assert_eq!(by_seq(answer.records), by_seq(found), "{filter}");
        assert_eq!(answer.covered, payments.describe().unwrap().size);
    }
    for filter in of_index {
        let answer = ask(db, &filter, &ProveFindOptions { totals: true, ..plain.clone() }).unwrap();
        let found = payments.find(filter.clone()).unwrap().all().unwrap();
        let cents =
            |record: &Record| match record.document.get("amount").unwrap().unwrap_or_default() {
                Value::String(text) => text.replace('.', "").parse().unwrap(),
                number => (number.as_f64().unwrap_or(0.0) * 100.0).round() as i64,
            };
        let cents: i64 = found.iter().map(cents).sum();
        let sum = format!("{}.{:02}", cents / 100, cents % 100)
            .trim_end_matches('0')
            .trim_end_matches('.')
            .to_owned();
        assert_eq!((answer.count, answer.sum), (found.len() as u64, Some(sum)), "{filter}");
    }
    let history =
        ask(db, &doc! { "$key": &key }, &ProveFindOptions { history: true, ..plain.clone() })
            .unwrap();
    assert_eq!(history.records, payments.history(&key).unwrap_or_default());
    let all: Vec<Record> = payments.changes(None, None).unwrap().map(Result::unwrap).collect();
    if let Some(seq) =
        all.get(dice.below(all.len().max(1) as u64) as usize).map(|record| record.seq)
    {
        for filter in [doc! {}, doc! { "customer": customer }] {
            let earlier =
                ask(db, &filter, &ProveFindOptions { as_of_seq: Some(seq), ..plain.clone() })
                    .unwrap();
            let found = payments.find(filter.clone()).unwrap().as_of(seq).all().unwrap();
            assert_eq!(by_seq(earlier.records), by_seq(found), "{filter} as of {seq}");
        }
    }
}

fn verify(db: &Db, expect: Option<Vec<u8>>) -> VerifyReport {
    db.verify(&VerifyOptions { expect, ..Default::default() }, &|_, _| {}).unwrap()
}

#[track_caller]
fn assert_audited(db: &Db) {
    let report = verify(db, None);
    assert!(report.is_clean(), "{:?}", report.faults);
    assert!(
        !report.not_checked.iter().any(|it| it.contains("its statements")),
        "{:?}",
        report.not_checked
    );
}

fn runs(machine: &SimMachine) -> Vec<(String, Vec<u8>)> {
    machine.files().into_iter().filter(|(path, _)| path.ends_with(".run")).collect()
}

#[test]
fn random_histories_agree_with_queries() {
    Campaign::begin("answers", "random_histories_agree_with_queries", 120).run_rounds(
        |campaign, seed| {
            let numbers =
                campaign.step.map_or_else(|| (0..campaign.cases).collect(), |it| vec![it]);
            campaign.for_each_parallel(&numbers, |number| {
                let name = CaseId {
                    seed,
                    workload: "history".to_owned(),
                    step: Some(*number),
                    crash: None,
                };
                campaign.run_case(&name, || Ok(play(mix_seeds(seed, *number), *number)));
            });
        },
    );
}

/// Plays one history, and returns the number of its comparisons.
fn play(seed: u64, variant: u64) -> u64 {
    let mut machine = SimMachine {
        master_keys: if variant % 3 == 2 { vec![1] } else { Vec::new() },
        ..machine(seed)
    };
    let mut db = machine.open().unwrap();
    let mut dice = SeededRng::new(seed);
    let mut written = 40;
    add(&create(&db, variant % 2 == 1), 0..written);
    make_provable(&db.collection("payments"));
    for step in 0..12 {
        let payments = db.collection("payments");
        let count = dice.below(30);
        add(&payments, written..written + count);
        written += count;
        match dice.below(6) {
            0 | 1 => {
                let revisions =
                    if dice.chance(1, 2) { ErasedRevisions::All } else { ErasedRevisions::One(1) };
                let erased = erase(&payments, &format!("k{}", dice.below(40)), revisions);
                assert!(
                    erased.as_ref().err().is_none_or(|error| error.code() == Code::NotFound),
                    "{erased:?}"
                );
            }
            2 => db.settle().unwrap(),
            3 => {
                db.close().unwrap();
                machine = machine.with_disk(machine.disk.process_crash_image(), step);
                db = machine.open().unwrap();
            }
            4 => {
                machine = machine.with_disk(machine.disk.process_crash_image(), step);
                db = machine.open().unwrap();
            }
            _ => machine.clock.advance_us(100_000_000),
        }
        compare(&db, &mut dice);
    }
    assert_audited(&db);
    12
}

#[test]
fn a_crash_at_every_step_leaves_right_answers_and_no_erased_value() {
    let machine = machine(1);
    let db = machine.open().unwrap();
    let payments = create(&db, true);
    add(&payments, 0..70);
    make_provable(&payments);
    let all = moments(&machine, || {
        compare(&db, &mut SeededRng::new(1));
        add(&payments, 70..90);
        db.settle().unwrap();
        erase(&payments, "k7", ErasedRevisions::All).unwrap();
    });
    for (at, left) in
        images(&machine, all).step_by(if blockdb_tests::is_debug_build() { 4 } else { 1 })
    {
        let db = left.open().unwrap();
        db.settle().unwrap();
        if db.collection("payments").get("k7").unwrap().is_none() {
            db.close().unwrap();
            assert_eq!(
                files_with(&left.disk, "secret-57."),
                [""; 0].map(std::path::PathBuf::from),
                "moment {at}"
            );
        } else {
            db.close().unwrap();
        }
        let db = left.with_disk(left.disk.process_crash_image(), 1).open().unwrap();
        compare(&db, &mut SeededRng::new(at as u64));
        assert_audited(&db);
    }
}

#[test]
fn an_erasure_removes_the_value_and_its_hash_from_all_runs_and_ends_cursors() {
    let machine = machine(2);
    let db = machine.open().unwrap();
    let options = machine.options().verifier_key(&db.verifier_key().unwrap());
    db.close().unwrap();
    let db = options.open(FOLDER).unwrap();
    let payments = create(&db, false);
    make_provable(&payments);
    add(&payments, 0..140);
    let before = payments.prove_find(doc! { "$key": "k7" }, &Default::default()).unwrap();
    let collection = db.database().shard.snapshot().by_name("payments").unwrap().collection.clone();
    let seq = payments.history("k7").unwrap()[0].seq;
    let mut chains = Vec::new();
    for run in collection.map_commitments().unwrap()[0].runs[1..].iter().flatten() {
        let mut scan = RunScan::new(run).unwrap();
        while scan.advance().unwrap() {
            chains.extend(
                Some(scan.current().1)
                    .filter(|facts| facts.seq == seq)
                    .map(|facts| facts.chain_hash),
            );
        }
    }
    let traces = |machine: &SimMachine| {
        let has =
            |bytes: &[u8], part: &[u8]| bytes.windows(part.len()).any(|window| window == part);
        let parts = chains.iter().map(|chain| &chain[..]).chain([&b"secret-7."[..]]);
        parts.filter(|part| runs(machine).iter().any(|(_, bytes)| has(bytes, part))).count()
    };
    assert_eq!((chains.len(), traces(&machine)), (4, 5), "an entry and an ending in two maps");
    let mut reading = payments.find_verified(doc! {}, Default::default()).unwrap();

    erase(&payments, "k7", ErasedRevisions::All).unwrap();
    assert_eq!(traces(&machine), 0);
    assert_eq!(reading.find_map(Result::err).unwrap().code(), Code::PreconditionFailed);
    let last = ask(&db, &doc! {}, &ProveFindOptions { last: true, ..Default::default() });
    assert_eq!(last.unwrap_err().code(), Code::PreconditionFailed);
    let report = verify(&db, Some(before));
    // The map of keys needs no document, so the answer is audited although the other map cannot be built.
    assert!(report.is_clean(), "{report:?}");
    assert!(report.not_checked.iter().any(|it| it.contains("erased before the audit")));
    assert!(report.not_checked.iter().any(|it| it.contains("which were erased since")));
    let erased = ask(&db, &doc! { "$key": "k7" }, &Default::default()).unwrap();
    assert_eq!((erased.count, erased.erased, &*erased.erased_revisions[0].reason), (0, 3, "asked"));

    db.drop_collection("payments", true).unwrap();
    assert!(runs(&machine).is_empty());
}

#[test]
fn a_damaged_run_is_reported_and_built_again() {
    let machine = machine(3);
    let db = machine.open().unwrap();
    make_provable(&create(&db, false));
    add(&db.collection("payments"), 0..40);
    compare(&db, &mut SeededRng::new(1));
    db.close().unwrap();
    for (number, (path, bytes)) in runs(&machine).into_iter().enumerate() {
        for at in [number * 9, bytes.len() / 3, bytes.len() - 1 - number * 40] {
            let left = machine.with_disk(machine.disk.process_crash_image(), 1);
            let mut damaged = bytes.clone();
            damaged[at] ^= 4;
            left.disk.write_file(&path, &damaged);
            let faults = verify(&left.open_read_only().unwrap(), None).faults;
            assert!(
                faults.len() == 1 && faults[0].file.ends_with(&path),
                "{path} at {at}: {faults:?}"
            );
            let db = left.open().unwrap();
            compare(&db, &mut SeededRng::new(2));
            verify(&db, None);
            db.settle().unwrap();
            assert_audited(&db);
            assert!(db.database().shard.env.pool.damages().list().iter().all(|it| it.is_repaired));
        }
    }
}

#[test]
fn an_idle_collection_needs_one_statement_and_few_files() {
    let machine = machine(4);
    let db = machine.open().unwrap();
    let payments = create(&db, false);
    make_provable(&payments);
    let changed = |payments: &Collection| payments.describe().unwrap().last_changed_at;
    for round in 0..8 {
        add(&payments, round * 20..round * 20 + 20);
        let before = changed(&payments);
        machine.clock.advance_us(100_000_000);
        ask(&db, &doc! { "$key": "k1" }, &Default::default()).unwrap();
        assert_eq!(changed(&payments), before);
    }
    let size = payments.describe().unwrap().size;
    let stated = ask(&db, &doc! {}, &Default::default()).unwrap();
    assert!(runs(&machine).len() <= 3 * 3, "{}", runs(&machine).len());
    db.close().unwrap();
    let again = ask(&machine.open_read_only().unwrap(), &doc! {}, &Default::default()).unwrap();
    assert_eq!((again.size, &again), (size, &stated));

    let db = machine.open().unwrap();
    add(&db.collection("payments"), 0..1);
    let last = ask(&db, &doc! {}, &ProveFindOptions { last: true, ..Default::default() }).unwrap();
    assert_eq!((last.records, last.covered), (stated.records, size));
    let info = db.collection("payments").configure(&[("provable".into(), false.into())]).unwrap();
    assert!(info.maps.is_empty() && info.indexes.iter().all(|index| !index.provable));
    db.settle().unwrap();
    assert!(runs(&machine).is_empty());
}

#[test]
fn what_an_answer_could_not_show_is_refused() {
    let db = Db::open(":memory:").unwrap();
    let payments = create(&db, false);
    let refusal = |filter: Document| {
        let error = ask(&db, &filter, &Default::default()).unwrap_err();
        (error.code(), error.detail().to_owned())
    };
    assert!(
        matches!(refusal(doc! {}), (Code::PreconditionFailed, why) if why.contains("provable=true"))
    );
    payments.put("old", doc! { "customer": [1] }, None).unwrap();
    payments.put("old", doc! { "customer": "17.0" }, None).unwrap();
    let error = payments.make_provable("by_customer", Some("amount")).unwrap_err();
    assert!(error.detail().contains("revision 1 of key \"old\""), "{error}");
    erase(&payments, "old", ErasedRevisions::One(1)).unwrap();
    make_provable(&payments);
    for document in
        [doc! { "to": [{ "day": 1 }] }, doc! { "amount": "1,200.00" }, doc! { "amount": [1] }]
    {
        assert_eq!(
            payments.insert(("new", document.clone())).unwrap_err().code(),
            Code::InvalidArgument
        );
        assert!(
            db.transaction(|txn| txn.collection("payments").insert(("new", document.clone())))
                .is_err()
        );
    }
    for (filter, code, words) in [
        (doc! { "customer": { "$gt": 5 } }, Code::InvalidArgument, "$number(customer)"),
        (
            doc! { "customer": { "$gt": "2026-01-01T00:00:00Z" } },
            Code::InvalidArgument,
            "$time(customer)",
        ),
        (doc! { "customer": { "$in": [1] } }, Code::InvalidArgument, "use a value"),
        (
            doc! { "customer": { "$gt": "a" }, "to.day": 1 },
            Code::InvalidArgument,
            "only the last field",
        ),
        (doc! { "$key": { "$gt": "b", "$lt": "a" } }, Code::InvalidArgument, "empty"),
        (doc! { "to.day": 1 }, Code::PreconditionFailed, "customer,to.day with the sum of amount"),
    ] {
        let (found, why) = refusal(filter);
        assert!(found == code && why.contains(words), "{why}");
    }
    payments.configure(&[("ended_field".into(), "gone".into())]).unwrap();
    assert!(refusal(doc! { "customer": 1 }).1.contains("soft-deleted records"));
}
