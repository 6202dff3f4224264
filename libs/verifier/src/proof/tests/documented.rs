//! Tests of the example in `docs/internals/format/proof.md` and `docs/concepts/proofs.md`, byte for byte.

use super::fixture::test_key_seed;
use super::{hex, unhex};
use crate::proof::*;

const ORIGIN: &str = "blockdb.example/shop/orders";

/// The leaf that the document shows first, at seq 3 of five. The others have one byte each.
fn documented_example() -> (SigningKey, SigningKey, Receipt, CoseReceipt) {
    let salt: [u8; 16] = std::array::from_fn(|n| n as u8);
    let body = unhex("a264757365726275316c616d6f756e745f63656e74731904b0");
    let leaf = Leaf {
        kind: LeafKind::Record,
        seq: 3,
        collection: std::array::from_fn(|n| 0xa0 + n as u8),
        key: Some(b"e-1".to_vec()),
        revision: Some(1),
        prev_seq: None,
        time_us: 1_795_496_400_000_000,
        schema: Some(0),
        txn: None,
        actor: None,
        commit_alg: COMMITMENT_SHA256,
        commitment: commitment(&salt, &body),
        body_len: body.len() as u64,
    }
    .encode();
    let hashes = [&[0][..], &[1], &[2], &leaf, &[4]].map(hash_leaf);
    let left = hash_node(&hashes[0], &hashes[1]);
    let root = hash_node(&hash_node(&left, &hash_node(&hashes[2], &hashes[3])), &hashes[4]);
    let path = vec![hashes[2], left, hashes[4]];

    let log_key =
        SigningKey::from_seed("blockdb.example/shop", KeyKind::Log, &test_key_seed(0x40)).unwrap();
    let cose_key =
        SigningKey::from_seed("blockdb.example/shop", KeyKind::Cose, &test_key_seed(0x60)).unwrap();
    let note = Checkpoint::new(ORIGIN, 5, root).unwrap().sign(&[&log_key]).unwrap().to_string();
    let proof = TlogProof::new(3, path.clone(), note).unwrap();
    let mut receipt = Receipt::new(leaf, &proof);
    receipt.opening = Some(Opening { salt, body });
    let claims = CoseClaims { issuer: ORIGIN.to_owned(), subject: "e-1".to_owned() };
    let proof = CoseProof::Inclusion { size: 5, index: 3, path };
    let cose_receipt = CoseReceipt::sign(&cose_key, Some(claims), proof, &root).unwrap();
    (log_key, cose_key, receipt, cose_receipt)
}

/// The hexadecimal text of the code block after `heading`, without comments.
fn hex_block(heading: &str) -> String {
    let document = include_str!("../../../../../docs/internals/format/proof.md");
    let block = document.split_once(heading).unwrap().1.split("```").nth(1).unwrap();
    let hex_without_comment = |line: &str| line.split("  ").next().unwrap_or_default().to_owned();
    block.lines().map(hex_without_comment).collect::<String>().split_whitespace().collect()
}

#[test]
fn the_documented_receipt_has_these_bytes_and_proves_the_documented_claims() {
    let (log_key, cose_key, receipt, cose_receipt) = documented_example();
    let document = include_str!("../../../../../docs/internals/format/proof.md");
    for text in [&*receipt.proof, &log_key.verifier().to_string(), &cose_key.verifier().to_string()]
    {
        assert!(document.contains(text), "{text}");
    }
    let log_key_text = log_key.verifier().for_origin(ORIGIN).unwrap().to_string();
    assert!(document.contains(&log_key_text), "{log_key_text}");
    let bytes = hex(&receipt.encode());
    assert_eq!(hex_block("Receipt, without its `cose`"), bytes);
    assert_eq!(hex_block("COSE receipt of the same leaf:"), hex(&cose_receipt.encode()));
    assert!(document.contains(&receipt.to_json()), "{}", receipt.to_json());

    let keys =
        VerifierKeys::parse(&format!("{}\n{}", log_key.verifier(), cose_key.verifier())).unwrap();
    for cose in [None, Some(cose_receipt.encode())] {
        let receipt = Receipt { cose, ..receipt.clone() };
        let verdict = check(&receipt.encode(), &keys, CheckOptions::default()).unwrap();
        assert_eq!((&*verdict.collection, &*verdict.key, verdict.size), ("orders", "e-1", 5));
        assert!(verdict.body_matches);
    }
}

/// The bytes that `docs/concepts/proofs.md` shows after `label`, without comments.
fn documented_bytes(label: &str) -> Vec<u8> {
    let page = include_str!("../../../../../docs/concepts/proofs.md");
    let block = page.split("```").find(|block| block.contains("\ncommitment ")).unwrap();
    let mut lines = block.lines().skip_while(|line| !line.starts_with(label));
    let first = &lines.next().unwrap()[label.len()..];
    let continuation_lines = lines.take_while(|line| line.starts_with(' '));
    let hex_without_comment = |line: &str| line.trim_start().split(' ').next().unwrap().to_owned();
    unhex(
        &std::iter::once(first)
            .chain(continuation_lines)
            .map(hex_without_comment)
            .collect::<String>(),
    )
}

#[test]
fn the_steps_from_a_document_to_a_signature_are_as_documented() {
    let documented_hash = |label: &str| -> Hash { documented_bytes(label).try_into().unwrap() };
    let salt = documented_bytes("salt").try_into().unwrap();
    assert_eq!(documented_hash("commitment"), commitment(&salt, &documented_bytes("document")));
    let leaf = documented_bytes("leaf  ");
    let fields = decode_leaf(&leaf).unwrap();
    assert_eq!(
        (fields.commitment, fields.seq, fields.key),
        (documented_hash("commitment"), 3, Some(&b"e-1"[..]))
    );
    assert_eq!(documented_hash("own hash"), hash_leaf(&leaf));
    let path: Vec<Hash> =
        documented_bytes("path").chunks(32).map(|hash| hash.try_into().unwrap()).collect();
    let [leaf_2, leaves_0_1, leaf_4] = path[..] else { panic!("three hashes are due") };
    assert_eq!(documented_hash("leaves 2-3"), hash_node(&leaf_2, &documented_hash("own hash")));
    assert_eq!(
        documented_hash("leaves 0-3"),
        hash_node(&leaves_0_1, &documented_hash("leaves 2-3"))
    );
    assert_eq!(documented_hash("root"), hash_node(&documented_hash("leaves 0-3"), &leaf_4));

    let (log_key, _, receipt, _) = documented_example();
    assert_eq!(
        (receipt.leaf, receipt.opening),
        (leaf, Some(Opening { salt, body: documented_bytes("document") }))
    );
    let proof = TlogProof::parse(&receipt.proof).unwrap();
    assert_eq!(proof.path, path);
    let page = include_str!("../../../../../docs/concepts/proofs.md");
    assert!(page.contains(&proof.checkpoint), "{}", proof.checkpoint);
    let keys = VerifierKeys::parse(&log_key.verifier().to_string()).unwrap();
    let checkpoint = VerifiedCheckpoint::verify(&proof.checkpoint, &keys).unwrap();
    assert_eq!(checkpoint.checkpoint().root, documented_hash("root"));
}

#[test]
#[ignore = "prints what the document shows, to update it after a change"]
fn print_the_example() {
    let (log_key, cose_key, receipt, cose_receipt) = documented_example();
    println!("{}\n{}", log_key.verifier(), log_key.verifier().for_origin(ORIGIN).unwrap());
    println!("{}\n{}", cose_key.verifier(), cose_key.verifier().to_pem());
    println!("{}", receipt.proof);
    println!("{}\n{}", hex(&receipt.encode()), receipt.to_json());
    println!("{}", hex(&cose_receipt.encode()));
}
