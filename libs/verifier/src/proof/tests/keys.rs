//! Tests of keys and key files.

use proptest::prelude::*;

use super::fixture::{self, test_key_seed};
use crate::error::Code;
use crate::limits::VERIFIER_KEYS_MAX;
use crate::proof::*;

fn parse_error_detail(text: &str) -> String {
    let error = VerifierKeys::parse(text).unwrap_err();
    assert_eq!(error.code(), Code::InvalidArgument, "{text:?}: {error}");
    error.detail().to_owned()
}

fn log_key(name: &str, first_seed_byte: u8) -> SigningKey {
    SigningKey::from_seed(name, KeyKind::Log, &test_key_seed(first_seed_byte)).unwrap()
}

#[test]
fn the_keys_of_the_fixture_have_the_text_that_others_read() {
    assert_eq!(fixture::log_key().verifier().to_string(), fixture::LOG_VERIFIER_KEY);
    assert_eq!(fixture::witness_key().verifier().to_string(), fixture::WITNESS_VERIFIER_KEY);
    for text in [fixture::LOG_VERIFIER_KEY, fixture::WITNESS_VERIFIER_KEY] {
        assert_eq!(VerifierKey::parse(text).unwrap().to_string(), text);
    }
}

#[test]
fn a_signing_key_has_the_text_form_of_go_and_reads_back() {
    let text = fixture::log_key().to_text();
    assert_eq!(
        *text,
        "PRIVATE+KEY+blockdb.example/orders+b47e2f55+AQABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f"
    );
    for kind in [KeyKind::Log, KeyKind::Witness, KeyKind::Cose] {
        let key = SigningKey::from_seed("a/b", kind, &test_key_seed(9)).unwrap();
        let parsed = SigningKey::parse(&format!("{}\n", *key.to_text())).unwrap();
        assert_eq!((parsed.verifier(), parsed.kind()), (key.verifier(), kind));
        assert_eq!(*parsed.to_text(), *key.to_text());
        let verifier = key.verifier();
        assert_eq!(VerifierKey::parse(&verifier.to_string()).unwrap(), verifier);
    }
    for bad in ["", "PRIVATE+KEY+", "private+key+x", &text[..text.len() - 4], &text[12..]] {
        assert!(SigningKey::parse(bad).is_err(), "{bad:?}");
    }
    assert!(SigningKey::parse(&text.replace("b47e2f55", "b47e2f56")).is_err());
    assert!(SigningKey::parse(&text.replace("orders", "order")).is_err());
}

#[test]
fn no_secret_is_shown_by_debug_or_in_an_error() {
    let key = fixture::log_key();
    let secret = key.to_text()[key.to_text().len() - 40..].to_owned();
    assert!(!format!("{key:?}").contains(&secret[..20]));
    for text in [key.to_text().replace("b47e2f55", "00000000"), format!("{}!", *key.to_text())] {
        let error = SigningKey::parse(&text).unwrap_err().to_string();
        assert!(!error.contains(&secret[..20]) && !error.contains('!'), "{error}");
    }
}

#[test]
fn a_key_with_one_changed_character_is_refused() {
    for (offset, _) in fixture::LOG_VERIFIER_KEY.char_indices() {
        let mut text = fixture::LOG_VERIFIER_KEY.to_owned().into_bytes();
        text[offset] ^= 1;
        if let Ok(text) = String::from_utf8(text) {
            parse_error_detail(&text);
        }
    }
}

#[test]
fn an_invalid_key_is_refused_with_its_line() {
    let valid_line = fixture::LOG_VERIFIER_KEY;
    let go_sumdb_key = "sum.golang.org+033de0ae+Ac4zctda0e5eza+HJyk9SxEdh+s3Ux18htTTAD8OuAn8";
    VerifierKeys::parse(go_sumdb_key).unwrap();
    for (bad, reason) in [
        ("", "no verifier key"),
        ("# nothing\n\n", "no verifier key"),
        ("x", "line 1: invalid key: use the form"),
        ("a+b", "line 1: invalid key: use the form"),
        ("a+B47E2F55+AQ==", "lower-case"),
        ("a+b47e2f5+AQ==", "eight"),
        ("a+b47e2f55+AQ", "not base64"),
        ("a+b47e2f55+AQ==", "type 0x01"),
        ("a+b47e2f55+AgAA", "type 0x02"),
        ("a+b47e2f55+BgAA", "ML-DSA-44 key of 1312 bytes (0x06)"),
        (&format!("{valid_line}\n{valid_line} unless 5"), "line 2: unexpected text after the key"),
        (&format!("{valid_line} until"), "after the key"),
        (&format!("{valid_line} until 05"), "leading zeros"),
        (&format!("{valid_line} until 5 6"), "after the key"),
        (&format!("log {valid_line}"), "line 1"),
    ] {
        let detail = parse_error_detail(bad);
        assert!(detail.contains(reason), "{bad:?}: {detail}");
    }
    let many = format!("{valid_line}\n").repeat(VERIFIER_KEYS_MAX + 1);
    assert_eq!(VerifierKeys::parse(&many).unwrap_err().code(), Code::TooLarge);
}

#[test]
fn a_public_key_under_which_anyone_can_sign_is_refused() {
    // The neutral element, and a point of order eight.
    let mut neutral = [0; 32];
    neutral[0] = 1;
    let order_eight_point =
        super::hash_from_hex("c7176a703d4dd84fba3c0b760d10670f2a2053fa2c39ccc64ec7fd7792ac037a");
    for public in [neutral, order_eight_point, [0; 32], [0xff; 32]] {
        assert!(VerifierKey::new("a", KeyKind::Log, &public).is_err());
    }
}

#[test]
fn a_key_covers_its_name_and_the_origins_one_level_below_it() {
    let key = log_key("blockdb.example/shop", 1).verifier();
    for (origin, is_covered) in [
        ("blockdb.example/shop", true),
        ("blockdb.example/shop/orders", true),
        ("blockdb.example/shop/orders~2", true),
        ("blockdb.example/shop/orders/2", false),
        ("blockdb.example/shop/orders~1", false),
        ("blockdb.example/shopping", false),
        ("blockdb.example/shop2/orders", false),
        ("blockdb.example", false),
        ("x/blockdb.example/shop/orders", false),
        ("", false),
    ] {
        assert_eq!(key.covers(origin), is_covered, "{origin}");
        assert_eq!(key.for_origin(origin).is_ok(), is_covered, "{origin}");
    }
    let orders = key.for_origin("blockdb.example/shop/orders").unwrap();
    assert_eq!(orders.public_bytes(), key.public_bytes());
    assert_eq!(VerifierKey::parse(&orders.to_string()).unwrap(), orders);
    assert_ne!(orders.id(), key.id());
    assert!(key.for_origin("blockdb.example/shop/a b").is_err());
    assert!(key.for_origin("blockdb.example/shop/a+b").is_err());
}

#[test]
fn a_file_holds_newer_and_older_keys_comments_and_revocations() {
    let (new, old) = (log_key("d", 1).verifier(), log_key("d", 2).verifier());
    let text =
        format!("# keys of d\n\n  {new}  \r\n{old} until 40\n{}\n", fixture::WITNESS_VERIFIER_KEY);
    let keys = VerifierKeys::parse(&text).unwrap();
    let revocation_sizes: Vec<Option<u64>> =
        keys.iter().map(VerifierKey::trusted_until_size).collect();
    assert_eq!(revocation_sizes, [None, Some(40), None]);
    assert_eq!(keys.log_keys_for("d/c").len(), 2);
    assert_eq!(keys.log_keys_for("e/c").len(), 0);
    assert_eq!((keys.cose_keys_for("d/c").len(), keys.witnesses().count()), (0, 1));
}

#[test]
fn a_file_can_hold_a_revoked_key_of_thousands_of_logs() {
    let revoked = log_key("d", 2).verifier();
    let line = |number: u64| {
        let key = revoked.for_origin(&format!("d/{number}")).unwrap();
        format!("{key} until {number}\n")
    };
    let keys = VerifierKeys::parse(&(1..3000).map(line).collect::<String>()).unwrap();
    assert_eq!(keys.iter().count(), 2999);
    assert_eq!(keys.log_keys_for("d/2999")[0].trusted_until_size(), Some(2999));
}

#[test]
fn keys_of_unknown_types_are_skipped_and_named() {
    let text =
        format!("{}\na+b47e2f55+BQAA\nb/c+00000000+/gAA until 5\n", fixture::LOG_VERIFIER_KEY);
    let keys = VerifierKeys::parse(&text).unwrap();
    assert_eq!(keys.iter().count(), 1);
    assert_eq!(keys.unsupported_keys(), ["a (type 0x05)", "b/c (type 0xfe)"]);
}

#[test]
fn of_lines_with_one_key_the_longest_name_decides_and_then_the_least_trust() {
    let key = |name| log_key(name, 1).verifier();
    let mut keys = VerifierKeys::new();
    for key in [
        key("d").revoked_after(10),
        key("d/c").revoked_after(30),
        key("d/c").revoked_after(20),
        key("d/c"),
        key("d/e"),
    ] {
        keys.push(key).unwrap();
    }
    let revocation_sizes = |origin: &str| {
        keys.log_keys_for(origin).iter().map(VerifierKey::trusted_until_size).collect::<Vec<_>>()
    };
    assert_eq!(revocation_sizes("d/c"), [Some(20)]);
    assert_eq!(revocation_sizes("d/e"), [None]);
    assert_eq!(revocation_sizes("d/f"), [Some(10)]);
}

#[test]
fn a_public_key_is_written_as_pem_for_cose_tools() {
    let pem =
        SigningKey::from_seed("a", KeyKind::Cose, &test_key_seed(0)).unwrap().verifier().to_pem();
    // The private and public key of these 32 bytes equal those of other RFC 8032 implementations.
    let expected = "-----BEGIN PUBLIC KEY-----\n\
        MCowBQYDK2VwAyEAA6EHv/POEL4dcN0Y50vAmWfk1jCbpQ1fHdyGZBJVMbg=\n\
        -----END PUBLIC KEY-----\n";
    assert_eq!(pem, expected);
}

proptest! {
    #[test]
    fn arbitrary_text_is_refused_as_a_key_without_a_panic(text in "[a+0-9f/=\n ]{0,60}", any in ".{0,60}") {
        for text in [text, any] {
            let _ = VerifierKeys::parse(&text);
            prop_assert!(VerifierKey::parse(&text).is_err());
            prop_assert!(SigningKey::parse(&text).is_err());
        }
    }
}

#[test]
fn a_file_of_keys_can_hold_checkpoints_as_they_are_printed() {
    let log = super::TestLog::new(9);
    let first = log.signed_note(3);
    let second = log.signed_note(9);
    let text = format!(
        "{first}{}\n{second}{}\nwitnesses 1\n",
        fixture::LOG_VERIFIER_KEY,
        fixture::WITNESS_VERIFIER_KEY
    );
    for text in [text.clone(), text.replace('\n', "\r\n")] {
        let keys = VerifierKeys::parse(&text).unwrap();
        let notes: Vec<&str> =
            keys.checkpoints().iter().map(|pinned| pinned.note.as_str()).collect();
        assert_eq!(notes, [&first, &second]);
        assert_eq!((keys.iter().count(), keys.witnesses_min()), (2, 1));
        assert_eq!(VerifierKeys::parse(&keys.to_string()).unwrap(), keys);
    }
    let unsigned_text = format!("{}\n{}", fixture::LOG_VERIFIER_KEY, log.checkpoint(3));
    assert!(
        parse_error_detail(&unsigned_text).starts_with("line 2: this checkpoint has no signature")
    );
}
