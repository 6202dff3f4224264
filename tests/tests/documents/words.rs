//! A word index is small, reads little, keeps no erased word, and survives what other indexes survive.
//! `queries/words.rs` compares its results with SQLite.

use std::path::Path;
use std::sync::Arc;

use blockdb::internals::disk::simulated::SimDisk;
use blockdb::internals::host::Host;
use blockdb::internals::host::simulated::{SeededRng, SimClock};
use blockdb::{
    Collection, CollectionOptions, Db, Document, EraseOptions, ErasedRevisions, IndexOptions,
    Options, doc,
};
use blockdb_tests::simulation::master_key;

fn options(disk: &SimDisk, seed: u64) -> Options {
    Options::new().host(Host::simulated(Arc::new(disk.clone()), SimClock::new(0), seed))
}

/// A collection `events` with an index of the words in `log.message`.
fn create_events(db: &Db, options: CollectionOptions) -> Collection {
    let events = db.create_collection("events", options).expect("it succeeds");
    events
        .create_index("words", &["$words(log.message)"], IndexOptions::default())
        .expect("it succeeds");
    events
}

fn event(message: &str) -> Document {
    doc! { "log": { "message": message } }
}

fn words_filter(words: &str) -> Document {
    doc! { "log.message": { "$words": words } }
}

/// The keys of the matches, which must come from the index.
fn matching_keys(events: &Collection, words: &str) -> Vec<String> {
    let find =
        events.find(words_filter(words)).expect("it succeeds").sort("$seq").expect("it succeeds");
    assert_eq!(find.explain().expect("it succeeds").index.as_deref(), Some("words"), "{words}");
    find.all().expect("it succeeds").into_iter().map(|record| record.key).collect()
}

fn assert_verified(db: &Db) {
    assert_eq!(db.verify(&Default::default(), &|_, _| ()).expect("it succeeds").faults, []);
}

/// Ten words: `request`, eight of 5,000 with the frequencies of a language (Zipf's law), and a ticket of its own.
fn random_message(rng: &mut SeededRng, ticket: u64) -> String {
    let mut word = || {
        let rank = 5000_f64.powf(rng.next_below(1 << 20) as f64 / f64::from(1 << 20)) as u64;
        format!("w{:x} ", rank.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 40)
    };
    format!("Request {}T{ticket:07}", (0..8).map(|_| word()).collect::<String>())
}

/// `BLOCKDB_IMAGES` sets the number of records, and `--nocapture` shows the measurements.
#[test]
#[allow(clippy::disallowed_methods, reason = "the variable is outside the engine")]
fn the_index_is_small_and_a_search_reads_only_its_results() {
    let count = std::env::var("BLOCKDB_IMAGES").map_or(10_000, |it| it.parse::<u64>().unwrap());
    let db = options(&SimDisk::new(), 1).open("/db").unwrap();
    let events = create_events(&db, CollectionOptions::new());
    let mut rng = SeededRng::new(1);
    let mut make_record = |i: u64| {
        let rare = if i % (count / 20) == 7 { " chargeback" } else { "" };
        (format!("e{i:07}"), event(&(random_message(&mut rng, i * 7919 % 10_000_000) + rare)))
    };
    events.insert_many((0..count).map(&mut make_record).collect::<Vec<_>>()).unwrap();
    // Freezes the memtable, and waits until it is flushed and no background work is left.
    db.rotate_memtable("events").unwrap();
    db.wait_until_idle().unwrap();
    let index = events.indexes().unwrap().remove(0);
    println!("{count} records, {} entries, {} bytes", index.entries, index.bytes);
    assert!((10 * count..=40 * count).contains(&index.bytes), "{} bytes", index.bytes);

    for (words, limit, expected_count) in [
        ("chargeback", 1000, 20),
        ("request chargeback", 1000, 20),
        ("request", 20, 20),
        ("reque*", 20, 20),
        ("t0007919", 1000, 1),
        ("absent request", 1000, 0),
    ] {
        for sort in ["-$seq", "$seq"] {
            let find = events.find(words_filter(words)).unwrap().sort(sort).unwrap().limit(limit);
            let plan = find.explain().unwrap();
            println!("{words} by {sort}: {:?}, {} records read", plan.index, plan.records_read);
            assert_eq!(plan.records_found, expected_count, "{words}");
            assert!(plan.records_read <= expected_count + expected_count / 2, "{words}: {plan:?}");
        }
    }
    assert_eq!(events.find(words_filter("t*")).unwrap().count().unwrap(), count);
}

#[test]
fn an_erased_word_is_in_no_file() {
    const WORD: &str = "zk3vbn9ht5mrc1ylp8egd4";
    let disk = SimDisk::new();
    let files_with_word = || {
        // Neighbouring keys share their beginnings, so the end of the word is searched.
        let has_word =
            |bytes: Vec<u8>| bytes.windows(12).any(|part| part == &WORD.as_bytes()[10..]);
        disk.files().into_iter().filter(|file| has_word(disk.read_file(file))).collect::<Vec<_>>()
    };
    let db = options(&disk, 1).open("/db").unwrap();
    let events =
        create_events(&db, CollectionOptions::new().revisions(true).set("compression", "none"));
    // The record has the word in capitals, so only the index has it in this form.
    let secret = event(&format!("paid by {}", WORD.to_uppercase()));
    for (key, document) in [("ada", &secret), ("bob", &event("paid")), ("ada", &secret)] {
        events.put(key, document.clone(), None).unwrap();
        db.rotate_memtable("events").unwrap();
    }
    db.wait_until_idle().unwrap();
    events.put("ada", secret, None).unwrap();
    assert!(files_with_word().iter().any(|file| file.extension().is_some_and(|it| it == "idx")));

    let reason = "request 17".to_owned();
    let erase_options =
        EraseOptions { revisions: ErasedRevisions::All, reason, in_background: false };
    assert!(events.erase(&["ada"], &erase_options).unwrap().is_removed);
    assert_eq!(files_with_word(), [""; 0].map(Path::new));
    assert_eq!(matching_keys(&events, "paid"), ["bob"]);
    assert_eq!(events.find(words_filter(WORD)).unwrap().all_revisions(true).count().unwrap(), 0);
    db.rotate_memtable("events").unwrap();
    db.wait_until_idle().unwrap();
    assert_verified(&db);
    db.close().unwrap();
    assert_eq!(files_with_word(), [""; 0].map(Path::new));
}

#[test]
fn an_encrypted_index_survives_a_kill_a_repair_and_a_restore() {
    let disk = SimDisk::new();
    let encrypted_options = |disk: &SimDisk, run| options(disk, run).master_key(master_key(1));
    let db = encrypted_options(&disk, 1).open("/db").unwrap();
    let events = create_events(&db, CollectionOptions::new().set("compression", "none"));
    let others = (0..100).map(|i| (format!("o{i}"), event("nothing special")));
    events.insert_many(others.collect::<Vec<_>>()).unwrap();
    events.insert(("a", event("Überweisung abgelehnt"))).unwrap();
    db.rotate_memtable("events").unwrap();
    db.wait_until_idle().unwrap();
    events.insert(("b", event("zweite UBERWEISUNG"))).unwrap();
    db.backup("/backup").unwrap();
    let has_word = |bytes: Vec<u8>| bytes.windows(10).any(|part| part == b"berweisung");
    assert!(!disk.files().iter().any(|file| has_word(disk.read_file(file))));

    let disk = disk.process_crash_image();
    let check = |folder: &str, run| {
        let db = encrypted_options(&disk, run).open(folder).unwrap();
        db.wait_until_idle().unwrap();
        assert_eq!(matching_keys(&db.collection("events"), "überweis*"), ["a", "b"], "run {run}");
        assert_verified(&db);
        db.close().unwrap();
    };
    check("/db", 2);
    encrypted_options(&disk, 3).repair(Path::new("/db"), None).unwrap();
    check("/db", 4);
    encrypted_options(&disk, 5).restore("/backup", "/again", &[]).unwrap();
    check("/again", 6);
}

#[test]
fn a_document_with_more_words_than_the_index_takes_is_stored_and_found() {
    let db = options(&SimDisk::new(), 1).open("/db").unwrap();
    let events = create_events(&db, CollectionOptions::new());
    let book: String =
        (0..=blockdb::internals::limits::WORD_KEYS_MAX).map(|i| format!("p{i} ")).collect();
    events.insert(("book", event(&book))).unwrap();
    events.insert(("note", event("see p17 again"))).unwrap();
    assert_eq!(matching_keys(&events, "p17"), ["book", "note"]);
    assert_eq!(matching_keys(&events, "again"), ["note"]);
    assert_eq!(events.find(words_filter("again")).unwrap().count().unwrap(), 1);
}

#[test]
fn a_record_with_the_words_in_another_order_or_field_is_not_found() {
    let db = options(&SimDisk::new(), 1).open("/db").unwrap();
    let events = create_events(&db, CollectionOptions::new());
    let wide = db.create_collection("wide", CollectionOptions::new()).unwrap();
    let fields = ["$words(log.message)", "$words(host)"];
    wide.create_index("words", &fields, IndexOptions::default()).unwrap();
    for collection in [&events, &wide] {
        let others = (0..100).map(|i| (format!("o{i}"), event("nothing special")));
        collection.insert_many(others.collect::<Vec<_>>()).unwrap();
        collection.insert(("a", event("payment failed"))).unwrap();
        collection.insert(("b", event("failed payment"))).unwrap();
        collection.insert(("c", doc! { "host": "payment" })).unwrap();
        assert_eq!(matching_keys(collection, "\"payment failed\""), ["a"]);
        assert_eq!(matching_keys(collection, "payment"), ["a", "b"]);
    }
}
