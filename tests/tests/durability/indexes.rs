//! Crashes during changes of schemas and indexes: while an index is built, a schema changes, or a collection is dropped
//! and created again under the same name. Afterwards the database opens and has every acknowledged record. Each change
//! is applied completely or not at all, and unfinished indexes are completed. Each index equals a rebuilt one: `verify`
//! compares them, and queries return the same with and without indexes.

use blockdb::internals::disk::simulated::CrashMode;
use blockdb::internals::host::simulated::SeededRng;
use blockdb::{
    Code, Collection, CollectionOptions, Db, Document, Durability, Error, IndexOptions, Object,
    Options, Result, Value, VerifyOptions, doc,
};
use blockdb_tests::simulation::{DB_DIR, SimMachine, mix_seeds, tiny_tuning};

/// The acknowledged operations of the workload.
#[derive(Clone, Debug, Default)]
struct AckedState {
    records: Vec<(String, Document)>,
    schema_version: u32,
    indexes: Vec<&'static str>,
    dropped_indexes: Vec<&'static str>,
    /// The collection is being dropped and may no longer exist.
    is_dropping: bool,
}

fn random_record(number: u64, rng: &mut SeededRng) -> (String, Document) {
    let tags: Vec<Value> =
        (0..rng.next_below(4)).map(|_| Value::String(format!("t{}", rng.next_below(6)))).collect();
    let mut object = Object::new();
    object.insert("n", Value::Int(rng.next_below(9) as i64));
    object.insert("id", Value::Int(number as i64));
    object.insert("tags", Value::Array(tags));
    if rng.next_below(3) == 0 {
        object.insert("rare", Value::String(format!("r{}", rng.next_below(4))));
    }
    (format!("k{:03}", number.wrapping_mul(37) % 1000), Document::from_value(&object).expect("ok"))
}

struct Workload {
    db: Db,
    things: Collection,
    rng: SeededRng,
    next_record_number: u64,
}

impl Workload {
    fn insert(&mut self, count: u64, acked: &mut AckedState) -> Result<()> {
        for _ in 0..count {
            let (key, document) = random_record(self.next_record_number, &mut self.rng);
            self.next_record_number += 1;
            self.things.insert((&key[..], document.clone()))?;
            acked.records.push((key, document));
        }
        Ok(())
    }

    fn create_index(
        &mut self,
        name: &'static str,
        fields: &[&str],
        unique: bool,
        sparse: bool,
        acked: &mut AckedState,
    ) -> Result<()> {
        let options = IndexOptions { unique, sparse, ..IndexOptions::default() };
        self.things.create_index(name, fields, options)?;
        acked.indexes.push(name);
        Ok(())
    }

    fn flush(&self) -> Result<()> {
        // Freezes the memtable, which the background work then flushes.
        self.db.rotate_memtable("things")?;
        self.db.run_background()
    }
}

fn schema(required: &[&str]) -> Document {
    doc! {
        "type": "object",
        "properties": { "n": { "type": "integer", "minimum": 0 }, "tags": { "type": "array" } },
        "required": required.iter().map(|name| Value::String((*name).to_owned())).collect::<Vec<_>>()
    }
}

/// Runs the workload. `acked` records its progress.
fn run_workload(machine: &SimMachine, seed: u64, acked: &mut AckedState) -> Result<()> {
    let db = machine.open()?;
    let things = db.create_collection("things", CollectionOptions::new().block_records(7))?;
    let mut workload = Workload { db, things, rng: SeededRng::new(seed), next_record_number: 0 };
    workload.insert(25, acked)?;
    workload.flush()?;
    workload.create_index("by_n", &["n", "-id"], false, false, acked)?;
    workload.insert(10, acked)?;
    workload.create_index("by_tag", &["tags"], false, false, acked)?;
    workload.things.set_schema(&schema(&["n"]))?;
    acked.schema_version = 1;
    workload.flush()?;
    workload.create_index("by_id", &["id"], true, false, acked)?;
    workload.insert(15, acked)?;
    workload.create_index("by_rare", &["rare"], false, true, acked)?;
    workload.things.set_schema(&schema(&["n", "id"]))?;
    acked.schema_version = 2;
    workload.db.make_restart_point()?;
    workload.things.drop_index("by_tag")?;
    acked.indexes.retain(|name| *name != "by_tag");
    acked.dropped_indexes.push("by_tag");
    workload.insert(9, acked)?;
    workload.flush()?;
    workload.create_index("by_tag", &["-tags"], false, false, acked)?;
    acked.is_dropping = true;
    workload.db.drop_collection("things", false)?;
    *acked = AckedState::default();
    workload.things =
        workload.db.create_collection("things", CollectionOptions::new().block_records(5))?;
    workload.insert(12, acked)?;
    workload.create_index("by_n", &["n"], false, false, acked)?;
    workload.flush()?;
    workload.db.close()
}

fn sorted_keys(query: blockdb::Find) -> Result<Vec<String>> {
    let mut keys: Vec<String> = query.all()?.into_iter().map(|record| record.key).collect();
    keys.sort();
    Ok(keys)
}

/// Checks the database after a crash.
fn check_after_crash(machine: &SimMachine, acked: &AckedState) -> Result<(), String> {
    let to_message = |error: Error| error.to_string();
    let db = machine.open().map_err(to_message)?;
    for _ in 0..50 {
        db.run_background().map_err(to_message)?;
    }
    let things = db.collection("things");
    let info = match things.describe() {
        Err(error) if error.code() == Code::CollectionNotFound => {
            // The collection does not exist yet, or was dropped and not created again.
            let may_be_missing = acked.records.is_empty() || acked.is_dropping;
            return if may_be_missing { Ok(()) } else { Err("the collection is gone".to_owned()) };
        }
        info => info.map_err(to_message)?,
    };
    // The drop may have succeeded without an answer. The collection is then a new one.
    let is_recreated = acked.is_dropping && things.count().map_err(to_message)? < 30;
    if !is_recreated {
        for (key, document) in &acked.records {
            let found = things.get(key).map_err(to_message)?;
            if found.as_ref().map(|record| &record.document) != Some(document) {
                return Err(format!("record {key} was acknowledged, found {found:?}"));
            }
        }
        if info.schema.as_ref().map_or(0, |schema| schema.version) < acked.schema_version {
            return Err(format!(
                "schema {} was acknowledged: {:?}",
                acked.schema_version, info.schema
            ));
        }
        for name in &acked.indexes {
            let index = info.indexes.iter().find(|index| index.name == *name);
            // An unanswered drop may have succeeded.
            if index.is_none() && *name != "by_tag" {
                return Err(format!("index {name} was acknowledged and is gone"));
            }
        }
    }
    for index in things.indexes().map_err(to_message)? {
        if index.state != "ready" || index.built < 1.0 {
            return Err(format!("index {} is {} ({})", index.name, index.state, index.built));
        }
    }
    check_indexes_match_scan(&things).map_err(to_message)?;
    let report = db.verify(&VerifyOptions::default(), &|_, _| {}).map_err(to_message)?;
    if !report.is_clean() {
        return Err(format!("verify finds {:?}", report.faults));
    }
    db.close().map_err(to_message)?;
    // `repair` can rebuild all derived data.
    let options = machine.options();
    options.repair(std::path::Path::new(DB_DIR), None).map_err(to_message)?;
    let db = machine.open().map_err(to_message)?;
    check_indexes_match_scan(&db.collection("things")).map_err(to_message)?;
    let report = db.verify(&VerifyOptions::default(), &|_, _| {}).map_err(to_message)?;
    if report.is_clean() {
        Ok(())
    } else {
        Err(format!("after a repair verify finds {:?}", report.faults))
    }
}

/// Checks that queries give the same results with the existing indexes as a check of each record.
fn check_indexes_match_scan(things: &Collection) -> Result<()> {
    let records = things.revisions(None, None)?.collect::<Result<Vec<_>>>()?;
    let check_query = |filter: Document, predicate: &dyn Fn(&Object) -> bool| -> Result<()> {
        let mut expected = Vec::new();
        for record in &records {
            if predicate(&record.document.try_to_object()?) {
                expected.push(record.key.clone());
            }
        }
        expected.sort();
        let found = sorted_keys(things.find(filter.clone())?)?;
        if found == expected {
            Ok(())
        } else {
            Err(Error::new(Code::Internal, format!("{filter:?}: {found:?}, not {expected:?}")))
        }
    };
    for n in 0..9i64 {
        check_query(doc! { "n": n }, &|object| object.get("n") == Some(&Value::Int(n)))?;
    }
    for tag in ["t0", "t3", "t5"] {
        let predicate = |object: &Object| {
            let tags = object.get("tags").and_then(Value::as_array).unwrap_or_default();
            tags.iter().any(|value| value.as_str() == Some(tag))
        };
        check_query(doc! { "tags": tag }, &predicate)?;
    }
    let id = |object: &Object| object.get("id").and_then(Value::as_i64).unwrap_or(-1);
    check_query(doc! { "id": { "$gte": 10, "$lt": 20 } }, &|object| {
        (10..20).contains(&id(object))
    })?;
    check_query(doc! { "rare": { "$exists": true } }, &|object| object.contains("rare"))
}

#[test]
fn a_crash_at_every_step_of_an_index_or_schema_leaves_all_or_nothing() {
    let seed = std::env::var("BLOCKDB_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(1);
    let uncrashed = SimMachine::new(tiny_tuning(), Durability::Sync, seed);
    let mut acked = AckedState::default();
    run_workload(&uncrashed, seed, &mut acked).expect("without a crash all of it works");
    check_after_crash(&uncrashed, &acked).expect("and is as told");
    let operations = uncrashed.disk.op_count();
    // Debug builds try one in 23 operations, selected by the seed.
    let stride = if blockdb_tests::is_debug_build() { 23 } else { 1 };
    let mut checked_count = 0;
    for step in (1 + seed % stride..operations).step_by(stride as usize) {
        let machine = SimMachine::new(tiny_tuning(), Durability::Sync, seed);
        machine.disk.crash_at_op(step);
        let mut acked = AckedState::default();
        // The run ends with an error at the crash. `acked` keeps the operations acknowledged before it.
        let _ = run_workload(&machine, seed, &mut acked);
        let modes = [CrashMode::OrderedPrefix, CrashMode::LostDirEntries];
        for (mode_index, mode) in modes.into_iter().enumerate() {
            let image =
                machine.disk.crash_image(mode, mix_seeds(seed, step * 2 + mode_index as u64));
            let crashed = machine.with_disk(image, step);
            if let Err(error) = check_after_crash(&crashed, &acked) {
                panic!(
                    "a crash at operation {step} of {operations}, mode {mode:?}: {error}\n  told: \
                     {acked:?}\n  repeat: BLOCKDB_SEED={seed} cargo test -p blockdb-tests --test \
                     durability indexes::"
                );
            }
            checked_count += 1;
        }
    }
    println!("{checked_count} crash images of {operations} operations, seed {seed}");
    assert!(checked_count > 10);
}

#[test]
fn of_two_writers_of_one_value_exactly_one_wins() {
    let folder = tempfile::tempdir().expect("a folder");
    let db = Options::new().open(folder.path().join("db")).expect("it opens");
    let users = db.create_collection("users", CollectionOptions::new()).expect("made");
    let unique = IndexOptions { unique: true, ..IndexOptions::default() };
    users.create_index("by_email", &["email"], unique).expect("built");
    for round in 0..200 {
        let wins: usize = std::thread::scope(|scope| {
            let writers: Vec<_> = (0..4)
                .map(|writer| {
                    let users = users.clone();
                    scope.spawn(move || {
                        let key = format!("u-{round}-{writer}");
                        let document = doc! { "email": format!("mail-{round}"), "writer": writer };
                        match users.insert((&key[..], document)) {
                            Ok(_) => 1,
                            Err(error) if error.code() == Code::DuplicateKey => 0,
                            Err(error) => panic!("{error}"),
                        }
                    })
                })
                .collect();
            writers.into_iter().map(|writer| writer.join().expect("no panic")).sum()
        });
        assert_eq!(wins, 1, "round {round}");
    }
    assert_eq!(users.count().expect("count"), 200);
}

#[test]
fn an_index_is_built_while_records_come_in() {
    let folder = tempfile::tempdir().expect("a folder");
    let db = Options::new().open(folder.path().join("db")).expect("it opens");
    let things = db.create_collection("things", CollectionOptions::new()).expect("made");
    std::thread::scope(|scope| {
        let writer = things.clone();
        let writer_thread = scope.spawn(move || {
            let items = (0..20_000i64).map(|n| (format!("k{n:06}"), doc! { "n": n % 97, "id": n }));
            writer.insert_many(items).expect("inserted");
        });
        for (name, fields) in [("a", ["n", "id"]), ("b", ["-id", "n"])] {
            let options = IndexOptions { unique: true, ..IndexOptions::default() };
            things.create_index(name, &fields, options).expect("built in use");
        }
        writer_thread.join().expect("no panic");
    });
    let found = things.find(doc! { "n": 5, "id": { "$gte": 1_000 } }).expect("a query");
    let explain = found.explain().expect("a plan");
    assert_eq!(explain.index.as_deref(), Some("a"));
    assert_eq!(explain.records_read, explain.records_found);
    assert_eq!(
        found.count().expect("count"),
        (1_000..20_000).filter(|n| n % 97 == 5).count() as u64
    );
    let report = db.verify(&VerifyOptions::default(), &|_, _| {}).expect("verify runs");
    assert!(report.is_clean(), "{:?}", report.faults);
}

#[test]
fn a_unique_index_over_duplicate_values_fails_and_names_them() {
    let folder = tempfile::tempdir().expect("a folder");
    let db = Options::new().open(folder.path().join("db")).expect("it opens");
    let things = db.create_collection("things", CollectionOptions::new()).expect("made");
    things.insert(("a", doc! { "n": 1 })).expect("inserted");
    things.insert(("b", doc! { "n": 1.0 })).expect("inserted");
    let unique = IndexOptions { unique: true, ..IndexOptions::default() };
    let error = things.create_index("by_n", &["n"], unique.clone()).expect_err("not unique");
    assert_eq!(error.code(), Code::DuplicateKey);
    assert!(error.errors()[0].found.contains("\"a\""), "{:?}", error.errors());
    assert_eq!(things.indexes().expect("indexes")[0].state, "failed");
    things.drop_index("by_n").expect("dropped");
    things.create_index("by_n", &["n"], IndexOptions::default()).expect("built");
    let report = db.verify(&VerifyOptions::default(), &|_, _| {}).expect("verify runs");
    assert!(report.is_clean(), "{:?}", report.faults);
}

#[test]
fn counters_of_operations_and_refusals_continue_after_reopening() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("db");
    for round in 1..=3u64 {
        let db = Options::new().open(&path).expect("it opens");
        let options = CollectionOptions::new().schema(schema(&["n"]).to_object());
        let things = db.create_collection("things", options.if_not_exists(true)).expect("made");
        things.insert((&format!("k{round}")[..], doc! { "n": 1 })).expect("fits");
        let refused = things.insert(("other", doc! { "n": -1 })).expect_err("breaks the schema");
        assert_eq!(refused.code(), Code::SchemaViolation);
        things.get("k1").expect("read").expect("there");
        let stats = things.stats().expect("figures");
        assert_eq!((stats.validation_accepted, stats.validation_rejected), (round, round));
        assert_eq!(stats.operations["insert"].count, 2 * round);
        assert_eq!(stats.operations["get"].count, round);
        db.close().expect("it closes");
    }
    let db = Options::new().read_only(true).open(&path).expect("it opens to read");
    assert_eq!(db.collection("things").stats().expect("figures").operations["insert"].count, 6);
    let report = db.verify(&VerifyOptions::default(), &|_, _| {}).expect("verify runs");
    assert!(report.is_clean(), "{:?}", report.faults);
}

#[test]
fn dropping_a_collection_ends_its_running_reads() {
    let folder = tempfile::tempdir().expect("a folder");
    let db = Options::new().open(folder.path().join("db")).expect("it opens");
    let things = db.create_collection("things", CollectionOptions::new()).expect("made");
    things.insert_many((0..2_000i64).map(|n| (format!("k{n:05}"), doc! { "n": n }))).expect("in");
    things.create_index("by_n", &["n"], IndexOptions::default()).expect("built");
    let mut scan = things.scan(..).into_iter();
    let mut find = things.find(doc! { "n": { "$gte": 0 } }).expect("a query").into_iter();
    let mut changes = things.revisions(None, None).expect("changes");
    for _ in 0..3 {
        scan.next().expect("a record").expect("read");
        find.next().expect("a record").expect("read");
        changes.next().expect("a record").expect("read");
    }
    db.drop_collection("things", true).expect("dropped");
    let recreated = db.create_collection("things", CollectionOptions::new()).expect("made again");
    recreated.insert(("k00000", doc! { "other": true })).expect("inserted");
    for first_error in
        [scan.find(Result::is_err), find.find(Result::is_err), changes.find(Result::is_err)]
    {
        let error = first_error.expect("it does not go on to the end").expect_err("an error");
        assert_eq!(error.code(), Code::CollectionNotFound);
    }
    assert_eq!(recreated.count().expect("count"), 1);
    assert!(recreated.indexes().expect("indexes").is_empty(), "nothing is shared with the old one");
    let report = db.verify(&VerifyOptions::default(), &|_, _| {}).expect("verify runs");
    assert!(report.is_clean(), "{:?}", report.faults);
}

#[test]
fn indexes_asked_for_at_once_are_each_built_once() {
    let folder = tempfile::tempdir().expect("a folder");
    let db = Options::new().memory_mb(16).open(folder.path().join("db")).expect("it opens");
    let things = db.create_collection("things", CollectionOptions::new()).expect("made");
    let total = 60_000i64;
    things.insert_many((0..total).map(|n| (format!("k{n:06}"), doc! { "n": n }))).expect("in");
    let unique = IndexOptions { unique: true, background: true, ..IndexOptions::default() };
    for (name, fields) in [("a", ["n"]), ("b", ["-n"]), ("c", ["n"])] {
        things.create_index(name, &fields, unique.clone()).expect("asked for");
    }
    // Waits until no background work is left, which includes the index builds.
    db.wait_until_idle().expect("all is built");
    for index in things.indexes().expect("indexes") {
        assert_eq!((&index.state[..], index.entries), ("ready", total as u64), "{index:?}");
    }
    let report = db.verify(&VerifyOptions::default(), &|_, _| {}).expect("verify runs");
    assert!(report.is_clean(), "{:?}", report.faults);
}
