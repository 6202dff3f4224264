//! Tests of checkpoints: signing, trusted keys, and comparison.

use proptest::prelude::*;

use super::fixture::{self, seed};
use super::{DATABASE, ORDERS, TestLog, hash, is_violation, shop_key, shop_keys};
use crate::error::Code;
use crate::proof::*;

const SIGNATURE_3: &str =
    "tH4vVYb+f/JVoXIIcRFy69hh3yhqLLvmMggKs/MiX7ElFM2mTeOPDGPaHJPv91JD0Xl68thKuyk3y42lx70ZAO08+Aw=";

fn log_key(name: &str, first: u8) -> SigningKey {
    SigningKey::from_seed(name, KeyKind::Log, &seed(first)).unwrap()
}

fn keys(keys: &[VerifierKey]) -> VerifierKeys {
    let mut all = VerifierKeys::new();
    keys.iter().for_each(|key| all.push(key.clone()).unwrap());
    all
}

#[test]
fn the_checkpoints_of_the_fixture_are_signed_as_others_sign_them() {
    let three = Checkpoint::new(fixture::ORIGIN, 3, hash(fixture::ROOT_3)).unwrap();
    let note = three.sign(&[&fixture::log_key()]).unwrap().to_string();
    let expected = format!(
        "blockdb.example/orders\n3\nrra8/idLcKFPsGel5VeCZNsPqbUa9eC6FZFY8yngbnc=\n\n\
         \u{2014} blockdb.example/orders {SIGNATURE_3}\n"
    );
    assert_eq!(note, expected);
    let five = Checkpoint::new(fixture::ORIGIN, 5, hash(fixture::ROOT_5)).unwrap();
    let mut note = five.sign(&[&fixture::log_key()]).unwrap();
    let cosignature = fixture::witness_key().cosign(note.text(), fixture::WITNESS_TIME_S).unwrap();
    note.push(cosignature).unwrap();
    assert!(fixture::PROOF.ends_with(&format!("\n\n{note}")));

    let verified = VerifiedCheckpoint::verify(&note.to_string(), &fixture::keys()).unwrap();
    assert_eq!((verified.checkpoint(), verified.note()), (&five, &*note.to_string()));
    let witness =
        Cosigner { name: "witness.example/w1".to_owned(), time_s: fixture::WITNESS_TIME_S };
    assert_eq!(verified.witnesses(), [witness]);
    assert_eq!(verified.log_key_ids(), [0xb47e_2f55]);
    // A client that does not know the witness ignores its cosignature.
    let log_only = VerifierKeys::parse(fixture::LOG).unwrap();
    let verified = VerifiedCheckpoint::verify(&note.to_string(), &log_only).unwrap();
    assert!(verified.witnesses().is_empty());
}

#[test]
fn a_flipped_bit_in_a_cosigned_note_is_refused_or_invalidates_the_cosignature() {
    let note = TestLog::new(9).note(9);
    let intact = VerifiedCheckpoint::verify(&note, &shop_keys()).unwrap();
    assert_eq!(intact.witnesses().len(), 1);
    let witness_line = note.rfind('\u{2014}').unwrap();
    for at in 0..note.len() {
        for bit in 0..8 {
            let mut bytes = note.clone().into_bytes();
            bytes[at] ^= 1 << bit;
            let Ok(changed) = String::from_utf8(bytes) else { continue };
            if let Ok(verified) = VerifiedCheckpoint::verify(&changed, &shop_keys()) {
                // The changed name or id belongs to no known witness.
                assert!(at > witness_line && verified.witnesses().is_empty(), "{changed}");
                assert_eq!(verified.checkpoint(), intact.checkpoint());
            }
        }
    }
}

#[test]
fn the_text_of_a_checkpoint_has_one_form() {
    let good = "o\n5\nTju7H3tHjc/nH7YxYxUZo7yhLJrvyhYSv85ME6hiZNQ=\n";
    assert_eq!(Checkpoint::parse_text(good).unwrap().to_string(), good);
    let extended = format!("{good}more\nand more\n");
    let read = Checkpoint::parse_text(&extended).unwrap();
    assert_eq!(read.extensions, ["more", "and more"]);
    assert_eq!(read.to_string(), extended);
    // The origin of another log may have spaces. No key of BlockDB can match it.
    Checkpoint::parse_text(&good.replace("o\n", "go.sum database tree\n")).unwrap();
    let sized = |size: &str| good.replace("\n5\n", &format!("\n{size}\n"));
    for bad in [
        "",
        "\n",
        "o\n5\n",
        "o\n5\n\n",
        &good[..good.len() - 1],
        &format!("\n{good}"),
        &format!("{good}\n"),
        &format!("{good}\nmore\n"),
        &sized(""),
        &sized("05"),
        &sized("+5"),
        &sized("-5"),
        &sized(" 5"),
        &sized("5 "),
        &sized("0x5"),
        &sized("18446744073709551616"),
        &good.replace("ZNQ=", "ZNR="),
        &good.replace("ZNQ=", "ZNQ"),
        &good.replace("Tju7", ""),
        &good.replace("Tju7", "Tju7Tju7"),
        &sized("0"),
    ] {
        assert!(is_violation(Checkpoint::parse_text(bad)), "{bad:?}");
    }
    let empty = Checkpoint::new("o", 0, empty_root()).unwrap();
    assert_eq!(Checkpoint::parse_text(&empty.to_string()).unwrap(), empty);
    assert!(Checkpoint::new("o", 0, [7; 32]).is_err());
    assert!(Checkpoint::new("a b", 1, [7; 32]).is_err());
    let largest = sized("18446744073709551615");
    assert_eq!(Checkpoint::parse_text(&largest).unwrap().size, u64::MAX);
}

#[test]
fn own_checkpoints_have_no_extension_lines_and_a_key_that_covers_them() {
    let mut checkpoint = Checkpoint::new(ORDERS, 1, [7; 32]).unwrap();
    assert!(checkpoint.sign(&[]).is_err());
    assert!(checkpoint.sign(&[&log_key("blockdb.example/other", 1)]).is_err());
    assert!(checkpoint.sign(&[&fixture::witness_key()]).is_err());
    checkpoint.sign(&[&shop_key()]).unwrap();
    checkpoint.extensions.push("more".to_owned());
    assert!(checkpoint.sign(&[&shop_key()]).is_err());
}

#[test]
fn extension_lines_of_others_are_covered_by_the_signature() {
    let text = format!("{ORDERS}\n1\n{}\nmore\n", "A".repeat(43) + "=");
    let mut note = Note::unsigned(&*text).unwrap();
    note.push(crate::proof::keys::sign_log(&shop_key(), ORDERS, &text).unwrap()).unwrap();
    let note = note.to_string();
    let verified = VerifiedCheckpoint::verify(&note, &shop_keys()).unwrap();
    assert_eq!(verified.checkpoint().extensions, ["more"]);
    let cut = note.replace("more\n", "");
    assert!(is_violation(VerifiedCheckpoint::verify(&cut, &shop_keys())));
}

#[test]
fn only_a_configured_key_with_the_name_of_the_log_is_trusted() {
    let log = TestLog::new(3);
    let note = log.note(3);
    let error = VerifiedCheckpoint::verify(&note, &VerifierKeys::new()).unwrap_err();
    assert_eq!(error.code(), Code::Unverified);
    let witness = keys(&[fixture::witness_key().verifier()]);
    let stranger = keys(&[log_key(DATABASE, 1).verifier()]);
    let elsewhere = keys(&[log_key("blockdb.example/other", 0x40).verifier()]);
    let below = keys(&[log_key("blockdb.example/shop/orders/x", 0x40).verifier()]);
    for keys in [witness, stranger, elsewhere, below] {
        assert!(is_violation(VerifiedCheckpoint::verify(&note, &keys)));
    }
    let exact = keys(&[log_key(ORDERS, 0x40).verifier()]);
    VerifiedCheckpoint::verify(&note, &exact).unwrap();

    // Signed with the right key, but with the name of the database instead of the origin.
    let text = log.checkpoint(3).to_string();
    let mut renamed = Note::unsigned(&*text).unwrap();
    renamed.push(crate::proof::keys::sign_log(&shop_key(), DATABASE, &text).unwrap()).unwrap();
    assert!(is_violation(VerifiedCheckpoint::verify(&renamed.to_string(), &shop_keys())));
}

#[test]
fn checkpoints_stay_valid_through_a_rotation_and_end_where_a_key_was_revoked() {
    let (old, new) = (log_key(DATABASE, 1), log_key(DATABASE, 2));
    let sign = |size: u64, keys: &[&dyn Signer]| {
        Checkpoint::new(ORDERS, size, [7; 32]).unwrap().sign(keys).unwrap().to_string()
    };
    let before = sign(10, &[&old]);
    let overlap = sign(11, &[&new, &old]);
    let after = sign(12, &[&new]);
    let forged = sign(13, &[&old]);
    let both = keys(&[new.verifier(), old.verifier()]);
    for note in [&before, &overlap, &after] {
        VerifiedCheckpoint::verify(note, &both).unwrap();
    }
    assert_eq!(VerifiedCheckpoint::verify(&overlap, &both).unwrap().log_key_ids().len(), 2);
    let old_only = keys(&[old.verifier()]);
    VerifiedCheckpoint::verify(&overlap, &old_only).unwrap();
    assert!(is_violation(VerifiedCheckpoint::verify(&after, &old_only)));

    let revoked = keys(&[new.verifier(), old.verifier().revoked_after(10)]);
    for note in [&before, &overlap, &after] {
        VerifiedCheckpoint::verify(note, &revoked).unwrap();
    }
    assert_eq!(VerifiedCheckpoint::verify(&overlap, &revoked).unwrap().log_key_ids().len(), 1);
    let error = VerifiedCheckpoint::verify(&forged, &revoked).unwrap_err();
    assert!(error.detail().contains("revoked after 10"), "{error}");
    VerifiedCheckpoint::verify(&forged, &both).unwrap();
}

#[test]
fn a_witness_counts_once_even_if_the_key_file_repeats_it() {
    let log = TestLog::new(3);
    let mut note = Note::parse(&log.note(3)).unwrap();
    note.push(fixture::witness_key().cosign(note.text(), 9).unwrap()).unwrap();
    let renamed = SigningKey::from_seed("w2", KeyKind::Witness, &seed(0x20)).unwrap();
    note.push(renamed.cosign(note.text(), 9).unwrap()).unwrap();
    let other = SigningKey::from_seed("w3", KeyKind::Witness, &seed(0x21)).unwrap();
    note.push(other.cosign(note.text(), 9).unwrap()).unwrap();
    let mut all = shop_keys();
    all.push(renamed.verifier()).unwrap();
    all.push(other.verifier()).unwrap();
    let verified = VerifiedCheckpoint::verify(&note.to_string(), &all).unwrap();
    let names: Vec<&str> = verified.witnesses().iter().map(|witness| &*witness.name).collect();
    assert_eq!(names, ["witness.example/w1", "w3"]);
}

#[test]
fn a_revoked_witness_counts_up_to_its_size() {
    let log = TestLog::new(4);
    let mut keys = shop_keys();
    keys.push(fixture::witness_key().verifier().revoked_after(3)).unwrap();
    for (size, count) in [(3, 1), (4, 0)] {
        let verified = VerifiedCheckpoint::verify(&log.note(size), &keys).unwrap();
        assert_eq!(verified.witnesses().len(), count, "{size} leaves");
    }
}

#[test]
fn two_checkpoints_compare_as_equal_newer_older_or_conflicting() {
    let log = TestLog::new(40);
    for (held, shown, progress) in
        [(7, 7, Progress::Same), (7, 40, Progress::Ahead), (40, 7, Progress::Behind)]
    {
        let proof = log.consistency_proof(held, shown);
        let held = log.checkpoint(held);
        let shown = log.checkpoint(shown);
        assert_eq!(compare(&held, &shown, Some(&proof)).unwrap(), progress);
        assert_eq!(compare(&held, &shown, None).is_ok(), progress == Progress::Same);
        let other = Checkpoint { root: [7; 32], ..shown.clone() };
        assert!(is_violation(compare(&held, &other, Some(&proof))));
        let elsewhere = Checkpoint { origin: "o".to_owned(), ..shown.clone() };
        assert!(is_violation(compare(&held, &elsewhere, Some(&proof))));
        let wrong = ConsistencyProof { held_size: 8, ..proof.clone() };
        assert!(is_violation(compare(&held, &shown, Some(&wrong))));
        let mut longer = proof.clone();
        longer.path.push([7; 32]);
        assert!(is_violation(compare(&held, &shown, Some(&longer))));
    }
    let nothing = Checkpoint::new(ORDERS, 0, empty_root()).unwrap();
    let proof = ConsistencyProof { held_size: 0, path: Vec::new() };
    assert!(is_violation(compare(&nothing, &log.checkpoint(7), Some(&proof))));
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
            prop_assert!(VerifiedCheckpoint::verify(&text, &shop_keys()).is_err());
        }
    }
}
