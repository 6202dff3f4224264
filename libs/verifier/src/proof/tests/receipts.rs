//! Tests of receipts and their verification.

use proptest::prelude::*;

use super::fixture::{self, seed};
use super::{DATABASE, ORDERS, TestLog, is_violation, shop_cose_key, shop_key, shop_keys};
use crate::cases::sample;
use crate::error::{Code, Result};
use crate::proof::*;

const SIZE: u64 = 23;
const HELD_SIZE: u64 = 7;

/// The strictest options.
fn strict_options(held: &str) -> CheckOptions<'_> {
    CheckOptions {
        since: Some(held),
        origin: Some(ORDERS),
        key: Some("k-6"),
        witnesses_min: 1,
        known: None,
    }
}

fn refused_part(outcome: Result<Verdict>) -> String {
    let error = outcome.unwrap_err();
    assert_eq!(error.code(), Code::IntegrityViolation, "{error}");
    error.detail().split(':').next().unwrap_or_default().to_owned()
}

#[test]
fn a_complete_receipt_proves_every_claim_of_its_verdict() {
    let log = TestLog::new(SIZE);
    let receipt = log.receipt(6, SIZE, HELD_SIZE);
    let held = log.note(HELD_SIZE);
    for bytes in [receipt.encode(), receipt.to_json().into_bytes()] {
        let verdict = check(&bytes, &shop_keys(), strict_options(&held)).unwrap();
        assert_eq!(
            (&*verdict.origin, &*verdict.collection, &*verdict.key),
            (ORDERS, "orders", "k-6")
        );
        assert_eq!((verdict.leaf.seq, verdict.leaf.revision), (6, Some(1)));
        assert_eq!((verdict.size, verdict.root), (SIZE, log.checkpoint(SIZE).root));
        assert_eq!((verdict.body_matches, verdict.body), (true, Some(vec![0xa1, 0x61, 0x6e, 6])));
        assert_eq!(verdict.witnesses.len(), 1);
        assert_eq!(verdict.cose, CoseStatus::Signed);
        assert_eq!(verdict.block.map(|header| (header.id, header.first_seq)), Some((1, 5)));
        assert_eq!(verdict.since, Some(Progress::Ahead));
    }
}

#[test]
fn a_receipt_of_two_parts_proves_the_record_and_reports_the_missing_parts() {
    let log = TestLog::new(SIZE);
    let receipt = Receipt::new(log.leaves[6].clone(), &log.proof(6, SIZE));
    let keys = VerifierKeys::parse(&shop_key().verifier().to_string()).unwrap();
    let verdict = check(&receipt.encode(), &keys, CheckOptions::default()).unwrap();
    assert_eq!((verdict.body_matches, verdict.body), (false, None));
    assert_eq!((verdict.witnesses.len(), verdict.cose), (0, CoseStatus::Absent));
    assert_eq!((verdict.block, verdict.since), (None, None));
    // Without a key for COSE receipts, the path is checked but not the signature.
    let full = log.receipt(6, SIZE, HELD_SIZE).encode();
    let verdict = check(&full, &keys, CheckOptions::default()).unwrap();
    assert_eq!(verdict.cose, CoseStatus::PathHolds);
}

#[test]
fn one_flipped_bit_in_any_byte_of_a_receipt_is_refused() {
    let log = TestLog::new(SIZE);
    let receipt = log.receipt(6, SIZE, HELD_SIZE);
    let held = log.note(HELD_SIZE);
    let keys = shop_keys();
    for bytes in [receipt.encode(), receipt.to_json().into_bytes()] {
        for at in sample(3, 0..bytes.len()) {
            let mut changed = bytes.clone();
            changed[at] ^= 1 << (at % 8);
            let outcome = check(&changed, &keys, strict_options(&held));
            assert!(outcome.is_err(), "bit {} of byte {at}", at % 8);
        }
        for length in sample(3, 0..bytes.len()) {
            assert!(
                check(&bytes[..length], &keys, strict_options(&held)).is_err(),
                "cut at {length}"
            );
        }
        let longer = [&bytes[..], b"\0"].concat();
        assert!(is_violation(check(&longer, &keys, strict_options(&held))));
    }
}

#[test]
fn a_part_of_another_record_log_or_size_is_refused_by_name() {
    let log = TestLog::new(SIZE);
    let good = log.receipt(6, SIZE, HELD_SIZE);
    let other = log.receipt(7, SIZE, HELD_SIZE);
    let earlier = log.receipt(6, SIZE - 1, HELD_SIZE);
    let distant = log.receipt(16, SIZE, HELD_SIZE);
    let held = log.note(HELD_SIZE);
    let verdict = |change: &dyn Fn(&mut Receipt)| {
        let mut receipt = good.clone();
        change(&mut receipt);
        check(&receipt.encode(), &shop_keys(), strict_options(&held))
    };
    verdict(&|_| ()).unwrap();
    let block = |receipt: &mut Receipt, change: &dyn Fn(&mut BlockProof)| {
        change(receipt.block.as_mut().unwrap());
    };
    type Change<'a> = &'a dyn Fn(&mut Receipt);
    let changes: [(&str, Change); 18] = [
        ("leaf", &|receipt| receipt.leaf = other.leaf.clone()),
        ("leaf", &|receipt| receipt.leaf = log.leaves[4].clone()),
        ("leaf", &|receipt| receipt.leaf.push(0)),
        ("leaf", &|receipt| receipt.proof = other.proof.clone()),
        ("proof", &|receipt| receipt.proof = receipt.proof.replace("index", "extra AAAA\nindex")),
        ("proof", &|receipt| receipt.proof.clear()),
        ("checkpoint", &|receipt| receipt.proof = receipt.proof.replace("\n23\n", "\n24\n")),
        ("block", &|receipt| receipt.proof = receipt.proof.replace("\u{2014} w", "\u{2014} v")),
        ("body", &|receipt| receipt.opening = other.opening.clone()),
        ("body", &|receipt| receipt.opening.as_mut().unwrap().salt[0] ^= 1),
        ("cose", &|receipt| receipt.cose = other.cose.clone()),
        ("cose", &|receipt| receipt.cose = earlier.cose.clone()),
        ("cose", &|receipt| receipt.cose = Some(Vec::new())),
        ("block", &|receipt| receipt.block = distant.block.clone()),
        ("block", &|receipt| receipt.block = earlier.block.clone()),
        ("block", &|receipt| block(receipt, &|block| block.body[1] ^= 1)),
        ("block", &|receipt| block(receipt, &|block| block.leaf = good.leaf.clone())),
        ("since", &|receipt| receipt.since.as_mut().unwrap().held_size += 1),
    ];
    for (number, (part, change)) in changes.into_iter().enumerate() {
        assert_eq!(refused_part(verdict(change)), part, "change {number}");
    }
    let wrong_key = CheckOptions { key: Some("k-7"), ..strict_options(&held) };
    let wrong_log =
        CheckOptions { origin: Some("blockdb.example/shop/other"), ..strict_options(&held) };
    let more = CheckOptions { witnesses_min: 2, ..strict_options(&held) };
    for (options, part) in [(wrong_key, "leaf"), (wrong_log, "checkpoint")] {
        assert_eq!(refused_part(check(&good.encode(), &shop_keys(), options)), part);
    }
    assert_eq!(check(&good.encode(), &shop_keys(), more).unwrap_err().code(), Code::Unverified);
}

#[test]
fn a_path_that_proves_another_tree_is_refused() {
    let log = TestLog::new(SIZE);
    let proof = log.proof(6, SIZE);
    let mut mutated = vec![TlogProof { index: 7, ..proof.clone() }];
    for at in 0..proof.path.len() {
        let mut cut = proof.clone();
        cut.path.remove(at);
        let mut twice = proof.clone();
        twice.path.insert(at, proof.path[at]);
        let mut swapped = proof.clone();
        swapped.path.swap(at, 0);
        mutated.extend([cut, twice].into_iter().chain((at > 0).then_some(swapped)));
    }
    for proof in mutated {
        let receipt = Receipt::new(log.leaves[6].clone(), &proof);
        assert!(is_violation(check_receipt(&receipt, &shop_keys(), CheckOptions::default())));
    }
}

#[test]
fn only_records_have_receipts() {
    let log = TestLog::new(SIZE);
    let header = Receipt::new(log.leaves[4].clone(), &log.proof(4, SIZE));
    let outcome = check_receipt(&header, &shop_keys(), CheckOptions::default());
    assert_eq!(refused_part(outcome), "leaf");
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
    let mut receipt = Receipt::new(log.leaves[2].clone(), &log.proof(2, 5));
    receipt.block = Some(BlockProof {
        leaf: log.leaves[4].clone(),
        proof: log.proof(4, 5).to_string(),
        body: header.body(),
    });
    let outcome = check_receipt(&receipt, &shop_keys(), CheckOptions::default());
    assert_eq!(refused_part(outcome), "block");
}

#[test]
fn a_remembered_checkpoint_shows_rollback_and_fork() {
    let log = TestLog::new(SIZE);
    let keys = shop_keys();
    let check_since = |receipt: &Receipt, held: &str| {
        let options = CheckOptions { since: Some(held), ..Default::default() };
        check(&receipt.encode(), &keys, options)
    };
    let plain = Receipt::new(log.leaves[6].clone(), &log.proof(6, SIZE));
    let with_since =
        |held: u64| Receipt { since: Some(log.consistency_proof(held, SIZE)), ..plain.clone() };
    let since = |outcome: Result<Verdict>| outcome.unwrap().since;
    assert_eq!(since(check_since(&plain, &log.note(SIZE))), Some(Progress::Same));
    assert_eq!(
        since(check_since(&with_since(HELD_SIZE), &log.note(HELD_SIZE))),
        Some(Progress::Ahead)
    );
    let longer = TestLog::new(40);
    let lagging = Receipt { since: Some(longer.consistency_proof(40, SIZE)), ..plain.clone() };
    assert_eq!(since(check_since(&lagging, &longer.note(40))), Some(Progress::Behind));

    assert_eq!(refused_part(check_since(&plain, &log.note(HELD_SIZE))), "since");
    assert_eq!(refused_part(check_since(&plain, &longer.note(40))), "since");
    assert_eq!(refused_part(check_since(&with_since(8), &log.note(HELD_SIZE))), "since");
    // The same keys signed another history. This is a fork, at the same size and at another one.
    let fork = |size: u64| {
        let head = Checkpoint::new(ORDERS, size, [7; 32]).unwrap();
        head.sign(&[&shop_key()]).unwrap().to_string()
    };
    assert_eq!(refused_part(check_since(&plain, &fork(SIZE))), "since");
    assert_eq!(refused_part(check_since(&with_since(HELD_SIZE), &fork(HELD_SIZE))), "since");
    // The checkpoint of the caller must also be signed, and belong to this log.
    let stranger = SigningKey::from_seed(DATABASE, KeyKind::Log, &seed(1)).unwrap();
    let unsigned = log.checkpoint(HELD_SIZE).sign(&[&stranger]).unwrap().to_string();
    assert_eq!(refused_part(check_since(&with_since(HELD_SIZE), &unsigned)), "since");
    let elsewhere =
        Checkpoint { origin: "blockdb.example/shop/x".into(), ..log.checkpoint(HELD_SIZE) };
    let elsewhere = elsewhere.sign(&[&shop_key()]).unwrap().to_string();
    assert_eq!(refused_part(check_since(&with_since(HELD_SIZE), &elsewhere)), "since");
    assert_eq!(refused_part(check_since(&with_since(HELD_SIZE), "not a note")), "since");
    // The form is checked even if the caller passes no `since`.
    let mut mutated = with_since(HELD_SIZE);
    mutated.since.as_mut().unwrap().path.pop();
    let outcome = check(&mutated.encode(), &keys, CheckOptions::default());
    assert_eq!(refused_part(outcome), "since");
    assert_eq!(
        check(&with_since(HELD_SIZE).encode(), &keys, CheckOptions::default()).unwrap().since,
        None
    );
}

#[test]
fn without_any_key_nothing_is_proven() {
    let log = TestLog::new(SIZE);
    let bytes = log.receipt(6, SIZE, HELD_SIZE).encode();
    let error = check(&bytes, &VerifierKeys::new(), CheckOptions::default()).unwrap_err();
    assert_eq!(error.code(), Code::Unverified);
    let mut others = VerifierKeys::new();
    others.push(shop_cose_key().verifier()).unwrap();
    others.push(fixture::witness_key().verifier()).unwrap();
    assert_eq!(refused_part(check(&bytes, &others, CheckOptions::default())), "checkpoint");
}

#[test]
fn a_checkpoint_that_was_verified_before_is_not_verified_again() {
    let log = TestLog::new(SIZE);
    let known = VerifiedCheckpoint::verify(&log.note(SIZE), &shop_keys()).unwrap();
    let options = CheckOptions { known: Some(&known), ..Default::default() };
    let receipt = Receipt::new(log.leaves[6].clone(), &log.proof(6, SIZE));
    // This note needs no keys, because it was already verified. All other parts are still checked.
    let verdict = check_receipt(&receipt, &VerifierKeys::new(), options).unwrap();
    assert_eq!(verdict.witnesses.len(), 1);
    let other = Receipt { leaf: log.leaves[7].clone(), ..receipt };
    assert!(is_violation(check_receipt(&other, &VerifierKeys::new(), options)));
    let earlier = Receipt::new(log.leaves[6].clone(), &log.proof(6, SIZE - 1));
    let error = check_receipt(&earlier, &VerifierKeys::new(), options).unwrap_err();
    assert_eq!(error.code(), Code::Unverified);
}

#[test]
fn receipts_outlive_a_rotation_and_end_with_a_revocation() {
    let log = TestLog::new(SIZE);
    let receipt = log.receipt(6, SIZE, HELD_SIZE).encode();
    let new = SigningKey::from_seed(DATABASE, KeyKind::Log, &seed(1)).unwrap().verifier();
    let with_old = |old: VerifierKey| {
        let mut keys = VerifierKeys::new();
        keys.push(new.clone()).unwrap();
        keys.push(old).unwrap();
        check(&receipt, &keys, CheckOptions::default())
    };
    let old = shop_key().verifier();
    with_old(old.clone()).unwrap();
    with_old(old.clone().revoked_after(SIZE)).unwrap();
    assert_eq!(refused_part(with_old(old.revoked_after(SIZE - 1))), "checkpoint");
    // The same applies to the key for COSE receipts, because the checkpoint proves the size.
    let with_cose = |cose: VerifierKey| {
        let mut keys = VerifierKeys::new();
        keys.push(shop_key().verifier()).unwrap();
        keys.push(cose).unwrap();
        check(&receipt, &keys, CheckOptions::default())
    };
    let cose = shop_cose_key().verifier();
    assert_eq!(with_cose(cose.clone().revoked_after(SIZE)).unwrap().cose, CoseStatus::Signed);
    assert_eq!(refused_part(with_cose(cose.revoked_after(SIZE - 1))), "cose");
}

#[test]
fn both_forms_read_back_and_unpack() {
    let log = TestLog::new(SIZE);
    let full = log.receipt(6, SIZE, HELD_SIZE);
    let plain = Receipt::new(log.leaves[6].clone(), &log.proof(6, SIZE));
    for receipt in [&full, &plain] {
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
    assert_eq!(plain.files().len(), 2);
}

#[test]
fn another_form_of_a_receipt_is_refused_and_a_newer_version_is_reported() {
    let log = TestLog::new(SIZE);
    let receipt = log.receipt(6, SIZE, HELD_SIZE);
    let good = receipt.encode();
    let mut newer = good.clone();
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
        assert!(is_violation(Receipt::from_json(bad.as_bytes())), "{bad:.60}");
    }
    let only_body = Receipt { opening: None, ..receipt.clone() }.to_json();
    let only_body = only_body.replace("\"v\":1,", "\"v\":1,\"body\":\"AA==\",");
    assert!(is_violation(Receipt::from_json(only_body.as_bytes())));
    for bad in
        [&b""[..], b"\xa0", b"\xa1\x61v\x01", b"\xa2\x61v\x01\x64leaf\x40", b"\xbf\xff", b"{}"]
    {
        assert!(is_violation(Receipt::read(bad)), "{bad:?}");
    }
    let large = Receipt { leaf: vec![0; 65_536], ..receipt };
    assert!(is_violation(Receipt::decode(&large.encode())));
    assert!(is_violation(Receipt::from_json(large.to_json().as_bytes())));
}

#[test]
fn a_receipt_without_optional_parts_of_a_log_of_a_billion_leaves_stays_below_2_kib() {
    let log = TestLog::new(SIZE);
    let proof = TlogProof { path: vec![[7; 32]; 30], ..log.proof(6, SIZE) };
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
        let keys = shop_keys();
        prop_assert!(check(&bytes, &keys, CheckOptions::default()).is_err());
        prop_assert!(check(json.as_bytes(), &keys, CheckOptions::default()).is_err());
        let log = TestLog::new(6);
        let mut receipt = Receipt::new(log.leaves[1].clone(), &log.proof(1, 6));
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
