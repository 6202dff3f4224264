//! Tests of COSE receipts.

use proptest::prelude::*;

use super::fixture::{self, test_key_seed};
use super::{
    DATABASE_NAME, ORDERS_ORIGIN, TestLog, hash_from_hex, hex, is_integrity_violation,
    shop_cose_key, shop_log_key, shop_verifier_keys, unhex,
};
use crate::error::Code;
use crate::proof::*;

fn fixture_key() -> SigningKey {
    SigningKey::from_seed("any", KeyKind::Cose, &test_key_seed(0)).unwrap()
}

/// The path of leaf 3 of 5 in the fixture.
fn fixture_proof() -> CoseProof {
    let path = TlogProof::parse(fixture::TLOG_PROOF).unwrap().path;
    CoseProof::Inclusion { size: 5, index: 3, path }
}

#[test]
fn the_receipt_of_the_fixture_is_made_and_verified_byte_for_byte() {
    let receipt = CoseReceipt::decode(&unhex(fixture::COSE_RECEIPT_HEX)).unwrap();
    assert_eq!(
        (receipt.headers.clone(), &receipt.proof),
        (CoseHeaders::default(), &fixture_proof())
    );
    assert_eq!(hex(&receipt.encode()), fixture::COSE_RECEIPT_HEX);
    let key = fixture_key();
    let root = hash_from_hex(fixture::ROOT_AT_SIZE_5);
    let signed_receipt =
        CoseReceipt::sign_with(&key, CoseHeaders::default(), fixture_proof(), &root).unwrap();
    assert_eq!(hex(&signed_receipt.encode()), fixture::COSE_RECEIPT_HEX);
    assert_eq!(receipt.verify_entry(&[0x20, 0x21], &[key.verifier()]).unwrap(), root);
    assert!(is_integrity_violation(receipt.verify_entry(&[0x20, 0x22], &[key.verifier()])));
    let error = receipt.verify_entry(&[0x20, 0x21], &[]).unwrap_err();
    assert_eq!(error.code(), Code::Unverified);
    // The checkpoint key has the same bytes here but another purpose.
    let error = receipt.verify_entry(&[0x20, 0x21], &[fixture::log_key().verifier()]).unwrap_err();
    assert_eq!(error.code(), Code::Unverified);
}

/// Replaces the algorithm -8 by -19, the number of RFC 9864. It is the first protected header.
fn with_ed25519_algorithm_id(bytes: &[u8]) -> Vec<u8> {
    unhex(&hex(bytes).replacen("0127", "0132", 1))
}

#[test]
fn a_receipt_with_the_newer_number_of_ed25519_is_verified() {
    let log = TestLog::new(9);
    let keys = shop_verifier_keys();
    let eddsa_receipt = log.cose_receipt(2, 9);
    let root = log.checkpoint(9).root;
    let message = with_ed25519_algorithm_id(&CoseReceipt::message(&eddsa_receipt.headers, &root));
    let signature = shop_cose_key().sign(&message).unwrap();
    let ed25519_receipt_bytes =
        with_ed25519_algorithm_id(&CoseReceipt { signature, ..eddsa_receipt.clone() }.encode());
    let decoded = CoseReceipt::decode(&ed25519_receipt_bytes).unwrap();
    assert_eq!(decoded.verify_leaf(&log.leaves[2], ORDERS_ORIGIN, &keys).unwrap(), root);
    assert!(is_integrity_violation(decoded.verify_leaf(&log.leaves[3], ORDERS_ORIGIN, &keys)));

    // A receipt of leaf 2 of 9, with a consistency proof from size 3.
    let mut receipt = log.receipt(2, 9, 3);
    receipt.cose = Some(ed25519_receipt_bytes);
    let verdict = check_receipt(&receipt, &keys, CheckOptions::default()).unwrap();
    assert_eq!(verdict.cose, CoseStatus::Signed);
    // The signature covers the number.
    receipt.cose = Some(with_ed25519_algorithm_id(&eddsa_receipt.encode()));
    assert!(is_integrity_violation(check_receipt(&receipt, &keys, CheckOptions::default())));
}

#[test]
fn another_algorithm_is_refused_by_its_number() {
    // -7 is ES256, RFC 9053 section 2.1.
    let es256_receipt_hex = fixture::COSE_RECEIPT_HEX.replacen("0127", "0126", 1);
    let error = CoseReceipt::decode(&unhex(&es256_receipt_hex)).unwrap_err();
    let expected = "unsupported algorithm -7; use -8 (EdDSA) or -19 (Ed25519)";
    assert!(error.detail().contains(expected), "{error}");
}

#[test]
fn a_receipt_of_a_leaf_names_its_log_its_record_and_its_key() {
    let log = TestLog::new(9);
    let receipt = log.cose_receipt(5, 9);
    let leaf = &log.leaves[5];
    assert_eq!(
        receipt.verify_leaf(leaf, ORDERS_ORIGIN, &shop_verifier_keys()).unwrap(),
        log.checkpoint(9).root
    );
    assert_eq!(receipt.headers.kid, Some(shop_cose_key().verifier().id().to_be_bytes().to_vec()));
    assert_eq!(CoseReceipt::decode(&receipt.encode()).unwrap(), receipt);
    assert!(is_integrity_violation(receipt.verify_leaf(
        &log.leaves[6],
        ORDERS_ORIGIN,
        &shop_verifier_keys()
    )));
    let other_origin = "blockdb.example/shop/other";
    assert!(is_integrity_violation(receipt.verify_leaf(leaf, other_origin, &shop_verifier_keys())));
    let untrusted_key =
        SigningKey::from_seed(DATABASE_NAME, KeyKind::Cose, &test_key_seed(1)).unwrap();
    let mut keys = VerifierKeys::new();
    keys.push(untrusted_key.verifier()).unwrap();
    assert!(is_integrity_violation(receipt.verify_leaf(leaf, ORDERS_ORIGIN, &keys)));
    // It may be listed together with the right key. A revoked key is not trusted without a
    // checkpoint.
    keys.push(shop_cose_key().verifier()).unwrap();
    receipt.verify_leaf(leaf, ORDERS_ORIGIN, &keys).unwrap();
    let mut revoked = VerifierKeys::new();
    revoked.push(shop_cose_key().verifier().revoked_after(100)).unwrap();
    assert!(is_integrity_violation(receipt.verify_leaf(leaf, ORDERS_ORIGIN, &revoked)));

    let claims = |issuer: &str, subject: &str| {
        Some(CoseClaims { issuer: issuer.to_owned(), subject: subject.to_owned() })
    };
    let proof = receipt.proof.clone();
    let root = log.checkpoint(9).root;
    for wrong_claims in [claims(ORDERS_ORIGIN, "k-6"), claims("blockdb.example/shop/other", "k-5")]
    {
        let signed =
            CoseReceipt::sign(&shop_cose_key(), wrong_claims, proof.clone(), &root).unwrap();
        assert!(is_integrity_violation(signed.verify_leaf(
            leaf,
            ORDERS_ORIGIN,
            &shop_verifier_keys()
        )));
    }
    let foreign_claims = claims("elsewhere.example", "k-5");
    assert!(CoseReceipt::sign(&shop_cose_key(), foreign_claims, proof.clone(), &root).is_err());
    assert!(CoseReceipt::sign(&shop_log_key(), None, proof, &root).is_err());
}

#[test]
fn a_genuine_receipt_rewritten_to_another_size_and_index_is_refused() {
    let log = TestLog::new(3);
    let genuine = log.cose_receipt(2, 3);
    let CoseProof::Inclusion { path, .. } = &genuine.proof else { panic!("not of inclusion") };
    let proof = CoseProof::Inclusion { size: 2, index: 1, path: path.clone() };
    let rewritten = CoseReceipt { proof, ..genuine.clone() };
    let rewritten = CoseReceipt::decode(&rewritten.encode()).unwrap();
    let keys = shop_verifier_keys();
    // The COSE receipt alone cannot detect this, because the signature covers only the root.
    rewritten.verify_entry(&log.leaves[2], &keys.cose_keys_for(ORDERS_ORIGIN)).unwrap();
    // The leaf contains its index, so the change is detected.
    genuine.verify_leaf(&log.leaves[2], ORDERS_ORIGIN, &keys).unwrap();
    assert!(is_integrity_violation(rewritten.verify_leaf(&log.leaves[2], ORDERS_ORIGIN, &keys)));

    // Another size with the same path is detected if a checkpoint proves the size.
    let mut receipt = log.first_leaf_receipt();
    check_receipt(&receipt, &keys, CheckOptions::default()).unwrap();
    let mut cose = CoseReceipt::decode(receipt.cose.as_ref().unwrap()).unwrap();
    if let CoseProof::Inclusion { size, .. } = &mut cose.proof {
        *size = 4;
    }
    cose.verify_leaf(&log.leaves[0], ORDERS_ORIGIN, &keys).unwrap();
    receipt.cose = Some(cose.encode());
    assert!(is_integrity_violation(check_receipt(&receipt, &keys, CheckOptions::default())));
}

impl TestLog {
    /// A receipt of leaf 0 of 3. Its COSE path is also valid for leaf 0 of 4.
    fn first_leaf_receipt(&self) -> Receipt {
        let mut receipt = Receipt::new(self.leaves[0].clone(), &self.tlog_proof(0, 3));
        receipt.cose = Some(self.cose_receipt(0, 3).encode());
        receipt
    }
}

#[test]
fn a_consistency_receipt_connects_two_checkpoints() {
    let log = TestLog::new(20);
    let path = log.consistency_proof(7, 20).path;
    let proof = CoseProof::Consistency { old_size: 7, new_size: 20, path };
    let claims = CoseClaims { issuer: ORDERS_ORIGIN.to_owned(), subject: ORDERS_ORIGIN.to_owned() };
    let (old, new) = (log.checkpoint(7).root, log.checkpoint(20).root);
    let receipt = CoseReceipt::sign(&shop_cose_key(), Some(claims), proof, &new).unwrap();
    let receipt = CoseReceipt::decode(&receipt.encode()).unwrap();
    assert_eq!(receipt.size(), None);
    let keys = shop_verifier_keys();
    receipt.verify_consistency((7, &old), (20, &new), ORDERS_ORIGIN, &keys).unwrap();
    for (old, new, origin) in [
        ((8, &old), (20, &new), ORDERS_ORIGIN),
        ((7, &old), (21, &new), ORDERS_ORIGIN),
        ((7, &new), (20, &new), ORDERS_ORIGIN),
        ((7, &old), (20, &old), ORDERS_ORIGIN),
        ((7, &old), (20, &new), "blockdb.example/shop/other"),
    ] {
        assert!(is_integrity_violation(receipt.verify_consistency(old, new, origin, &keys)));
    }
    assert!(is_integrity_violation(receipt.verify_leaf(&log.leaves[7], ORDERS_ORIGIN, &keys)));
    assert!(is_integrity_violation(
        receipt.verify_entry(&log.leaves[7], &keys.cose_keys_for(ORDERS_ORIGIN))
    ));
    let inclusion = log.cose_receipt(7, 20);
    assert!(is_integrity_violation(inclusion.verify_consistency(
        (7, &old),
        (20, &new),
        ORDERS_ORIGIN,
        &keys
    )));
}

#[test]
fn every_flipped_bit_of_a_cose_receipt_is_refused() {
    let log = TestLog::new(9);
    let bytes = log.cose_receipt(5, 9).encode();
    for offset in 0..bytes.len() {
        for bit in 0..8 {
            let mut mutated_bytes = bytes.clone();
            mutated_bytes[offset] ^= 1 << bit;
            let outcome = CoseReceipt::decode(&mutated_bytes).and_then(|receipt| {
                let root =
                    receipt.verify_leaf(&log.leaves[5], ORDERS_ORIGIN, &shop_verifier_keys())?;
                // Only the claimed size is not covered by the signature. It is compared with the
                // checkpoint.
                if receipt.size() == Some(9) {
                    Ok(root)
                } else {
                    Err(integrity_error("another size"))
                }
            });
            assert!(outcome.is_err(), "bit {bit} of byte {offset}");
        }
    }
}

#[test]
fn a_tree_of_one_leaf_has_no_cose_receipt_and_other_shapes_are_refused() {
    let log = TestLog::new(1);
    let proof = CoseProof::Inclusion { size: 1, index: 0, path: Vec::new() };
    let root = log.checkpoint(1).root;
    let error = CoseReceipt::sign(&shop_cose_key(), None, proof, &root).unwrap_err();
    assert_eq!(error.code(), Code::InvalidArgument);
    let valid_bytes = unhex(fixture::COSE_RECEIPT_HEX);
    CoseReceipt::decode(&valid_bytes).unwrap();
    for (case_name, offset, length, replacement) in [
        ("no tag", 0, 1, ""),
        ("tag 17", 0, 1, "d1"),
        ("a longer tag", 0, 1, "d812"),
        ("an array of three", 1, 1, "83"),
        ("an indefinite array", 1, 1, "9f"),
        ("ES256", 5, 1, "26"),
        ("another tree", 9, 1, "02"),
        ("one protected header", 3, 1, "a1"),
        ("a header unknown", 4, 1, "03"),
        ("headers out of order", 4, 6, "19018b010127"),
        ("the same header twice", 4, 6, "012701270000"),
        ("a longer number", 5, 1, "3807"),
        ("another unprotected header", 11, 3, "19018d"),
        ("two unprotected headers", 10, 1, "a2"),
        ("an unknown proof", 15, 1, "22"),
        ("two proofs", 16, 1, "82"),
        ("a short hash", 24, 1, "1f"),
        ("a payload", 125, 1, "40"),
        ("undefined", 125, 1, "f7"),
        ("a short signature", 126, 2, "583f"),
        ("a byte behind", 192, 0, "00"),
    ] {
        let mut bytes = valid_bytes.clone();
        bytes.splice(offset..offset + length, unhex(replacement));
        assert!(is_integrity_violation(CoseReceipt::decode(&bytes)), "{case_name}");
    }
    for length in 0..valid_bytes.len() {
        assert!(is_integrity_violation(CoseReceipt::decode(&valid_bytes[..length])));
    }
    assert!(is_integrity_violation(CoseReceipt::decode(&vec![0xd2; 9000])));
}

proptest! {
    #[test]
    fn arbitrary_bytes_are_refused_as_a_cose_receipt_without_a_panic(
        bytes in prop::collection::vec(any::<u8>(), 0..100),
        offset in 0..192_usize,
        patch in prop::collection::vec(any::<u8>(), 0..9),
    ) {
        let _ = CoseReceipt::decode(&bytes);
        let mut patched = unhex(fixture::COSE_RECEIPT_HEX);
        let end = (offset + patch.len()).min(patched.len());
        patched.splice(offset..end, patch);
        if let Ok(receipt) = CoseReceipt::decode(&patched) {
            prop_assert_eq!(receipt.encode(), patched);
        }
    }
}
