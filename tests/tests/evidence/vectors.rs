//! The engine and the auditor must give the verdict recorded in each case of `tests/vectors`, and the generator must
//! reproduce the files. After a change of the generator, this command writes them again: `cargo test -p blockdb-tests
//! --test evidence vectors:: -- --ignored`.

#![allow(clippy::disallowed_methods)] // The test reads and writes files of the checkout.

use std::collections::HashSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use blockdb::proof::{CoseReceipt, KeyKind, NoteSignature, Signer as _, VerifierKey};
use blockdb_tests::auditor;
use blockdb_tests::vectors::{
    ORIGIN, SplitMix64, VectorLog, VectorSigners, engine_verdict, generate_vectors, vectors_folder,
};
use ml_dsa::{KeyInit, Keypair, MlDsa44, Signer as _};
use serde_json::{Value, json};

const VECTOR_KINDS: [&str; 9] =
    ["checkpoint", "consistency", "cose", "inclusion", "key", "leaf", "proof", "receipt", "tile"];

fn file_name(kind: &str) -> String {
    if kind == "keys" { "keys.json".to_owned() } else { format!("{kind}.jsonl") }
}

fn read_vector_file(kind: &str) -> String {
    let path = vectors_folder().join(file_name(kind));
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn cases(kind: &str) -> Vec<Value> {
    read_vector_file(kind)
        .lines()
        .map(|line| serde_json::from_str(line).expect("a line is JSON"))
        .collect()
}

fn keys() -> Value {
    serde_json::from_str(&read_vector_file("keys")).expect("the keys are JSON")
}

/// Checks that `judge` gives the recorded verdict for every case.
fn assert_recorded_verdicts(judge: impl Fn(&str, &Value, &Value) -> Option<Value>) {
    let keys = keys();
    let mut valid_count = 0;
    let mut refused_count = 0;
    for kind in VECTOR_KINDS {
        let mut names = HashSet::new();
        for case in cases(kind) {
            let name = case["name"].as_str().expect("a case has a name").to_owned();
            let expected = case.get("expect").cloned();
            assert_eq!(case["valid"], Value::Bool(expected.is_some()), "{kind}: {name}");
            assert_eq!(judge(kind, &case, &keys), expected, "{kind}: {name}");
            if expected.is_some() {
                valid_count += 1
            } else {
                refused_count += 1
            }
            assert!(names.insert(name.clone()), "{kind}: two cases are called {name}");
        }
    }
    println!("{valid_count} valid cases, {refused_count} refused");
    assert!(
        valid_count >= 200 && refused_count >= 2000,
        "{valid_count} valid, {refused_count} refused"
    );
}

#[test]
fn the_engine_returns_the_expected_verdict_for_every_case() {
    assert_recorded_verdicts(engine_verdict);
}

#[test]
fn an_auditor_that_shares_no_code_with_the_engine_judges_every_case_alike() {
    assert_recorded_verdicts(auditor::verify_test_vector);
}

/// Judges a case with the keys in `key_file`. The engine and the auditor must agree.
fn agreed_verdict(kind: &str, key_file: &str, mut case: Value) -> Option<Value> {
    case["keys"] = json!("file");
    let keys = json!({ "file": key_file });
    let found = engine_verdict(kind, &case, &keys);
    assert_eq!(auditor::verify_test_vector(kind, &case, &keys), found, "{kind}: {case}");
    found
}

#[test]
fn both_read_signature_lines_that_the_database_does_not_write() {
    let mut rng = SplitMix64::new(1);
    let signers = VectorSigners::new(&mut rng);
    let log = VectorLog::new(9, &mut rng);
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
    let note = log.signed_checkpoint(9, &signers);
    let long_name = "x".repeat(300);
    let note = format!("{note}{line}\n\u{2014} {long_name} AAAAAAA=\n\u{2014} x AAAAAAB=\n");
    let key_file = format!("{}\n{witness}", signers.log_key.verifier());
    let witnesses = |key_file: &str, note: &str| {
        let case = json!({ "note": note, "witnesses_min": 0 });
        agreed_verdict("checkpoint", key_file, case).map(|found| found["witnesses"].clone())
    };
    assert_eq!(witnesses(&key_file, &note), Some(json!(["w"])));
    // A key of an unknown type is skipped, and a revoked witness does not count.
    assert_eq!(witnesses(&format!("{key_file}\na+b47e2f55+BQAA\n"), &note), Some(json!(["w"])));
    assert_eq!(witnesses(&format!("{key_file} until 8"), &note), Some(json!([])));
    // One witness has two keys and two names.
    let other = signers.witness.verifier();
    let renamed = VerifierKey::new("w", KeyKind::Witness, &other.public_bytes()).unwrap();
    let linked_key_file = format!("{key_file}\n{other}\n{renamed}");
    assert_eq!(witnesses(&linked_key_file, &note), Some(json!([other.name()])));
    // A line of a known witness must hold.
    assert_eq!(witnesses(&key_file, &format!("{note}\u{2014} w AAAAAAB=\n")), None);
    let other = NoteSignature { signature: vec![0; 2428], ..line };
    assert_eq!(witnesses(&key_file, &format!("{note}{other}\n")), None);
}

/// Replaces the algorithm -8, which is the first protected header, by -19.
fn with_new_algorithm_id(mut bytes: Vec<u8>) -> Vec<u8> {
    let offset =
        bytes.windows(2).position(|pair| pair == [0x01, 0x27]).expect("the algorithm is -8");
    bytes[offset + 1] = 0x32;
    bytes
}

#[test]
fn both_read_both_numbers_of_the_cose_algorithm() {
    let mut rng = SplitMix64::new(2);
    let signers = VectorSigners::new(&mut rng);
    let log = VectorLog::new(9, &mut rng);
    let receipt_with_old_id = log.cose_receipt(0, 9, &signers).expect("the path has hashes");
    let message =
        with_new_algorithm_id(CoseReceipt::message(&receipt_with_old_id.headers, &log.root(9)));
    let signature = signers.cose_key.sign(&message).unwrap();
    let receipt_with_new_id =
        with_new_algorithm_id(CoseReceipt { signature, ..receipt_with_old_id.clone() }.encode());
    let relabelled = with_new_algorithm_id(receipt_with_old_id.encode());

    let key_file = signers.verifier_key_file();
    let leaf = STANDARD.encode(&log.leaves[0]);
    let case =
        json!({ "receipt": STANDARD.encode(&receipt_with_new_id), "leaf": leaf, "origin": ORIGIN });
    assert!(agreed_verdict("cose", &key_file, case).is_some());
    // The flag 2 adds only the COSE receipt.
    let mut receipt = log.receipt(0, 9, 1, 2, &signers);
    for (cose, is_valid) in
        [(receipt_with_old_id.encode(), true), (receipt_with_new_id, true), (relabelled, false)]
    {
        receipt.cose = Some(cose);
        let case = json!({ "receipt": STANDARD.encode(receipt.encode()), "witnesses_min": 1 });
        assert_eq!(agreed_verdict("receipt", &key_file, case).is_some(), is_valid);
    }
}

#[test]
fn the_files_are_those_that_the_generator_makes_and_small() {
    let files = generate_vectors();
    let mut bytes = 0;
    for (kind, text) in &files {
        assert!(
            *text == read_vector_file(kind),
            "{} is not what the generator makes",
            file_name(kind)
        );
        bytes += text.len();
    }
    assert_eq!(files.len(), VECTOR_KINDS.len() + 1);
    assert!(bytes < 6 << 20, "{bytes} bytes");
}

#[test]
#[ignore = "writes the files; run after a change of the generator"]
fn write_the_files() {
    for (kind, text) in generate_vectors() {
        std::fs::write(vectors_folder().join(file_name(kind)), text)
            .expect("the folder can be written");
    }
}
