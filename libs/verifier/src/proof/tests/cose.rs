//! Tests of COSE receipts.

use proptest::prelude::*;

use super::fixture::{self, seed};
use super::{
    DATABASE, ORDERS, TestLog, hash, hex, is_violation, shop_cose_key, shop_key, shop_keys, unhex,
};
use crate::error::Code;
use crate::proof::*;

fn fixture_key() -> SigningKey {
    SigningKey::from_seed("any", KeyKind::Cose, &seed(0)).unwrap()
}

/// The path of leaf 3 of 5 in the fixture.
fn fixture_proof() -> CoseProof {
    let path = TlogProof::parse(fixture::PROOF).unwrap().path;
    CoseProof::Inclusion { size: 5, index: 3, path }
}

#[test]
fn the_receipt_of_the_fixture_is_made_and_verified_byte_for_byte() {
    let receipt = CoseReceipt::decode(&unhex(fixture::COSE)).unwrap();
    assert_eq!(
        (receipt.headers.clone(), &receipt.proof),
        (CoseHeaders::default(), &fixture_proof())
    );
    assert_eq!(hex(&receipt.encode()), fixture::COSE);
    let key = fixture_key();
    let root = hash(fixture::ROOT_5);
    let made =
        CoseReceipt::sign_with(&key, CoseHeaders::default(), fixture_proof(), &root).unwrap();
    assert_eq!(hex(&made.encode()), fixture::COSE);
    assert_eq!(receipt.verify_entry(&[0x20, 0x21], &[key.verifier()]).unwrap(), root);
    assert!(is_violation(receipt.verify_entry(&[0x20, 0x22], &[key.verifier()])));
    let error = receipt.verify_entry(&[0x20, 0x21], &[]).unwrap_err();
    assert_eq!(error.code(), Code::Unverified);
    // The checkpoint key has the same bytes here but another purpose.
    let error = receipt.verify_entry(&[0x20, 0x21], &[fixture::log_key().verifier()]).unwrap_err();
    assert_eq!(error.code(), Code::Unverified);
}

/// Replaces the algorithm -8 by -19, the number of RFC 9864. It is the first protected header.
fn renumbered(bytes: &[u8]) -> Vec<u8> {
    unhex(&hex(bytes).replacen("0127", "0132", 1))
}

#[test]
fn a_receipt_with_the_newer_number_of_ed25519_is_verified() {
    let log = TestLog::new(9);
    let keys = shop_keys();
    let older = log.cose(2, 9);
    let root = log.checkpoint(9).root;
    let message = renumbered(&CoseReceipt::message(&older.headers, &root));
    let signature = shop_cose_key().sign(&message).unwrap();
    let newer = renumbered(&CoseReceipt { signature, ..older.clone() }.encode());
    let read = CoseReceipt::decode(&newer).unwrap();
    assert_eq!(read.verify_leaf(&log.leaves[2], ORDERS, &keys).unwrap(), root);
    assert!(is_violation(read.verify_leaf(&log.leaves[3], ORDERS, &keys)));

    let mut receipt = log.receipt(2, 9, 3);
    receipt.cose = Some(newer);
    let verdict = check_receipt(&receipt, &keys, CheckOptions::default()).unwrap();
    assert_eq!(verdict.cose, CoseStatus::Signed);
    // The signature covers the number.
    receipt.cose = Some(renumbered(&older.encode()));
    assert!(is_violation(check_receipt(&receipt, &keys, CheckOptions::default())));
}

#[test]
fn another_algorithm_is_refused_by_its_number() {
    // -7 is ES256, RFC 9053 section 2.1.
    let other = fixture::COSE.replacen("0127", "0126", 1);
    let error = CoseReceipt::decode(&unhex(&other)).unwrap_err();
    let expected = "unsupported algorithm -7; use -8 (EdDSA) or -19 (Ed25519)";
    assert!(error.detail().contains(expected), "{error}");
}

#[test]
fn a_receipt_of_a_leaf_names_its_log_its_record_and_its_key() {
    let log = TestLog::new(9);
    let receipt = log.cose(5, 9);
    let leaf = &log.leaves[5];
    assert_eq!(receipt.verify_leaf(leaf, ORDERS, &shop_keys()).unwrap(), log.checkpoint(9).root);
    assert_eq!(receipt.headers.kid, Some(shop_cose_key().verifier().id().to_be_bytes().to_vec()));
    assert_eq!(CoseReceipt::decode(&receipt.encode()).unwrap(), receipt);
    assert!(is_violation(receipt.verify_leaf(&log.leaves[6], ORDERS, &shop_keys())));
    let elsewhere = "blockdb.example/shop/other";
    assert!(is_violation(receipt.verify_leaf(leaf, elsewhere, &shop_keys())));
    let stranger = SigningKey::from_seed(DATABASE, KeyKind::Cose, &seed(1)).unwrap();
    let mut keys = VerifierKeys::new();
    keys.push(stranger.verifier()).unwrap();
    assert!(is_violation(receipt.verify_leaf(leaf, ORDERS, &keys)));
    // It may be listed together with the right key. A revoked key is not trusted without a
    // checkpoint.
    keys.push(shop_cose_key().verifier()).unwrap();
    receipt.verify_leaf(leaf, ORDERS, &keys).unwrap();
    let mut revoked = VerifierKeys::new();
    revoked.push(shop_cose_key().verifier().revoked_after(100)).unwrap();
    assert!(is_violation(receipt.verify_leaf(leaf, ORDERS, &revoked)));

    let claims = |issuer: &str, subject: &str| {
        Some(CoseClaims { issuer: issuer.to_owned(), subject: subject.to_owned() })
    };
    let proof = receipt.proof.clone();
    let root = log.checkpoint(9).root;
    for wrong in [claims(ORDERS, "k-6"), claims("blockdb.example/shop/other", "k-5")] {
        let signed = CoseReceipt::sign(&shop_cose_key(), wrong, proof.clone(), &root).unwrap();
        assert!(is_violation(signed.verify_leaf(leaf, ORDERS, &shop_keys())));
    }
    let foreign = claims("elsewhere.example", "k-5");
    assert!(CoseReceipt::sign(&shop_cose_key(), foreign, proof.clone(), &root).is_err());
    assert!(CoseReceipt::sign(&shop_key(), None, proof, &root).is_err());
}

#[test]
fn a_genuine_receipt_rewritten_to_another_size_and_index_is_refused() {
    let log = TestLog::new(3);
    let genuine = log.cose(2, 3);
    let CoseProof::Inclusion { path, .. } = &genuine.proof else { panic!("not of inclusion") };
    let proof = CoseProof::Inclusion { size: 2, index: 1, path: path.clone() };
    let rewritten = CoseReceipt { proof, ..genuine.clone() };
    let rewritten = CoseReceipt::decode(&rewritten.encode()).unwrap();
    let keys = shop_keys();
    // The COSE receipt alone cannot detect this, because the signature covers only the root.
    rewritten.verify_entry(&log.leaves[2], &keys.cose(ORDERS)).unwrap();
    // The leaf contains its index, so the change is detected.
    genuine.verify_leaf(&log.leaves[2], ORDERS, &keys).unwrap();
    assert!(is_violation(rewritten.verify_leaf(&log.leaves[2], ORDERS, &keys)));

    // Another size with the same path is detected if a checkpoint proves the size.
    let mut receipt = log.receipt_of_first();
    check_receipt(&receipt, &keys, CheckOptions::default()).unwrap();
    let mut cose = CoseReceipt::decode(receipt.cose.as_ref().unwrap()).unwrap();
    if let CoseProof::Inclusion { size, .. } = &mut cose.proof {
        *size = 4;
    }
    cose.verify_leaf(&log.leaves[0], ORDERS, &keys).unwrap();
    receipt.cose = Some(cose.encode());
    assert!(is_violation(check_receipt(&receipt, &keys, CheckOptions::default())));
}

impl TestLog {
    /// A receipt of leaf 0 of 3. Its COSE path is also valid for leaf 0 of 4.
    fn receipt_of_first(&self) -> Receipt {
        let mut receipt = Receipt::new(self.leaves[0].clone(), &self.proof(0, 3));
        receipt.cose = Some(self.cose(0, 3).encode());
        receipt
    }
}

#[test]
fn a_consistency_receipt_connects_two_checkpoints() {
    let log = TestLog::new(20);
    let path = log.consistency_proof(7, 20).path;
    let proof = CoseProof::Consistency { old_size: 7, new_size: 20, path };
    let claims = CoseClaims { issuer: ORDERS.to_owned(), subject: ORDERS.to_owned() };
    let (old, new) = (log.checkpoint(7).root, log.checkpoint(20).root);
    let receipt = CoseReceipt::sign(&shop_cose_key(), Some(claims), proof, &new).unwrap();
    let receipt = CoseReceipt::decode(&receipt.encode()).unwrap();
    assert_eq!(receipt.size(), None);
    let keys = shop_keys();
    receipt.verify_consistency((7, &old), (20, &new), ORDERS, &keys).unwrap();
    for (old, new, origin) in [
        ((8, &old), (20, &new), ORDERS),
        ((7, &old), (21, &new), ORDERS),
        ((7, &new), (20, &new), ORDERS),
        ((7, &old), (20, &old), ORDERS),
        ((7, &old), (20, &new), "blockdb.example/shop/other"),
    ] {
        assert!(is_violation(receipt.verify_consistency(old, new, origin, &keys)));
    }
    assert!(is_violation(receipt.verify_leaf(&log.leaves[7], ORDERS, &keys)));
    assert!(is_violation(receipt.verify_entry(&log.leaves[7], &keys.cose(ORDERS))));
    let inclusion = log.cose(7, 20);
    assert!(is_violation(inclusion.verify_consistency((7, &old), (20, &new), ORDERS, &keys)));
}

#[test]
fn every_flipped_bit_of_a_cose_receipt_is_refused() {
    let log = TestLog::new(9);
    let bytes = log.cose(5, 9).encode();
    for at in 0..bytes.len() {
        for bit in 0..8 {
            let mut changed = bytes.clone();
            changed[at] ^= 1 << bit;
            let outcome = CoseReceipt::decode(&changed).and_then(|receipt| {
                let root = receipt.verify_leaf(&log.leaves[5], ORDERS, &shop_keys())?;
                // Only the claimed size is not covered by the signature. It is compared with the
                // checkpoint.
                if receipt.size() == Some(9) { Ok(root) } else { Err(violation("another size")) }
            });
            assert!(outcome.is_err(), "bit {bit} of byte {at}");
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
    let good = unhex(fixture::COSE);
    CoseReceipt::decode(&good).unwrap();
    for (what, at, length, replacement) in [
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
        let mut bytes = good.clone();
        bytes.splice(at..at + length, unhex(replacement));
        assert!(is_violation(CoseReceipt::decode(&bytes)), "{what}");
    }
    for length in 0..good.len() {
        assert!(is_violation(CoseReceipt::decode(&good[..length])));
    }
    assert!(is_violation(CoseReceipt::decode(&vec![0xd2; 9000])));
}

proptest! {
    #[test]
    fn arbitrary_bytes_are_refused_as_a_cose_receipt_without_a_panic(
        bytes in prop::collection::vec(any::<u8>(), 0..100),
        at in 0..192_usize,
        patch in prop::collection::vec(any::<u8>(), 0..9),
    ) {
        let _ = CoseReceipt::decode(&bytes);
        let mut patched = unhex(fixture::COSE);
        let end = (at + patch.len()).min(patched.len());
        patched.splice(at..end, patch);
        if let Ok(receipt) = CoseReceipt::decode(&patched) {
            prop_assert_eq!(receipt.encode(), patched);
        }
    }
}
