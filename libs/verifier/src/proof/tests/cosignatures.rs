//! Tests of cosignatures of ML-DSA-44 witnesses. Those of Ed25519 witnesses are tested with notes and
//! checkpoints.

use ml_dsa::{KeyInit, Keypair, MlDsa44, Signer as _};

use super::fixture::{self, seed};
use super::{ORDERS, TestLog, hex, is_violation, shop_key, shop_keys};
use crate::error::{Code, Result};
use crate::proof::*;

const NAME: &str = "witness.example/w1";
const TIME_S: u64 = 1_795_496_400;

/// An ML-DSA-44 key that signs.
struct Witness {
    name: &'static str,
    secret: ml_dsa::SigningKey<MlDsa44>,
}

impl Witness {
    fn new(name: &'static str, first: u8) -> Self {
        let secret = ml_dsa::SigningKey::new_from_slice(&seed(first)).unwrap();
        Witness { name, secret }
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

    fn cosign_head(&self, head: &Checkpoint) -> NoteSignature {
        self.cosign(&head.origin, head.size, &head.root, TIME_S)
    }
}

/// The keys of the database and of `witnesses`.
fn keys(witnesses: &[&Witness]) -> VerifierKeys {
    let mut keys = VerifierKeys::new();
    keys.push(shop_key().verifier()).unwrap();
    witnesses.iter().for_each(|witness| keys.push(witness.key()).unwrap());
    keys
}

/// The checkpoint signed by the database, with more signature lines.
fn signed(head: &Checkpoint, lines: &[NoteSignature]) -> String {
    let mut note = head.sign(&[&shop_key()]).unwrap();
    lines.iter().for_each(|line| note.push(line.clone()).unwrap());
    note.to_string()
}

/// The names of the witnesses that count.
fn witnesses(note: &str, keys: &VerifierKeys) -> Result<Vec<String>> {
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
    let larger = Note::parse(&note.replacen("\n1\n", "\n2\n", 1)).unwrap();
    assert!(is_violation(larger.signers(&[key])));
}

#[test]
fn a_key_has_the_id_and_the_text_forms_that_others_compute() {
    let key = Witness::new(NAME, 0).key();
    // OpenSSL derives the same public key from this seed, and writes the same PEM.
    assert_eq!(key.id(), 0xdccc_f9ec);
    let hash = "9f107644c1084526af3bc8098680b05499a2325a644e388fb4f970e058d19d46";
    assert_eq!(hex(&key.public_bytes()), hash);
    let pem = key.to_pem();
    let lines: Vec<&str> = pem.lines().collect();
    assert_eq!(lines[1], "MIIFMjALBglghkgBZQMEAxEDggUhANeytHJUquDbReeTDUqY0sl9jxOX0Xidr6Fw");
    assert_eq!((lines.len(), lines[28].len(), lines[29]), (30, 52, "-----END PUBLIC KEY-----"));

    let text = key.to_string();
    assert!(text.starts_with("witness.example/w1+dcccf9ec+Bt"), "{text:.60}");
    assert_eq!(VerifierKey::parse(&text).unwrap(), key);
    let file = VerifierKeys::parse(&format!("{}\n{text} until 40\n", fixture::LOG)).unwrap();
    assert!(file.skipped().is_empty());
    assert_eq!(file.witnesses().map(VerifierKey::until).collect::<Vec<_>>(), [Some(40)]);
    assert!(VerifierKey::parse(&text.replace("dcccf9ec", "dcccf9ed")).is_err());
    assert!(VerifierKey::parse(&text.replace("w1+", "w2+")).is_err());
    assert!(VerifierKey::parse(&text[..text.len() - 4]).is_err());
}

#[test]
fn a_valid_cosignature_counts_and_one_of_other_facts_refuses_the_note() {
    let log = TestLog::new(9);
    let witness = Witness::new(NAME, 1);
    let head = log.checkpoint(9);
    let keys = keys(&[&witness]);
    let note = signed(&head, &[witness.cosign_head(&head)]);
    let verified = VerifiedCheckpoint::verify(&note, &keys).unwrap();
    assert_eq!(verified.witnesses(), [Cosigner { name: NAME.to_owned(), time_s: TIME_S }]);
    // A client that does not know the witness ignores its line.
    assert!(witnesses(&note, &shop_keys()).unwrap().is_empty());

    let renamed = Witness::new("witness.example/w2", 1).cosign_head(&head);
    let mut other_time = witness.cosign_head(&head);
    other_time.signature[7] ^= 1;
    let mut short = witness.cosign_head(&head);
    short.signature.pop();
    for (what, line) in [
        ("origin", witness.cosign("blockdb.example/shop/other", 9, &head.root, TIME_S)),
        ("size", witness.cosign(ORDERS, 8, &head.root, TIME_S)),
        ("root", witness.cosign(ORDERS, 9, &log.checkpoint(8).root, TIME_S)),
        ("time", other_time),
        ("name", NoteSignature { name: NAME.to_owned(), key_id: witness.key().id(), ..renamed }),
        ("length", short),
        ("time from 2^63 on", witness.cosign(ORDERS, 9, &head.root, 1 << 63)),
    ] {
        assert!(is_violation(witnesses(&signed(&head, &[line]), &keys)), "{what}");
    }
}

#[test]
fn a_changed_byte_anywhere_in_a_cosignature_refuses_the_note() {
    let head = TestLog::new(3).checkpoint(3);
    let witness = Witness::new(NAME, 1);
    let keys = keys(&[&witness]);
    let good = witness.cosign_head(&head);
    for at in (0..good.signature.len()).step_by(61).chain([good.signature.len() - 1]) {
        let mut line = good.clone();
        line.signature[at] ^= 1 << (at % 8);
        assert!(is_violation(witnesses(&signed(&head, &[line]), &keys)), "byte {at}");
    }
}

#[test]
fn a_witness_with_a_key_of_each_type_counts_once() {
    let head = TestLog::new(3).checkpoint(3);
    let (witness, other) = (Witness::new(NAME, 1), Witness::new("witness.example/w2", 2));
    let old = fixture::witness_key();
    assert_eq!(old.name(), NAME);
    let mut keys = keys(&[&witness, &other]);
    keys.push(old.verifier()).unwrap();
    let lines = [
        old.cosign(&head.to_string(), TIME_S).unwrap(),
        witness.cosign_head(&head),
        other.cosign_head(&head),
    ];
    assert_eq!(witnesses(&signed(&head, &lines), &keys).unwrap(), [NAME, "witness.example/w2"]);
}

#[test]
fn a_renamed_witness_with_an_old_and_a_new_key_counts_once() {
    const RENAMED: &str = "witness.example/renamed";
    let head = TestLog::new(3).checkpoint(3);
    let old = fixture::witness_key();
    let new = Witness::new(RENAMED, 1);
    let mut keys = keys(&[&new]);
    keys.push(old.verifier()).unwrap();
    let both = [old.cosign(&head.to_string(), TIME_S).unwrap(), new.cosign_head(&head)];
    let note = signed(&head, &both);
    assert_eq!(witnesses(&note, &keys).unwrap(), [NAME, RENAMED], "nothing connects the lines");
    // This line assigns the old key to the renamed witness.
    let public = old.verifier().public_bytes();
    keys.push(VerifierKey::new(RENAMED, KeyKind::Witness, &public).unwrap()).unwrap();
    assert_eq!(witnesses(&note, &keys).unwrap(), [NAME]);
}

#[test]
fn a_log_is_not_its_own_witness() {
    let head = TestLog::new(3).checkpoint(3);
    let log = Witness::new(ORDERS, 1);
    let note = signed(&head, &[log.cosign_head(&head)]);
    assert!(witnesses(&note, &keys(&[&log])).unwrap().is_empty());
}

#[test]
fn extension_lines_are_not_cosigned() {
    let head = TestLog::new(3).checkpoint(3);
    let witness = Witness::new(NAME, 1);
    let text = format!("{head}more\n");
    let mut note = Note::unsigned(&*text).unwrap();
    note.push(crate::proof::keys::sign_log(&shop_key(), ORDERS, &text).unwrap()).unwrap();
    note.push(witness.cosign_head(&head)).unwrap();
    assert_eq!(witnesses(&note.to_string(), &keys(&[&witness])).unwrap(), [NAME]);
}

#[test]
fn a_receipt_counts_ml_dsa_witnesses() {
    let log = TestLog::new(9);
    let witness = Witness::new(NAME, 1);
    let head = log.checkpoint(9);
    let note = signed(&head, &[witness.cosign_head(&head)]);
    let proof = TlogProof::new(5, inclusion_path(&log, 5, 9).unwrap(), note).unwrap();
    let receipt = Receipt::new(log.leaves[5].clone(), &proof).encode();
    let required = CheckOptions { witnesses_min: 1, ..Default::default() };
    let verdict = check(&receipt, &keys(&[&witness]), required).unwrap();
    assert_eq!(verdict.witnesses.len(), 1);
    assert_eq!(check(&receipt, &keys(&[]), required).unwrap_err().code(), Code::Unverified);
}
