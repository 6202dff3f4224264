//! The text formats: files of verifier keys, signed notes, checkpoints and tlog-proofs.

use std::collections::HashMap;

use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig, STANDARD};
use base64::{Engine, alphabet};
use ed25519_dalek::{Signature, VerifyingKey};
use ml_dsa::{KeyInit, MlDsa44, Verifier};
use sha2::{Digest, Sha256};

use super::Hash;

/// Prefixes of the key bytes. They determine the algorithm and what the key signs.
const LOG: &[u8] = b"\x01";
const WITNESS: &[u8] = b"\x04";
const ML_DSA_WITNESS: &[u8] = b"\x06";
const COSE: &[u8] = b"\xffblockdb/cose/v1\n";
const KINDS: [&[u8]; 4] = [LOG, WITNESS, ML_DSA_WITNESS, COSE];

/// One line of a file of verifier keys.
pub struct Key {
    pub name: String,
    pub id: [u8; 4],
    kind: &'static [u8],
    pub public: Vec<u8>,
    pub until: Option<u64>,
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
    pub has_extra: bool,
    pub index: u64,
    pub path: Vec<Hash>,
    pub note: &'a str,
}

pub fn base64(text: &str) -> Option<Vec<u8>> {
    STANDARD.decode(text).ok()
}

pub fn hash(text: &str) -> Option<Hash> {
    base64(text)?.try_into().ok()
}

fn decimal(text: &str) -> Option<u64> {
    text.parse().ok().filter(|number: &u64| number.to_string() == text)
}

fn is_name(name: &str) -> bool {
    let is_good = |c: char| !c.is_whitespace() && !c.is_control() && c != '+';
    (1..=255).contains(&name.len()) && name.chars().all(is_good)
}

fn id(name: &str, kind: &[u8], public: &[u8]) -> [u8; 4] {
    let hash = Sha256::digest([name.as_bytes(), b"\n", kind, public].concat());
    [hash[0], hash[1], hash[2], hash[3]]
}

/// Parses a file of verifier keys.
pub fn keys(file: &str) -> Option<Vec<Key>> {
    let lines =
        file.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    let known = lines.filter(|line| !has_unknown_type(line));
    let keys: Vec<Key> = known.map(key).collect::<Option<_>>()?;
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
    let kind = base64(bytes).and_then(|bytes| bytes.first().copied());
    let is_unknown = |kind: u8| KINDS.iter().all(|known| known[0] != kind);
    is_name(name) && is_id && kind.is_some_and(is_unknown)
}

fn key(line: &str) -> Option<Key> {
    let words: Vec<&str> = line.split_ascii_whitespace().collect();
    let (text, until) = match words[..] {
        [text] => (text, None),
        [text, "until", size] => (text, Some(decimal(size)?)),
        _ => return None,
    };
    let (name, rest) = text.split_once('+')?;
    let (said, bytes) = rest.split_once('+')?;
    let bytes = base64(bytes)?;
    let kind = KINDS.into_iter().find(|kind| bytes.starts_with(kind))?;
    let public = bytes[kind.len()..].to_vec();
    let is_public = if kind == ML_DSA_WITNESS { public.len() == 1312 } else { is_point(&public) };
    let id = id(name, kind, &public);
    let hex: String = id.iter().map(|byte| format!("{byte:02x}")).collect();
    let is_good = is_name(name) && hex == said && is_public;
    is_good.then(|| Key { name: name.to_owned(), id, kind, public, until })
}

/// Returns true if these are the only encoding of an Ed25519 point that is not weak.
fn is_point(public: &[u8]) -> bool {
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

impl Key {
    fn covers(&self, origin: &str) -> bool {
        let is_number = |text: &str| {
            text.parse::<u64>().is_ok_and(|number| number > 1 && number.to_string() == text)
        };
        let is_log = |log: &str| {
            let (name, number) = log.split_once('~').unwrap_or((log, "2"));
            !name.is_empty() && !name.contains('/') && is_number(number)
        };
        origin == self.name || origin.strip_prefix(&format!("{}/", self.name)).is_some_and(is_log)
    }

    fn is_witness(&self) -> bool {
        self.kind == WITNESS || self.kind == ML_DSA_WITNESS
    }

    fn holds(&self, message: &[u8], signature: &[u8]) -> bool {
        if self.kind == ML_DSA_WITNESS {
            let key = ml_dsa::VerifyingKey::<MlDsa44>::new_from_slice(&self.public);
            let signature = ml_dsa::Signature::<MlDsa44>::try_from(signature);
            return key.is_ok_and(|key| {
                signature.is_ok_and(|signature| key.verify(message, &signature).is_ok())
            });
        }
        let key = VerifyingKey::try_from(&self.public[..]);
        let signature = Signature::from_slice(signature);
        key.is_ok_and(|key| {
            signature.is_ok_and(|signature| key.verify_strict(message, &signature).is_ok())
        })
    }

    /// Returns true if the key is trusted for this tree size.
    fn may_sign(&self, size: Option<u64>) -> bool {
        self.until.is_none_or(|until| size.is_some_and(|size| size <= until))
    }
}

/// Selects the key lines of a kind that apply to the origin. For each public key the line with the longest name
/// applies; among equal names, the one with the smallest `until`.
fn deciding<'a>(keys: &'a [Key], kind: &[u8], origin: &str) -> Vec<&'a Key> {
    let trust = |key: &Key| (key.name.len(), std::cmp::Reverse(key.until.unwrap_or(u64::MAX)));
    let all: Vec<&Key> = keys.iter().filter(|key| key.kind == kind && key.covers(origin)).collect();
    let decides = |key: &&&Key| {
        let mut same = all.iter().filter(|other| other.public == key.public);
        same.all(|other| trust(other) <= trust(key))
    };
    all.iter().filter(decides).copied().collect()
}

/// Returns whether a COSE key that covers the origin signed the message, or `None` if there is no such key.
pub fn is_signed_by_cose(
    keys: &[Key],
    origin: &str,
    kid: Option<&[u8]>,
    size: Option<u64>,
    message: &[u8],
    signature: &[u8],
) -> Option<bool> {
    // The key id may be that of any line with the same public key.
    let is_named = |key: &Key| {
        let mut lines = keys.iter().filter(|line| line.public == key.public && line.kind == COSE);
        kid.is_none_or(|kid| lines.any(|line| line.covers(origin) && kid == line.id))
    };
    let signed = |key: &&Key| is_named(key) && key.may_sign(size) && key.holds(message, signature);
    let deciding = deciding(keys, COSE, origin);
    (!deciding.is_empty()).then(|| deciding.iter().any(signed))
}

/// Parses a signed checkpoint and verifies it with `keys`.
pub fn checkpoint(note: &str, keys: &[Key]) -> Option<Checkpoint> {
    if note.len() > 524_288 || note.bytes().any(|byte| byte < 0x20 && byte != b'\n') {
        return None;
    }
    let (text, signatures) = note.rsplit_once("\n\n")?;
    let lines: Vec<&str> = text.split('\n').collect();
    let [origin, size, root, ..] = lines[..] else { return None };
    let size = decimal(size)?;
    let root = hash(root)?;
    let is_empty_root = root[..] == Sha256::digest(b"")[..];
    if lines.contains(&"") || (size == 0 && !is_empty_root) {
        return None;
    }
    let text = format!("{text}\n");
    let mut is_signed = false;
    let mut witnesses = Vec::<&Key>::new();
    let logs = deciding(keys, LOG, origin);
    let lines: Vec<&str> = signatures.strip_suffix('\n')?.split('\n').collect();
    if lines.len() > 100 {
        return None;
    }
    for line in lines {
        let (name, signature) = line.strip_prefix("\u{2014} ")?.split_once(' ')?;
        let bytes = base64(signature).filter(|bytes| bytes.len() > 4 && is_name(name));
        let Some(bytes) = bytes else {
            let is_known =
                name == origin || keys.iter().any(|key| key.is_witness() && key.name == name);
            if is_known || !is_foreign(name, signature) {
                return None;
            }
            continue;
        };
        let (said, signature) = bytes.split_at(4);
        for key in &logs {
            if name == origin && said == id(origin, LOG, &key.public) {
                if !key.holds(text.as_bytes(), signature) {
                    return None;
                }
                is_signed |= key.may_sign(Some(size));
            }
        }
        for key in keys.iter().filter(|key| key.is_witness()) {
            if name == key.name && said == key.id {
                let (time, signature) = signature.split_first_chunk::<8>()?;
                let time = u64::from_be_bytes(*time);
                let message = match key.kind == ML_DSA_WITNESS {
                    true => cosigned_message(name, time, origin, size, &root)?,
                    false => format!("cosignature/v1\ntime {time}\n{text}").into_bytes(),
                };
                if time >= 1 << 63 || !key.holds(&message, signature) {
                    return None;
                }
                let mut same = keys.iter().filter(|line| line.public == key.public);
                let is_trusted = same.all(|line| !line.is_witness() || line.may_sign(Some(size)));
                let groups = witness_groups(keys);
                let group = |key: &Key| groups.get(&key.name);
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
fn witness_groups(keys: &[Key]) -> HashMap<String, usize> {
    let mut groups = HashMap::new();
    for key in keys.iter().filter(|key| key.is_witness()) {
        let next = groups.len();
        groups.entry(key.name.clone()).or_insert(next);
    }
    for key in keys.iter().filter(|key| key.is_witness()) {
        for other in keys.iter().filter(|other| other.is_witness() && other.public == key.public) {
            let (from, to) = (groups[&other.name], groups[&key.name]);
            groups.values_mut().filter(|group| **group == from).for_each(|group| *group = to);
        }
    }
    groups
}

/// Returns true if a line can be the signature of another program's key: its name may be longer than 255 bytes, and the
/// last character of its base64 may have stray bits.
fn is_foreign(name: &str, signature: &str) -> bool {
    let lenient = GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true);
    let bytes = GeneralPurpose::new(&alphabet::STANDARD, lenient).decode(signature);
    let is_name = !name.is_empty() && !name.contains(|c: char| c.is_whitespace() || c == '+');
    is_name && bytes.is_ok_and(|bytes| bytes.len() > 4)
}

/// Parses a tlog-proof.
pub fn proof(text: &str) -> Option<Proof<'_>> {
    let (head, note) = text.split_once("\n\n")?;
    let mut lines = head.split('\n').peekable();
    if lines.next()? != "c2sp.org/tlog-proof@v1" {
        return None;
    }
    let extra = lines.peek()?.strip_prefix("extra ").map(str::to_owned);
    if let Some(extra) = &extra {
        base64(extra).filter(|extra| extra.len() <= 49_152)?;
        lines.next();
    }
    let index = decimal(lines.next()?.strip_prefix("index ")?)?;
    let path: Vec<Hash> = lines.map(hash).collect::<Option<_>>()?;
    (path.len() < 64).then_some(Proof { has_extra: extra.is_some(), index, path, note })
}
