//! A folder that requires a witness: it trusts only what the witness has signed, and shows the oldest signature.

use blockdb::Db;
use blockdb::proof::{Note, WitnessKey};
use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::wait;

use super::{PLAIN_VERDICT, assert_prints};
use crate::shell::Shell;

/// 2023-11-14T22:13:20Z.
const FIRST_SIGNATURE_S: u64 = 1_700_000_000;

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
        note.add_or_replace_signature(line).unwrap();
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
    let oldest = r#"the oldest signature is of 2023-11-14T22:13:20.000000Z, on "pay""#;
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

#[test]
fn an_old_signature_is_a_warning_if_the_server_should_have_renewed_it() {
    let shell = witnessed_database();
    let server = ServerProcess::start(&shell.path(""), "127.0.0.1:0");
    let verify = format!("--db {} verify --folder blockdb-auditor", server.url);
    assert_prints(&shell, &verify, 0, &["warning below", "although the server asks them daily"]);
}

#[test]
fn the_refusal_of_a_witness_to_sign_an_older_copy_again_stays_a_finding() {
    let shell = Shell::new();
    shell.run_ok("blockdb create pay && blockdb verifier-key > log.key");
    let keys = shell.run_ok("blockdb witness serve witness --name w1.example --print-key");
    shell.write("witness.keys", &keys);
    let witness =
        shell.blockdb_command("witness serve witness --logs log.key --listen 127.0.0.1:0");
    let witness = ServerProcess::from_command_keeping_log_format(witness);
    let address = format!("{} {}", witness.url, keys.lines().next().unwrap());
    shell.write("server.toml", format!("[witness]\nwitnesses = [\"{address}\"]\n"));
    let ask = format!("blockdb witness ask pay --witness '{address}'");
    shell.run_ok(&format!(
        "{ask} && blockdb auditor init --verifier-key log.key --witness-keys witness.keys"
    ));
    shell.run_ok(&format!("cp -R data older && blockdb insert pay '{{}}' && {ask}"));
    shell.run_ok("mv data newer && mv older data");

    let refusal = "warning: pay: the witness w1.example refuses to sign it";
    let server = ServerProcess::start_with(&shell.path(""), &["--config", "server.toml"]);
    let verify = format!("blockdb --db {} verify --folder blockdb-auditor", server.url);
    wait::until("the verdict has the refusal", || shell.run(&verify).stdout.contains(refusal));
    server.terminate();
    shell.run_ok("mv data older && mv newer data");
    assert!(shell.run("blockdb verify").stdout.contains(refusal));
}
