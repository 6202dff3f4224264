//! Tests of receipts and their verification.

use proptest::prelude::*;

use super::fixture::{self, test_key_seed};
use super::{
    DATABASE_NAME, ORDERS_ORIGIN, TestLog, is_integrity_violation, shop_cose_key, shop_log_key,
    shop_verifier_keys,
};
use crate::cases::sample_of_cases;
use crate::error::{Code, Result};
use crate::proof::*;

const LOG_SIZE: u64 = 23;
const TRUSTED_SIZE: u64 = 7;

/// The strictest options.
fn strict_options(trusted_note: &str) -> CheckOptions<'_> {
    CheckOptions {
        since: Some(trusted_note),
        origin: Some(ORDERS_ORIGIN),
        key: Some("k-6"),
        witnesses_min: 1,
        known: None,
    }
}

fn failed_part_name(check_result: Result<Verdict>) -> String {
    let error = check_result.unwrap_err();
    assert_eq!(error.code(), Code::IntegrityViolation, "{error}");
    error.detail().split(':').next().unwrap_or_default().to_owned()
}

#[test]
fn a_complete_receipt_proves_every_claim_of_its_verdict() {
    let log = TestLog::new(LOG_SIZE);
    let receipt = log.receipt(6, LOG_SIZE, TRUSTED_SIZE);
    let trusted_note = log.signed_note(TRUSTED_SIZE);
    for bytes in [receipt.encode(), receipt.to_json().into_bytes()] {
        let verdict = check(&bytes, &shop_verifier_keys(), strict_options(&trusted_note)).unwrap();
        assert_eq!(
            (&*verdict.origin, &*verdict.collection, &*verdict.key),
            (ORDERS_ORIGIN, "orders", "k-6")
        );
        assert_eq!((verdict.leaf.seq, verdict.leaf.revision), (6, Some(1)));
        assert_eq!((verdict.size, verdict.root), (LOG_SIZE, log.checkpoint(LOG_SIZE).root));
        assert_eq!((verdict.body_matches, verdict.body), (true, Some(vec![0xa1, 0x61, 0x6e, 6])));
        assert_eq!(verdict.witnesses.len(), 1);
        assert_eq!(verdict.cose, CoseStatus::Signed);
        assert_eq!(verdict.block.map(|header| (header.id, header.first_seq)), Some((1, 5)));
        assert_eq!(verdict.since, Some(CheckpointRelation::Ahead));
    }
}

#[test]
fn a_receipt_of_two_parts_proves_the_record_and_reports_the_missing_parts() {
    let log = TestLog::new(LOG_SIZE);
    let receipt = Receipt::new(log.leaves[6].clone(), &log.tlog_proof(6, LOG_SIZE));
    let keys = VerifierKeys::parse(&shop_log_key().verifier().to_string()).unwrap();
    let verdict = check(&receipt.encode(), &keys, CheckOptions::default()).unwrap();
    assert_eq!((verdict.body_matches, verdict.body), (false, None));
    assert_eq!((verdict.witnesses.len(), verdict.cose), (0, CoseStatus::Absent));
    assert_eq!((verdict.block, verdict.since), (None, None));
    // Without a key for COSE receipts, the path is checked but not the signature.
    let full = log.receipt(6, LOG_SIZE, TRUSTED_SIZE).encode();
    let verdict = check(&full, &keys, CheckOptions::default()).unwrap();
    assert_eq!(verdict.cose, CoseStatus::PathHolds);
}

#[test]
fn one_flipped_bit_in_any_byte_of_a_receipt_is_refused() {
    let log = TestLog::new(LOG_SIZE);
    let receipt = log.receipt(6, LOG_SIZE, TRUSTED_SIZE);
    let trusted_note = log.signed_note(TRUSTED_SIZE);
    let keys = shop_verifier_keys();
    for bytes in [receipt.encode(), receipt.to_json().into_bytes()] {
        for offset in sample_of_cases(3, 0..bytes.len()) {
            let mut mutated_bytes = bytes.clone();
            mutated_bytes[offset] ^= 1 << (offset % 8);
            let outcome = check(&mutated_bytes, &keys, strict_options(&trusted_note));
            assert!(outcome.is_err(), "bit {} of byte {offset}", offset % 8);
        }
        for length in sample_of_cases(3, 0..bytes.len()) {
            assert!(
                check(&bytes[..length], &keys, strict_options(&trusted_note)).is_err(),
                "cut at {length}"
            );
        }
        let longer = [&bytes[..], b"\0"].concat();
        assert!(is_integrity_violation(check(&longer, &keys, strict_options(&trusted_note))));
    }
}

#[test]
fn a_part_of_another_record_log_or_size_is_refused_by_name() {
    let log = TestLog::new(LOG_SIZE);
    let valid_receipt = log.receipt(6, LOG_SIZE, TRUSTED_SIZE);
    let other_record_receipt = log.receipt(7, LOG_SIZE, TRUSTED_SIZE);
    let smaller_log_receipt = log.receipt(6, LOG_SIZE - 1, TRUSTED_SIZE);
    let other_block_receipt = log.receipt(16, LOG_SIZE, TRUSTED_SIZE);
    let trusted_note = log.signed_note(TRUSTED_SIZE);
    let check_mutated = |change: &dyn Fn(&mut Receipt)| {
        let mut receipt = valid_receipt.clone();
        change(&mut receipt);
        check(&receipt.encode(), &shop_verifier_keys(), strict_options(&trusted_note))
    };
    check_mutated(&|_| ()).unwrap();
    let mutate_block = |receipt: &mut Receipt, change: &dyn Fn(&mut BlockProof)| {
        change(receipt.block.as_mut().unwrap());
    };
    type Change<'a> = &'a dyn Fn(&mut Receipt);
    let changes: [(&str, Change); 18] = [
        ("leaf", &|receipt| receipt.leaf = other_record_receipt.leaf.clone()),
        ("leaf", &|receipt| receipt.leaf = log.leaves[4].clone()),
        ("leaf", &|receipt| receipt.leaf.push(0)),
        ("leaf", &|receipt| receipt.proof = other_record_receipt.proof.clone()),
        ("proof", &|receipt| receipt.proof = receipt.proof.replace("index", "extra AAAA\nindex")),
        ("proof", &|receipt| receipt.proof.clear()),
        ("checkpoint", &|receipt| receipt.proof = receipt.proof.replace("\n23\n", "\n24\n")),
        ("block", &|receipt| receipt.proof = receipt.proof.replace("\u{2014} w", "\u{2014} v")),
        ("body", &|receipt| receipt.opening = other_record_receipt.opening.clone()),
        ("body", &|receipt| receipt.opening.as_mut().unwrap().salt[0] ^= 1),
        ("cose", &|receipt| receipt.cose = other_record_receipt.cose.clone()),
        ("cose", &|receipt| receipt.cose = smaller_log_receipt.cose.clone()),
        ("cose", &|receipt| receipt.cose = Some(Vec::new())),
        ("block", &|receipt| receipt.block = other_block_receipt.block.clone()),
        ("block", &|receipt| receipt.block = smaller_log_receipt.block.clone()),
        ("block", &|receipt| mutate_block(receipt, &|block| block.body[1] ^= 1)),
        ("block", &|receipt| {
            mutate_block(receipt, &|block| block.leaf = valid_receipt.leaf.clone())
        }),
        ("since", &|receipt| receipt.since.as_mut().unwrap().held_size += 1),
    ];
    for (number, (part, change)) in changes.into_iter().enumerate() {
        assert_eq!(failed_part_name(check_mutated(change)), part, "change {number}");
    }
    let wrong_key = CheckOptions { key: Some("k-7"), ..strict_options(&trusted_note) };
    let wrong_log = CheckOptions {
        origin: Some("blockdb.example/shop/other"),
        ..strict_options(&trusted_note)
    };
    let two_witnesses = CheckOptions { witnesses_min: 2, ..strict_options(&trusted_note) };
    for (options, part) in [(wrong_key, "leaf"), (wrong_log, "checkpoint")] {
        assert_eq!(
            failed_part_name(check(&valid_receipt.encode(), &shop_verifier_keys(), options)),
            part
        );
    }
    assert_eq!(
        check(&valid_receipt.encode(), &shop_verifier_keys(), two_witnesses).unwrap_err().code(),
        Code::Unverified
    );
}

#[test]
fn a_path_that_proves_another_tree_is_refused() {
    let log = TestLog::new(LOG_SIZE);
    let proof = log.tlog_proof(6, LOG_SIZE);
    let mut mutated = vec![TlogProof { index: 7, ..proof.clone() }];
    for index in 0..proof.path.len() {
        let mut with_hash_removed = proof.clone();
        with_hash_removed.path.remove(index);
        let mut with_hash_repeated = proof.clone();
        with_hash_repeated.path.insert(index, proof.path[index]);
        let mut swapped = proof.clone();
        swapped.path.swap(index, 0);
        mutated.extend(
            [with_hash_removed, with_hash_repeated]
                .into_iter()
                .chain((index > 0).then_some(swapped)),
        );
    }
    for proof in mutated {
        let receipt = Receipt::new(log.leaves[6].clone(), &proof);
        assert!(is_integrity_violation(check_receipt(
            &receipt,
            &shop_verifier_keys(),
            CheckOptions::default()
        )));
    }
}

#[test]
fn only_records_have_receipts() {
    let log = TestLog::new(LOG_SIZE);
    let header = Receipt::new(log.leaves[4].clone(), &log.tlog_proof(4, LOG_SIZE));
    let outcome = check_receipt(&header, &shop_verifier_keys(), CheckOptions::default());
    assert_eq!(failed_part_name(outcome), "leaf");
}

#[test]
fn a_block_in_the_log_with_a_false_position_is_refused() {
    // A header that claims records of an earlier block, in a log that really contains this header.
    let mut log = TestLog::new(4);
    let header = BlockHeader {
        id: 0,
        previous_hash: [0; 32],
        first_seq: 1,
        count: 2,
        merkle_root: [0; 32],
        timestamp: 5,
    };
    log.leaves.push(header.leaf([0xc0; 16], 4));
    let mut receipt = Receipt::new(log.leaves[2].clone(), &log.tlog_proof(2, 5));
    receipt.block = Some(BlockProof {
        leaf: log.leaves[4].clone(),
        proof: log.tlog_proof(4, 5).to_string(),
        body: header.body(),
    });
    let outcome = check_receipt(&receipt, &shop_verifier_keys(), CheckOptions::default());
    assert_eq!(failed_part_name(outcome), "block");
}

#[test]
fn a_remembered_checkpoint_shows_rollback_and_fork() {
    let log = TestLog::new(LOG_SIZE);
    let keys = shop_verifier_keys();
    let check_since = |receipt: &Receipt, trusted_note: &str| {
        let options = CheckOptions { since: Some(trusted_note), ..Default::default() };
        check(&receipt.encode(), &keys, options)
    };
    let minimal_receipt = Receipt::new(log.leaves[6].clone(), &log.tlog_proof(6, LOG_SIZE));
    let with_since = |held_size: u64| Receipt {
        since: Some(log.consistency_proof(held_size, LOG_SIZE)),
        ..minimal_receipt.clone()
    };
    let checkpoint_relation_of = |outcome: Result<Verdict>| outcome.unwrap().since;
    assert_eq!(
        checkpoint_relation_of(check_since(&minimal_receipt, &log.signed_note(LOG_SIZE))),
        Some(CheckpointRelation::Same)
    );
    assert_eq!(
        checkpoint_relation_of(check_since(
            &with_since(TRUSTED_SIZE),
            &log.signed_note(TRUSTED_SIZE)
        )),
        Some(CheckpointRelation::Ahead)
    );
    let longer_log = TestLog::new(40);
    let lagging = Receipt {
        since: Some(longer_log.consistency_proof(40, LOG_SIZE)),
        ..minimal_receipt.clone()
    };
    assert_eq!(
        checkpoint_relation_of(check_since(&lagging, &longer_log.signed_note(40))),
        Some(CheckpointRelation::Behind)
    );

    assert_eq!(
        failed_part_name(check_since(&minimal_receipt, &log.signed_note(TRUSTED_SIZE))),
        "since"
    );
    assert_eq!(
        failed_part_name(check_since(&minimal_receipt, &longer_log.signed_note(40))),
        "since"
    );
    assert_eq!(
        failed_part_name(check_since(&with_since(8), &log.signed_note(TRUSTED_SIZE))),
        "since"
    );
    // The same keys signed another history. This is a fork, at the same size and at another one.
    let fork = |size: u64| {
        let forked_checkpoint = Checkpoint::new(ORDERS_ORIGIN, size, [7; 32]).unwrap();
        forked_checkpoint.sign(&[&shop_log_key()]).unwrap().to_string()
    };
    assert_eq!(failed_part_name(check_since(&minimal_receipt, &fork(LOG_SIZE))), "since");
    assert_eq!(
        failed_part_name(check_since(&with_since(TRUSTED_SIZE), &fork(TRUSTED_SIZE))),
        "since"
    );
    // The checkpoint of the caller must also be signed, and belong to this log.
    let untrusted_key =
        SigningKey::from_seed(DATABASE_NAME, KeyKind::Log, &test_key_seed(1)).unwrap();
    let untrusted_note = log.checkpoint(TRUSTED_SIZE).sign(&[&untrusted_key]).unwrap().to_string();
    assert_eq!(failed_part_name(check_since(&with_since(TRUSTED_SIZE), &untrusted_note)), "since");
    let other_origin =
        Checkpoint { origin: "blockdb.example/shop/x".into(), ..log.checkpoint(TRUSTED_SIZE) };
    let other_origin = other_origin.sign(&[&shop_log_key()]).unwrap().to_string();
    assert_eq!(failed_part_name(check_since(&with_since(TRUSTED_SIZE), &other_origin)), "since");
    assert_eq!(failed_part_name(check_since(&with_since(TRUSTED_SIZE), "not a note")), "since");
    // The form is checked even if the caller passes no `since`.
    let mut mutated = with_since(TRUSTED_SIZE);
    mutated.since.as_mut().unwrap().path.pop();
    let outcome = check(&mutated.encode(), &keys, CheckOptions::default());
    assert_eq!(failed_part_name(outcome), "since");
    assert_eq!(
        check(&with_since(TRUSTED_SIZE).encode(), &keys, CheckOptions::default()).unwrap().since,
        None
    );
}

#[test]
fn without_any_key_nothing_is_proven() {
    let log = TestLog::new(LOG_SIZE);
    let bytes = log.receipt(6, LOG_SIZE, TRUSTED_SIZE).encode();
    let error = check(&bytes, &VerifierKeys::new(), CheckOptions::default()).unwrap_err();
    assert_eq!(error.code(), Code::Unverified);
    let mut others = VerifierKeys::new();
    others.push(shop_cose_key().verifier()).unwrap();
    others.push(fixture::witness_key().verifier()).unwrap();
    assert_eq!(failed_part_name(check(&bytes, &others, CheckOptions::default())), "checkpoint");
}

#[test]
fn a_checkpoint_that_was_verified_before_is_not_verified_again() {
    let log = TestLog::new(LOG_SIZE);
    let known =
        VerifiedCheckpoint::verify(&log.signed_note(LOG_SIZE), &shop_verifier_keys()).unwrap();
    let options = CheckOptions { known: Some(&known), ..Default::default() };
    let receipt = Receipt::new(log.leaves[6].clone(), &log.tlog_proof(6, LOG_SIZE));
    // This note needs no keys, because it was already verified. All other parts are still checked.
    let verdict = check_receipt(&receipt, &VerifierKeys::new(), options).unwrap();
    assert_eq!(verdict.witnesses.len(), 1);
    let other = Receipt { leaf: log.leaves[7].clone(), ..receipt };
    assert!(is_integrity_violation(check_receipt(&other, &VerifierKeys::new(), options)));
    let earlier = Receipt::new(log.leaves[6].clone(), &log.tlog_proof(6, LOG_SIZE - 1));
    let error = check_receipt(&earlier, &VerifierKeys::new(), options).unwrap_err();
    assert_eq!(error.code(), Code::Unverified);
}

#[test]
fn receipts_outlive_a_rotation_and_end_with_a_revocation() {
    let log = TestLog::new(LOG_SIZE);
    let receipt = log.receipt(6, LOG_SIZE, TRUSTED_SIZE).encode();
    let new =
        SigningKey::from_seed(DATABASE_NAME, KeyKind::Log, &test_key_seed(1)).unwrap().verifier();
    let check_with_old_key = |old: VerifierKey| {
        let mut keys = VerifierKeys::new();
        keys.push(new.clone()).unwrap();
        keys.push(old).unwrap();
        check(&receipt, &keys, CheckOptions::default())
    };
    let old = shop_log_key().verifier();
    check_with_old_key(old.clone()).unwrap();
    check_with_old_key(old.clone().revoked_after(LOG_SIZE)).unwrap();
    assert_eq!(failed_part_name(check_with_old_key(old.revoked_after(LOG_SIZE - 1))), "checkpoint");
    // The same applies to the key for COSE receipts, because the checkpoint proves the size.
    let check_with_cose_key = |cose: VerifierKey| {
        let mut keys = VerifierKeys::new();
        keys.push(shop_log_key().verifier()).unwrap();
        keys.push(cose).unwrap();
        check(&receipt, &keys, CheckOptions::default())
    };
    let cose = shop_cose_key().verifier();
    assert_eq!(
        check_with_cose_key(cose.clone().revoked_after(LOG_SIZE)).unwrap().cose,
        CoseStatus::Signed
    );
    assert_eq!(failed_part_name(check_with_cose_key(cose.revoked_after(LOG_SIZE - 1))), "cose");
}

#[test]
fn both_forms_read_back_and_unpack() {
    let log = TestLog::new(LOG_SIZE);
    let full = log.receipt(6, LOG_SIZE, TRUSTED_SIZE);
    let minimal_receipt = Receipt::new(log.leaves[6].clone(), &log.tlog_proof(6, LOG_SIZE));
    for receipt in [&full, &minimal_receipt] {
        assert_eq!(&Receipt::decode(&receipt.encode()).unwrap(), receipt);
        let json = receipt.to_json();
        assert_eq!(&Receipt::from_json(json.as_bytes()).unwrap(), receipt);
        let spaced = format!("\n {}", json.replace("\",\"", "\",\n\t\""));
        assert_eq!(&Receipt::read(spaced.as_bytes()).unwrap(), receipt);
    }
    let names: Vec<&str> = full.files().into_iter().map(|(name, _)| name).collect();
    assert_eq!(
        names,
        [
            "leaf.bin",
            "proof.tlog-proof",
            "body.bin",
            "salt.bin",
            "receipt.cose",
            "block.bin",
            "block.tlog-proof",
            "block-body.bin",
        ]
    );
    assert_eq!(minimal_receipt.files().len(), 2);
}

#[test]
fn another_form_of_a_receipt_is_refused_and_a_newer_version_is_reported() {
    let log = TestLog::new(LOG_SIZE);
    let receipt = log.receipt(6, LOG_SIZE, TRUSTED_SIZE);
    let valid_bytes = receipt.encode();
    let mut newer = valid_bytes.clone();
    newer[3] = 2;
    assert_eq!(Receipt::decode(&newer).unwrap_err().code(), Code::Unsupported);
    let json = receipt.to_json();
    for text in [json.replace("\"v\":1", "\"v\":2"), r#"{"v":2,"more":[1]}"#.to_owned()] {
        let error = Receipt::from_json(text.as_bytes()).unwrap_err();
        assert_eq!(error.code(), Code::Unsupported, "{error}");
    }
    let older = json.replace("\"v\":1", "\"v\":0");
    let salt = "BgYGBgYGBgYGBgYGBgYGBg==";
    assert!(json.contains(salt));
    for bad in [
        older,
        json.replace("\"v\":1,", ""),
        json.replace("\"v\":1,", "\"v\":1,\"v\":1,"),
        json.replace("\"v\":1,", "\"v\":1,\"more\":1,"),
        json.replace("\"leaf\"", "\"Leaf\""),
        json.replace(salt, "BgYGBgYGBgYGBgYGBgYGBg"),
        json.replace(salt, "BgYGBgYGBgYGBgYGBgYGBh=="),
        json.replace(salt, "BgYGBgYGBgYGBgYGBgYG"),
        json.replace(&format!("\"{salt}\""), "7"),
        format!("{json}{json}"),
        format!("[{json}]"),
    ] {
        assert!(is_integrity_violation(Receipt::from_json(bad.as_bytes())), "{bad:.60}");
    }
    let only_body = Receipt { opening: None, ..receipt.clone() }.to_json();
    let only_body = only_body.replace("\"v\":1,", "\"v\":1,\"body\":\"AA==\",");
    assert!(is_integrity_violation(Receipt::from_json(only_body.as_bytes())));
    for bad in
        [&b""[..], b"\xa0", b"\xa1\x61v\x01", b"\xa2\x61v\x01\x64leaf\x40", b"\xbf\xff", b"{}"]
    {
        assert!(is_integrity_violation(Receipt::read(bad)), "{bad:?}");
    }
    let large = Receipt { leaf: vec![0; 65_536], ..receipt };
    assert!(is_integrity_violation(Receipt::decode(&large.encode())));
    assert!(is_integrity_violation(Receipt::from_json(large.to_json().as_bytes())));
}

#[test]
fn a_receipt_without_optional_parts_of_a_log_of_a_billion_leaves_stays_below_2_kib() {
    let log = TestLog::new(LOG_SIZE);
    let proof = TlogProof { path: vec![[7; 32]; 30], ..log.tlog_proof(6, LOG_SIZE) };
    let mut receipt = Receipt::new(log.leaves[6].clone(), &proof);
    receipt.opening = Some(Opening { salt: [0; 16], body: Vec::new() });
    assert!(receipt.encode().len() < 2048, "{} bytes", receipt.encode().len());
}

proptest! {
    #[test]
    fn arbitrary_bytes_are_refused_as_a_receipt_without_a_panic(
        bytes in prop::collection::vec(any::<u8>(), 0..200),
        at in any::<prop::sample::Index>(),
        patch in prop::collection::vec(any::<u8>(), 0..9),
        json in "\\{(\"(v|leaf|proof|body|salt|cose|block|since)\":(1|\"AAAA\"|null|\\[1,\\[\\]\\]),?){0,5}\\}",
    ) {
        let keys = shop_verifier_keys();
        prop_assert!(check(&bytes, &keys, CheckOptions::default()).is_err());
        prop_assert!(check(json.as_bytes(), &keys, CheckOptions::default()).is_err());
        let log = TestLog::new(6);
        let mut receipt = Receipt::new(log.leaves[1].clone(), &log.tlog_proof(1, 6));
        receipt.since = Some(log.consistency_proof(3, 6));
        let good = receipt.encode();
        let start = at.index(good.len());
        let end = (start + patch.len()).min(good.len());
        let mut patched = good.clone();
        patched.splice(start..end, patch);
        if let Ok(receipt) = Receipt::decode(&patched) {
            prop_assert_eq!(receipt.encode(), &patched[..]);
        }
        let options = CheckOptions { witnesses_min: 1, ..Default::default() };
        if let Ok(verdict) = check(&patched, &keys, options) {
            // Only the part that the caller did not request can differ.
            let read = Receipt::decode(&patched).unwrap();
            prop_assert_eq!(Receipt { since: None, ..read }, Receipt { since: None, ..receipt });
            prop_assert_eq!(verdict.root, log.checkpoint(6).root);
        }
    }
}
