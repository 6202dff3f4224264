//! A folder that requires a witness: it trusts only what the witness has signed, and shows the oldest signature.

use blockdb::Db;
use blockdb::proof::{Note, WitnessKey};

use super::{PLAIN_VERDICT, assert_prints};
use crate::shell::Shell;

/// 2026-09-21T14:13:20Z.
const FIRST_SIGNATURE_S: u64 = 1_790_000_000;

fn witness_key() -> WitnessKey {
    WitnessKey::from_seed("w1.example", &[7; 32]).unwrap()
}

/// Lets the witness sign the logs `names` in the folder `data`, at `time_s`.
fn cosign(shell: &Shell, names: &[&str], time_s: u64) {
    let key = witness_key();
    let db = Db::open(shell.path("data")).unwrap();
    for name in names {
        let collection = db.collection(name);
        let mut note = Note::parse(&collection.checkpoint().unwrap()).unwrap();
        let [line, _] = key.cosign(note.text(), time_s).unwrap();
        note.put(line).unwrap();
        let keys = &key.verifiers()[..1];
        blockdb::api::witness::store_cosignatures(&collection, &note.to_string(), keys, 1).unwrap();
    }
    db.close().unwrap();
}

fn witnessed_database() -> Shell {
    let shell = Shell::new();
    shell.write("witness.keys", witness_key().verifiers().map(|key| format!("{key}\n")).concat());
    shell.run_ok("blockdb create pay && blockdb create events && blockdb verifier-key > log.key");
    cosign(&shell, &["pay", "events", "_system"], FIRST_SIGNATURE_S);
    let init = "auditor init --verifier-key log.key --witness-keys witness.keys";
    assert_prints(&shell, init, 0, &[PLAIN_VERDICT]);
    shell
}

#[test]
fn a_verdict_shows_the_oldest_signature_of_a_witness() {
    let shell = witnessed_database();
    shell.run_ok("blockdb insert events '{}'");
    cosign(&shell, &["events"], FIRST_SIGNATURE_S + 86_400);
    // Without a server, nothing signs again, so the age is not a warning.
    let oldest = r#"the oldest signature is of 2026-09-21T14:13:20.000000Z, on "pay""#;
    assert_prints(&shell, "verify", 0, &[PLAIN_VERDICT, oldest]);
}

#[test]
fn an_unwitnessed_checkpoint_is_evidence_but_does_not_become_the_trusted_state() {
    let shell = witnessed_database();
    shell.run_ok("cp -R data witnessed && blockdb insert pay '{}' && blockdb insert pay '{}'");
    assert_prints(&shell, "verify", 1, &["have not signed its newest entries"]);
    shell.run_ok("mv data refused && mv witnessed data && blockdb insert pay '{}'");
    cosign(&shell, &["pay"], FIRST_SIGNATURE_S);
    for _ in 0..2 {
        assert_prints(
            &shell,
            "verify",
            3,
            &["failed: pay: it lacks entries that the database showed"],
        );
    }
    shell.run_ok("blockdb auditor accept");
    assert_prints(&shell, "verify", 0, &[PLAIN_VERDICT]);
}

#[test]
fn a_checkpoint_that_the_witness_signs_late_leaves_no_finding() {
    let shell = witnessed_database();
    shell.run_ok("blockdb insert pay '{}'");
    assert_prints(&shell, "verify", 1, &["verdict\tnot proven"]);
    shell.run_ok("blockdb insert pay '{}'");
    cosign(&shell, &["pay"], FIRST_SIGNATURE_S);
    assert_prints(&shell, "verify", 0, &[PLAIN_VERDICT]);
}
