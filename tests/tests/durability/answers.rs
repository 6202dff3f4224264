//! Completeness proofs agree with `find`, `count` and `history` after any mix of writes, erasures, restarts
//! and crashes. No file has a trace of an erased value. The API calls such a proof an *answer*. It is made
//! from a *map*, a sorted index that consists of *runs*: sorted Merkle trees over ranges of leaves.
#![allow(clippy::unwrap_used, reason = "the tests share their steps")]

use blockdb::internals::host::simulated::SeededRng;
use blockdb::internals::maps::RunScan;
use blockdb::proof::VerifierKeys;
use blockdb::{
    AnswerOptions, CheckedAnswer, Code, Collection, CollectionOptions, Db, Document, Durability,
    EraseOptions, ErasedRevisions, IndexOptions, ProveFindOptions, Record, Result, Value,
    VerifyOptions, VerifyReport, check_answer, doc,
};
use blockdb_tests::simulation::campaign::{CaseId, TestCampaign};
use blockdb_tests::simulation::file_search::files_containing_text;
use blockdb_tests::simulation::{DB_DIR, SimMachine, mix_seeds, tiny_tuning};

use crate::backup::{crashed_machines, snapshot_each_disk_op};

fn new_machine(seed: u64) -> SimMachine {
    SimMachine::new(tiny_tuning(), Durability::Sync, seed)
}

fn create_payments(db: &Db, has_personal_keys: bool) -> Collection {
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

/// Returns a value that shares no prefix with another one, so a run file stores it contiguously.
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

fn put_payments(payments: &Collection, numbers: std::ops::Range<u64>) {
    numbers.for_each(|n| drop(payments.put(&format!("k{}", n % 50), payment(n), None).unwrap()));
}

fn erase(payments: &Collection, key: &str, revisions: ErasedRevisions) -> Result<()> {
    payments
        .erase(&[key], &EraseOptions { revisions, reason: "asked".into(), ..Default::default() })
        .map(drop)
}

fn prove_and_check(
    db: &Db,
    filter: &Document,
    options: &ProveFindOptions,
) -> Result<CheckedAnswer> {
    let proof = db.collection("payments").prove_find(filter.clone(), options)?;
    check_answer(&proof, &VerifierKeys::parse(&db.verifier_key()?)?, AnswerOptions::default())
}

fn sorted_by_seq(mut records: Vec<Record>) -> Vec<Record> {
    records.sort_by_key(|record| record.seq);
    records
}

/// Compares the completeness proofs for some random filters with the results of queries.
#[track_caller]
pub fn assert_proofs_match_queries(db: &Db, rng: &mut SeededRng) {
    let payments = db.collection("payments");
    let default_options = ProveFindOptions::default();
    let key = format!("k{}", rng.next_below(55));
    let customer = rng.next_below(5) as i64;
    let day = format!("day-{}", rng.next_below(9));
    let key_filters = [
        doc! { "$key": &key },
        doc! { "$key": { "$prefix": "k1" } },
        doc! { "$key": { "$gt": &key } },
    ];
    let index_filters = [
        doc! { "customer": customer },
        doc! { "customer": customer, "to.day": { "$lte": &day } },
        doc! { "customer": { "$gte": 1 } },
    ];
    for filter in key_filters.iter().chain(&index_filters) {
        let found = payments.find(filter.clone()).unwrap().all().unwrap();
        let proof = prove_and_check(db, filter, &default_options).unwrap();
        assert_eq!(sorted_by_seq(proof.records), sorted_by_seq(found), "{filter}");
        assert_eq!(proof.covered, payments.describe().unwrap().size);
    }
    for filter in index_filters {
        let proof = prove_and_check(
            db,
            &filter,
            &ProveFindOptions { totals: true, ..default_options.clone() },
        )
        .unwrap();
        let found = payments.find(filter.clone()).unwrap().all().unwrap();
        let amount_in_cents =
            |record: &Record| match record.document.get("amount").unwrap().unwrap_or_default() {
                Value::String(text) => text.replace('.', "").parse().unwrap(),
                number => (number.as_f64().unwrap_or(0.0) * 100.0).round() as i64,
            };
        let cents: i64 = found.iter().map(amount_in_cents).sum();
        let sum = format!("{}.{:02}", cents / 100, cents % 100)
            .trim_end_matches('0')
            .trim_end_matches('.')
            .to_owned();
        assert_eq!((proof.count, proof.sum), (found.len() as u64, Some(sum)), "{filter}");
    }
    let history = prove_and_check(
        db,
        &doc! { "$key": &key },
        &ProveFindOptions { history: true, ..default_options.clone() },
    )
    .unwrap();
    assert_eq!(history.records, payments.history(&key).unwrap_or_default());
    let all: Vec<Record> = payments.revisions(None, None).unwrap().map(Result::unwrap).collect();
    if let Some(seq) =
        all.get(rng.next_below(all.len().max(1) as u64) as usize).map(|record| record.seq)
    {
        for filter in [doc! {}, doc! { "customer": customer }] {
            let earlier = prove_and_check(
                db,
                &filter,
                &ProveFindOptions { as_of_seq: Some(seq), ..default_options.clone() },
            )
            .unwrap();
            let found = payments.find(filter.clone()).unwrap().as_of(seq).all().unwrap();
            assert_eq!(
                sorted_by_seq(earlier.records),
                sorted_by_seq(found),
                "{filter} as of {seq}"
            );
        }
    }
}

fn verify(db: &Db, earlier_proof: Option<Vec<u8>>) -> VerifyReport {
    db.verify(&VerifyOptions { expect: earlier_proof, ..Default::default() }, &|_, _| {}).unwrap()
}

#[track_caller]
fn assert_map_commitments_verify(db: &Db) {
    let report = verify(db, None);
    assert!(report.is_clean(), "{:?}", report.faults);
    assert!(
        !report.not_checked.iter().any(|it| it.contains("its statements")),
        "{:?}",
        report.not_checked
    );
}

fn map_run_files(machine: &SimMachine) -> Vec<(String, Vec<u8>)> {
    machine.files().into_iter().filter(|(path, _)| path.ends_with(".run")).collect()
}

#[test]
fn random_histories_agree_with_queries() {
    TestCampaign::begin("answers", "random_histories_agree_with_queries", 120).run_rounds(
        |campaign, seed| {
            let numbers = campaign
                .selected_step
                .map_or_else(|| (0..campaign.case_count).collect(), |it| vec![it]);
            campaign.for_each_parallel(&numbers, |number| {
                let case_id = CaseId {
                    seed,
                    workload: "history".to_owned(),
                    step: Some(*number),
                    crash: None,
                };
                campaign.run_case(&case_id, || Ok(run_history(mix_seeds(seed, *number), *number)));
            });
        },
    );
}

/// Plays one history, and returns the number of its comparisons.
fn run_history(seed: u64, variant: u64) -> u64 {
    let mut machine = SimMachine {
        master_keys: if variant % 3 == 2 { vec![1] } else { Vec::new() },
        ..new_machine(seed)
    };
    let mut db = machine.open().unwrap();
    let mut rng = SeededRng::new(seed);
    let mut written_count = 40;
    put_payments(&create_payments(&db, variant % 2 == 1), 0..written_count);
    make_provable(&db.collection("payments"));
    for step in 0..12 {
        let payments = db.collection("payments");
        let count = rng.next_below(30);
        put_payments(&payments, written_count..written_count + count);
        written_count += count;
        match rng.next_below(6) {
            0 | 1 => {
                let revisions =
                    if rng.chance(1, 2) { ErasedRevisions::All } else { ErasedRevisions::One(1) };
                let erased = erase(&payments, &format!("k{}", rng.next_below(40)), revisions);
                assert!(
                    erased.as_ref().err().is_none_or(|error| error.code() == Code::NotFound),
                    "{erased:?}"
                );
            }
            2 => db.wait_until_idle().unwrap(),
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
        assert_proofs_match_queries(&db, &mut rng);
    }
    assert_map_commitments_verify(&db);
    12
}

#[test]
fn a_crash_at_every_step_leaves_right_answers_and_no_erased_value() {
    let machine = new_machine(1);
    let db = machine.open().unwrap();
    let payments = create_payments(&db, true);
    put_payments(&payments, 0..70);
    make_provable(&payments);
    let snapshots = snapshot_each_disk_op(&machine, || {
        assert_proofs_match_queries(&db, &mut SeededRng::new(1));
        put_payments(&payments, 70..90);
        db.wait_until_idle().unwrap();
        erase(&payments, "k7", ErasedRevisions::All).unwrap();
    });
    for (crash_point, crashed) in crashed_machines(&machine, snapshots)
        .step_by(if blockdb_tests::is_debug_build() { 4 } else { 1 })
    {
        let db = crashed.open().unwrap();
        db.wait_until_idle().unwrap();
        if db.collection("payments").get("k7").unwrap().is_none() {
            db.close().unwrap();
            assert_eq!(
                files_containing_text(&crashed.disk, "secret-57."),
                [""; 0].map(std::path::PathBuf::from),
                "moment {crash_point}"
            );
        } else {
            db.close().unwrap();
        }
        let db = crashed.with_disk(crashed.disk.process_crash_image(), 1).open().unwrap();
        assert_proofs_match_queries(&db, &mut SeededRng::new(crash_point as u64));
        assert_map_commitments_verify(&db);
    }
}

#[test]
fn an_erasure_removes_the_value_and_its_hash_from_all_runs_and_ends_cursors() {
    let machine = new_machine(2);
    let db = machine.open().unwrap();
    let options = machine.options().verifier_key(&db.verifier_key().unwrap());
    db.close().unwrap();
    let db = options.open(DB_DIR).unwrap();
    let payments = create_payments(&db, false);
    make_provable(&payments);
    put_payments(&payments, 0..140);
    let proof_before_erasure =
        payments.prove_find(doc! { "$key": "k7" }, &Default::default()).unwrap();
    let collection = db.database().shard.snapshot().by_name("payments").unwrap().collection.clone();
    let seq = payments.history("k7").unwrap()[0].seq;
    let mut chain_hashes = Vec::new();
    for run in collection.map_commitments().unwrap()[0].runs[1..].iter().flatten() {
        let mut scan = RunScan::new(run).unwrap();
        while scan.advance().unwrap() {
            chain_hashes.extend(
                Some(scan.current().1)
                    .filter(|entry| entry.seq == seq)
                    .map(|entry| entry.chain_hash),
            );
        }
    }
    let count_traces = |machine: &SimMachine| {
        let contains =
            |bytes: &[u8], part: &[u8]| bytes.windows(part.len()).any(|window| window == part);
        let parts = chain_hashes.iter().map(|chain| &chain[..]).chain([&b"secret-7."[..]]);
        parts
            .filter(|part| map_run_files(machine).iter().any(|(_, bytes)| contains(bytes, part)))
            .count()
    };
    assert_eq!(
        (chain_hashes.len(), count_traces(&machine)),
        (4, 5),
        "an entry and an ending in two maps"
    );
    let mut cursor = payments.find_verified(doc! {}, Default::default()).unwrap();

    erase(&payments, "k7", ErasedRevisions::All).unwrap();
    assert_eq!(count_traces(&machine), 0);
    assert_eq!(cursor.find_map(Result::err).unwrap().code(), Code::PreconditionFailed);
    let last =
        prove_and_check(&db, &doc! {}, &ProveFindOptions { last: true, ..Default::default() });
    assert_eq!(last.unwrap_err().code(), Code::PreconditionFailed);
    let report = verify(&db, Some(proof_before_erasure));
    // The map of keys needs no document, so the answer is audited although the other map cannot be built.
    assert!(report.is_clean(), "{report:?}");
    assert!(report.not_checked.iter().any(|it| it.contains("erased before the audit")));
    assert!(report.not_checked.iter().any(|it| it.contains("which were erased since")));
    let erased = prove_and_check(&db, &doc! { "$key": "k7" }, &Default::default()).unwrap();
    assert_eq!((erased.count, erased.erased, &*erased.erased_revisions[0].reason), (0, 3, "asked"));

    db.drop_collection("payments", true).unwrap();
    assert!(map_run_files(&machine).is_empty());
}

#[test]
fn a_damaged_run_is_reported_and_built_again() {
    let machine = new_machine(3);
    let db = machine.open().unwrap();
    make_provable(&create_payments(&db, false));
    put_payments(&db.collection("payments"), 0..40);
    assert_proofs_match_queries(&db, &mut SeededRng::new(1));
    db.close().unwrap();
    for (number, (path, bytes)) in map_run_files(&machine).into_iter().enumerate() {
        for offset in [number * 9, bytes.len() / 3, bytes.len() - 1 - number * 40] {
            let damaged_machine = machine.with_disk(machine.disk.process_crash_image(), 1);
            let mut damaged = bytes.clone();
            damaged[offset] ^= 4;
            damaged_machine.disk.write_file(&path, &damaged);
            let faults = verify(&damaged_machine.open_read_only().unwrap(), None).faults;
            assert!(
                faults.len() == 1 && faults[0].file.ends_with(&path),
                "{path} at {offset}: {faults:?}"
            );
            let db = damaged_machine.open().unwrap();
            assert_proofs_match_queries(&db, &mut SeededRng::new(2));
            verify(&db, None);
            db.wait_until_idle().unwrap();
            assert_map_commitments_verify(&db);
            assert!(
                db.database()
                    .shard
                    .env
                    .file_pool
                    .damage_registry()
                    .list()
                    .iter()
                    .all(|it| it.is_repaired)
            );
        }
    }
}

#[test]
fn an_idle_collection_needs_one_map_commitment_and_few_files() {
    let machine = new_machine(4);
    let db = machine.open().unwrap();
    let payments = create_payments(&db, false);
    make_provable(&payments);
    let last_changed_at = |payments: &Collection| payments.describe().unwrap().last_changed_at;
    for round in 0..8 {
        put_payments(&payments, round * 20..round * 20 + 20);
        let before = last_changed_at(&payments);
        machine.clock.advance_us(100_000_000);
        prove_and_check(&db, &doc! { "$key": "k1" }, &Default::default()).unwrap();
        assert_eq!(last_changed_at(&payments), before);
    }
    let size = payments.describe().unwrap().size;
    let first_proof = prove_and_check(&db, &doc! {}, &Default::default()).unwrap();
    assert!(map_run_files(&machine).len() <= 3 * 3, "{}", map_run_files(&machine).len());
    db.close().unwrap();
    let proof_after_reopen =
        prove_and_check(&machine.open_read_only().unwrap(), &doc! {}, &Default::default()).unwrap();
    assert_eq!((proof_after_reopen.size, &proof_after_reopen), (size, &first_proof));

    let db = machine.open().unwrap();
    put_payments(&db.collection("payments"), 0..1);
    let last =
        prove_and_check(&db, &doc! {}, &ProveFindOptions { last: true, ..Default::default() })
            .unwrap();
    assert_eq!((last.records, last.covered), (first_proof.records, size));
    let info = db.collection("payments").configure(&[("provable".into(), false.into())]).unwrap();
    assert!(info.maps.is_empty() && info.indexes.iter().all(|index| !index.provable));
    db.wait_until_idle().unwrap();
    assert!(map_run_files(&machine).is_empty());
}

#[test]
fn what_an_answer_could_not_show_is_refused() {
    let db = Db::open(":memory:").unwrap();
    let payments = create_payments(&db, false);
    let refusal = |filter: Document| {
        let error = prove_and_check(&db, &filter, &Default::default()).unwrap_err();
        (error.code(), error.detail().to_owned())
    };
    assert!(
        matches!(refusal(doc! {}), (Code::PreconditionFailed, detail) if detail.contains("provable=true"))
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
    for (filter, code, expected_message) in [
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
        let (actual_code, detail) = refusal(filter);
        assert!(actual_code == code && detail.contains(expected_message), "{detail}");
    }
    payments.configure(&[("ended_field".into(), "gone".into())]).unwrap();
    assert!(refusal(doc! { "customer": 1 }).1.contains("soft-deleted records"));
}
