//! The engine and the auditor must give the verdict recorded in each case of `tests/vectors`, and the generator must
//! reproduce the files. After a change of the generator, this command writes them again: `cargo test -p blockdb-tests
//! --test evidence vectors:: -- --ignored`.

#![allow(clippy::disallowed_methods)] // The test reads and writes files of the checkout.

use std::collections::HashSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use blockdb::proof::{CoseReceipt, KeyKind, NoteSignature, Signer as _, VerifierKey};
use blockdb_tests::auditor;
use blockdb_tests::vectors::{Chance, Log, ORIGIN, Signers, folder, judge, make};
use ml_dsa::{KeyInit, Keypair, MlDsa44, Signer as _};
use serde_json::{Value, json};

const KINDS: [&str; 9] =
    ["checkpoint", "consistency", "cose", "inclusion", "key", "leaf", "proof", "receipt", "tile"];

fn file_name(kind: &str) -> String {
    if kind == "keys" { "keys.json".to_owned() } else { format!("{kind}.jsonl") }
}

fn read(kind: &str) -> String {
    let path = folder().join(file_name(kind));
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn cases(kind: &str) -> Vec<Value> {
    read(kind).lines().map(|line| serde_json::from_str(line).expect("a line is JSON")).collect()
}

fn keys() -> Value {
    serde_json::from_str(&read("keys")).expect("the keys are JSON")
}

/// Checks that `judge` gives the recorded verdict for every case.
fn all_are_judged_as_written(judge: impl Fn(&str, &Value, &Value) -> Option<Value>) {
    let keys = keys();
    let mut valid = 0;
    let mut refused = 0;
    for kind in KINDS {
        let mut names = HashSet::new();
        for case in cases(kind) {
            let name = case["name"].as_str().expect("a case has a name").to_owned();
            let expected = case.get("expect").cloned();
            assert_eq!(case["valid"], Value::Bool(expected.is_some()), "{kind}: {name}");
            assert_eq!(judge(kind, &case, &keys), expected, "{kind}: {name}");
            if expected.is_some() {
                valid += 1
            } else {
                refused += 1
            }
            assert!(names.insert(name.clone()), "{kind}: two cases are called {name}");
        }
    }
    println!("{valid} valid cases, {refused} refused");
    assert!(valid >= 200 && refused >= 2000, "{valid} valid, {refused} refused");
}

#[test]
fn the_engine_returns_the_expected_verdict_for_every_case() {
    all_are_judged_as_written(judge);
}

#[test]
fn an_auditor_that_shares_no_code_with_the_engine_judges_every_case_alike() {
    all_are_judged_as_written(auditor::judge);
}

/// Judges a case with the keys in `file`. The engine and the auditor must agree.
fn judged(kind: &str, file: &str, mut case: Value) -> Option<Value> {
    case["keys"] = json!("file");
    let keys = json!({ "file": file });
    let found = judge(kind, &case, &keys);
    assert_eq!(auditor::judge(kind, &case, &keys), found, "{kind}: {case}");
    found
}

#[test]
fn both_read_signature_lines_that_the_database_does_not_write() {
    let mut chance = Chance::new(1);
    let signers = Signers::new(&mut chance);
    let log = Log::new(9, &mut chance);
    let secret = ml_dsa::SigningKey::<MlDsa44>::new_from_slice(&[2; 32]).unwrap();
    let public = secret.verifying_key().encode();
    let witness = VerifierKey::new_ml_dsa_44("w", public[..].try_into().unwrap()).unwrap();

    let time = 1_795_496_460_u64.to_be_bytes();
    let message = [
        &b"subtree/v1\n\0\x01w"[..],
        &time,
        &[ORIGIN.len() as u8],
        ORIGIN.as_bytes(),
        &[0; 8],
        &9_u64.to_be_bytes(),
        &log.root(9),
    ]
    .concat();
    let signature: ml_dsa::Signature<MlDsa44> = secret.sign(&message);
    let signature = [&time[..], &signature.encode()[..]].concat();
    let line = NoteSignature { name: "w".to_owned(), key_id: witness.id(), signature };

    // The last two lines have a name that is too long, and base64 with a stray bit.
    let note = log.note(9, &signers);
    let long = "x".repeat(300);
    let note = format!("{note}{line}\n\u{2014} {long} AAAAAAA=\n\u{2014} x AAAAAAB=\n");
    let file = format!("{}\n{witness}", signers.log.verifier());
    let witnesses = |file: &str, note: &str| {
        let case = json!({ "note": note, "witnesses_min": 0 });
        judged("checkpoint", file, case).map(|found| found["witnesses"].clone())
    };
    assert_eq!(witnesses(&file, &note), Some(json!(["w"])));
    // A key of an unknown type is skipped, and a revoked witness does not count.
    assert_eq!(witnesses(&format!("{file}\na+b47e2f55+BQAA\n"), &note), Some(json!(["w"])));
    assert_eq!(witnesses(&format!("{file} until 8"), &note), Some(json!([])));
    // One witness has two keys and two names.
    let other = signers.witness.verifier();
    let renamed = VerifierKey::new("w", KeyKind::Witness, &other.public_bytes()).unwrap();
    let connected = format!("{file}\n{other}\n{renamed}");
    assert_eq!(witnesses(&connected, &note), Some(json!([other.name()])));
    // A line of a known witness must hold.
    assert_eq!(witnesses(&file, &format!("{note}\u{2014} w AAAAAAB=\n")), None);
    let other = NoteSignature { signature: vec![0; 2428], ..line };
    assert_eq!(witnesses(&file, &format!("{note}{other}\n")), None);
}

/// Replaces the algorithm -8, which is the first protected header, by -19.
fn renumbered(mut bytes: Vec<u8>) -> Vec<u8> {
    let at = bytes.windows(2).position(|pair| pair == [0x01, 0x27]).expect("the algorithm is -8");
    bytes[at + 1] = 0x32;
    bytes
}

#[test]
fn both_read_both_numbers_of_the_cose_algorithm() {
    let mut chance = Chance::new(2);
    let signers = Signers::new(&mut chance);
    let log = Log::new(9, &mut chance);
    let older = log.cose(0, 9, &signers).expect("the path has hashes");
    let message = renumbered(CoseReceipt::message(&older.headers, &log.root(9)));
    let signature = signers.cose.sign(&message).unwrap();
    let newer = renumbered(CoseReceipt { signature, ..older.clone() }.encode());
    let relabelled = renumbered(older.encode());

    let file = signers.file();
    let leaf = STANDARD.encode(&log.leaves[0]);
    let case = json!({ "receipt": STANDARD.encode(&newer), "leaf": leaf, "origin": ORIGIN });
    assert!(judged("cose", &file, case).is_some());
    let mut receipt = log.receipt(0, 9, 1, 2, &signers);
    for (cose, holds) in [(older.encode(), true), (newer, true), (relabelled, false)] {
        receipt.cose = Some(cose);
        let case = json!({ "receipt": STANDARD.encode(receipt.encode()), "witnesses_min": 1 });
        assert_eq!(judged("receipt", &file, case).is_some(), holds);
    }
}

#[test]
fn the_files_are_those_that_the_generator_makes_and_small() {
    let files = make();
    let mut bytes = 0;
    for (kind, text) in &files {
        assert!(*text == read(kind), "{} is not what the generator makes", file_name(kind));
        bytes += text.len();
    }
    assert_eq!(files.len(), KINDS.len() + 1);
    assert!(bytes < 6 << 20, "{bytes} bytes");
}

#[test]
#[ignore = "writes the files; run after a change of the generator"]
fn write_the_files() {
    for (kind, text) in make() {
        std::fs::write(folder().join(file_name(kind)), text).expect("the folder can be written");
    }
}
