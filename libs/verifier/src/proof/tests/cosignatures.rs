//! Tests of cosignatures of ML-DSA-44 witnesses. Those of Ed25519 witnesses are tested with notes and
//! checkpoints.

use ml_dsa::{KeyInit, Keypair, MlDsa44, Signer as _};

use super::fixture::{self, test_key_seed};
use super::{
    ORDERS_ORIGIN, TestLog, hex, is_integrity_violation, shop_log_key, shop_verifier_keys,
};
use crate::error::{Code, Result};
use crate::proof::*;

const WITNESS_NAME: &str = "witness.example/w1";
const TIME_S: u64 = 1_795_496_400;

/// An ML-DSA-44 key that signs.
struct MlDsaWitness {
    name: &'static str,
    secret: ml_dsa::SigningKey<MlDsa44>,
}

impl MlDsaWitness {
    fn new(name: &'static str, first_seed_byte: u8) -> Self {
        let secret = ml_dsa::SigningKey::new_from_slice(&test_key_seed(first_seed_byte)).unwrap();
        MlDsaWitness { name, secret }
    }

    fn key(&self) -> VerifierKey {
        let public = self.secret.verifying_key().encode();
        VerifierKey::new_ml_dsa_44(self.name, public[..].try_into().unwrap()).unwrap()
    }

    /// Signs the fields of a checkpoint as tlog-cosignature specifies in "ML-DSA-44 signed message".
    fn cosign(&self, origin: &str, size: u64, root: &Hash, time_s: u64) -> NoteSignature {
        let message = [
            &b"subtree/v1\n\0"[..],
            &[self.name.len() as u8],
            self.name.as_bytes(),
            &time_s.to_be_bytes(),
            &[origin.len() as u8],
            origin.as_bytes(),
            &[0; 8],
            &size.to_be_bytes(),
            root,
        ]
        .concat();
        let signature: ml_dsa::Signature<MlDsa44> = self.secret.sign(&message);
        NoteSignature {
            name: self.name.to_owned(),
            key_id: self.key().id(),
            signature: [&time_s.to_be_bytes()[..], &signature.encode()[..]].concat(),
        }
    }

    fn cosign_checkpoint(&self, checkpoint: &Checkpoint) -> NoteSignature {
        self.cosign(&checkpoint.origin, checkpoint.size, &checkpoint.root, TIME_S)
    }
}

/// The keys of the database and of `witnesses`.
fn trusted_keys(witnesses: &[&MlDsaWitness]) -> VerifierKeys {
    let mut keys = VerifierKeys::new();
    keys.push(shop_log_key().verifier()).unwrap();
    witnesses.iter().for_each(|witness| keys.push(witness.key()).unwrap());
    keys
}

/// The checkpoint signed by the database, with more signature lines.
fn signed_note(checkpoint: &Checkpoint, lines: &[NoteSignature]) -> String {
    let mut note = checkpoint.sign(&[&shop_log_key()]).unwrap();
    lines.iter().for_each(|line| note.push(line.clone()).unwrap());
    note.to_string()
}

/// The names of the witnesses that count.
fn verified_witness_names(note: &str, keys: &VerifierKeys) -> Result<Vec<String>> {
    let verified = VerifiedCheckpoint::verify(note, keys)?;
    Ok(verified.witnesses().iter().map(|witness| witness.name.clone()).collect())
}

/// The key and the checkpoint are those of `cmd/litewitness/testdata/mldsa.txt` in torchwood v0.10.0
/// (filippo.io/torchwood). The log signs with type 0x06 itself, and states no time.
#[test]
fn a_checkpoint_that_torchwood_signed_verifies() {
    let (line, note) = include_str!("../testdata/torchwood-mldsa44.txt").split_once('\n').unwrap();
    let key = VerifierKey::parse(line).unwrap();
    assert_eq!((key.name(), key.kind()), ("example.com/mldsa-log", KeyKind::Witness));
    assert_eq!((key.to_string(), key.as_bytes().len()), (line.to_owned(), 1312));
    let parsed = Note::parse(note).unwrap();
    assert_eq!(parsed.to_string(), note);
    let signers = parsed.signers(std::slice::from_ref(&key)).unwrap();
    assert_eq!((signers.len(), signers[0].time_s), (1, Some(0)));
    let note_with_changed_size = Note::parse(&note.replacen("\n1\n", "\n2\n", 1)).unwrap();
    assert!(is_integrity_violation(note_with_changed_size.signers(&[key])));
}

#[test]
fn a_key_has_the_id_and_the_text_forms_that_others_compute() {
    let key = MlDsaWitness::new(WITNESS_NAME, 0).key();
    // OpenSSL derives the same public key from this seed, and writes the same PEM.
    assert_eq!(key.id(), 0xdccc_f9ec);
    let hash = "9f107644c1084526af3bc8098680b05499a2325a644e388fb4f970e058d19d46";
    // For an ML-DSA-44 key, `public_bytes` is the SHA-256 hash of the key.
    assert_eq!(hex(&key.public_bytes()), hash);
    let pem = key.to_pem();
    let lines: Vec<&str> = pem.lines().collect();
    assert_eq!(lines[1], "MIIFMjALBglghkgBZQMEAxEDggUhANeytHJUquDbReeTDUqY0sl9jxOX0Xidr6Fw");
    assert_eq!((lines.len(), lines[28].len(), lines[29]), (30, 52, "-----END PUBLIC KEY-----"));

    let text = key.to_string();
    assert!(text.starts_with("witness.example/w1+dcccf9ec+Bt"), "{text:.60}");
    assert_eq!(VerifierKey::parse(&text).unwrap(), key);
    let key_file =
        VerifierKeys::parse(&format!("{}\n{text} until 40\n", fixture::LOG_VERIFIER_KEY)).unwrap();
    assert!(key_file.unsupported_keys().is_empty());
    assert_eq!(
        key_file.witnesses().map(VerifierKey::trusted_until_size).collect::<Vec<_>>(),
        [Some(40)]
    );
    assert!(VerifierKey::parse(&text.replace("dcccf9ec", "dcccf9ed")).is_err());
    assert!(VerifierKey::parse(&text.replace("w1+", "w2+")).is_err());
    assert!(VerifierKey::parse(&text[..text.len() - 4]).is_err());
}

#[test]
fn a_valid_cosignature_counts_and_one_of_other_facts_refuses_the_note() {
    let log = TestLog::new(9);
    let witness = MlDsaWitness::new(WITNESS_NAME, 1);
    let checkpoint = log.checkpoint(9);
    let keys = trusted_keys(&[&witness]);
    let note = signed_note(&checkpoint, &[witness.cosign_checkpoint(&checkpoint)]);
    let verified = VerifiedCheckpoint::verify(&note, &keys).unwrap();
    assert_eq!(verified.witnesses(), [Cosigner { name: WITNESS_NAME.to_owned(), time_s: TIME_S }]);
    // A client that does not know the witness ignores its line.
    assert!(verified_witness_names(&note, &shop_verifier_keys()).unwrap().is_empty());

    let renamed = MlDsaWitness::new("witness.example/w2", 1).cosign_checkpoint(&checkpoint);
    let mut other_time = witness.cosign_checkpoint(&checkpoint);
    other_time.signature[7] ^= 1;
    let mut truncated_line = witness.cosign_checkpoint(&checkpoint);
    truncated_line.signature.pop();
    for (case_name, line) in [
        ("origin", witness.cosign("blockdb.example/shop/other", 9, &checkpoint.root, TIME_S)),
        ("size", witness.cosign(ORDERS_ORIGIN, 8, &checkpoint.root, TIME_S)),
        ("root", witness.cosign(ORDERS_ORIGIN, 9, &log.checkpoint(8).root, TIME_S)),
        ("time", other_time),
        (
            "name",
            NoteSignature { name: WITNESS_NAME.to_owned(), key_id: witness.key().id(), ..renamed },
        ),
        ("length", truncated_line),
        ("time from 2^63 on", witness.cosign(ORDERS_ORIGIN, 9, &checkpoint.root, 1 << 63)),
    ] {
        assert!(
            is_integrity_violation(verified_witness_names(
                &signed_note(&checkpoint, &[line]),
                &keys
            )),
            "{case_name}"
        );
    }
}

#[test]
fn a_changed_byte_anywhere_in_a_cosignature_refuses_the_note() {
    let checkpoint = TestLog::new(3).checkpoint(3);
    let witness = MlDsaWitness::new(WITNESS_NAME, 1);
    let keys = trusted_keys(&[&witness]);
    let valid_line = witness.cosign_checkpoint(&checkpoint);
    for offset in
        (0..valid_line.signature.len()).step_by(61).chain([valid_line.signature.len() - 1])
    {
        let mut line = valid_line.clone();
        line.signature[offset] ^= 1 << (offset % 8);
        assert!(
            is_integrity_violation(verified_witness_names(
                &signed_note(&checkpoint, &[line]),
                &keys
            )),
            "byte {offset}"
        );
    }
}

#[test]
fn a_witness_with_a_key_of_each_type_counts_once() {
    let checkpoint = TestLog::new(3).checkpoint(3);
    let (witness, other) =
        (MlDsaWitness::new(WITNESS_NAME, 1), MlDsaWitness::new("witness.example/w2", 2));
    let ed25519_witness = fixture::witness_key();
    assert_eq!(ed25519_witness.name(), WITNESS_NAME);
    let mut keys = trusted_keys(&[&witness, &other]);
    keys.push(ed25519_witness.verifier()).unwrap();
    let lines = [
        ed25519_witness.cosign(&checkpoint.to_string(), TIME_S).unwrap(),
        witness.cosign_checkpoint(&checkpoint),
        other.cosign_checkpoint(&checkpoint),
    ];
    assert_eq!(
        verified_witness_names(&signed_note(&checkpoint, &lines), &keys).unwrap(),
        [WITNESS_NAME, "witness.example/w2"]
    );
}

#[test]
fn a_renamed_witness_with_an_old_and_a_new_key_counts_once() {
    const RENAMED: &str = "witness.example/renamed";
    let checkpoint = TestLog::new(3).checkpoint(3);
    let ed25519_witness = fixture::witness_key();
    let ml_dsa_witness = MlDsaWitness::new(RENAMED, 1);
    let mut keys = trusted_keys(&[&ml_dsa_witness]);
    keys.push(ed25519_witness.verifier()).unwrap();
    let both = [
        ed25519_witness.cosign(&checkpoint.to_string(), TIME_S).unwrap(),
        ml_dsa_witness.cosign_checkpoint(&checkpoint),
    ];
    let note = signed_note(&checkpoint, &both);
    assert_eq!(
        verified_witness_names(&note, &keys).unwrap(),
        [WITNESS_NAME, RENAMED],
        "nothing connects the lines"
    );
    // This line assigns the old key to the renamed witness.
    let public = ed25519_witness.verifier().public_bytes();
    keys.push(VerifierKey::new(RENAMED, KeyKind::Witness, &public).unwrap()).unwrap();
    assert_eq!(verified_witness_names(&note, &keys).unwrap(), [WITNESS_NAME]);
}

#[test]
fn a_log_is_not_its_own_witness() {
    let checkpoint = TestLog::new(3).checkpoint(3);
    let self_witnessing_log = MlDsaWitness::new(ORDERS_ORIGIN, 1);
    let note = signed_note(&checkpoint, &[self_witnessing_log.cosign_checkpoint(&checkpoint)]);
    assert!(
        verified_witness_names(&note, &trusted_keys(&[&self_witnessing_log])).unwrap().is_empty()
    );
}

#[test]
fn extension_lines_are_not_cosigned() {
    let checkpoint = TestLog::new(3).checkpoint(3);
    let witness = MlDsaWitness::new(WITNESS_NAME, 1);
    let text = format!("{checkpoint}more\n");
    let mut note = Note::unsigned(&*text).unwrap();
    note.push(crate::proof::keys::sign_as_log(&shop_log_key(), ORDERS_ORIGIN, &text).unwrap())
        .unwrap();
    note.push(witness.cosign_checkpoint(&checkpoint)).unwrap();
    assert_eq!(
        verified_witness_names(&note.to_string(), &trusted_keys(&[&witness])).unwrap(),
        [WITNESS_NAME]
    );
}

#[test]
fn a_receipt_counts_ml_dsa_witnesses() {
    let log = TestLog::new(9);
    let witness = MlDsaWitness::new(WITNESS_NAME, 1);
    let checkpoint = log.checkpoint(9);
    let note = signed_note(&checkpoint, &[witness.cosign_checkpoint(&checkpoint)]);
    let proof = TlogProof::new(5, inclusion_path(&log, 5, 9).unwrap(), note).unwrap();
    let receipt = Receipt::new(log.leaves[5].clone(), &proof).encode();
    let required = CheckOptions { witnesses_min: 1, ..Default::default() };
    let verdict = check(&receipt, &trusted_keys(&[&witness]), required).unwrap();
    assert_eq!(verdict.witnesses.len(), 1);
    assert_eq!(check(&receipt, &trusted_keys(&[]), required).unwrap_err().code(), Code::Unverified);
}
