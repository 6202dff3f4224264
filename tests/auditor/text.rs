//! The text formats: files of verifier keys, signed notes, checkpoints and tlog-proofs.

use std::collections::HashMap;

use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig, STANDARD};
use base64::{Engine, alphabet};
use ed25519_dalek::{Signature, VerifyingKey};
use ml_dsa::{KeyInit, MlDsa44, Verifier};
use sha2::{Digest, Sha256};

use super::Hash;

/// Prefixes of the key bytes. They determine the algorithm and what the key signs.
const LOG_KEY_TYPE: &[u8] = b"\x01";
const WITNESS_KEY_TYPE: &[u8] = b"\x04";
const ML_DSA_WITNESS_KEY_TYPE: &[u8] = b"\x06";
const COSE_KEY_TYPE: &[u8] = b"\xffblockdb/cose/v1\n";
const KEY_TYPES: [&[u8]; 4] =
    [LOG_KEY_TYPE, WITNESS_KEY_TYPE, ML_DSA_WITNESS_KEY_TYPE, COSE_KEY_TYPE];

/// One line of a file of verifier keys.
pub struct VerifierKey {
    pub name: String,
    pub id: [u8; 4],
    key_type: &'static [u8],
    pub public_key: Vec<u8>,
    pub max_tree_size: Option<u64>,
}

/// A checkpoint signed by a trusted key.
pub struct Checkpoint {
    pub origin: String,
    pub size: u64,
    pub root: Hash,
    pub witnesses: Vec<String>,
}

/// A decoded tlog-proof that is not verified yet.
pub struct Proof<'a> {
    /// Whether the proof has the optional line `extra`, which no signature covers.
    pub has_extra: bool,
    pub index: u64,
    pub path: Vec<Hash>,
    pub note: &'a str,
}

pub fn decode_base64(text: &str) -> Option<Vec<u8>> {
    STANDARD.decode(text).ok()
}

pub fn decode_hash(text: &str) -> Option<Hash> {
    decode_base64(text)?.try_into().ok()
}

fn parse_canonical_decimal(text: &str) -> Option<u64> {
    text.parse().ok().filter(|number: &u64| number.to_string() == text)
}

fn is_valid_key_name(name: &str) -> bool {
    let is_valid = |c: char| !c.is_whitespace() && !c.is_control() && c != '+';
    (1..=255).contains(&name.len()) && name.chars().all(is_valid)
}

fn key_id(name: &str, key_type: &[u8], public_key: &[u8]) -> [u8; 4] {
    let hash = Sha256::digest([name.as_bytes(), b"\n", key_type, public_key].concat());
    [hash[0], hash[1], hash[2], hash[3]]
}

/// Parses a file of verifier keys.
pub fn parse_keys(file: &str) -> Option<Vec<VerifierKey>> {
    let lines =
        file.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    let known = lines.filter(|line| !has_unknown_type(line));
    let keys: Vec<VerifierKey> = known.map(parse_key).collect::<Option<_>>()?;
    (1..=1000).contains(&keys.len()).then_some(keys)
}

/// Returns true for a well-formed key whose signature type is unknown. Such keys are skipped.
fn has_unknown_type(line: &str) -> bool {
    let text = line.split_ascii_whitespace().next().unwrap_or_default();
    let mut parts = text.splitn(3, '+');
    let (Some(name), Some(id), Some(bytes)) = (parts.next(), parts.next(), parts.next()) else {
        return false;
    };
    let is_id = id.len() == 8 && id.bytes().all(|c| matches!(c, b'0'..=b'9' | b'a'..=b'f'));
    let kind = decode_base64(bytes).and_then(|bytes| bytes.first().copied());
    let is_unknown = |kind: u8| KEY_TYPES.iter().all(|known| known[0] != kind);
    is_valid_key_name(name) && is_id && kind.is_some_and(is_unknown)
}

fn parse_key(line: &str) -> Option<VerifierKey> {
    let words: Vec<&str> = line.split_ascii_whitespace().collect();
    let (text, max_tree_size) = match words[..] {
        [text] => (text, None),
        [text, "until", size] => (text, Some(parse_canonical_decimal(size)?)),
        _ => return None,
    };
    let (name, rest) = text.split_once('+')?;
    let (claimed_key_id, bytes) = rest.split_once('+')?;
    let bytes = decode_base64(bytes)?;
    let kind = KEY_TYPES.into_iter().find(|kind| bytes.starts_with(kind))?;
    let public_key = bytes[kind.len()..].to_vec();
    let is_valid_public_key = if kind == ML_DSA_WITNESS_KEY_TYPE {
        public_key.len() == 1312
    } else {
        is_valid_ed25519_point(&public_key)
    };
    let id = key_id(name, kind, &public_key);
    let hex: String = id.iter().map(|byte| format!("{byte:02x}")).collect();
    let is_valid = is_valid_key_name(name) && hex == claimed_key_id && is_valid_public_key;
    is_valid.then(|| VerifierKey {
        name: name.to_owned(),
        id,
        key_type: kind,
        public_key,
        max_tree_size,
    })
}

/// Returns true if these are the only encoding of an Ed25519 point that is not weak.
fn is_valid_ed25519_point(public: &[u8]) -> bool {
    VerifyingKey::try_from(public).is_ok_and(|point| {
        !point.is_weak() && point.to_edwards().compress().to_bytes()[..] == *public
    })
}

/// Returns the structure that an ML-DSA-44 witness signs, by the section "ML-DSA-44 signed message" of C2SP
/// tlog-cosignature. It covers all leaves of the log, from 0 to `size`.
fn cosigned_message(
    witness: &str,
    time: u64,
    origin: &str,
    size: u64,
    root: &Hash,
) -> Option<Vec<u8>> {
    let mut message = b"subtree/v1\n\0".to_vec();
    message.push(witness.len().try_into().ok()?);
    message.extend_from_slice(witness.as_bytes());
    message.extend_from_slice(&time.to_be_bytes());
    message.push(origin.len().try_into().ok()?);
    message.extend_from_slice(origin.as_bytes());
    message.extend_from_slice(&[0; 8]);
    message.extend_from_slice(&size.to_be_bytes());
    message.extend_from_slice(root);
    Some(message)
}

impl VerifierKey {
    fn covers_origin(&self, origin: &str) -> bool {
        let is_generation_number = |text: &str| {
            text.parse::<u64>().is_ok_and(|number| number > 1 && number.to_string() == text)
        };
        let is_log_name = |log: &str| {
            let (name, number) = log.split_once('~').unwrap_or((log, "2"));
            !name.is_empty() && !name.contains('/') && is_generation_number(number)
        };
        origin == self.name
            || origin.strip_prefix(&format!("{}/", self.name)).is_some_and(is_log_name)
    }

    fn is_witness(&self) -> bool {
        self.key_type == WITNESS_KEY_TYPE || self.key_type == ML_DSA_WITNESS_KEY_TYPE
    }

    fn verifies_signature(&self, message: &[u8], signature: &[u8]) -> bool {
        if self.key_type == ML_DSA_WITNESS_KEY_TYPE {
            let key = ml_dsa::VerifyingKey::<MlDsa44>::new_from_slice(&self.public_key);
            let signature = ml_dsa::Signature::<MlDsa44>::try_from(signature);
            return key.is_ok_and(|key| {
                signature.is_ok_and(|signature| key.verify(message, &signature).is_ok())
            });
        }
        let key = VerifyingKey::try_from(&self.public_key[..]);
        let signature = Signature::from_slice(signature);
        key.is_ok_and(|key| {
            signature.is_ok_and(|signature| key.verify_strict(message, &signature).is_ok())
        })
    }

    /// Returns true if the key is trusted for this tree size.
    fn may_sign(&self, tree_size: Option<u64>) -> bool {
        self.max_tree_size.is_none_or(|until| tree_size.is_some_and(|size| size <= until))
    }
}

/// Selects the key lines of a kind that apply to the origin. For each public key the line with the longest name
/// applies; among equal names, the one with the smallest `max_tree_size`.
fn applicable_keys<'a>(
    keys: &'a [VerifierKey],
    key_type: &[u8],
    origin: &str,
) -> Vec<&'a VerifierKey> {
    let precedence = |key: &VerifierKey| {
        (key.name.len(), std::cmp::Reverse(key.max_tree_size.unwrap_or(u64::MAX)))
    };
    let candidates: Vec<&VerifierKey> =
        keys.iter().filter(|key| key.key_type == key_type && key.covers_origin(origin)).collect();
    let has_top_precedence = |key: &&&VerifierKey| {
        let mut same_key_lines =
            candidates.iter().filter(|other| other.public_key == key.public_key);
        same_key_lines.all(|other| precedence(other) <= precedence(key))
    };
    candidates.iter().filter(has_top_precedence).copied().collect()
}

/// Returns whether a COSE key that covers the origin signed the message, or `None` if there is no such key.
pub fn is_signed_by_cose(
    keys: &[VerifierKey],
    origin: &str,
    cose_key_id: Option<&[u8]>,
    size: Option<u64>,
    message: &[u8],
    signature: &[u8],
) -> Option<bool> {
    // The key id may be that of any line with the same public key.
    let matches_key_id = |key: &VerifierKey| {
        let mut lines = keys
            .iter()
            .filter(|line| line.public_key == key.public_key && line.key_type == COSE_KEY_TYPE);
        cose_key_id.is_none_or(|kid| lines.any(|line| line.covers_origin(origin) && kid == line.id))
    };
    let has_signed = |key: &&VerifierKey| {
        matches_key_id(key) && key.may_sign(size) && key.verifies_signature(message, signature)
    };
    let cose_keys = applicable_keys(keys, COSE_KEY_TYPE, origin);
    (!cose_keys.is_empty()).then(|| cose_keys.iter().any(has_signed))
}

/// Parses a signed checkpoint and verifies it with `keys`.
pub fn verify_checkpoint(note: &str, keys: &[VerifierKey]) -> Option<Checkpoint> {
    if note.len() > 524_288 || note.bytes().any(|byte| byte < 0x20 && byte != b'\n') {
        return None;
    }
    let (text, signatures) = note.rsplit_once("\n\n")?;
    let lines: Vec<&str> = text.split('\n').collect();
    let [origin, size, root, ..] = lines[..] else { return None };
    let size = parse_canonical_decimal(size)?;
    let root = decode_hash(root)?;
    let is_empty_root = root[..] == Sha256::digest(b"")[..];
    if lines.contains(&"") || (size == 0 && !is_empty_root) {
        return None;
    }
    let text = format!("{text}\n");
    let mut is_signed = false;
    let mut witnesses = Vec::<&VerifierKey>::new();
    let log_keys = applicable_keys(keys, LOG_KEY_TYPE, origin);
    let lines: Vec<&str> = signatures.strip_suffix('\n')?.split('\n').collect();
    if lines.len() > 100 {
        return None;
    }
    for line in lines {
        let (name, signature) = line.strip_prefix("\u{2014} ")?.split_once(' ')?;
        let bytes =
            decode_base64(signature).filter(|bytes| bytes.len() > 4 && is_valid_key_name(name));
        let Some(bytes) = bytes else {
            let is_known =
                name == origin || keys.iter().any(|key| key.is_witness() && key.name == name);
            if is_known || !is_foreign_signature(name, signature) {
                return None;
            }
            continue;
        };
        let (claimed_key_id, signature) = bytes.split_at(4);
        for key in &log_keys {
            if name == origin && claimed_key_id == key_id(origin, LOG_KEY_TYPE, &key.public_key) {
                if !key.verifies_signature(text.as_bytes(), signature) {
                    return None;
                }
                is_signed |= key.may_sign(Some(size));
            }
        }
        for key in keys.iter().filter(|key| key.is_witness()) {
            if name == key.name && claimed_key_id == key.id {
                let (time, signature) = signature.split_first_chunk::<8>()?;
                let time = u64::from_be_bytes(*time);
                let message = match key.key_type == ML_DSA_WITNESS_KEY_TYPE {
                    true => cosigned_message(name, time, origin, size, &root)?,
                    false => format!("cosignature/v1\ntime {time}\n{text}").into_bytes(),
                };
                if time >= 1 << 63 || !key.verifies_signature(&message, signature) {
                    return None;
                }
                let mut same_key_lines =
                    keys.iter().filter(|line| line.public_key == key.public_key);
                let is_trusted =
                    same_key_lines.all(|line| !line.is_witness() || line.may_sign(Some(size)));
                let groups = witness_groups(keys);
                let group = |key: &VerifierKey| groups.get(&key.name);
                let is_new = witnesses.iter().all(|other| group(other) != group(key));
                if is_trusted && is_new && name != origin {
                    witnesses.push(key);
                }
            }
        }
    }
    let witnesses = witnesses.iter().map(|key| key.name.clone()).collect();
    is_signed.then(|| Checkpoint { origin: origin.to_owned(), size, root, witnesses })
}

/// Returns a number for each name of a witness. Names of the same witness have the same number: they have a key in
/// common, or other names connect them.
fn witness_groups(keys: &[VerifierKey]) -> HashMap<String, usize> {
    let mut groups = HashMap::new();
    for key in keys.iter().filter(|key| key.is_witness()) {
        let next_group = groups.len();
        groups.entry(key.name.clone()).or_insert(next_group);
    }
    for key in keys.iter().filter(|key| key.is_witness()) {
        for other in
            keys.iter().filter(|other| other.is_witness() && other.public_key == key.public_key)
        {
            let (from, to) = (groups[&other.name], groups[&key.name]);
            groups.values_mut().filter(|group| **group == from).for_each(|group| *group = to);
        }
    }
    groups
}

/// Returns true if a line can be the signature of another program's key: its name may be longer than 255 bytes, and the
/// last character of its base64 may have stray bits.
fn is_foreign_signature(name: &str, signature: &str) -> bool {
    let lenient = GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true);
    let bytes = GeneralPurpose::new(&alphabet::STANDARD, lenient).decode(signature);
    let is_name = !name.is_empty() && !name.contains(|c: char| c.is_whitespace() || c == '+');
    is_name && bytes.is_ok_and(|bytes| bytes.len() > 4)
}

/// Parses a tlog-proof.
pub fn parse_proof(text: &str) -> Option<Proof<'_>> {
    let (head, note) = text.split_once("\n\n")?;
    let mut lines = head.split('\n').peekable();
    if lines.next()? != "c2sp.org/tlog-proof@v1" {
        return None;
    }
    let extra = lines.peek()?.strip_prefix("extra ").map(str::to_owned);
    if let Some(extra) = &extra {
        decode_base64(extra).filter(|extra| extra.len() <= 49_152)?;
        lines.next();
    }
    let index = parse_canonical_decimal(lines.next()?.strip_prefix("index ")?)?;
    let path: Vec<Hash> = lines.map(decode_hash).collect::<Option<_>>()?;
    (path.len() < 64).then_some(Proof { has_extra: extra.is_some(), index, path, note })
}
