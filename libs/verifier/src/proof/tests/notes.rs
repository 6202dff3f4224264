//! Tests of signed notes.

use proptest::prelude::*;

use super::is_integrity_violation;
use crate::error::Code;
use crate::proof::note::check_name;
use crate::proof::*;

/// The example in the specification.
const EXAMPLE_KEY: &str = "example.com/foo+530d903a+AekyeRrm56hApGFkyQR4ZCbV54Id2LKaANYcrnKv3U2k";
const EXAMPLE_NOTE: &str = "This is an example message.\n\n\u{2014} example.com/foo Uw2QOkn8srV1yJGh2VYRlL1Tnagv1YEq6TfXppzi2ONncAlTgK7Ztg1ERYNZXsYjOBH3mFXmRKuwHjG1Yu72IneyaQM=\n";

fn signing_key(name: &str, kind: KeyKind, seed_byte: u8) -> SigningKey {
    SigningKey::from_seed(name, kind, &[seed_byte; 32]).unwrap()
}

fn signed_note(text: &str, keys: &[&SigningKey]) -> Note {
    let mut note = Note::unsigned(text).unwrap();
    for key in keys {
        let signature = crate::proof::keys::sign_as_log(*key, key.name(), text).unwrap();
        note.push(signature).unwrap();
    }
    note
}

#[test]
fn the_example_of_the_specification_verifies() {
    let note = Note::parse(EXAMPLE_NOTE).unwrap();
    assert_eq!(note.text(), "This is an example message.\n");
    assert_eq!(note.to_string(), EXAMPLE_NOTE);
    let key = VerifierKey::parse(EXAMPLE_KEY).unwrap();
    assert_eq!(key.to_string(), EXAMPLE_KEY);
    let signers = note.signers(std::slice::from_ref(&key)).unwrap();
    // Only the signature of a witness has a time.
    assert_eq!((signers.len(), signers[0].key, signers[0].time_s), (1, 0, None));
    let changed = EXAMPLE_NOTE.replace("message", "massage");
    assert!(is_integrity_violation(Note::parse(&changed).unwrap().signers(&[key])));
}

#[test]
fn the_text_ends_at_the_last_blank_line() {
    let key = signing_key("a", KeyKind::Log, 1);
    for text in ["x\n", "\n", "x\n\ny\n", "x\n\n\n", "\u{2014} a AAAAAAA=\n\n\u{2014}\n"] {
        let note = signed_note(text, &[&key]).to_string();
        let parsed = Note::parse(&note).unwrap();
        assert_eq!((parsed.text(), parsed.to_string()), (text, note.clone()));
        assert_eq!(parsed.signers(&[key.verifier()]).unwrap().len(), 1);
    }
}

#[test]
fn an_invalid_note_is_refused() {
    let line = "\u{2014} a AAAAAAA=\n";
    let good = format!("x\n\n{line}");
    Note::parse(&good).unwrap();
    let with_signature_count = |count: usize| format!("x\n\n{}", line.repeat(count));
    Note::parse(&with_signature_count(100)).unwrap();
    for bad in [
        String::new(),
        "x".to_owned(),
        "x\n".to_owned(),
        "x\n\n".to_owned(),
        "x\n\n\n".to_owned(),
        format!("x\n{line}"),
        format!("\n{line}"),
        format!("x\n\n{line}\n"),
        format!("x\n\n{line}y\n"),
        format!("x\n\ny\n{line}"),
        good.trim_end().to_owned(),
        good.replace('\n', "\r\n"),
        good.replace('x', "\t"),
        good.replace('x', "\0"),
        good.replace('\u{2014}', "-"),
        good.replace('\u{2014}', "\u{2013}"),
        good.replace("\u{2014} ", "\u{2014}"),
        good.replace(" a ", " a  "),
        good.replace(" a ", "  "),
        good.replace(" a ", " a+b "),
        good.replace(" a ", " a\u{a0}b "),
        good.replace(" a ", " a\u{2003}b "),
        good.replace("AAAAAAA=", "AAAAAA=="),
        good.replace("AAAAAAA=", "AAAAAAA"),
        good.replace("AAAAAAA=", "AAAAA-A="),
        good.replace("AAAAAAA=", "AAAAAAA= "),
        good.replace("AAAAAAA=", ""),
        with_signature_count(101),
        format!("{}\n\n{line}", "x".repeat(crate::limits::NOTE_BYTES_MAX)),
    ] {
        assert!(is_integrity_violation(Note::parse(&bad)), "{bad:?}");
    }
    for bad in ["", "x", "x\ny", "x\t\n", "\u{1f}\n"] {
        assert_eq!(Note::unsigned(bad).unwrap_err().code(), Code::InvalidArgument, "{bad:?}");
    }
}

#[test]
fn a_line_of_an_unknown_key_is_ignored_and_one_of_a_known_key_must_hold() {
    let (a, b, other) = (
        signing_key("a", KeyKind::Log, 1),
        signing_key("b", KeyKind::Log, 2),
        signing_key("a", KeyKind::Log, 3),
    );
    let note = signed_note("x\n", &[&a, &b]);
    let a = a.verifier();
    let b = b.verifier();
    let other = other.verifier();
    assert_eq!(note.signers(&[b.clone(), a.clone()]).unwrap().len(), 2);
    assert_eq!(note.signers(std::slice::from_ref(&b)).unwrap().len(), 1);
    // The same name with another key has another id, which belongs to no known key.
    assert!(note.signers(&[other]).unwrap().is_empty());
    assert!(note.signers(&[]).unwrap().is_empty());

    let mut broken = Note::unsigned("x\n").unwrap();
    for (number, line) in note.signatures().iter().enumerate() {
        let mut line = line.clone();
        line.signature[9] ^= u8::from(number == 0);
        broken.push(line).unwrap();
    }
    assert!(is_integrity_violation(broken.signers(&[a, b.clone()])));
    assert_eq!(broken.signers(&[b]).unwrap().len(), 1);
}

#[test]
fn a_line_that_only_other_programs_write_is_ignored_unless_it_names_a_known_key() {
    let (a, b) = (signing_key("a", KeyKind::Log, 1), signing_key("b", KeyKind::Log, 2));
    let long_name_line = format!("\u{2014} {} AAAAAAA=", "x".repeat(300));
    let non_canonical_base64_line = "\u{2014} w AAAAAAB=";
    let signed = signed_note("x\n", &[&a, &b]).to_string();
    let (before_second_signature, second_signature_rest) =
        signed.rsplit_once("\u{2014} b").unwrap();
    let text = format!(
        "{before_second_signature}{long_name_line}\n{non_canonical_base64_line}\n\u{2014} b{second_signature_rest}{non_canonical_base64_line}\n"
    );
    let note = Note::parse(&text).unwrap();
    assert_eq!(note.to_string(), text);
    assert_eq!(note.signatures().len(), 2);
    assert_eq!(note.signers(&[a.verifier(), b.verifier()]).unwrap().len(), 2);
    let known = signing_key("w", KeyKind::Log, 3).verifier();
    assert!(is_integrity_violation(note.signers(&[a.verifier(), known])));
}

#[test]
fn a_key_that_signed_twice_counts_once_and_both_lines_must_hold() {
    let a = signing_key("a", KeyKind::Log, 1);
    let signed_twice = signed_note("x\n", &[&a, &a]);
    assert_eq!(signed_twice.signers(&[a.verifier()]).unwrap().len(), 1);
    let mut note = signed_note("x\n", &[&a]);
    let mut line = note.signatures()[0].clone();
    line.signature[0] ^= 1;
    note.push(line).unwrap();
    assert!(is_integrity_violation(note.signers(&[a.verifier()])));
}

#[test]
fn a_signature_of_one_kind_is_never_taken_for_another() {
    let witness = signing_key("w", KeyKind::Witness, 1);
    let log = signing_key("w", KeyKind::Log, 1);
    let mut note = signed_note("x\n", &[&log]);
    note.push(witness.cosign("x\n", 7).unwrap()).unwrap();
    let signers = note.signers(&[witness.verifier()]).unwrap();
    assert_eq!((signers.len(), signers[0].time_s), (1, Some(7)));
    let mut forged_note = Note::unsigned("x\n").unwrap();
    let mut line = note.signatures()[0].clone();
    line.key_id = witness.verifier().id();
    forged_note.push(line).unwrap();
    assert!(is_integrity_violation(forged_note.signers(&[witness.verifier()])));
    assert!(witness.cosign("x\n", 1 << 63).is_err());
    assert!(crate::proof::keys::sign_as_log(&witness, "w", "x\n").is_err());
    assert!(log.cosign("x\n", 7).is_err());
}

#[test]
fn names_have_no_space_no_plus_and_a_limited_length() {
    for good in ["a", "example.com/foo", "ä", "a:b", &"x".repeat(255)] {
        check_name(good).unwrap();
    }
    for bad in ["", "a b", "a+b", "a\n", "a\u{a0}", "\u{3000}", "a\u{7f}", &"x".repeat(256)] {
        assert_eq!(check_name(bad).unwrap_err().code(), Code::InvalidArgument, "{bad:?}");
    }
}

proptest! {
    #[test]
    fn arbitrary_text_is_read_without_a_panic_and_written_as_it_was(
        text in "([ax\n]|\u{2014} a [A-Za-z0-9+/]{8}\n){0,6}",
        arbitrary_text in ".{0,80}",
    ) {
        for text in [text, arbitrary_text] {
            if let Ok(note) = Note::parse(&text) {
                prop_assert_eq!(note.to_string(), text);
            }
        }
    }
}
