//! Time stamps of RFC 3161 from an authority on a loopback address, which `openssl ts` plays.

#[path = "../../../audit/tests/audit/authority.rs"]
mod authority;

use std::path::Path;
use std::time::Duration;

use authority::{TestTsa, serve_http};
use blockdb::api::witness::store_cosignatures;
use blockdb::internals::host::Host;
use blockdb::proof::timestamp::{EarlierStamp, is_timestamp, timestamp_line};
use blockdb::proof::{CheckOptions, Note, Receipt, TlogProof, VerifierKeys};
use blockdb::{Code, Db, Options, ProveOptions, Timestamp, check_with, doc};
use blockdb_audit::timestamp::{TimestampAuthority, TimestampRequest};
use blockdb_audit::witness::{Witness, WitnessOptions};
use blockdb_server::Config;
use blockdb_test_support::{ports, wait};
use tokio::runtime::Runtime;

use crate::serving::{TestServer, test_config};

fn timestamp_request(text: &str) -> TimestampRequest {
    TimestampRequest::new(text, [7; 8]).unwrap()
}

#[test]
fn checkpoints_and_receipts_of_a_server_contain_time_stamps() {
    let dir = tempfile::tempdir().unwrap();
    let tsa = TestTsa::valid();
    let db = Db::open(dir.path().join("data")).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    events.insert(("e-1", doc! { "n": 1 })).unwrap();
    let mut config = test_config();
    let authority = tsa.root_authority();
    let certificate = dir.path().join("ca.pem");
    std::fs::copy(tsa.0.path().join("ca.pem"), &certificate).unwrap();
    config.timestamp.url = serve_http(move |request| tsa.respond(request));
    config.timestamp.certificate = certificate.to_str().unwrap().to_owned();
    // The next checkpoint gets a time stamp only after an hour.
    events.checkpoint().unwrap();
    let mut server = TestServer::start_with_all_services(&db, config);

    let note = wait::until_some("there is a time stamp", || {
        let note = Note::parse(&events.last_checkpoint().unwrap().unwrap()).unwrap();
        Some(note).filter(|note| note.signatures().iter().any(is_timestamp))
    });
    let timestamp_signature = note.signatures().iter().find(|line| is_timestamp(line)).unwrap();
    assert_eq!(timestamp_signature.name, "127.0.0.1");
    authority.verify(&timestamp_signature.signature, note.text()).unwrap();

    let receipt = events.prove("e-1").unwrap();
    let keys = VerifierKeys::parse(&db.verifier_key().unwrap()).unwrap();
    blockdb::check(&receipt, &keys).unwrap();
    let proof = blockdb::proof::Receipt::read(&receipt).unwrap().proof;
    assert!(proof.contains(&timestamp_signature.to_string()), "{proof}");
    assert!(db.verify(&Default::default(), &|_, _| {}).unwrap().is_clean());
    server.stop();
}

/// The settings of a server that asks `tsa` for each new checkpoint. `dir` gets a copy of the certificate.
fn timestamping_config(dir: &Path, tsa: TestTsa) -> Config {
    let mut config = test_config();
    let certificate = dir.join("ca.pem");
    std::fs::copy(tsa.0.path().join("ca.pem"), &certificate).unwrap();
    config.health.interval_ms = 100;
    config.timestamp.url = serve_http(move |request| tsa.respond(request));
    config.timestamp.certificate = certificate.to_str().unwrap().to_owned();
    config.timestamp.interval_s = 1;
    config
}

fn proof_of(receipt: &[u8]) -> TlogProof {
    TlogProof::parse(&Receipt::read(receipt).unwrap().proof).unwrap()
}

/// The time that a new receipt of a record of `events` proves.
fn proven_time(db: &Db, key: &str, authority: &TimestampAuthority) -> Option<Timestamp> {
    let receipt = db.collection("events").prove(key).unwrap();
    blockdb::check(&receipt, &VerifierKeys::parse(&db.verifier_key().unwrap()).unwrap()).unwrap();
    authority.existed_before(&proof_of(&receipt)).unwrap().map(|(time, _)| time)
}

#[test]
fn a_receipt_proves_the_first_time_after_later_stamps_a_rotation_and_restores() {
    let dir = tempfile::tempdir().unwrap();
    let tsa = TestTsa::valid();
    let [data, backup, full_restore, truncated_restore] =
        ["data", "backup", "again", "cut"].map(|it| dir.path().join(it));
    let db = Db::open(&data).unwrap();
    let authority = tsa.root_authority();
    let events = db.create_collection("events", Default::default()).unwrap();
    let mut server = TestServer::start_with_all_services(&db, timestamping_config(dir.path(), tsa));
    let insert_and_wait_for_timestamp = |key: &str| {
        events.insert((key, doc! {})).unwrap();
        wait::until_some("there is a time stamp", || proven_time(&db, key, &authority))
    };
    let first_stamp_time = insert_and_wait_for_timestamp("e-1");
    let second_stamp_time = insert_and_wait_for_timestamp("e-2");
    assert!(first_stamp_time.micros() < second_stamp_time.micros());
    assert_eq!(proven_time(&db, "e-1", &authority), Some(first_stamp_time));

    // The record, an earlier checkpoint of the auditor and the time are proven together.
    events.insert(("e-3", doc! {})).unwrap();
    let auditor_checkpoint = events.checkpoint().unwrap();
    let options =
        ProveOptions { since: Some(auditor_checkpoint.clone()), block: true, ..Default::default() };
    let receipt = db.database().prover().prove("events", "e-1", &options).unwrap().encode();
    let keys = VerifierKeys::parse(&db.verifier_key().unwrap()).unwrap();
    check_with(
        &receipt,
        &keys,
        CheckOptions { since: Some(&auditor_checkpoint), ..Default::default() },
    )
    .unwrap();
    assert_eq!(authority.existed_before(&proof_of(&receipt)).unwrap().unwrap().0, first_stamp_time);

    // The early time stamp proves nothing for a later record.
    let early_note = Note::parse(&proof_of(&receipt).checkpoint).unwrap();
    // This line carries the time stamp of an earlier checkpoint into the note of a later one.
    let earlier_stamp_line = early_note
        .signatures()
        .iter()
        .find(|line| EarlierStamp::from_signature_line(line).unwrap().is_some());
    let mut forged = proof_of(&events.prove("e-2").unwrap());
    let mut note = Note::unsigned(early_note.text()).unwrap();
    note.push(earlier_stamp_line.unwrap().clone()).unwrap();
    forged.checkpoint = note.to_string();
    assert_eq!(authority.existed_before(&forged).unwrap_err().code(), Code::IntegrityViolation);

    db.database().keys().rotate(&Default::default(), Duration::ZERO).unwrap();
    insert_and_wait_for_timestamp("e-4");
    assert_eq!(proven_time(&db, "e-1", &authority), Some(first_stamp_time));
    db.backup(&backup).unwrap();
    let block =
        Receipt::read(&receipt).and_then(|_| blockdb::check(&receipt, &keys)).unwrap().block;
    server.stop();

    for (path, blocks) in
        [(&full_restore, vec![]), (&truncated_restore, vec![("events", block.unwrap())])]
    {
        blockdb::restore(&backup, path, &blocks).unwrap();
        let keys_dir = path.join("global_metadata/keys");
        std::fs::create_dir_all(&keys_dir).unwrap();
        for key in std::fs::read_dir(data.join("global_metadata/keys")).unwrap().map(Result::unwrap)
        {
            std::fs::copy(key.path(), keys_dir.join(key.file_name())).unwrap();
        }
    }
    let restored = Db::open(&full_restore).unwrap();
    assert_eq!(proven_time(&restored, "e-2", &authority), Some(second_stamp_time));
    let reader = Options::new().read_only(true).open(&full_restore).unwrap();
    assert_eq!(proven_time(&reader, "e-1", &authority), Some(first_stamp_time));
    assert!(restored.verify(&Default::default(), &|_, _| {}).unwrap().is_clean());

    // Other records take the positions of those that were cut off, but not their times.
    let restored = Db::open(&truncated_restore).unwrap();
    for key in ["e-2", "e-3", "e-4", "e-5"] {
        restored.collection("events").insert((key, doc! { "n": 2 })).unwrap();
        assert_eq!(proven_time(&restored, key, &authority), None);
    }
    assert_eq!(proven_time(&restored, "e-2", &authority), None);
    assert_eq!(proven_time(&restored, "e-1", &authority), Some(first_stamp_time));
}

#[test]
fn receipts_have_a_witness_and_the_first_time_while_the_log_grows_all_the_time() {
    let dir = tempfile::tempdir().unwrap();
    let tsa = TestTsa::valid();
    let db = Db::open(dir.path().join("data")).unwrap();
    let authority = tsa.root_authority();
    let events = db.create_collection("events", Default::default()).unwrap();
    events.insert(("e-1", doc! {})).unwrap();
    let accepted_logs_file = dir.path().join("logs");
    std::fs::write(&accepted_logs_file, db.verifier_key().unwrap()).unwrap();
    let options = WitnessOptions {
        dir: dir.path().join("witness"),
        name: Some("witness.example".to_owned()),
        logs: accepted_logs_file.to_str().unwrap().to_owned(),
        listen: ports::ANY_PORT_ADDRESS.to_owned(),
    };
    let runtime = Runtime::new().unwrap();
    let witness = runtime.block_on(Witness::start(&options, &Host::real())).unwrap();
    let mut config = timestamping_config(dir.path(), tsa);
    let key = witness.verifier_keys()[0].to_string();
    config.witness.witnesses = vec![format!("http://{} {key}", witness.address())];
    let keys = VerifierKeys::parse(&format!("{}\n{key}", db.verifier_key().unwrap())).unwrap();
    events.checkpoint().unwrap();
    let mut server = TestServer::start_with_all_services(&db, config);
    let write_and_prove = |key: &str| {
        events.insert(doc! {}).unwrap();
        events.checkpoint().unwrap();
        let receipt = events.prove(key).unwrap();
        check_with(&receipt, &keys, CheckOptions { witnesses_min: 1, ..Default::default() })
            .ok()?;
        authority.existed_before(&proof_of(&receipt)).unwrap()
    };
    let first = wait::until_some("a receipt has both", || write_and_prove("e-1"));
    events.insert(("e-2", doc! {})).unwrap();
    wait::until_some("there is a second time stamp", || {
        assert_eq!(write_and_prove("e-1").as_ref(), Some(&first));
        write_and_prove("e-2")
    });
    server.stop();
}

#[test]
fn the_records_of_time_stamps_need_none_themselves() {
    let db = Db::open(":memory:").unwrap();
    let system = db.collection("_system");
    let database = db.database();
    let line = timestamp_line("tsa.example", vec![1]).unwrap();
    let note = Note::parse(&system.checkpoint().unwrap()).unwrap();
    assert!(database.timestamps().needs_timestamp("_system").unwrap());
    database.timestamps().store("_system", note.text(), &line).unwrap();
    assert_ne!(Note::parse(&system.checkpoint().unwrap()).unwrap().text(), note.text());
    assert!(!database.timestamps().needs_timestamp("_system").unwrap());
    db.create_collection("events", Default::default()).unwrap();
    system.checkpoint().unwrap();
    assert!(database.timestamps().needs_timestamp("_system").unwrap());
}

#[test]
fn a_missing_certificate_raises_an_alert_until_it_is_there_and_a_stored_time_stamp_is_kept() {
    let dir = tempfile::tempdir().unwrap();
    let tsa = TestTsa::valid();
    let db = Db::open(dir.path().join("data")).unwrap();
    let authority = tsa.root_authority();
    let events = db.create_collection("events", Default::default()).unwrap();
    events.insert(("e-1", doc! {})).unwrap();
    // This is how earlier builds have stored a time stamp.
    let mut note = Note::parse(&events.checkpoint().unwrap()).unwrap();
    let tsa_request = timestamp_request(note.text());
    let token = tsa_request
        .verify_response(&tsa.respond(&tsa_request.encode().unwrap()), &authority)
        .unwrap();
    note.add_or_replace_signature(timestamp_line("tsa.example", token).unwrap()).unwrap();
    store_cosignatures(&events, &note.to_string(), &[], 0).unwrap();
    let first_stamp_time = proven_time(&db, "e-1", &authority).unwrap();
    events.insert(("e-2", doc! {})).unwrap();
    events.checkpoint().unwrap();

    let mut config = timestamping_config(dir.path(), tsa);
    let missing_certificate = dir.path().join("later.pem");
    config.timestamp.certificate = missing_certificate.to_str().unwrap().to_owned();
    let mut server = TestServer::start_with_all_services(&db, config);
    let has_alert =
        || server.http_get("/health/ready").contains("no time stamps: timestamp.certificate");
    wait::until("the alert is raised", has_alert);
    std::fs::rename(dir.path().join("ca.pem"), missing_certificate).unwrap();
    wait::until_some("there is a time stamp", || proven_time(&db, "e-2", &authority));
    wait::until("the alert has ended", || !has_alert());
    assert_eq!(proven_time(&db, "e-1", &authority), Some(first_stamp_time));
    server.stop();
}

#[test]
fn a_new_time_stamp_with_a_distant_time_raises_an_alert() {
    let dir = tempfile::tempdir().unwrap();
    let tsa = TestTsa::valid();
    let mut config = timestamping_config(dir.path(), TestTsa::valid());
    std::fs::copy(tsa.0.path().join("tsa.pem"), dir.path().join("ca.pem")).unwrap();
    config.timestamp.url = serve_http(move |request| {
        let token = tsa.sign_again(&tsa.respond(request), "", |info| {
            // The tag and the length of the time, and its century.
            let offset = info.windows(4).position(|it| it[0] == 0x18 && &it[2..] == b"20").unwrap();
            info[offset + 4..offset + 6].copy_from_slice(b"21");
        });
        authority::response_with_status(0, &token)
    });
    let db = Db::open(dir.path().join("data")).unwrap();
    db.create_collection("events", Default::default()).unwrap().checkpoint().unwrap();
    let mut server = TestServer::start_with_all_services(&db, config);
    wait::until("the alert is raised", || {
        server.http_get("/health/ready").contains("is dated 2021-")
    });
    server.stop();
}
