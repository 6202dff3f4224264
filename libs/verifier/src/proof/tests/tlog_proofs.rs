//! Tests of tlog-proofs.

use proptest::prelude::*;

use super::fixture;
use super::{hash_from_hex, is_integrity_violation};
use crate::error::Result;
use crate::proof::*;

/// The strictest verification with the keys of the fixture, including the witness.
fn verify(text: &str, leaf: &[u8]) -> Result<()> {
    let proof = TlogProof::parse(text)?;
    let verified = VerifiedCheckpoint::verify(&proof.checkpoint, &fixture::keys())?;
    if verified.witnesses().len() != 1 {
        return Err(integrity_error("without its witness"));
    }
    proof.verify(&hash_leaf(leaf), verified.checkpoint())
}

#[test]
fn the_proof_of_the_fixture_verifies_and_is_written_as_it_was_read() {
    verify(fixture::TLOG_PROOF, &[0x20, 0x21]).unwrap();
    let proof = TlogProof::parse(fixture::TLOG_PROOF).unwrap();
    assert_eq!((proof.index, proof.path.len(), &proof.extra), (3, 3, &None));
    assert_eq!(proof.to_string(), fixture::TLOG_PROOF);
    let rebuilt = TlogProof::new(3, proof.path.clone(), proof.checkpoint.clone()).unwrap();
    assert_eq!(rebuilt, proof);
    assert!(is_integrity_violation(verify(fixture::TLOG_PROOF, &[0x20, 0x22])));
    let empty_checkpoint = Checkpoint {
        size: 0,
        ..Checkpoint::new("o", 1, hash_from_hex(fixture::ROOT_AT_SIZE_5)).unwrap()
    };
    assert!(is_integrity_violation(proof.verify(&hash_leaf(&[0x20, 0x21]), &empty_checkpoint)));
}

#[test]
fn every_flipped_bit_of_a_proof_is_refused() {
    for offset in 0..fixture::TLOG_PROOF.len() {
        for bit in 0..8 {
            let mut bytes = fixture::TLOG_PROOF.as_bytes().to_vec();
            bytes[offset] ^= 1 << bit;
            let Ok(text) = String::from_utf8(bytes) else { continue };
            assert!(verify(&text, &[0x20, 0x21]).is_err(), "bit {bit} of byte {offset}: {text}");
        }
    }
}

#[test]
fn extra_bytes_are_read_and_kept_and_prove_nothing() {
    let text = fixture::TLOG_PROOF.replace("index", "extra AAEC\nindex");
    let proof = TlogProof::parse(&text).unwrap();
    assert_eq!(proof.extra.as_deref(), Some(&[0, 1, 2][..]));
    assert_eq!(proof.to_string(), text);
    verify(&text, &[0x20, 0x21]).unwrap();
    let proof_with_empty_extra =
        TlogProof::parse(&fixture::TLOG_PROOF.replace("index", "extra \nindex")).unwrap();
    assert_eq!(proof_with_empty_extra.extra.as_deref(), Some(&[][..]));
}

#[test]
fn an_invalid_proof_is_refused() {
    let valid_proof = fixture::TLOG_PROOF;
    let path_hash_line = "ApjRIpBtz8EIkstTpzmS/FufST6kybrbJ7eRtBJ6f+c=\n";
    let with_lines =
        |count: usize| valid_proof.replace(path_hash_line, &path_hash_line.repeat(count));
    assert_eq!(TlogProof::parse(&with_lines(61)).unwrap().path.len(), 63);
    assert_eq!(TlogProof::parse(&valid_proof.replace("index 3", "index 0")).unwrap().index, 0);
    let empty_path_text =
        valid_proof.split_once("index 3\n").unwrap().0.to_owned() + "index 3\n\nx";
    assert!(TlogProof::parse(&empty_path_text).unwrap().path.is_empty());
    let parse_with_extra_bytes = |bytes: usize| {
        let line = format!("extra {}\nindex", "AAAA".repeat(bytes / 3));
        TlogProof::parse(&valid_proof.replace("index", &line))
    };
    parse_with_extra_bytes(48 << 10).unwrap();
    assert!(is_integrity_violation(parse_with_extra_bytes((48 << 10) + 3)));
    for bad in [
        String::new(),
        "c2sp.org/tlog-proof@v1".to_owned(),
        "c2sp.org/tlog-proof@v1\nindex 3\n\n".to_owned(),
        valid_proof.replace("@v1", "@v2"),
        valid_proof.replace("c2sp.org", "\nc2sp.org"),
        valid_proof.replace("index 3", "index 03"),
        valid_proof.replace("index 3", "index"),
        valid_proof.replace("index 3", "index  3"),
        valid_proof.replace("index 3", "index -3"),
        valid_proof.replace("index 3", "index 18446744073709551616"),
        valid_proof.replace("index 3\n", ""),
        valid_proof.replace("index 3\n", "index 3\nindex 3\n"),
        valid_proof.replace("index 3\n", "index 3\nextra AAEC\n"),
        valid_proof.replace("index 3\n", "extra AAEC\nextra AAEC\nindex 3\n"),
        valid_proof.replace("index 3\n", "extra AAE\nindex 3\n"),
        valid_proof.replace("index 3\n", "extra\nindex 3\n"),
        valid_proof.replace("f+c=", "f+d="),
        valid_proof.replace("f+c=", "f+c"),
        valid_proof.replace("f+c=", "f+c= "),
        valid_proof.replace("f+c=", "AA=="),
        valid_proof.replace("f+c=\n", "f+c=\r\n"),
        with_lines(62),
        "x".repeat(crate::limits::TLOG_PROOF_BYTES_MAX + 1),
    ] {
        assert!(is_integrity_violation(TlogProof::parse(&bad)), "{bad:.200?}");
    }
    assert!(TlogProof::new(0, vec![[0; 32]; 64], "x").is_err());
    // An additional blank line changes the checkpoint, so its signature is invalid.
    let with_blank_line = valid_proof.replacen("\n\n", "\n\n\n", 1);
    assert!(is_integrity_violation(verify(&with_blank_line, &[0x20, 0x21])));
}

proptest! {
    #[test]
    fn arbitrary_text_is_read_without_a_panic_and_written_as_it_was(
        head in "(c2sp.org/tlog-proof@v1\n)?(extra [A-Z]{0,8}\n)?(index [0-9]{1,21}\n)?([A-Za-z0-9]{43}=\n){0,3}\n?",
        tail in ".{0,40}",
    ) {
        let text = head + &tail;
        if let Ok(proof) = TlogProof::parse(&text) {
            prop_assert_eq!(proof.to_string(), text);
        }
    }
}
