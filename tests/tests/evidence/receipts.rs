//! Receipts, checkpoints and verified reads of a real engine. They must stay valid through crashes, key rotation and
//! maintenance. The log must never contradict a signed statement, and a client that remembers one checkpoint must
//! detect a rollback or a fork.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use blockdb::internals::disk::simulated::{CrashMode, SimDisk};
use blockdb::internals::host::Host;
use blockdb::internals::host::simulated::SimClock;
use blockdb::proof::{
    Checkpoint, KeyKind, Note, Signer, SigningKey, VerifiedCheckpoint, VerifierKeys, compare,
};
use blockdb::{
    Code, CollectionOptions, Db, Durability, KeySource, Options, ProveOptions, check, check_with,
    doc,
};

const DIR: &str = "/db";

struct Machine {
    disk: Arc<SimDisk>,
    clock: SimClock,
}

impl Machine {
    fn new() -> Machine {
        Machine { disk: Arc::new(SimDisk::new()), clock: SimClock::new(1_767_225_600_000_000) }
    }

    fn options(&self) -> Options {
        Options::new().host(Host::simulated(self.disk.clone(), self.clock.clone(), 7))
    }

    fn open(&self) -> Db {
        self.options().open(DIR).expect("opens")
    }
}

/// Creates a database with a collection `c` of `count` records with the keys `k<number>`.
fn open_filled_db(machine: &Machine, count: usize) -> Db {
    let db = machine.open();
    let options = CollectionOptions::new().revisions(true).block_records(4);
    let records = db.create_collection("c", options).expect("new");
    for number in 0..count {
        records.insert((&*format!("k{number}"), doc! { "n": number as i64 })).expect("new");
    }
    db
}

fn verifier_keys(db: &Db) -> VerifierKeys {
    VerifierKeys::parse(&db.verifier_key().expect("made with the database")).expect("lines of keys")
}

fn parse_checkpoint(note: &str) -> Checkpoint {
    Checkpoint::parse_text(Note::parse(note).expect("a note").text()).expect("a checkpoint")
}

#[test]
fn a_receipt_holds_after_compaction_reopening_rotation_and_without_the_database() {
    let machine = Machine::new();
    let db = open_filled_db(&machine, 20);
    let records = db.collection("c");
    let keys_before_rotation = verifier_keys(&db);
    let receipt = records.prove("k3").expect("proven");
    for round in 0..3 {
        records.put("k3", doc! { "n": 100 + round }, None).expect("revisions are on");
        // Switches to a new memtable, and waits until the old one is flushed and no background work is left.
        db.rotate_memtable("c").expect("rotates");
        db.wait_until_idle().expect("settles");
    }
    db.rotate_key().expect("rotates");
    db.close().expect("closes");
    let db = machine.open();
    let later_receipt = db.collection("c").prove("k3").expect("proven");
    let keys = verifier_keys(&db);
    drop(db);
    for (receipt, revision, keys) in [
        (&receipt, 1, &keys_before_rotation),
        (&receipt, 1, &keys),
        (&later_receipt, 4, &keys),
        (&later_receipt, 4, &keys_before_rotation),
    ] {
        // The old key signs together with the new one for some time, so that clients with the old key continue to work.
        let checked = check(receipt, keys).expect("it holds");
        assert_eq!((&*checked.record.key, checked.record.revision), ("k3", revision));
        assert_eq!((&*checked.collection, checked.body_matches), ("c", true));
    }
    assert_eq!(check(&receipt, &VerifierKeys::new()).unwrap_err().code(), Code::Unverified);
}

#[test]
fn an_old_revision_the_block_and_a_cose_receipt_are_proven_where_they_are_asked_for() {
    let machine = Machine::new();
    let db = open_filled_db(&machine, 9);
    let records = db.collection("c");
    records.put("k1", doc! { "n": 10 }, None).expect("revisions are on");
    let options =
        ProveOptions { revision: Some(1), block: true, cose: true, ..ProveOptions::default() };
    let receipt = records.prove_with("k1", &options).expect("proven");
    let checked = check(&receipt, &verifier_keys(&db)).expect("it holds");
    assert_eq!((checked.record.revision, checked.cose), (1, "signed"));
    let block = db.collection("c").block(checked.block.expect("asked for")).expect("there");
    assert!(block.first_seq <= checked.record.seq);
    for (key, revision) in [("k1", Some(9)), ("nobody", None)] {
        let options = ProveOptions { revision, ..ProveOptions::default() };
        assert_eq!(records.prove_with(key, &options).unwrap_err().code(), Code::NotFound);
    }
}

#[test]
fn a_client_with_a_checkpoint_gets_a_consistency_proof_from_it() {
    let machine = Machine::new();
    let db = open_filled_db(&machine, 6);
    let records = db.collection("c");
    let client_checkpoint = records.checkpoint().expect("signed");
    for number in 6..30 {
        records.insert((&*format!("k{number}"), doc! { "n": number })).expect("new");
    }
    let options =
        ProveOptions { since: Some(client_checkpoint.clone()), ..ProveOptions::default() };
    let receipt = records.prove_with("k29", &options).expect("proven");
    let check_since = |client_checkpoint: &str| {
        let options =
            blockdb::proof::CheckOptions { since: Some(client_checkpoint), ..Default::default() };
        check_with(&receipt, &verifier_keys(&db), options)
    };
    assert_eq!(check_since(&client_checkpoint).expect("connected").since, Some("ahead"));
    // The receipt proves consistency only with the requested checkpoint.
    let other = records.checkpoint().expect("signed");
    if parse_checkpoint(&other).size != parse_checkpoint(&client_checkpoint).size {
        let check_result = check_since(&other);
        assert!(
            check_result.as_ref().is_ok_and(|checked| checked.since == Some("same"))
                || check_result.is_err_and(|error| error.code() == Code::IntegrityViolation)
        );
    }
}

/// A signed checkpoint that was returned to a caller must stay valid after any crash. The log never signs fewer or
/// other leaves.
#[test]
fn no_published_proof_is_contradicted_after_a_crash_at_any_operation() {
    // Unoptimised builds test one operation in three, selected by the seed.
    let stride = if blockdb_tests::is_debug_build() { 3 } else { 1 };
    let seed = std::env::var("BLOCKDB_SEED").ok().and_then(|seed| seed.parse::<u64>().ok());
    let mut crashes = 0;
    let mut crash_op = seed.unwrap_or(0) % stride;
    loop {
        let machine = Machine::new();
        let db = open_filled_db(&machine, 3);
        let keys = verifier_keys(&db);
        let start_op = machine.disk.op_count();
        machine.disk.crash_at_op(start_op + crash_op);
        let mut published_checkpoints: Vec<String> = Vec::new();
        let mut run = || -> blockdb::Result<()> {
            for number in 10..16 {
                let records = db.collection("c");
                records.insert((&*format!("k{number}"), doc! { "n": number }))?;
                published_checkpoints.push(records.checkpoint()?);
                db.make_restart_point()?;
            }
            db.close()
        };
        let survived = run().is_ok();
        for (seed, mode) in [(1, CrashMode::LostSectors), (crash_op, CrashMode::LostDirEntries)] {
            let disk = Arc::new(machine.disk.crash_image(mode, seed));
            let restarted = Machine { disk, clock: machine.clock.clone() };
            let db = restarted.open();
            let records = db.collection("c");
            // These leaves differ from those that the crash removed. They must not contradict a signed checkpoint.
            records.insert(("later", doc! { "op": crash_op as i64 })).expect("works again");
            let note = records.checkpoint().expect("signs again");
            let current = VerifiedCheckpoint::verify(&note, &keys).expect("the same keys");
            for note in &published_checkpoints {
                let earlier = VerifiedCheckpoint::verify(note, &keys).expect("it was signed");
                let earlier = earlier.checkpoint();
                let current = current.checkpoint();
                assert!(
                    current.size > earlier.size,
                    "op {crash_op}: {} after {}",
                    current.size,
                    earlier.size
                );
                let consistency_proof =
                    records.consistency(earlier.size, current.size).expect("both are there");
                compare(earlier, current, Some(&consistency_proof))
                    .unwrap_or_else(|error| panic!("op {crash_op}: {error}"));
            }
            db.close().expect("closes");
        }
        crashes += 1;
        if survived {
            break;
        }
        crash_op += stride;
    }
    assert!(crashes * stride > 60, "{crashes} crashes are few");
}

#[test]
fn a_minute_of_blocks_is_signed_by_itself_and_closing_signs_the_rest() {
    let machine = Machine::new();
    let db = open_filled_db(&machine, 4);
    let last_signed_size = |db: &Db| {
        let note = db.database().prover().last_checkpoint("c").expect("reads");
        note.map_or(0, |note| note.tree_head.size)
    };
    db.run_background().expect("works");
    assert_eq!(last_signed_size(&db), 0, "it is young");
    machine.clock.advance_us(61_000_000);
    db.run_background().expect("works");
    let signed_size = last_signed_size(&db);
    assert!(signed_size >= 4, "{signed_size}");
    db.collection("c").insert(("more", doc! {})).expect("new");
    db.close().expect("closes");
    let db = machine.options().read_only(true).open(DIR).expect("opens");
    assert!(last_signed_size(&db) > signed_size);
    assert!(db.collection("c").prove("more").is_ok(), "signed before it was closed");
}

#[test]
fn durability_none_never_signs_and_a_reader_cannot() {
    let machine = Machine::new();
    open_filled_db(&machine, 2).close().expect("closes");
    let db = machine.options().durability(Durability::None).open(DIR).expect("opens");
    let records = db.collection("c");
    records.insert(("new", doc! {})).expect("new");
    assert_eq!(records.checkpoint().unwrap_err().code(), Code::Unsupported);
    assert_eq!(records.prove("new").unwrap_err().code(), Code::Unsupported);
    db.close().expect("closes");
    let db = machine.options().read_only(true).open(DIR).expect("opens");
    assert_eq!(db.collection("c").prove("new").unwrap_err().code(), Code::ReadOnly);
    assert!(db.collection("c").prove("k0").is_ok(), "it was signed before");
}

#[test]
fn a_new_collection_of_an_old_name_is_another_log() {
    let machine = Machine::new();
    let db = open_filled_db(&machine, 3);
    let first = parse_checkpoint(&db.collection("c").checkpoint().expect("signed"));
    db.collection("c").insert(("last", doc! {})).expect("new");
    let folder = db.database().shard.snapshot().by_name("c").expect("there").collection.dir.clone();
    let drop_report = db.drop_collection("c", true).expect("drops");
    let note = machine.disk.read_file(folder.join("checkpoint"));
    let last = parse_checkpoint(&String::from_utf8(note).expect("text"));
    assert!(last.size > first.size, "it is signed to its end, and that stays");
    assert_eq!((last.size, last.root), (drop_report.size, drop_report.root));
    let recreated = db.create_collection("c", Default::default()).expect("the name is free");
    recreated.insert(("k0", doc! { "n": 7 })).expect("new");
    let second = parse_checkpoint(&recreated.checkpoint().expect("signed"));
    assert_eq!(second.origin, format!("{}~2", first.origin));
    let checked =
        check(&recreated.prove("k0").expect("proven"), &verifier_keys(&db)).expect("it holds");
    assert_eq!(checked.collection, "c~2");
}

#[test]
fn verified_reads_return_proven_records_and_trust_only_the_configuration() {
    let machine = Machine::new();
    let db = open_filled_db(&machine, 12);
    let verifier_key = db.verifier_key().expect("lines");
    let error_without_pinned_key = db.collection("c").get_verified("k1").unwrap_err();
    assert_eq!(error_without_pinned_key.code(), Code::Unverified);
    db.close().expect("closes");

    let db =
        machine.options().verifier_key(&verifier_key).state("/state").open(DIR).expect("opens");
    let records = db.collection("c");
    let record = records.get_verified("k1").expect("proven");
    assert_eq!(Some(record), records.get("k1").expect("reads"));
    assert_eq!(records.get_verified("nobody").unwrap_err().code(), Code::NotFound);
    records.put("k1", doc! { "n": 99 }, None).expect("revisions are on");
    assert_eq!(records.get_verified("k1").expect("it waits for a block").revision, 2);
    let all: Vec<_> = records
        .scan_verified(None, None)
        .expect("begins")
        .collect::<Result<_, _>>()
        .expect("proven");
    let changes: Vec<_> =
        records.revisions(None, None).expect("begins").collect::<Result<_, _>>().expect("reads");
    assert_eq!(all, changes);
    let range_records = records.scan_verified(Some(all[2].seq), Some(all[5].seq)).expect("begins");
    let range_records: Vec<_> = range_records.collect::<Result<_, _>>().expect("proven");
    assert_eq!(range_records, all[3..=5]);
    db.close().expect("closes");

    let stranger = SigningKey::from_seed("blockdb.local/other", KeyKind::Log, &[9; 32]).unwrap();
    let options = machine.options().verifier_key(&stranger.verifier().to_string());
    let db = options.open(DIR).expect("opens");
    let error = db.collection("c").get_verified("k1").unwrap_err();
    assert_eq!(error.code(), Code::IntegrityViolation, "{error}");
}

#[test]
fn a_client_with_stored_state_notices_that_the_whole_folder_was_rolled_back() {
    let machine = Machine::new();
    let db = open_filled_db(&machine, 5);
    let verifier_key = db.verifier_key().expect("lines");
    db.collection("c").checkpoint().expect("signed");
    db.close().expect("closes");
    let earlier_disk = Arc::new(machine.disk.process_crash_image());

    let db =
        machine.options().verifier_key(&verifier_key).state("/state").open(DIR).expect("opens");
    db.collection("c").insert(("new", doc! {})).expect("new");
    db.collection("c").get_verified("new").expect("proven and remembered");
    db.close().expect("closes");

    // The client's state file is stored elsewhere, so it is not rolled back.
    let state = machine.disk.read_file("/state");
    earlier_disk.write_file("/state", &state);
    let rolled_back = Machine { disk: earlier_disk, clock: machine.clock.clone() };
    let options = rolled_back.options().verifier_key(&verifier_key).state("/state");
    let db = options.open(DIR).expect("a whole folder is consistent in itself");
    let error = db.collection("c").get_verified("k1").unwrap_err();
    assert_eq!(error.code(), Code::IntegrityViolation, "{error}");
    // Further writes turn the log into a fork of the signed one.
    for number in 0..9 {
        db.collection("c").insert((&*format!("other{number}"), doc! {})).expect("new");
    }
    let error = db.collection("c").get_verified("k1").unwrap_err();
    assert_eq!(error.code(), Code::IntegrityViolation, "{error}");
}

#[test]
fn a_rotated_key_signs_during_its_overlap_and_a_revoked_one_is_trusted_up_to_a_size() {
    let machine = Machine::new();
    let db = open_filled_db(&machine, 4);
    let old_keys = verifier_keys(&db);
    let records = db.collection("c");
    let old_id = format!("{:08x}", old_keys.iter().next().expect("the log's key").id());
    let with_cose = ProveOptions { cose: true, ..ProveOptions::default() };
    let receipt_before_rotation = records.prove_with("k0", &with_cose).expect("proven");
    db.rotate_key_with(&KeySource::Folder, Duration::from_secs(3600)).expect("rotates");
    records.insert(("during", doc! {})).expect("new");
    let receipt_during_overlap = records.prove("during").expect("proven");
    machine.clock.advance_us(3_601_000_000);
    records.insert(("after", doc! {})).expect("new");
    let receipt_after_overlap = records.prove("after").expect("proven");
    let new_keys = verifier_keys(&db);
    assert!(
        check(&receipt_before_rotation, &old_keys).is_ok()
            && check(&receipt_during_overlap, &old_keys).is_ok()
    );
    assert_eq!(
        check(&receipt_after_overlap, &old_keys).unwrap_err().code(),
        Code::IntegrityViolation
    );
    assert!(
        [&receipt_before_rotation, &receipt_during_overlap, &receipt_after_overlap]
            .iter()
            .all(|receipt| check(receipt, &new_keys).is_ok())
    );

    let size =
        db.database().prover().last_checkpoint("c").expect("reads").expect("signed").tree_head.size;
    db.revoke_key(&old_id).expect("an older key");
    let keys_after_revocation = verifier_keys(&db);
    let checked =
        check(&receipt_before_rotation, &keys_after_revocation).expect("signed within the size");
    assert_eq!(checked.cose, "signed", "the key for COSE receipts, too");
    assert!(checked.size <= size);
    let origin =
        db.database().keys().origin(&db.database().shard.snapshot().by_name("c").unwrap().clone());
    let origin = origin.expect("it has keys");
    let revoked_after_size = keys_after_revocation
        .log_keys_for(&origin)
        .into_iter()
        .find_map(|key| key.trusted_until_size());
    assert_eq!(revoked_after_size, Some(size));
    assert_eq!(db.revoke_key("00000000").unwrap_err().code(), Code::NotFound);
    db.close().expect("closes");
    assert!(machine.open().collection("c").prove("after").is_ok(), "the new key goes on");
}

/// A signer with an external key. While the flag is set, signing fails as if the device were unavailable.
#[derive(Debug)]
struct ExternalSigner(SigningKey, std::sync::atomic::AtomicBool);

impl Signer for ExternalSigner {
    fn verifier(&self) -> blockdb::proof::VerifierKey {
        self.0.verifier()
    }

    fn sign(&self, message: &[u8]) -> blockdb::Result<[u8; 64]> {
        if self.1.load(std::sync::atomic::Ordering::SeqCst) {
            Err(blockdb::Error::new(Code::Unavailable, "the device is away"))
        } else {
            Signer::sign(&self.0, message)
        }
    }
}

#[test]
fn an_external_key_signs_and_its_absence_stops_only_signing() {
    let machine = Machine::new();
    // The key names contain the database id, which is known only after a first opening with a key file.
    let source =
        KeySource::Files { log: "/keys/log.key".into(), cose: Some("/keys/cose.key".into()) };
    use blockdb::internals::disk::Vfs;
    machine.disk.create_dir(Path::new("/keys")).expect("a folder");
    let options = machine.options().log_name("audit.example").keys(source);
    let db = options.open(DIR).expect("made");
    let records = db.create_collection("c", Default::default()).expect("new");
    records.insert(("k0", doc! {})).expect("new");
    assert!(
        parse_checkpoint(&records.checkpoint().expect("signed"))
            .origin
            .starts_with("audit.example/")
    );
    let receipt = records.prove("k0").expect("proven");
    let keys = verifier_keys(&db);
    db.close().expect("closes");
    assert!(check(&receipt, &keys).is_ok());
    let files = machine.disk.files();
    assert!(!files.iter().any(|file| file.starts_with("/db") && file.ends_with("log-1.key")));

    let text = String::from_utf8(machine.disk.read_file("/keys/log.key")).expect("text");
    let key = SigningKey::parse(&text).expect("a key");
    let device = Arc::new(ExternalSigner(key, false.into()));
    let source = KeySource::Signers { log: device.clone(), cose: None };
    let db = machine.options().keys(source).open(DIR).expect("opens");
    let records = db.collection("c");
    records.insert(("k1", doc! {})).expect("new");
    assert!(check(&records.prove("k1").expect("proven"), &keys).is_ok());
    device.1.store(true, std::sync::atomic::Ordering::SeqCst);
    records.insert(("k2", doc! {})).expect("writing goes on");
    assert_eq!(records.prove("k2").unwrap_err().code(), Code::Unavailable);
    db.close().expect("closing goes on");

    // Without the key, everything except signing works.
    let db = machine.open();
    db.collection("c").insert(("k3", doc! {})).expect("new");
    assert_eq!(db.collection("c").checkpoint().unwrap_err().code(), Code::InvalidArgument);
    db.close().expect("closes");
    // Another key is refused.
    let name = keys.iter().next().expect("the log's").name().to_owned();
    let other = SigningKey::from_seed(&name, KeyKind::Log, &[3; 32]).expect("a key");
    let source = KeySource::Signers { log: Arc::new(other), cose: None };
    let refused = machine.options().keys(source).open(DIR).unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument, "{refused}");
}

#[test]
fn concurrent_requests_for_proofs_share_a_seal() {
    let folder = tempfile::tempdir().expect("a folder");
    let db = Db::open(folder.path().join("db")).expect("opens");
    let options = CollectionOptions::new().seal_interval_ms(0);
    let records = db.create_collection("c", options).expect("new");
    for number in 0..64 {
        records.insert((&*format!("k{number}"), doc! {})).expect("new");
    }
    std::thread::scope(|scope| {
        for thread in 0..16 {
            let records = &records;
            scope.spawn(move || {
                for number in 0..4 {
                    records.prove(&format!("k{}", thread * 4 + number)).expect("proven");
                }
            });
        }
    });
    let blocks = records.describe().expect("reads").blocks;
    assert_eq!(blocks, 1, "all of them were there when the first asked");
}
