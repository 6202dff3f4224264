//! A full disk stops the new records of a server, and nothing else. `cluster/full_disks.rs` checks three nodes.

#![allow(clippy::unwrap_used, reason = "the tests share their steps")]

use std::collections::BTreeMap;
use std::sync::Arc;

use blockdb::internals::access::{
    AccessGuard, AccessRegistry, AccessRequest, AccessResult, AuditEvent, AuditLog, AuditOutcome,
    NewToken,
};
use blockdb::internals::disk::Vfs;
use blockdb::internals::disk::simulated::CrashMode;
use blockdb::internals::host::simulated::SeededRng;
use blockdb::unstable::local_clients::ProcessKind;
use blockdb::{
    Code, CollectionOptions, Db, Durability, EraseOptions, IndexOptions, Result, VerifyOptions, doc,
};
use blockdb_tests::simulation::full_disk::{
    OTHER_FILE, VOLUME_BYTES, random_text, small_volume_tuning,
};
use blockdb_tests::simulation::{DB_DIR, SimMachine, file_search};

const SERVER: ProcessKind = ProcessKind::Server { has_tokens: true };
const RESERVE_PATH: &str = "/db/reserved";
const SECRET_TEXT: &str = "7qXw-Zk3vBn9-hT5mRc1-yLp8eGd4";
const DAY_US: u64 = 86_400_000_000;

/// The database of a server on a small volume.
struct Server {
    machine: SimMachine,
    db: Db,
    rng: SeededRng,
    /// The free space that the disk always reports, if it does not know it.
    false_free_bytes: Option<u64>,
    /// The acknowledged texts, by collection and key.
    acknowledged: BTreeMap<(&'static str, String), String>,
    insert_count: u64,
}

impl Server {
    fn start(seed: u64, false_free_bytes: Option<u64>) -> Server {
        let mut machine = SimMachine::new(small_volume_tuning(), Durability::Sync, seed);
        machine.master_keys.extend((seed % 4 == 3).then_some(1));
        machine.disk.set_capacity(Some(VOLUME_BYTES));
        machine.disk.set_free_bytes(false_free_bytes);
        let db = machine.options().process_kind(SERVER).open(DB_DIR).unwrap();
        for name in ["bulk", "kept"] {
            db.create_collection(name, CollectionOptions::new().block_records(4)).unwrap();
        }
        let rng = SeededRng::new(seed);
        Server {
            machine,
            db,
            rng,
            false_free_bytes,
            acknowledged: BTreeMap::new(),
            insert_count: 0,
        }
    }

    fn insert(&mut self, collection: &'static str) -> Result<()> {
        self.insert_count += 1;
        let key = format!("k{}", self.insert_count);
        let text = random_text(&mut self.rng);
        self.db.collection(collection).insert((key.clone(), doc! { "text": text.clone() }))?;
        self.acknowledged.insert((collection, key), text);
        Ok(())
    }

    /// Inserts up to `count_max` records. Returns how many were accepted before the first refusal.
    fn load(&mut self, count_max: u64) -> u64 {
        for count in 0..count_max {
            let collection = if self.rng.chance(1, 10) { "kept" } else { "bulk" };
            if let Err(error) = self.insert(collection) {
                assert_eq!(error.code(), Code::StorageFull, "{error}");
                assert!(!error.outcome_unknown(), "{error}");
                return count;
            }
            if self.rng.chance(1, 4) {
                self.run_background();
            }
        }
        count_max
    }

    fn run_background(&self) {
        self.machine.clock.advance_us(1_000_000);
        if let Err(error) = self.db.run_background() {
            assert_eq!(error.code(), Code::StorageFull, "{error}");
        }
    }

    /// Cuts the power or kills the process, and starts again. Another program takes all space meanwhile.
    fn restart_on_full_disk(&mut self) {
        let old_disk = &self.machine.disk;
        let disk = match self.rng.next_below(5) as usize {
            4 => old_disk.process_crash_image(),
            mode => old_disk.crash_image(CrashMode::WITH_RELIABLE_SYNC[mode], self.rng.next_u64()),
        };
        disk.set_free_bytes(self.false_free_bytes);
        disk.fill_with_file(OTHER_FILE);
        self.machine = self.machine.with_disk(disk, 1);
        self.db = self.machine.options().process_kind(SERVER).open(DB_DIR).unwrap();
    }

    fn create_token(&self, name: &str) -> String {
        let roles = ["admin", "eraser", "operator"].map(str::to_owned).to_vec();
        let new_token = NewToken { name: name.to_owned(), roles, ..NewToken::default() };
        match self.db.manage_access(&AccessRequest::CreateToken(new_token)).unwrap() {
            AccessResult::Issued(issued) => issued.token,
            other => panic!("{other:?}"),
        }
    }

    /// Returns a handle whose calls are checked and audited.
    fn login(&self, token: &str) -> Result<Db> {
        let registry = Arc::new(AccessRegistry::new(self.db.database()));
        let guard = AccessGuard {
            principal: registry.authenticate(token)?,
            registry,
            client_address: None,
            audit_log: Arc::new(AuditLog::new(self.db.database())),
            audited_read_patterns: Arc::new([]),
            is_rechecked_by_leader: false,
        };
        Ok(self.db.with_access_guard(&Arc::new(guard)))
    }

    /// The operations whose success the audit log has recorded.
    fn audited_operations(&self) -> Vec<String> {
        let events =
            self.db.collection("_audit").find(doc! { "outcome": "done" }).unwrap().all().unwrap();
        let operations =
            events.iter().map(|event| event.document.get("operation").unwrap().unwrap());
        operations.map(|operation| operation.as_str().unwrap().to_owned()).collect()
    }

    /// Checks that the database has exactly the acknowledged records.
    fn check_records(&self) {
        let mut found = BTreeMap::new();
        for name in
            ["bulk", "kept"].into_iter().filter(|name| self.db.collection(name).count().is_ok())
        {
            for record in self.db.collection(name).scan(..).all().unwrap() {
                let text = record.document.get("text").unwrap().unwrap();
                found.insert((name, record.key.clone()), text.as_str().unwrap().to_owned());
            }
        }
        assert!(found == self.acknowledged, "{} of {}", found.len(), self.acknowledged.len());
    }

    fn verify(&self) {
        let report = self.db.verify(&VerifyOptions::default(), &|_, _| {}).unwrap();
        assert!(report.is_clean(), "{:?}", report.faults);
        assert!(!report.not_checked.concat().contains("reserve"), "{:?}", report.not_checked);
    }
}

/// The sizes of the files of the reserve.
fn reserve_sizes(machine: &SimMachine) -> Vec<u64> {
    let pieces = machine.disk.files().into_iter().filter(|path| path.starts_with(RESERVE_PATH));
    pieces.map(|path| machine.disk.read_file(&path).len() as u64).collect()
}

fn live_through_full_disk(seed: u64, false_free_bytes: Option<u64>) {
    let mut server = Server::start(seed, false_free_bytes);
    let operator_token = server.create_token("operator");
    let stolen_token = server.create_token("stolen");
    let people = server.db.create_collection("people", CollectionOptions::new()).unwrap();
    people.create_index("by_name", &["name"], IndexOptions::default()).unwrap();
    people.insert(("ada", doc! { "name": SECRET_TEXT })).unwrap();
    people.insert(("bob", doc! { "name": "Bob" })).unwrap();
    server.db.rotate_memtable("people").unwrap();
    let expiring = CollectionOptions::new().set("retain_max_days", 1);
    server.db.create_collection("visits", expiring).unwrap().insert(doc! { "n": 1 }).unwrap();

    // The records fill the disk, or another program does.
    if seed.is_multiple_of(2) {
        let count = 300 + server.rng.next_below(100);
        assert_eq!(server.load(count), count);
        server.machine.disk.fill_with_file(OTHER_FILE);
    }
    assert!(server.load(2000) < 2000);
    let stored_bytes: usize = server.acknowledged.values().map(String::len).sum();
    assert!(seed.is_multiple_of(2) || stored_bytes as u64 > VOLUME_BYTES / 2, "{stored_bytes}");
    server.check_records();

    let operator = server.login(&operator_token).unwrap();
    operator.collection("people").hold("case", &["bob"], None).unwrap();
    operator.manage_access(&AccessRequest::RevokeToken { name: "stolen".to_owned() }).unwrap();
    let options = EraseOptions { reason: "request 17".to_owned(), ..EraseOptions::default() };
    assert!(operator.collection("people").erase(&["ada"], &options).unwrap().is_removed);
    assert!(file_search::files_containing_text(&server.machine.disk, SECRET_TEXT).is_empty());
    server.machine.clock.advance_us(2 * DAY_US);
    server.run_background();
    assert_eq!(server.db.collection("visits").count().unwrap(), 0);

    for _ in 0..3 {
        server.restart_on_full_disk();
        server.check_records();
        assert!(server.load(50) < 50);
    }
    assert!(server.login(&stolen_token).is_err());
    assert_eq!(server.db.collection("people").holds().unwrap().len(), 1);

    let operator = server.login(&operator_token).unwrap();
    assert!(operator.drop_collection("bulk", true).unwrap().erased);
    server.acknowledged.retain(|(collection, _), _| *collection != "bulk");
    assert_eq!(
        server.audited_operations()[2..],
        ["hold", "revoke_token", "erase", "purge_collection"]
    );
    (0..20).for_each(|_| server.insert("kept").unwrap());
    server.run_background();
    server.check_records();
    server.verify();
    server.db.close().unwrap();
}

#[test]
fn a_full_disk_stops_new_records_and_nothing_else() {
    for seed in 0..8 {
        println!("seed {seed}");
        live_through_full_disk(seed, None);
    }
}

#[test]
fn the_reserve_works_on_a_disk_that_reports_a_wrong_free_space() {
    for (seed, false_free_bytes) in
        [(8, 0), (9, 0), (10, 4096), (11, 4096), (12, 1 << 40), (13, 1 << 40)]
    {
        println!("seed {seed}");
        live_through_full_disk(seed, Some(false_free_bytes));
    }
}

#[test]
fn a_server_that_has_used_up_its_reserve_runs_no_call_unrecorded_and_still_starts() {
    let mut server = Server::start(0, None);
    let token = server.create_token("operator");
    server.load(50);
    let audit_log = AuditLog::new(server.db.database());
    // The small events take the space that a large one leaves.
    for detail in ["x".repeat(1000), String::new()] {
        let event = AuditEvent {
            detail: Some(&detail),
            ..AuditEvent::new(None, "login", AuditOutcome::Refused)
        };
        let refusal = (0..5000).find_map(|_| {
            server.machine.disk.fill_with_file(OTHER_FILE);
            server.run_background();
            audit_log.record(&event).err()
        });
        assert_eq!(refusal.unwrap().code(), Code::StorageFull);
    }
    let drop_result = server.login(&token).unwrap().drop_collection("bulk", true);
    assert_eq!(drop_result.unwrap_err().code(), Code::StorageFull);
    server.check_records();

    server.restart_on_full_disk();
    server.check_records();
    server.machine.disk.unlink(OTHER_FILE.as_ref()).unwrap();
    assert_eq!(server.load(50), 50);
    server.verify();
}

#[test]
fn a_volume_that_is_smaller_than_the_reserve_and_hides_its_size_stays_writable() {
    let machine = SimMachine::new(blockdb::Tuning::for_memory(256 << 20), Durability::Sync, 1);
    machine.disk.set_capacity(Some(VOLUME_BYTES));
    machine.disk.set_free_bytes(Some(1 << 40));
    let db = machine.options().process_kind(SERVER).open(DB_DIR).unwrap();
    let events = db.create_collection("events", CollectionOptions::new()).unwrap();
    let mut rng = SeededRng::new(1);
    (0..100).for_each(|_| drop(events.insert(doc! { "text": random_text(&mut rng) }).unwrap()));
    // A quarter of the volume, rounded up to whole files of 1 MiB.
    assert!(reserve_sizes(&machine).iter().sum::<u64>() <= 2 << 20);
}

#[test]
fn only_a_server_creates_a_reserve_and_a_command_purges_with_it() {
    let machine = SimMachine::new(small_volume_tuning(), Durability::Sync, 1);
    for process_kind in [ProcessKind::LibraryUser, ProcessKind::Command] {
        machine.options().process_kind(process_kind).open(DB_DIR).unwrap().close().unwrap();
        assert!(reserve_sizes(&machine).is_empty());
    }

    let mut server = Server::start(1, None);
    server.load(100);
    server.db.backup("/backup").unwrap();
    assert!(!reserve_sizes(&server.machine).is_empty());
    assert!(!server.machine.disk.files().iter().any(|it| it.starts_with("/backup/reserved")));
    server.db.close().unwrap();
    server.machine.disk.fill_with_file(OTHER_FILE);
    let options = server.machine.with_disk(server.machine.disk.clone(), 1).options();
    let db = options.process_kind(ProcessKind::Command).open(DB_DIR).unwrap();
    assert!(db.drop_collection("bulk", true).unwrap().erased);
    db.close().unwrap();
}

#[test]
fn the_reserve_grows_with_the_segments_so_that_each_erasure_fits() {
    // The segments after the 112th have 1 MiB, which is more than the whole reserve of a new database.
    let tuning = blockdb::Tuning { ledger_segment_bytes: 32 << 10, ..small_volume_tuning() };
    for is_restarted in [false, true] {
        let mut machine = SimMachine::new(tuning.clone(), Durability::Sync, 1);
        machine.disk.set_capacity(Some(4 * VOLUME_BYTES));
        let process_kind = if is_restarted { ProcessKind::LibraryUser } else { SERVER };
        let mut db = machine.options().process_kind(process_kind).open(DB_DIR).unwrap();
        let events =
            db.create_collection("events", CollectionOptions::new().block_records(2)).unwrap();
        let mut rng = SeededRng::new(1);
        for number in 0..1300 {
            let text = if number == 1100 { SECRET_TEXT.to_owned() } else { random_text(&mut rng) };
            events.insert((format!("k{number}"), doc! { "text": text })).unwrap();
            machine.clock.advance_us(100_000);
            db.run_background().unwrap();
        }
        if is_restarted {
            db.close().unwrap();
            machine = machine.with_disk(machine.disk.clone(), 1);
            db = machine.options().process_kind(SERVER).open(DB_DIR).unwrap();
        }
        assert!(reserve_sizes(&machine).iter().sum::<u64>() > 1 << 20);
        machine.disk.fill_with_file(OTHER_FILE);
        let options = EraseOptions { reason: "request 17".to_owned(), ..EraseOptions::default() };
        assert!(db.collection("events").erase(&["k1100"], &options).unwrap().is_removed);
        assert!(file_search::files_containing_text(&machine.disk, SECRET_TEXT).is_empty());
    }
}

#[test]
fn the_single_file_of_an_earlier_reserve_becomes_pieces_on_a_full_disk() {
    let mut machine = SimMachine::new(small_volume_tuning(), Durability::Sync, 1);
    machine.disk.set_capacity(Some(VOLUME_BYTES));
    machine.options().open(DB_DIR).unwrap().close().unwrap();
    let single_file = machine.disk.create("/db/reserve".as_ref(), false).unwrap();
    single_file.write_all_at(&vec![1; 640 << 10], 0).unwrap();
    drop(single_file);
    machine.disk.fill_with_file(OTHER_FILE);
    machine = machine.with_disk(machine.disk.clone(), 1);
    let db = machine.options().process_kind(SERVER).open(DB_DIR).unwrap();
    assert!(!db.database().status().is_read_only);
    assert!(!machine.disk.files().contains(&"/db/reserve".into()));
    assert!(reserve_sizes(&machine).iter().sum::<u64>() > 400 << 10);
}

#[test]
fn a_server_whose_reserve_frees_nothing_opens_for_reading_and_says_why() {
    let mut server = Server::start(0, None);
    server.load(50);
    // With a snapshot, no deletion frees any space.
    let disk = server.machine.disk.process_crash_image();
    disk.set_capacity(Some(0));
    server.machine = server.machine.with_disk(disk, 1);
    server.db = server.machine.options().process_kind(SERVER).open(DB_DIR).unwrap();
    server.check_records();
    let error = server.insert("kept").unwrap_err();
    assert_eq!(error.code(), Code::StorageFull);
    assert!(error.detail().contains("snapshot"), "{error}");
}

#[test]
fn an_embedded_database_that_has_filled_its_disk_can_purge_a_collection() {
    let machine = SimMachine::new(small_volume_tuning(), Durability::Sync, 1);
    machine.disk.set_capacity(Some(VOLUME_BYTES));
    let db = machine.options().open(DB_DIR).unwrap();
    let [bulk, kept] =
        ["bulk", "kept"].map(|name| db.create_collection(name, CollectionOptions::new()).unwrap());
    let mut rng = SeededRng::new(1);
    let refusal = (0..2000).find_map(|_| {
        machine.clock.advance_us(100_000);
        db.run_background().unwrap();
        bulk.insert(doc! { "text": random_text(&mut rng) }).err()
    });
    assert_eq!(refusal.unwrap().code(), Code::StorageFull);
    assert!(db.drop_collection("bulk", true).unwrap().erased);
    kept.insert(doc! { "text": random_text(&mut rng) }).unwrap();
}
