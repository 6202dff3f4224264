//! Tests of checkpoints: signing, trusted keys, and comparison.

use proptest::prelude::*;

use super::fixture::{self, test_key_seed};
use super::{
    DATABASE_NAME, ORDERS_ORIGIN, TestLog, hash_from_hex, is_integrity_violation, shop_log_key,
    shop_verifier_keys,
};
use crate::error::Code;
use crate::proof::*;

const SIGNATURE_AT_SIZE_3: &str =
    "tH4vVYb+f/JVoXIIcRFy69hh3yhqLLvmMggKs/MiX7ElFM2mTeOPDGPaHJPv91JD0Xl68thKuyk3y42lx70ZAO08+Aw=";

fn log_key(name: &str, first_seed_byte: u8) -> SigningKey {
    SigningKey::from_seed(name, KeyKind::Log, &test_key_seed(first_seed_byte)).unwrap()
}

fn key_set(keys: &[VerifierKey]) -> VerifierKeys {
    let mut verifier_keys = VerifierKeys::new();
    keys.iter().for_each(|key| verifier_keys.push(key.clone()).unwrap());
    verifier_keys
}

#[test]
fn the_checkpoints_of_the_fixture_are_signed_as_others_sign_them() {
    let checkpoint_3 =
        Checkpoint::new(fixture::ORIGIN, 3, hash_from_hex(fixture::ROOT_AT_SIZE_3)).unwrap();
    let note = checkpoint_3.sign(&[&fixture::log_key()]).unwrap().to_string();
    let expected = format!(
        "blockdb.example/orders\n3\nrra8/idLcKFPsGel5VeCZNsPqbUa9eC6FZFY8yngbnc=\n\n\
         \u{2014} blockdb.example/orders {SIGNATURE_AT_SIZE_3}\n"
    );
    assert_eq!(note, expected);
    let checkpoint_5 =
        Checkpoint::new(fixture::ORIGIN, 5, hash_from_hex(fixture::ROOT_AT_SIZE_5)).unwrap();
    let mut note = checkpoint_5.sign(&[&fixture::log_key()]).unwrap();
    let cosignature = fixture::witness_key().cosign(note.text(), fixture::WITNESS_TIME_S).unwrap();
    note.push(cosignature).unwrap();
    assert!(fixture::TLOG_PROOF.ends_with(&format!("\n\n{note}")));

    let verified = VerifiedCheckpoint::verify(&note.to_string(), &fixture::keys()).unwrap();
    assert_eq!((verified.checkpoint(), verified.note()), (&checkpoint_5, &*note.to_string()));
    let witness =
        Cosigner { name: "witness.example/w1".to_owned(), time_s: fixture::WITNESS_TIME_S };
    assert_eq!(verified.witnesses(), [witness]);
    assert_eq!(verified.log_key_ids(), [0xb47e_2f55]);
    // A client that does not know the witness ignores its cosignature.
    let log_only = VerifierKeys::parse(fixture::LOG_VERIFIER_KEY).unwrap();
    let verified = VerifiedCheckpoint::verify(&note.to_string(), &log_only).unwrap();
    assert!(verified.witnesses().is_empty());
}

#[test]
fn a_flipped_bit_in_a_cosigned_note_is_refused_or_invalidates_the_cosignature() {
    let note = TestLog::new(9).signed_note(9);
    let intact = VerifiedCheckpoint::verify(&note, &shop_verifier_keys()).unwrap();
    assert_eq!(intact.witnesses().len(), 1);
    let witness_line_offset = note.rfind('\u{2014}').unwrap();
    for offset in 0..note.len() {
        for bit in 0..8 {
            let mut bytes = note.clone().into_bytes();
            bytes[offset] ^= 1 << bit;
            let Ok(mutated_note) = String::from_utf8(bytes) else { continue };
            if let Ok(verified) = VerifiedCheckpoint::verify(&mutated_note, &shop_verifier_keys()) {
                // The changed name or id belongs to no known witness.
                assert!(
                    offset > witness_line_offset && verified.witnesses().is_empty(),
                    "{mutated_note}"
                );
                assert_eq!(verified.checkpoint(), intact.checkpoint());
            }
        }
    }
}

#[test]
fn the_text_of_a_checkpoint_has_one_form() {
    let valid_text = "o\n5\nTju7H3tHjc/nH7YxYxUZo7yhLJrvyhYSv85ME6hiZNQ=\n";
    assert_eq!(Checkpoint::parse_text(valid_text).unwrap().to_string(), valid_text);
    let extended = format!("{valid_text}more\nand more\n");
    let parsed = Checkpoint::parse_text(&extended).unwrap();
    assert_eq!(parsed.extensions, ["more", "and more"]);
    assert_eq!(parsed.to_string(), extended);
    // The origin of another log may have spaces. No key of BlockDB can match it.
    Checkpoint::parse_text(&valid_text.replace("o\n", "go.sum database tree\n")).unwrap();
    let with_size = |size: &str| valid_text.replace("\n5\n", &format!("\n{size}\n"));
    for bad in [
        "",
        "\n",
        "o\n5\n",
        "o\n5\n\n",
        &valid_text[..valid_text.len() - 1],
        &format!("\n{valid_text}"),
        &format!("{valid_text}\n"),
        &format!("{valid_text}\nmore\n"),
        &with_size(""),
        &with_size("05"),
        &with_size("+5"),
        &with_size("-5"),
        &with_size(" 5"),
        &with_size("5 "),
        &with_size("0x5"),
        &with_size("18446744073709551616"),
        &valid_text.replace("ZNQ=", "ZNR="),
        &valid_text.replace("ZNQ=", "ZNQ"),
        &valid_text.replace("Tju7", ""),
        &valid_text.replace("Tju7", "Tju7Tju7"),
        &with_size("0"),
    ] {
        assert!(is_integrity_violation(Checkpoint::parse_text(bad)), "{bad:?}");
    }
    let empty = Checkpoint::new("o", 0, empty_root()).unwrap();
    assert_eq!(Checkpoint::parse_text(&empty.to_string()).unwrap(), empty);
    assert!(Checkpoint::new("o", 0, [7; 32]).is_err());
    assert!(Checkpoint::new("a b", 1, [7; 32]).is_err());
    let largest = with_size("18446744073709551615");
    assert_eq!(Checkpoint::parse_text(&largest).unwrap().size, u64::MAX);
}

#[test]
fn own_checkpoints_have_no_extension_lines_and_a_key_that_covers_them() {
    let mut checkpoint = Checkpoint::new(ORDERS_ORIGIN, 1, [7; 32]).unwrap();
    assert!(checkpoint.sign(&[]).is_err());
    assert!(checkpoint.sign(&[&log_key("blockdb.example/other", 1)]).is_err());
    assert!(checkpoint.sign(&[&fixture::witness_key()]).is_err());
    checkpoint.sign(&[&shop_log_key()]).unwrap();
    checkpoint.extensions.push("more".to_owned());
    assert!(checkpoint.sign(&[&shop_log_key()]).is_err());
}

#[test]
fn extension_lines_of_others_are_covered_by_the_signature() {
    let text = format!("{ORDERS_ORIGIN}\n1\n{}\nmore\n", "A".repeat(43) + "=");
    let mut note = Note::unsigned(&*text).unwrap();
    note.push(crate::proof::keys::sign_as_log(&shop_log_key(), ORDERS_ORIGIN, &text).unwrap())
        .unwrap();
    let note = note.to_string();
    let verified = VerifiedCheckpoint::verify(&note, &shop_verifier_keys()).unwrap();
    assert_eq!(verified.checkpoint().extensions, ["more"]);
    let without_extension = note.replace("more\n", "");
    assert!(is_integrity_violation(VerifiedCheckpoint::verify(
        &without_extension,
        &shop_verifier_keys()
    )));
}

#[test]
fn only_a_configured_key_with_the_name_of_the_log_is_trusted() {
    let log = TestLog::new(3);
    let note = log.signed_note(3);
    let error = VerifiedCheckpoint::verify(&note, &VerifierKeys::new()).unwrap_err();
    assert_eq!(error.code(), Code::Unverified);
    let witness_only = key_set(&[fixture::witness_key().verifier()]);
    let wrong_key = key_set(&[log_key(DATABASE_NAME, 1).verifier()]);
    let other_database_key = key_set(&[log_key("blockdb.example/other", 0x40).verifier()]);
    let sub_origin_key = key_set(&[log_key("blockdb.example/shop/orders/x", 0x40).verifier()]);
    for keys in [witness_only, wrong_key, other_database_key, sub_origin_key] {
        assert!(is_integrity_violation(VerifiedCheckpoint::verify(&note, &keys)));
    }
    let exact_origin_key = key_set(&[log_key(ORDERS_ORIGIN, 0x40).verifier()]);
    VerifiedCheckpoint::verify(&note, &exact_origin_key).unwrap();

    // Signed with the right key, but with the name of the database instead of the origin.
    let text = log.checkpoint(3).to_string();
    let mut renamed = Note::unsigned(&*text).unwrap();
    renamed
        .push(crate::proof::keys::sign_as_log(&shop_log_key(), DATABASE_NAME, &text).unwrap())
        .unwrap();
    assert!(is_integrity_violation(VerifiedCheckpoint::verify(
        &renamed.to_string(),
        &shop_verifier_keys()
    )));
}

#[test]
fn checkpoints_stay_valid_through_a_rotation_and_end_where_a_key_was_revoked() {
    let (old, new) = (log_key(DATABASE_NAME, 1), log_key(DATABASE_NAME, 2));
    let sign = |size: u64, keys: &[&dyn Signer]| {
        Checkpoint::new(ORDERS_ORIGIN, size, [7; 32]).unwrap().sign(keys).unwrap().to_string()
    };
    let before_rotation = sign(10, &[&old]);
    let during_rotation = sign(11, &[&new, &old]);
    let after_rotation = sign(12, &[&new]);
    let forged = sign(13, &[&old]);
    let both_keys = key_set(&[new.verifier(), old.verifier()]);
    for note in [&before_rotation, &during_rotation, &after_rotation] {
        VerifiedCheckpoint::verify(note, &both_keys).unwrap();
    }
    assert_eq!(
        VerifiedCheckpoint::verify(&during_rotation, &both_keys).unwrap().log_key_ids().len(),
        2
    );
    let old_only = key_set(&[old.verifier()]);
    VerifiedCheckpoint::verify(&during_rotation, &old_only).unwrap();
    assert!(is_integrity_violation(VerifiedCheckpoint::verify(&after_rotation, &old_only)));

    let revoked = key_set(&[new.verifier(), old.verifier().revoked_after(10)]);
    for note in [&before_rotation, &during_rotation, &after_rotation] {
        VerifiedCheckpoint::verify(note, &revoked).unwrap();
    }
    assert_eq!(
        VerifiedCheckpoint::verify(&during_rotation, &revoked).unwrap().log_key_ids().len(),
        1
    );
    let error = VerifiedCheckpoint::verify(&forged, &revoked).unwrap_err();
    assert!(error.detail().contains("revoked after 10"), "{error}");
    VerifiedCheckpoint::verify(&forged, &both_keys).unwrap();
}

#[test]
fn a_witness_counts_once_even_if_the_key_file_repeats_it() {
    let log = TestLog::new(3);
    let mut note = Note::parse(&log.signed_note(3)).unwrap();
    note.push(fixture::witness_key().cosign(note.text(), 9).unwrap()).unwrap();
    let renamed = SigningKey::from_seed("w2", KeyKind::Witness, &test_key_seed(0x20)).unwrap();
    note.push(renamed.cosign(note.text(), 9).unwrap()).unwrap();
    let other = SigningKey::from_seed("w3", KeyKind::Witness, &test_key_seed(0x21)).unwrap();
    note.push(other.cosign(note.text(), 9).unwrap()).unwrap();
    let mut all_keys = shop_verifier_keys();
    all_keys.push(renamed.verifier()).unwrap();
    all_keys.push(other.verifier()).unwrap();
    let verified = VerifiedCheckpoint::verify(&note.to_string(), &all_keys).unwrap();
    let names: Vec<&str> = verified.witnesses().iter().map(|witness| &*witness.name).collect();
    assert_eq!(names, ["witness.example/w1", "w3"]);
}

#[test]
fn a_revoked_witness_counts_up_to_its_size() {
    let log = TestLog::new(4);
    let mut keys = shop_verifier_keys();
    keys.push(fixture::witness_key().verifier().revoked_after(3)).unwrap();
    for (size, count) in [(3, 1), (4, 0)] {
        let verified = VerifiedCheckpoint::verify(&log.signed_note(size), &keys).unwrap();
        assert_eq!(verified.witnesses().len(), count, "{size} leaves");
    }
}

#[test]
fn two_checkpoints_compare_as_equal_newer_older_or_conflicting() {
    let log = TestLog::new(40);
    for (held, presented, expected_relation) in [
        (7, 7, CheckpointRelation::Same),
        (7, 40, CheckpointRelation::Ahead),
        (40, 7, CheckpointRelation::Behind),
    ] {
        let proof = log.consistency_proof(held, presented);
        let held_checkpoint = log.checkpoint(held);
        let presented_checkpoint = log.checkpoint(presented);
        assert_eq!(
            compare(&held_checkpoint, &presented_checkpoint, Some(&proof)).unwrap(),
            expected_relation
        );
        assert_eq!(
            compare(&held_checkpoint, &presented_checkpoint, None).is_ok(),
            expected_relation == CheckpointRelation::Same
        );
        let other = Checkpoint { root: [7; 32], ..presented_checkpoint.clone() };
        assert!(is_integrity_violation(compare(&held_checkpoint, &other, Some(&proof))));
        let other_origin = Checkpoint { origin: "o".to_owned(), ..presented_checkpoint.clone() };
        assert!(is_integrity_violation(compare(&held_checkpoint, &other_origin, Some(&proof))));
        let wrong = ConsistencyProof { held_size: 8, ..proof.clone() };
        assert!(is_integrity_violation(compare(
            &held_checkpoint,
            &presented_checkpoint,
            Some(&wrong)
        )));
        let mut longer = proof.clone();
        longer.path.push([7; 32]);
        assert!(is_integrity_violation(compare(
            &held_checkpoint,
            &presented_checkpoint,
            Some(&longer)
        )));
    }
    let empty_checkpoint = Checkpoint::new(ORDERS_ORIGIN, 0, empty_root()).unwrap();
    let proof = ConsistencyProof { held_size: 0, path: Vec::new() };
    assert!(is_integrity_violation(compare(&empty_checkpoint, &log.checkpoint(7), Some(&proof))));
}

proptest! {
    #[test]
    fn arbitrary_text_is_refused_as_a_checkpoint_without_a_panic(
        text in "[a0-9\n=]{0,12}[A-Za-z0-9/+]{0,50}=?\n?",
        any in ".{0,80}",
    ) {
        for text in [text, any] {
            if let Ok(checkpoint) = Checkpoint::parse_text(&text) {
                prop_assert_eq!(checkpoint.to_string(), &*text);
            }
            prop_assert!(VerifiedCheckpoint::verify(&text, &shop_verifier_keys()).is_err());
        }
    }
}
