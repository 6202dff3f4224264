//! An erasure in a collection with personal keys removes the keys too. Such a collection stores each key in
//! the erasable body of its record, and not in the leaf.

use std::time::Duration;

use super::*;
use crate::cases::should_run_case;
use crate::disk::simulated::CrashMode;
use crate::proof::LeafKind;
use crate::shard::commit::committer::CommitWork;
use crate::shard::entry::{BatchBuilder, NewRecord};

const DAY_US: u64 = 86_400_000_000;

fn personal_keys_options() -> CollectionOptions {
    uncompressed_options().personal_keys(true)
}

/// The files that contain a part of [`SECRET_TEXT`]. The keys in a table can be shortened.
fn files_with_secret_part(disk: &SimDisk) -> Vec<PathBuf> {
    let is_part = |part: &[u8]| {
        part == &SECRET_TEXT.as_bytes()[..8] || part == &SECRET_TEXT.as_bytes()[8..16]
    };
    let has_part = |bytes: Vec<u8>| bytes.windows(8).any(is_part);
    disk.files().into_iter().filter(|file| has_part(disk.read_file(file))).collect()
}

fn numbered_document(number: i64) -> crate::Document {
    doc! { "number": number }
}

fn assert_key_is_gone(db: &Db) {
    let people = db.collection("people");
    assert_eq!(people.get(SECRET_TEXT).unwrap(), None);
    assert_eq!(people.history(SECRET_TEXT).unwrap(), []);
    assert_eq!(people.prove(SECRET_TEXT).unwrap_err().code(), Code::NotFound);
    let error = erase(db, "people", &[SECRET_TEXT], ErasedRevisions::All).unwrap_err();
    assert_eq!(error.code(), Code::NotFound, "{error}");
    let keys = people.scan(..).all().unwrap().into_iter().map(|record| record.key);
    assert_eq!(keys.collect::<Vec<_>>(), ["a", "z"]);
    assert_eq!(people.count().unwrap(), 2);
    assert_eq!(db.verify(&Default::default(), &|_, _| ()).unwrap().faults, []);
}

#[test]
fn an_erased_personal_key_is_in_no_file_and_can_be_used_again() {
    let disk = SimDisk::new();
    let clock = SimClock::new(0);
    let db = open(&disk, &clock, 1);
    let people = db.create_collection("people", personal_keys_options().revisions(true)).unwrap();
    people.create_index("by_number", &["number"], Default::default()).unwrap();
    for (number, key) in (0..).zip(["a", SECRET_TEXT, "z"]) {
        people.put(key, numbered_document(number), None).unwrap();
    }
    // The key is in tables, in the ledger, in a backup, and in the log.
    db.rotate_memtable("people").unwrap();
    db.wait_until_idle().unwrap();
    db.backup("backup").unwrap();
    people.put(SECRET_TEXT, numbered_document(7), None).unwrap();
    let files = files_with_secret_part(&disk);
    for path_part in ["sstable_", "blockchain_", "/db/log/", "/backup/"] {
        let has_path_part = |file: &PathBuf| file.to_str().unwrap().contains(path_part);
        assert!(files.iter().any(has_path_part), "{path_part}: {files:?}");
    }
    let receipt = people.prove(SECRET_TEXT).unwrap();

    let erased = erase(&db, "people", &[SECRET_TEXT], ErasedRevisions::All).unwrap();
    assert_eq!((erased.records, erased.is_removed), (2, true));
    let remaining = files_with_secret_part(&disk);
    assert!(remaining.iter().all(|file| file.starts_with("/backup")), "{remaining:?}");
    db.backup("backup").unwrap();
    assert_eq!(files_with_secret_part(&disk), Vec::<PathBuf>::new());
    assert_key_is_gone(&db);
    db.close().unwrap();
    assert_key_is_gone(&open(&disk, &clock, 2));
    let host = Host::simulated(Arc::new(disk.clone()), clock.clone(), 3);
    let options = Options::new().host(host);
    options.repair("/db", None).unwrap();
    options.restore("backup", "restored", &[]).unwrap();
    assert_key_is_gone(&options.open("/restored").unwrap());

    let db = open(&disk, &clock, 4);
    assert_key_is_gone(&db);
    let people = db.collection("people");
    assert_eq!(people.insert((SECRET_TEXT, numbered_document(8))).unwrap().revision, 1);
    assert_eq!(people.put(SECRET_TEXT, numbered_document(9), None).unwrap().revision, 2);
    assert_eq!(people.history(SECRET_TEXT).unwrap().len(), 2);
    assert_eq!(people.count().unwrap(), 3);
    let keys = crate::proof::VerifierKeys::parse(&db.verifier_key().unwrap()).unwrap();
    let checked = crate::check(&receipt, &keys).unwrap();
    assert!(checked.body_matches && checked.record.key == SECRET_TEXT, "old receipts stay valid");
}

#[test]
fn a_crash_during_an_erasure_leaves_a_personal_key_that_can_be_erased_or_none() {
    let disk = SimDisk::new();
    let clock = SimClock::new(0);
    let db = open(&disk, &clock, 1);
    let people = db.create_collection("people", personal_keys_options()).unwrap();
    for key in ["a", SECRET_TEXT, "b", "z"] {
        people.insert((key, numbered_document(1))).unwrap();
    }
    db.rotate_memtable("people").unwrap();
    db.wait_until_idle().unwrap();
    let observer_clock = clock.clone();
    disk.set_observer(Some(Arc::new(move |disk, op| {
        if !should_run_case(7, op.index) {
            return;
        }
        let image =
            disk.crash_image(CrashMode::WITH_RELIABLE_SYNC[op.index as usize % 4], op.index);
        let db = open(&image, &observer_clock, 100 + op.index);
        let key_exists = db.collection("people").get(SECRET_TEXT).unwrap().is_some();
        match erase(&db, "people", &[SECRET_TEXT], ErasedRevisions::Only) {
            Ok(erased) => assert!(key_exists && erased.is_removed, "{op:?}"),
            Err(error) => assert!(!key_exists && error.code() == Code::NotFound, "{op:?}: {error}"),
        }
        // Each erasure ends earlier ones.
        assert!(erase(&db, "people", &["b"], ErasedRevisions::Only).unwrap().is_removed);
        assert_eq!(files_with_secret_part(&image), Vec::<PathBuf>::new(), "{op:?}");
        assert_key_is_gone(&db);
    })));
    assert!(erase(&db, "people", &[SECRET_TEXT], ErasedRevisions::Only).unwrap().is_removed);
    disk.set_observer(None);
    let image = disk.crash_image(CrashMode::OrderedPrefix, 1);
    assert_eq!(open(&image, &clock, 2).collection("people").get(SECRET_TEXT).unwrap(), None);
}

#[test]
fn a_personal_key_is_free_before_its_old_entries_have_left_the_tables() {
    for revisions in [false, true] {
        let disk = SimDisk::new();
        let clock = SimClock::new(0);
        let db = open(&disk, &clock, 1);
        let people =
            db.create_collection("people", personal_keys_options().revisions(revisions)).unwrap();
        let options = EraseOptions {
            revisions: ErasedRevisions::All,
            reason: "request 17".to_owned(),
            in_background: true,
        };
        for round in 0..4 {
            assert_eq!(people.insert(("a", numbered_document(round))).unwrap().revision, 1);
            if revisions {
                assert_eq!(people.put("a", numbered_document(round), None).unwrap().revision, 2);
            }
            if round % 2 == 0 {
                db.rotate_memtable("people").unwrap();
            }
            let record = people.get("a").unwrap().unwrap();
            assert_eq!(record.document, numbered_document(round));
            assert_eq!(people.count().unwrap(), 1);
            let erased =
                db.database().eraser().erase("people", &["a"], &options, WriteCaller::default());
            assert_eq!(erased.unwrap().records, 1 + u64::from(revisions));
            assert_eq!(people.get("a").unwrap(), None);
        }
        people.insert(("a", numbered_document(9))).unwrap();
        for is_settled in [false, true] {
            if is_settled {
                db.wait_until_idle().unwrap();
            }
            assert_eq!(people.history("a").unwrap().len(), 1);
            assert_eq!(people.scan(..).all().unwrap().len(), 1);
            assert_eq!(db.verify(&Default::default(), &|_, _| ()).unwrap().faults, []);
        }
        db.close().unwrap();
        let record = open(&disk, &clock, 2).collection("people").get("a").unwrap().unwrap();
        assert_eq!((record.revision, record.document), (1, numbered_document(9)));
    }
}

#[test]
fn a_personal_key_stays_known_while_one_of_its_revisions_is_held() {
    let disk = SimDisk::new();
    let clock = SimClock::new(0);
    let db = open(&disk, &clock, 1);
    let options = personal_keys_options().revisions(true).set("retain_max_days", 10);
    let people = db.create_collection("people", options).unwrap();
    for number in 1..=3 {
        people.put("a", numbered_document(number), None).unwrap();
    }
    people.put("b", numbered_document(4), None).unwrap();
    people.hold("case 7", &[], Some(&numbered_document(2))).unwrap();
    people.hold("case 8", &["b"], None).unwrap();
    let shard = &db.database().shard;
    clock.advance_us(11 * DAY_US);
    let expire = || shard.purger.expire_and_purge(shard, Duration::from_secs(3600)).unwrap();
    expire();
    let remaining_revisions = |key: &str| {
        let records = people.history(key).unwrap();
        records.into_iter().map(|record| record.revision).collect::<Vec<_>>()
    };
    assert_eq!((remaining_revisions("a"), remaining_revisions("b")), (vec![2, 3], vec![1]));
    // The confirmation is needed, because records expire at once without the hold.
    people.release_confirmed("case 7").unwrap();
    expire();
    assert_eq!((remaining_revisions("a"), remaining_revisions("b")), (vec![], vec![1]));
    assert_eq!(people.get("a").unwrap(), None);
    // The stored hold does not contain the key.
    let stored = db.collection("_system").scan(..).all().unwrap();
    assert!(stored.iter().all(|record| !record.document.to_json().contains("\"b\"")));
    assert_eq!(people.holds().unwrap()[0].keys, ["b"]);
}

#[test]
fn a_hold_for_a_damaged_record_protects_all_records_until_it_is_released() {
    let disk = SimDisk::new();
    let clock = SimClock::new(0);
    let db = open(&disk, &clock, 1);
    let people = db.create_collection("people", personal_keys_options()).unwrap();
    people.insert(("a", numbered_document(1))).unwrap();
    people.seal().unwrap();
    let dir = db.database().shard.snapshot().by_name("people").unwrap().collection.dir.clone();
    let ledger = dir.join("blockchain_000001.dat");
    let document_end = disk.read_file(&ledger).len() as u64;
    people.hold("case 7", &["a"], None).unwrap();
    people.insert(("b", numbered_document(2))).unwrap();
    db.rotate_memtable("people").unwrap();
    db.wait_until_idle().unwrap();
    let disk = disk.process_crash_image();
    disk.flip_bits(&ledger, document_end - 1, 1);

    let db = open(&disk, &clock, 2);
    let people = db.collection("people");
    assert_eq!(people.get("a").unwrap_err().code(), Code::Corrupt);
    let error = erase(&db, "people", &["b"], ErasedRevisions::Only).unwrap_err();
    assert_eq!(error.code(), Code::Retained, "{error}");
    assert_eq!(people.holds().unwrap()[0].name, "case 7");
    people.release("case 7").unwrap();
    assert!(people.holds().unwrap().is_empty());
}

#[test]
fn an_erasure_of_a_person_takes_the_earlier_revisions_of_a_personal_key_along() {
    let disk = SimDisk::new();
    let clock = SimClock::new(0);
    let db = open(&disk, &clock, 1);
    let schema = doc! { "properties": { "customer": { "x-subject": true } } };
    let options = personal_keys_options().revisions(true).schema(schema.try_to_object().unwrap());
    let letters = db.create_collection("letters", options).unwrap();
    for customer in ["ada", "bob", "ada", "bob"] {
        letters.put("l", doc! { "customer": customer }, None).unwrap();
    }
    letters.put("m", doc! { "customer": "ada" }, None).unwrap();
    letters.hold("case 7", &[], Some(&doc! { "customer": "bob" })).unwrap();
    let report = db.erase_subject("ada", "request 1").unwrap();
    assert_eq!((report.records(), report.collections[0].retained), (2, 1));
    letters.release_confirmed("case 7").unwrap();
    let report = db.erase_subject("ada", "request 1").unwrap();
    assert_eq!((report.records(), report.collections[0].retained), (4, 0));
    assert_eq!(letters.history("l").unwrap().len(), 1, "the newest revision is about another one");
    assert_eq!(letters.get("m").unwrap(), None);
    let second_report = db.erase_subject("ada", "request 1").unwrap();
    assert_eq!(second_report.collections, report.collections);
    assert_eq!(db.verify(&Default::default(), &|_, _| ()).unwrap().faults, []);
}

#[test]
fn a_restore_of_an_earlier_block_does_not_bring_a_personal_key_back() {
    let disk = SimDisk::new();
    let clock = SimClock::new(0);
    let db = open(&disk, &clock, 1);
    let people = db.create_collection("people", personal_keys_options().block_records(4)).unwrap();
    people.insert_many(["a", SECRET_TEXT, "z"].map(|key| (key, numbered_document(1)))).unwrap();
    people.hold("case 7", &["a"], None).unwrap();
    db.wait_until_idle().unwrap();
    people.insert(("later", numbered_document(2))).unwrap();
    people.hold("case 8", &["later"], None).unwrap();
    erase(&db, "people", &[SECRET_TEXT], ErasedRevisions::Only).unwrap();
    db.backup("backup").unwrap();
    db.close().unwrap();
    let host = Host::simulated(Arc::new(disk.clone()), clock.clone(), 2);
    let options = Options::new().host(host);
    options.restore("backup", "restored", &[("people", 0)]).unwrap();
    let db = options.open("/restored").unwrap();
    assert_key_is_gone(&db);
    // The second hold names a record that is no longer there. So it protects all records.
    let people = db.collection("people");
    people.release("case 7").unwrap();
    assert_eq!(
        erase(&db, "people", &["z"], ErasedRevisions::Only).unwrap_err().code(),
        Code::Retained
    );
    people.release("case 8").unwrap();
    assert_eq!(erase(&db, "people", &["z"], ErasedRevisions::Only).unwrap().records, 1);
}

#[test]
fn whether_keys_are_personal_cannot_be_changed() {
    let db = open(&SimDisk::new(), &SimClock::new(0), 1);
    db.create_collection("people", personal_keys_options()).unwrap();
    db.create_collection("events", uncompressed_options()).unwrap();
    for (name, requested) in [("people", false), ("events", true)] {
        let setting_change =
            |is_enabled| [("personal_keys".to_owned(), crate::Value::Bool(is_enabled))];
        let error = db.database().configure(name, &setting_change(requested), &None).unwrap_err();
        assert_eq!(error.code(), Code::Unsupported, "{error}");
        db.database().configure(name, &setting_change(!requested), &None).unwrap();
    }
}

#[test]
fn verify_finds_a_leaf_that_shows_a_personal_key() {
    let db = open(&SimDisk::new(), &SimClock::new(0), 1);
    let people = db.create_collection("people", personal_keys_options()).unwrap();
    people.insert(("a", numbered_document(1))).unwrap();
    let shard = &db.database().shard;
    let mut batch = BatchBuilder::new(shard.write_permit().unwrap(), None);
    batch.begin_collection_part(shard.snapshot().by_name("people").unwrap().collection.id);
    let body = numbered_document(2);
    let record = NewRecord::unkeyed(LeafKind::Record, &body, [7; 16]);
    batch.add_record(&NewRecord { key: Some(b"b"), ..record });
    let written = shard.commit(CommitWork::Write(batch.finish())).unwrap();
    db.wait_until_idle().unwrap();
    let faults = db.verify(&Default::default(), &|_, _| ()).unwrap().faults;
    let fault_seqs: Vec<_> = faults.iter().map(|fault| fault.seq).collect();
    assert_eq!(fault_seqs, [written.first_seqs.first().copied()], "{faults:?}");
}
