//! Receipts in CBOR and JSON, and COSE receipts. Every part that is present is checked.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::Value;

use super::cbor::{self, Item};
use super::text::{self, Checkpoint, Key, Proof};
use super::tree::{continues, includes, leads_to, leaf_hash};
use super::{Hash, record};

/// Conditions that the reader of a receipt sets.
pub struct Expected<'a> {
    pub keys: &'a [Key],
    pub origin: Option<&'a str>,
    pub key: Option<&'a str>,
    pub witnesses_min: u64,
    pub since: Option<&'a str>,
}

/// The content of a valid receipt.
pub struct Finding {
    pub checkpoint: Checkpoint,
    pub key: String,
    pub seq: u64,
    pub revision: Option<u64>,
    pub has_body: bool,
    pub cose: &'static str,
    pub block: Option<u64>,
    pub since: Option<&'static str>,
}

/// The fields of a receipt, from CBOR or JSON.
#[derive(Default)]
struct Fields {
    leaf: Option<Vec<u8>>,
    proof: Option<String>,
    body: Option<Vec<u8>>,
    salt: Option<Vec<u8>>,
    cose: Option<Vec<u8>>,
    block: Option<(Vec<u8>, String, Vec<u8>)>,
    since: Option<(u64, Vec<Hash>)>,
}

/// Decodes and checks a receipt in CBOR or JSON.
pub fn receipt(bytes: &[u8], expected: &Expected<'_>) -> Option<Finding> {
    let fields = match bytes.trim_ascii_start().starts_with(b"{") {
        true => json_fields(bytes)?,
        false => cbor_fields(bytes)?,
    };
    check(&fields, expected)
}

fn cbor_fields(bytes: &[u8]) -> Option<Fields> {
    let item = cbor::read(bytes)?;
    let mut fields = Fields::default();
    let mut version = None;
    for (name, value) in item.map()? {
        match name.text()? {
            "v" => version = value.unsigned(),
            "leaf" => fields.leaf = Some(value.bytes()?.to_vec()),
            "proof" => fields.proof = Some(value.text()?.to_owned()),
            "body" => fields.body = Some(value.bytes()?.to_vec()),
            "salt" => fields.salt = Some(value.bytes()?.to_vec()),
            "cose" => fields.cose = Some(value.bytes()?.to_vec()),
            "block" => {
                let [leaf, proof, body] = value.array()? else { return None };
                let leaf = leaf.bytes()?.to_vec();
                fields.block = Some((leaf, proof.text()?.to_owned(), body.bytes()?.to_vec()));
            }
            "since" => {
                let [size, path] = value.array()? else { return None };
                fields.since = Some((size.unsigned()?, hashes(path)?));
            }
            _ => return None,
        }
    }
    (version == Some(1)).then_some(fields)
}

fn hashes(path: &Item<'_>) -> Option<Vec<Hash>> {
    path.array()?.iter().map(Item::fixed).collect()
}

/// The members of a JSON object in order. Unlike a map, it keeps repeated names, so that they can be rejected.
struct Object(Vec<(String, Value)>);

impl<'de> Deserialize<'de> for Object {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Entries;
        impl<'de> Visitor<'de> for Entries {
            type Value = Object;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }
            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Object, A::Error> {
                let mut entries = Vec::new();
                while let Some(entry) = map.next_entry()? {
                    entries.push(entry);
                }
                Ok(Object(entries))
            }
        }
        deserializer.deserialize_map(Entries)
    }
}

fn json_fields(bytes: &[u8]) -> Option<Fields> {
    let Object(entries) = serde_json::from_slice(bytes).ok()?;
    let mut fields = Fields::default();
    let mut version = None;
    let mut names = Vec::new();
    let bytes_of = |value: &Value| text::base64(value.as_str()?);
    for (name, value) in &entries {
        if names.contains(&name) {
            return None;
        }
        names.push(name);
        match name.as_str() {
            "v" => version = value.as_u64(),
            "leaf" => fields.leaf = Some(bytes_of(value)?),
            "proof" => fields.proof = Some(value.as_str()?.to_owned()),
            "body" => fields.body = Some(bytes_of(value)?),
            "salt" => fields.salt = Some(bytes_of(value)?),
            "cose" => fields.cose = Some(bytes_of(value)?),
            "block" => {
                let [leaf, proof, body] = &value.as_array()?[..] else { return None };
                fields.block = Some((bytes_of(leaf)?, proof.as_str()?.to_owned(), bytes_of(body)?));
            }
            "since" => {
                let [size, path] = &value.as_array()?[..] else { return None };
                let path = path.as_array()?.iter().map(|hash| text::hash(hash.as_str()?));
                fields.since = Some((size.as_u64()?, path.collect::<Option<_>>()?));
            }
            _ => return None,
        }
    }
    (version == Some(1)).then_some(fields)
}

fn check(fields: &Fields, expected: &Expected<'_>) -> Option<Finding> {
    let leaf_bytes = fields.leaf.as_ref()?;
    let proof = strict_proof(fields.proof.as_ref()?)?;
    let checkpoint = text::checkpoint(proof.note, expected.keys)?;
    let leaf = record::leaf(leaf_bytes)?;
    let has_body = match (&fields.salt, &fields.body) {
        (None, None) => false,
        (Some(salt), Some(body)) => leaf.opens(salt, body).then_some(true)?,
        _ => return None,
    };
    let key = leaf.key_with(fields.body.as_deref())?;
    let proves = |leaf: &[u8], index: u64, path: &[Hash]| {
        includes(&leaf_hash(leaf), index, checkpoint.size, path, &checkpoint.root)
    };
    let is_expected = expected.origin.is_none_or(|origin| origin == checkpoint.origin)
        && expected.key.is_none_or(|expected| expected == key)
        && checkpoint.witnesses.len() as u64 >= expected.witnesses_min
        && leaf.kind == record::RECORD
        && leaf.seq == proof.index
        && proves(leaf_bytes, proof.index, &proof.path);
    if !is_expected {
        return None;
    }
    let cose = match &fields.cose {
        None => "absent",
        Some(bytes) => {
            let cose = cose(bytes)?;
            let root = cose.root_of(leaf_bytes, &checkpoint.origin)?;
            if (cose.first, root) != (checkpoint.size, checkpoint.root) {
                return None;
            }
            let size = Some(checkpoint.size);
            match cose.is_signed(expected.keys, &checkpoint.origin, &root, size) {
                None => "path_holds",
                Some(true) => "signed",
                Some(false) => return None,
            }
        }
    };
    let block = match &fields.block {
        None => None,
        Some((header, header_proof, body)) => {
            let header_leaf = record::leaf(header)?;
            let header_proof = strict_proof(header_proof)?;
            let holds = header_proof.note == proof.note
                && header_proof.index == header_leaf.seq
                && proves(header, header_proof.index, &header_proof.path);
            Some(header_leaf.block_of(body, &leaf).filter(|_| holds)?)
        }
    };
    let since = since(fields.since.as_ref(), &checkpoint, expected)?;
    let seq = leaf.seq;
    let revision = leaf.revision;
    Some(Finding { checkpoint, key, seq, revision, has_body, cose, block, since })
}

/// Parses a proof. Rejects one with an `extra` line, because no signature covers that line.
fn strict_proof(text: &str) -> Option<Proof<'_>> {
    text::proof(text).filter(|proof| !proof.has_extra)
}

/// Compares the checkpoint with the one that the reader holds. Returns `None` if they contradict each other or if the
/// proof between them is invalid.
fn since(
    shown: Option<&(u64, Vec<Hash>)>,
    checkpoint: &Checkpoint,
    expected: &Expected<'_>,
) -> Option<Option<&'static str>> {
    let Some(held) = expected.since else {
        // The reader holds no checkpoint. A consistency proof that is present must still have a possible length.
        return match shown {
            Some((size, path)) => has_shape(*size, checkpoint.size, path).then_some(None),
            None => Some(None),
        };
    };
    let held =
        text::checkpoint(held, expected.keys).filter(|held| held.origin == checkpoint.origin)?;
    let size = checkpoint.size;
    let root = &checkpoint.root;
    let path = match shown {
        Some((from, path)) => Some(path).filter(|_| *from == held.size),
        None => None,
    };
    if shown.is_some() && path.is_none() {
        return None;
    }
    if held.size == size {
        let is_same = held.root == *root && path.is_none_or(|path| path.is_empty() && size > 0);
        return is_same.then_some(Some("same"));
    }
    match held.size < size {
        true => continues(held.size, &held.root, size, root, path?).then_some(Some("ahead")),
        false => continues(size, root, held.size, &held.root, path?).then_some(Some("behind")),
    }
}

/// Returns true if a consistency proof between these sizes has this many hashes. The length follows the recursive
/// definition.
fn has_shape(from: u64, to: u64, path: &[Hash]) -> bool {
    fn length(m: u64, n: u64, complete: bool) -> usize {
        if m == n {
            return usize::from(!complete);
        }
        let k = 1 << (n - 1).ilog2();
        1 + if m <= k { length(m, k, complete) } else { length(m - k, n - k, false) }
    }
    let m = from.min(to);
    let n = from.max(to);
    m > 0 && path.len() == length(m, n, true)
}

/// A decoded COSE receipt that is not verified yet.
pub struct Cose<'a> {
    protected: &'a [u8],
    kid: Option<Vec<u8>>,
    claims: Option<(String, String)>,
    is_inclusion: bool,
    /// The tree size, or the older size for a consistency proof.
    pub first: u64,
    second: u64,
    path: Vec<Hash>,
    signature: [u8; 64],
}

/// Decodes a COSE receipt. Only the form that the database writes is accepted, with either number of the algorithm.
pub fn cose(bytes: &[u8]) -> Option<Cose<'_>> {
    let item = cbor::read(bytes).filter(|_| bytes.len() <= 8192)?;
    let Item::Tag(18, sign1) = &item else { return None };
    let [protected, unprotected, Item::Null, signature] = sign1.array()? else { return None };
    let protected = protected.bytes()?;
    let [(Item::Number(396), proofs)] = unprotected.map()? else { return None };
    let [(Item::Number(kind @ (-1 | -2)), proofs)] = proofs.map()? else { return None };
    let [proof] = proofs.array()? else { return None };
    let proof = cbor::read(proof.bytes()?)?;
    let [first, second, path] = proof.array()? else { return None };
    let path = hashes(path).filter(|path| (1..64).contains(&path.len()))?;
    let mut kid = None;
    let mut claims = None;
    let mut algorithm = None;
    let mut tree = None;
    for (name, value) in cbor::read(protected)?.map()? {
        match name {
            Item::Number(1) => algorithm = value.signed(),
            Item::Number(4) => kid = Some(value.bytes()?.to_vec()),
            Item::Number(15) => {
                let [(Item::Number(1), issuer), (Item::Number(2), subject)] = value.map()? else {
                    return None;
                };
                claims = Some((issuer.text()?.to_owned(), subject.text()?.to_owned()));
            }
            Item::Number(395) => tree = value.signed(),
            _ => return None,
        }
    }
    let is_inclusion = *kind == -1;
    let first = first.unsigned()?;
    let second = second.unsigned()?;
    let signature = signature.fixed()?;
    // EdDSA (RFC 9053) and Ed25519 (RFC 9864) are the same algorithm here.
    (matches!(algorithm, Some(-8 | -19)) && tree == Some(1)).then_some(Cose {
        protected,
        kid,
        claims,
        is_inclusion,
        first,
        second,
        path,
        signature,
    })
}

impl Cose<'_> {
    /// Returns the root that the inclusion proof gives for `leaf`. The proof must name the index of the leaf, and its
    /// claims must match the leaf and the log.
    pub fn root_of(&self, leaf: &[u8], origin: &str) -> Option<Hash> {
        let fields = record::leaf(leaf)?;
        let is_of_it = self.is_inclusion
            && self.second == fields.seq
            && self.claims.as_ref().is_none_or(|(issuer, subject)| {
                let due = fields.key.unwrap_or(origin.as_bytes());
                issuer == origin && subject.as_bytes() == due
            });
        if !is_of_it {
            return None;
        }
        leads_to(&leaf_hash(leaf), self.second, self.first, &self.path)
    }

    /// Returns true if the receipt proves consistency between two tree heads and its claims name this log.
    pub fn connects(&self, old: (u64, &Hash), new: (u64, &Hash), origin: &str) -> bool {
        !self.is_inclusion
            && (self.first, self.second) == (old.0, new.0)
            && self.claims.as_ref().is_none_or(|(issuer, _)| issuer == origin)
            && continues(old.0, old.1, new.0, new.1, &self.path)
    }

    /// Returns whether a key of the origin signed the root, or `None` if no key covers the origin.
    pub fn is_signed(
        &self,
        keys: &[Key],
        origin: &str,
        root: &Hash,
        size: Option<u64>,
    ) -> Option<bool> {
        let mut message = b"\x84\x6aSignature1".to_vec();
        head(&mut message, 0x40, self.protected.len());
        message.extend_from_slice(self.protected);
        message.extend_from_slice(b"\x40\x58\x20");
        message.extend_from_slice(root);
        let kid = self.kid.as_deref();
        text::is_signed_by_cose(keys, origin, kid, size, &message, &self.signature)
    }
}

/// Writes the head of a byte string of at most 65,535 bytes.
fn head(out: &mut Vec<u8>, major: u8, length: usize) {
    match length {
        0..24 => out.push(major | length as u8),
        24..256 => out.extend([major | 24, length as u8]),
        _ => out.extend([major | 25, (length >> 8) as u8, length as u8]),
    }
}
