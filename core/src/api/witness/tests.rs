//! Tests of asking witnesses, with witnesses in memory.

use std::collections::HashMap;
use std::sync::Arc;

use super::*;
use crate::api::db::Db;
use crate::api::proofs::check_with;
use crate::disk::FileAccess;
use crate::doc;
use crate::host::Host;
use crate::host::sync::Mutex;
use crate::proof::{CheckOptions, Submission, VerifierKeys, WitnessKey};
use crate::shard::open_collection::cosigned_file;

/// A witness that knows one database.
struct FakeWitness {
    key: WitnessKey,
    log_keys: VerifierKeys,
    last_checkpoints: Mutex<HashMap<String, Checkpoint>>,
}

impl FakeWitness {
    fn new(name: &str, db: &Db) -> Arc<FakeWitness> {
        let key = WitnessKey::from_seed(name, &[name.len() as u8; 32]).unwrap();
        let log_keys = VerifierKeys::parse(&db.verifier_key().unwrap()).unwrap();
        Arc::new(FakeWitness { key, log_keys, last_checkpoints: Mutex::default() })
    }

    fn respond(&self, body: &str) -> WitnessReply {
        let mut last_checkpoints = self.last_checkpoints.lock();
        let parsed_submission = Submission::read(body, |origin| self.log_keys.log_keys_for(origin));
        let checked = parsed_submission.and_then(|submission| {
            submission
                .check(last_checkpoints.get(&submission.checkpoint.origin))
                .map(|()| submission)
        });
        match checked {
            Ok(Submission { checkpoint, note, .. }) => {
                last_checkpoints.insert(checkpoint.origin.clone(), checkpoint);
                let lines = self.key.cosign(note.text(), 1_767_225_600).unwrap();
                WitnessReply { status: 200, body: lines.map(|line| format!("{line}\n")).concat() }
            }
            Err(refusal) => WitnessReply { status: refusal.status(), body: refusal.to_string() },
        }
    }

    fn to_witness(self: &Arc<FakeWitness>) -> Witness {
        let fake_witness = self.clone();
        let key = self.key.verifiers()[0].clone();
        Witness::new(key, move |body| Ok(fake_witness.respond(body))).unwrap()
    }
}

fn unreachable_witness() -> Witness {
    let key = WitnessKey::from_seed("absent.example", &[9; 32]).unwrap().verifiers()[0].clone();
    Witness::new(key, |_| Err(Error::new(Code::Unavailable, "no answer"))).unwrap()
}

/// Whether a receipt of `key` is valid with the signatures of `count` of these witnesses.
fn is_witnessed(db: &Db, key: &str, fake_witnesses: &[&Arc<FakeWitness>], count: usize) -> bool {
    let mut keys = VerifierKeys::parse(&db.verifier_key().unwrap()).unwrap();
    fake_witnesses
        .iter()
        .for_each(|fake_witness| keys.push(fake_witness.key.verifiers()[0].clone()).unwrap());
    let receipt = db.collection("orders").prove(key).unwrap();
    let options = |witnesses_min| CheckOptions { witnesses_min, ..CheckOptions::default() };
    check_with(&receipt, &keys, options(0)).unwrap();
    check_with(&receipt, &keys, options(count)).is_ok()
}

#[test]
fn checkpoints_and_receipts_contain_the_cosignatures_also_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("data");
    let db = Db::open(&path).unwrap();
    let orders = db.create_collection("orders", Default::default()).unwrap();
    orders.insert(("o-1", doc! { "n": 1 })).unwrap();
    let fake_witness = FakeWitness::new("w1.example", &db);
    let cosigned =
        Witness::ask_all(&orders, &[fake_witness.to_witness(), unreachable_witness()], 1).unwrap();
    assert_eq!(cosigned.witnesses, ["w1.example"]);
    assert_eq!(cosigned.failures[0].0, "absent.example");
    assert_eq!(orders.last_checkpoint().unwrap().as_ref(), Some(&cosigned.note));
    assert!(is_witnessed(&db, "o-1", &[&fake_witness], 1));

    db.close().unwrap();
    let db = Db::open(&path).unwrap();
    assert_eq!(db.collection("orders").last_checkpoint().unwrap(), Some(cosigned.note));
    assert!(db.verify(&Default::default(), &|_, _| {}).unwrap().is_clean());
    // The witness has not seen this record.
    db.collection("orders").insert(("o-2", doc! { "n": 2 })).unwrap();
    assert!(!is_witnessed(&db, "o-2", &[&fake_witness], 1));
    assert!(is_witnessed(&db, "o-1", &[&fake_witness], 1));
    // It is asked for a checkpoint after the one that it knows.
    Witness::ask_all(&db.collection("orders"), &[fake_witness.to_witness()], 1).unwrap();
    assert!(is_witnessed(&db, "o-2", &[&fake_witness], 1));
}

#[test]
fn receipts_satisfy_the_policy_while_a_witness_is_absent() {
    let db = Db::open(":memory:").unwrap();
    let orders = db.create_collection("orders", Default::default()).unwrap();
    orders.insert(("o-1", doc! {})).unwrap();
    let fake_witnesses =
        [FakeWitness::new("w1.example", &db), FakeWitness::new("second.example", &db)];
    let both = [&fake_witnesses[0], &fake_witnesses[1]];
    Witness::ask_all(&orders, &both.map(FakeWitness::to_witness), 2).unwrap();
    orders.insert(("o-2", doc! {})).unwrap();
    let cosigned =
        Witness::ask_all(&orders, &[fake_witnesses[0].to_witness(), unreachable_witness()], 2)
            .unwrap();
    assert_eq!(cosigned.witnesses.len(), 1);
    assert!(is_witnessed(&db, "o-1", &both, 2));
}

#[test]
fn a_witness_that_knows_another_history_is_an_integrity_violation() {
    let db = Db::open(":memory:").unwrap();
    let orders = db.create_collection("orders", Default::default()).unwrap();
    orders.insert(("o-1", doc! {})).unwrap();
    let fake_witness = FakeWitness::new("w1.example", &db);
    Witness::ask_all(&orders, &[fake_witness.to_witness()], 1).unwrap();
    let origin = orders.origin().unwrap();
    let known_checkpoint = fake_witness.last_checkpoints.lock()[&origin].clone();
    for (size, root, expected_text) in [
        (known_checkpoint.size + 10, known_checkpoint.root, "rolled back"),
        (known_checkpoint.size, [1; 32], "another history"),
    ] {
        let other = Checkpoint { size, root, ..known_checkpoint.clone() };
        fake_witness.last_checkpoints.lock().insert(origin.clone(), other);
        let cosigned = Witness::ask_all(&orders, &[fake_witness.to_witness()], 1).unwrap();
        let (_, error) = &cosigned.failures[0];
        assert_eq!(error.code(), Code::IntegrityViolation);
        assert!(error.detail().contains(expected_text), "{error}");
    }
}

#[test]
fn a_conflict_about_the_root_of_the_same_size_is_an_integrity_violation() {
    let db = Db::open(":memory:").unwrap();
    let orders = db.create_collection("orders", Default::default()).unwrap();
    let key = WitnessKey::from_seed("w1.example", &[1; 32]).unwrap().verifiers()[0].clone();
    let witness = Witness::new(key, |body| {
        let request = AddCheckpoint::parse(body)?;
        let size = Checkpoint::parse_text(Note::parse(&request.note)?.text())?.size;
        let is_known = request.old_size == size;
        let body = if is_known { "the roots differ\n".to_owned() } else { format!("{size}\n") };
        Ok(WitnessReply { status: 409, body })
    });
    let cosigned = Witness::ask_all(&orders, &[witness.unwrap()], 1).unwrap();
    let (_, error) = &cosigned.failures[0];
    assert_eq!(error.code(), Code::IntegrityViolation, "{error}");
}

#[test]
fn cosignatures_of_others_and_for_other_checkpoints_are_not_stored() {
    let db = Db::open(":memory:").unwrap();
    let orders = db.create_collection("orders", Default::default()).unwrap();
    let note = orders.checkpoint().unwrap();
    let key = WitnessKey::from_seed("w1.example", &[1; 32]).unwrap();
    let cosign = |note: &str| {
        let mut note = Note::parse(note).unwrap();
        note.push(key.cosign(note.text(), 5).unwrap()[0].clone()).unwrap();
        note.to_string()
    };
    let store = |note: &str| store_cosignatures(&orders, note, &key.verifiers(), 1);
    assert_eq!(store(&note).unwrap_err().code(), Code::InvalidArgument, "no witness has signed");
    let other = db.create_collection("others", Default::default()).unwrap().checkpoint().unwrap();
    assert_eq!(store(&cosign(&other)).unwrap_err().code(), Code::InvalidArgument);
    let size_line = format!("\n{}\n", note.lines().nth(1).unwrap());
    let changed = cosign(&note).replacen(&size_line, "\n99\n", 1);
    for invalid_note in [changed, String::new(), "\n\n".to_owned()] {
        assert_eq!(
            store(&invalid_note).unwrap_err().code(),
            Code::InvalidArgument,
            "{invalid_note:?}"
        );
    }
    assert_eq!(store(&cosign(&note)).unwrap(), 1);
    assert_eq!(orders.last_checkpoint().unwrap(), Some(cosign(&note)));
}

#[test]
fn a_changed_byte_in_the_file_is_reported_and_the_file_is_not_used() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("data");
    let db = Db::open(&path).unwrap();
    let orders = db.create_collection("orders", Default::default()).unwrap();
    let fake_witness = FakeWitness::new("w1.example", &db);
    Witness::ask_all(&orders, &[fake_witness.to_witness()], 1).unwrap();
    let view = db.database().shard.snapshot().by_name("orders").unwrap().clone();
    let cosigned_path = cosigned_file::cosigned_file_path(&view.collection.dir);
    db.close().unwrap();
    let file = Host::real().vfs.open(&cosigned_path, FileAccess::ReadWrite).unwrap();
    let mut bytes = vec![0; file.size().unwrap() as usize];
    file.read_exact_at(&mut bytes, 0).unwrap();
    for offset in (0..bytes.len()).step_by(23) {
        file.write_all_at(&[bytes[offset] ^ 1], offset as u64).unwrap();
        let db = crate::Options::new().read_only(true).open(&path).unwrap();
        let report = db.verify(&Default::default(), &|_, _| {}).unwrap();
        assert!(report.faults.iter().any(|fault| fault.file == cosigned_path), "byte {offset}");
        let note = db.collection("orders").last_checkpoint().unwrap().unwrap();
        assert!(!note.contains("w1.example"), "byte {offset}");
        file.write_all_at(&bytes[offset..=offset], offset as u64).unwrap();
    }
}
