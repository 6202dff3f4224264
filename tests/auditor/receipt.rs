//! Receipts in CBOR and JSON, and COSE receipts. Every part that is present is checked.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::Value;

use super::cbor::{self, CborItem};
use super::text::{self, Checkpoint, Proof, VerifierKey};
use super::tree::{leaf_hash, root_from_inclusion_path, verify_consistency_path, verify_inclusion};
use super::{Hash, record};

/// Conditions that the reader of a receipt sets.
pub struct ReceiptExpectations<'a> {
    pub keys: &'a [VerifierKey],
    pub origin: Option<&'a str>,
    pub key: Option<&'a str>,
    pub witnesses_min: u64,
    pub trusted_checkpoint: Option<&'a str>,
}

/// The content of a valid receipt.
pub struct VerifiedReceipt {
    pub checkpoint: Checkpoint,
    pub key: String,
    pub seq: u64,
    pub revision: Option<u64>,
    pub has_body: bool,
    // `absent`, `signed`, or `path_holds` if the path is valid but no key covers the origin.
    pub cose_status: &'static str,
    pub block_id: Option<u64>,
    // Whether the checkpoint is the `same` as the trusted one, `ahead` of it, or `behind` it.
    pub consistency_status: Option<&'static str>,
}

/// The fields of a receipt, from CBOR or JSON.
#[derive(Default)]
struct ReceiptFields {
    leaf: Option<Vec<u8>>,
    proof: Option<String>,
    body: Option<Vec<u8>>,
    salt: Option<Vec<u8>>,
    cose: Option<Vec<u8>>,
    /// The leaf, the inclusion proof and the body of the block header.
    block: Option<(Vec<u8>, String, Vec<u8>)>,
    consistency_proof: Option<(u64, Vec<Hash>)>,
}

/// Decodes and checks a receipt in CBOR or JSON.
pub fn verify_receipt(bytes: &[u8], expected: &ReceiptExpectations<'_>) -> Option<VerifiedReceipt> {
    let fields = match bytes.trim_ascii_start().starts_with(b"{") {
        true => decode_json_fields(bytes)?,
        false => decode_cbor_fields(bytes)?,
    };
    verify_fields(&fields, expected)
}

fn decode_cbor_fields(bytes: &[u8]) -> Option<ReceiptFields> {
    let item = cbor::decode(bytes)?;
    let mut fields = ReceiptFields::default();
    let mut version = None;
    for (name, value) in item.as_map()? {
        match name.as_str()? {
            "v" => version = value.as_u64(),
            "leaf" => fields.leaf = Some(value.as_bytes()?.to_vec()),
            "proof" => fields.proof = Some(value.as_str()?.to_owned()),
            "body" => fields.body = Some(value.as_bytes()?.to_vec()),
            "salt" => fields.salt = Some(value.as_bytes()?.to_vec()),
            "cose" => fields.cose = Some(value.as_bytes()?.to_vec()),
            "block" => {
                let [leaf, proof, body] = value.as_array()? else { return None };
                let leaf = leaf.as_bytes()?.to_vec();
                fields.block = Some((leaf, proof.as_str()?.to_owned(), body.as_bytes()?.to_vec()));
            }
            "since" => {
                let [size, path] = value.as_array()? else { return None };
                fields.consistency_proof = Some((size.as_u64()?, decode_hashes(path)?));
            }
            _ => return None,
        }
    }
    (version == Some(1)).then_some(fields)
}

fn decode_hashes(path: &CborItem<'_>) -> Option<Vec<Hash>> {
    path.as_array()?.iter().map(CborItem::as_byte_array).collect()
}

/// The members of a JSON object in order. Unlike a map, it keeps repeated names, so that they can be rejected.
struct OrderedJsonObject(Vec<(String, Value)>);

impl<'de> Deserialize<'de> for OrderedJsonObject {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct EntriesVisitor;
        impl<'de> Visitor<'de> for EntriesVisitor {
            type Value = OrderedJsonObject;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }
            fn visit_map<A: MapAccess<'de>>(
                self,
                mut map: A,
            ) -> Result<OrderedJsonObject, A::Error> {
                let mut entries = Vec::new();
                while let Some(entry) = map.next_entry()? {
                    entries.push(entry);
                }
                Ok(OrderedJsonObject(entries))
            }
        }
        deserializer.deserialize_map(EntriesVisitor)
    }
}

fn decode_json_fields(bytes: &[u8]) -> Option<ReceiptFields> {
    let OrderedJsonObject(entries) = serde_json::from_slice(bytes).ok()?;
    let mut fields = ReceiptFields::default();
    let mut version = None;
    let mut names = Vec::new();
    let decode_base64 = |value: &Value| text::decode_base64(value.as_str()?);
    for (name, value) in &entries {
        if names.contains(&name) {
            return None;
        }
        names.push(name);
        match name.as_str() {
            "v" => version = value.as_u64(),
            "leaf" => fields.leaf = Some(decode_base64(value)?),
            "proof" => fields.proof = Some(value.as_str()?.to_owned()),
            "body" => fields.body = Some(decode_base64(value)?),
            "salt" => fields.salt = Some(decode_base64(value)?),
            "cose" => fields.cose = Some(decode_base64(value)?),
            "block" => {
                let [leaf, proof, body] = &value.as_array()?[..] else { return None };
                fields.block =
                    Some((decode_base64(leaf)?, proof.as_str()?.to_owned(), decode_base64(body)?));
            }
            "since" => {
                let [size, path] = &value.as_array()?[..] else { return None };
                let path = path.as_array()?.iter().map(|hash| text::decode_hash(hash.as_str()?));
                fields.consistency_proof = Some((size.as_u64()?, path.collect::<Option<_>>()?));
            }
            _ => return None,
        }
    }
    (version == Some(1)).then_some(fields)
}

fn verify_fields(
    fields: &ReceiptFields,
    expected: &ReceiptExpectations<'_>,
) -> Option<VerifiedReceipt> {
    let leaf_bytes = fields.leaf.as_ref()?;
    let proof = parse_proof_without_extra(fields.proof.as_ref()?)?;
    let checkpoint = text::verify_checkpoint(proof.note, expected.keys)?;
    let leaf = record::decode_leaf(leaf_bytes)?;
    let has_body = match (&fields.salt, &fields.body) {
        (None, None) => false,
        (Some(salt), Some(body)) => leaf.commits_to(salt, body).then_some(true)?,
        _ => return None,
    };
    let key = leaf.record_key(fields.body.as_deref())?;
    let is_included = |leaf: &[u8], index: u64, path: &[Hash]| {
        verify_inclusion(&leaf_hash(leaf), index, checkpoint.size, path, &checkpoint.root)
    };
    let meets_expectations = expected.origin.is_none_or(|origin| origin == checkpoint.origin)
        && expected.key.is_none_or(|expected| expected == key)
        && checkpoint.witnesses.len() as u64 >= expected.witnesses_min
        && leaf.kind == record::RECORD_KIND
        && leaf.seq == proof.index
        && is_included(leaf_bytes, proof.index, &proof.path);
    if !meets_expectations {
        return None;
    }
    let cose_status = match &fields.cose {
        None => "absent",
        Some(bytes) => {
            let cose = decode_cose_receipt(bytes)?;
            let root = cose.inclusion_root(leaf_bytes, &checkpoint.origin)?;
            if (cose.tree_size, root) != (checkpoint.size, checkpoint.root) {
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
    let block_id = match &fields.block {
        None => None,
        Some((header, header_proof, body)) => {
            let header_leaf = record::decode_leaf(header)?;
            let header_proof = parse_proof_without_extra(header_proof)?;
            let is_valid = header_proof.note == proof.note
                && header_proof.index == header_leaf.seq
                && is_included(header, header_proof.index, &header_proof.path);
            Some(header_leaf.containing_block_id(body, &leaf).filter(|_| is_valid)?)
        }
    };
    let consistency_status =
        verify_consistency(fields.consistency_proof.as_ref(), &checkpoint, expected)?;
    let seq = leaf.seq;
    let revision = leaf.revision;
    Some(VerifiedReceipt {
        checkpoint,
        key,
        seq,
        revision,
        has_body,
        cose_status,
        block_id,
        consistency_status,
    })
}

/// Parses a proof. Rejects one with an `extra` line, because no signature covers that line.
fn parse_proof_without_extra(text: &str) -> Option<Proof<'_>> {
    text::parse_proof(text).filter(|proof| !proof.has_extra)
}

/// Compares the checkpoint with the one that the reader holds. Returns `None` if they contradict each other or if the
/// proof between them is invalid.
fn verify_consistency(
    consistency_proof: Option<&(u64, Vec<Hash>)>,
    checkpoint: &Checkpoint,
    expected: &ReceiptExpectations<'_>,
) -> Option<Option<&'static str>> {
    let Some(trusted) = expected.trusted_checkpoint else {
        // The reader holds no checkpoint. A consistency proof that is present must still have a possible length.
        return match consistency_proof {
            Some((size, path)) => {
                has_consistency_proof_len(*size, checkpoint.size, path).then_some(None)
            }
            None => Some(None),
        };
    };
    let trusted = text::verify_checkpoint(trusted, expected.keys)
        .filter(|trusted| trusted.origin == checkpoint.origin)?;
    let size = checkpoint.size;
    let root = &checkpoint.root;
    let path = match consistency_proof {
        Some((from, path)) => (*from == trusted.size).then_some(path),
        None => None,
    };
    if consistency_proof.is_some() && path.is_none() {
        return None;
    }
    if trusted.size == size {
        let is_same = trusted.root == *root && path.is_none_or(|path| path.is_empty() && size > 0);
        return is_same.then_some(Some("same"));
    }
    match trusted.size < size {
        true => verify_consistency_path(trusted.size, &trusted.root, size, root, path?)
            .then_some(Some("ahead")),
        false => verify_consistency_path(size, root, trusted.size, &trusted.root, path?)
            .then_some(Some("behind")),
    }
}

/// Returns true if a consistency proof between these sizes has this many hashes. The length follows the recursive
/// definition.
fn has_consistency_proof_len(from: u64, to: u64, path: &[Hash]) -> bool {
    fn length(m: u64, n: u64, is_complete_subtree: bool) -> usize {
        if m == n {
            return usize::from(!is_complete_subtree);
        }
        let k = 1 << (n - 1).ilog2();
        1 + if m <= k { length(m, k, is_complete_subtree) } else { length(m - k, n - k, false) }
    }
    let m = from.min(to);
    let n = from.max(to);
    m > 0 && path.len() == length(m, n, true)
}

/// A decoded COSE receipt that is not verified yet.
pub struct CoseReceipt<'a> {
    protected_header: &'a [u8],
    key_id: Option<Vec<u8>>,
    /// The issuer and the subject.
    claims: Option<(String, String)>,
    is_inclusion: bool,
    /// The tree size, or the older size for a consistency proof.
    pub tree_size: u64,
    index_or_new_size: u64,
    path: Vec<Hash>,
    signature: [u8; 64],
}

/// Decodes a COSE receipt. Only the form that the database writes is accepted, with either number of the algorithm.
pub fn decode_cose_receipt(bytes: &[u8]) -> Option<CoseReceipt<'_>> {
    let item = cbor::decode(bytes).filter(|_| bytes.len() <= 8192)?;
    let CborItem::Tag(18, sign1) = &item else { return None };
    let [protected, unprotected, CborItem::Null, signature] = sign1.as_array()? else {
        return None;
    };
    let protected = protected.as_bytes()?;
    let [(CborItem::Number(396), proofs)] = unprotected.as_map()? else { return None };
    let [(CborItem::Number(kind @ (-1 | -2)), proofs)] = proofs.as_map()? else { return None };
    let [proof] = proofs.as_array()? else { return None };
    let proof = cbor::decode(proof.as_bytes()?)?;
    let [tree_size, index_or_new_size, path] = proof.as_array()? else { return None };
    let path = decode_hashes(path).filter(|path| (1..64).contains(&path.len()))?;
    let mut kid = None;
    let mut claims = None;
    let mut algorithm = None;
    let mut tree_algorithm = None;
    for (name, value) in cbor::decode(protected)?.as_map()? {
        match name {
            CborItem::Number(1) => algorithm = value.as_i64(),
            CborItem::Number(4) => kid = Some(value.as_bytes()?.to_vec()),
            CborItem::Number(15) => {
                let [(CborItem::Number(1), issuer), (CborItem::Number(2), subject)] =
                    value.as_map()?
                else {
                    return None;
                };
                claims = Some((issuer.as_str()?.to_owned(), subject.as_str()?.to_owned()));
            }
            CborItem::Number(395) => tree_algorithm = value.as_i64(),
            _ => return None,
        }
    }
    let is_inclusion = *kind == -1;
    let tree_size = tree_size.as_u64()?;
    let index_or_new_size = index_or_new_size.as_u64()?;
    let signature = signature.as_byte_array()?;
    // EdDSA (RFC 9053) and Ed25519 (RFC 9864) are the same algorithm here.
    (matches!(algorithm, Some(-8 | -19)) && tree_algorithm == Some(1)).then_some(CoseReceipt {
        protected_header: protected,
        key_id: kid,
        claims,
        is_inclusion,
        tree_size,
        index_or_new_size,
        path,
        signature,
    })
}

impl CoseReceipt<'_> {
    /// Returns the root that the inclusion proof gives for `leaf`. The proof must name the index of the leaf, and its
    /// claims must match the leaf and the log.
    pub fn inclusion_root(&self, leaf: &[u8], origin: &str) -> Option<Hash> {
        let decoded_leaf = record::decode_leaf(leaf)?;
        let matches_leaf = self.is_inclusion
            && self.index_or_new_size == decoded_leaf.seq
            && self.claims.as_ref().is_none_or(|(issuer, subject)| {
                let expected_subject = decoded_leaf.key.unwrap_or(origin.as_bytes());
                issuer == origin && subject.as_bytes() == expected_subject
            });
        if !matches_leaf {
            return None;
        }
        root_from_inclusion_path(
            &leaf_hash(leaf),
            self.index_or_new_size,
            self.tree_size,
            &self.path,
        )
    }

    /// Returns true if the receipt proves consistency between two tree heads and its claims name this log.
    pub fn proves_consistency(&self, old: (u64, &Hash), new: (u64, &Hash), origin: &str) -> bool {
        !self.is_inclusion
            && (self.tree_size, self.index_or_new_size) == (old.0, new.0)
            && self.claims.as_ref().is_none_or(|(issuer, _)| issuer == origin)
            && verify_consistency_path(old.0, old.1, new.0, new.1, &self.path)
    }

    /// Returns whether a key of the origin signed the root, or `None` if no key covers the origin.
    pub fn is_signed(
        &self,
        keys: &[VerifierKey],
        origin: &str,
        root: &Hash,
        size: Option<u64>,
    ) -> Option<bool> {
        let mut message = b"\x84\x6aSignature1".to_vec();
        write_cbor_head(&mut message, 0x40, self.protected_header.len());
        message.extend_from_slice(self.protected_header);
        message.extend_from_slice(b"\x40\x58\x20");
        message.extend_from_slice(root);
        let kid = self.key_id.as_deref();
        text::is_signed_by_cose(keys, origin, kid, size, &message, &self.signature)
    }
}

/// Writes the head of a byte string of at most 65,535 bytes.
fn write_cbor_head(out: &mut Vec<u8>, major_type_bits: u8, length: usize) {
    match length {
        0..24 => out.push(major_type_bits | length as u8),
        24..256 => out.extend([major_type_bits | 24, length as u8]),
        _ => out.extend([major_type_bits | 25, (length >> 8) as u8, length as u8]),
    }
}
