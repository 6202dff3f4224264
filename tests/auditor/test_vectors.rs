//! The auditor's verdict for each kind of test vector, in the format of the vector's `expect` field.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::receipt::{ReceiptExpectations, decode_cose_receipt, verify_receipt};
use super::text::{self, VerifierKey};
use super::tree::{leaf_hash, verify_consistency_path, verify_inclusion};
use super::{Hash, record, tile};

struct TestVector<'a> {
    fields: &'a Value,
    key_files: &'a Value,
}

/// Checks a test vector of the file `kind`. Returns the values that the auditor found, or `None` if it rejects the
/// input. `key_files` is the content of `keys.json`.
pub fn verify_test_vector(kind: &str, case: &Value, key_files: &Value) -> Option<Value> {
    let case = TestVector { fields: case, key_files };
    match kind {
        "inclusion" => {
            let leaf = case.hash("leaf_hash")?;
            let root = case.hash("root")?;
            let index = case.number("index")?;
            let size = case.number("size")?;
            verify_inclusion(&leaf, index, size, &case.hashes("path")?, &root).then(|| json!({}))
        }
        "consistency" => {
            let (old, new) = (case.hash("old_root")?, case.hash("new_root")?);
            let old_size = case.number("old_size")?;
            let new_size = case.number("new_size")?;
            verify_consistency_path(old_size, &old, new_size, &new, &case.hashes("path")?)
                .then(|| json!({}))
        }
        "leaf" => verify_leaf_case(&case),
        "key" => verify_key_case(&case),
        "checkpoint" => verify_checkpoint_case(&case),
        "proof" => verify_proof_case(&case),
        "cose" => verify_cose_case(&case),
        "receipt" => verify_receipt_case(&case),
        "tile" => verify_tile_case(&case),
        _ => None,
    }
}

impl<'a> TestVector<'a> {
    fn text(&self, name: &str) -> Option<&'a str> {
        self.fields.get(name)?.as_str()
    }

    fn number(&self, name: &str) -> Option<u64> {
        self.fields.get(name)?.as_u64()
    }

    fn bytes(&self, name: &str) -> Option<Vec<u8>> {
        text::decode_base64(self.text(name)?)
    }

    fn hash(&self, name: &str) -> Option<Hash> {
        text::decode_hash(self.text(name)?)
    }

    fn hashes(&self, name: &str) -> Option<Vec<Hash>> {
        self.fields
            .get(name)?
            .as_array()?
            .iter()
            .map(|hash| text::decode_hash(hash.as_str()?))
            .collect()
    }

    fn verifier_keys(&self) -> Option<Vec<VerifierKey>> {
        text::parse_keys(self.key_files.get(self.text("keys")?)?.as_str()?)
    }
}

fn verify_leaf_case(case: &TestVector<'_>) -> Option<Value> {
    let bytes = case.bytes("leaf")?;
    let leaf = record::decode_leaf(&bytes)?;
    let is_commitment_valid = leaf.commits_to(&case.bytes("salt")?, &case.bytes("body")?);
    let hash = STANDARD.encode(leaf_hash(&bytes));
    is_commitment_valid.then(|| json!({ "seq": leaf.seq, "kind": leaf.kind, "leaf_hash": hash }))
}

fn verify_key_case(case: &TestVector<'_>) -> Option<Value> {
    let describe = |key: &VerifierKey| {
        let id: String = key.id.iter().map(|byte| format!("{byte:02x}")).collect();
        let public = STANDARD.encode(&key.public_key);
        json!({ "name": key.name, "id": id, "public": public, "until": key.max_tree_size })
    };
    let keys: Vec<Value> = text::parse_keys(case.text("file")?)?.iter().map(describe).collect();
    Some(json!({ "keys": keys }))
}

fn verify_checkpoint_case(case: &TestVector<'_>) -> Option<Value> {
    let checkpoint = text::verify_checkpoint(case.text("note")?, &case.verifier_keys()?)?;
    (checkpoint.witnesses.len() as u64 >= case.number("witnesses_min")?).then(|| {
        json!({
            "origin": checkpoint.origin, "size": checkpoint.size, "root": STANDARD.encode(checkpoint.root),
            "witnesses": checkpoint.witnesses,
        })
    })
}

fn verify_proof_case(case: &TestVector<'_>) -> Option<Value> {
    let proof = text::parse_proof(case.text("proof")?)?;
    let checkpoint = text::verify_checkpoint(proof.note, &case.verifier_keys()?)?;
    let leaf = leaf_hash(&case.bytes("leaf")?);
    let is_valid = checkpoint.witnesses.len() as u64 >= case.number("witnesses_min")?
        && verify_inclusion(&leaf, proof.index, checkpoint.size, &proof.path, &checkpoint.root);
    is_valid.then(|| json!({ "index": proof.index, "size": checkpoint.size }))
}

fn verify_cose_case(case: &TestVector<'_>) -> Option<Value> {
    let bytes = case.bytes("receipt")?;
    let keys = case.verifier_keys()?;
    let origin = case.text("origin")?;
    let receipt = decode_cose_receipt(&bytes)?;
    if let Some(old_size) = case.number("old_size") {
        let (old, new) = (case.hash("old_root")?, case.hash("new_root")?);
        let new_size = case.number("new_size")?;
        let is_valid = receipt.proves_consistency((old_size, &old), (new_size, &new), origin)
            && receipt.is_signed(&keys, origin, &new, Some(new_size))?;
        return is_valid.then(|| json!({}));
    }
    let root = receipt.inclusion_root(&case.bytes("leaf")?, origin)?;
    let is_signed = receipt.is_signed(&keys, origin, &root, None)?;
    is_signed.then(|| json!({ "root": STANDARD.encode(root) }))
}

fn verify_receipt_case(case: &TestVector<'_>) -> Option<Value> {
    let bytes = match case.text("json") {
        Some(json) => json.as_bytes().to_vec(),
        None => case.bytes("receipt")?,
    };
    let expected = ReceiptExpectations {
        keys: &case.verifier_keys()?,
        origin: case.text("origin"),
        key: case.text("key"),
        witnesses_min: case.number("witnesses_min")?,
        trusted_checkpoint: case.text("since"),
    };
    let verified = verify_receipt(&bytes, &expected)?;
    let checkpoint = verified.checkpoint;
    Some(json!({
        "origin": checkpoint.origin, "collection": checkpoint.origin.split('/').next_back(),
        "key": verified.key, "seq": verified.seq, "revision": verified.revision, "size": checkpoint.size,
        "root": STANDARD.encode(checkpoint.root), "body_matches": verified.has_body,
        "witnesses": checkpoint.witnesses.len(), "cose": verified.cose_status, "since": verified.consistency_status,
        "block": verified.block_id,
    }))
}

fn verify_tile_case(case: &TestVector<'_>) -> Option<Value> {
    if let Some(bundle) = case.bytes("bundle") {
        let entries = tile::split_bundle(&bundle, case.number("width")?)?;
        let entries: Vec<String> = entries.iter().map(|entry| STANDARD.encode(entry)).collect();
        return Some(json!({ "leaves": entries }));
    }
    let (level, index, width) = tile::parse_path(case.text("path")?)?;
    let level = level.map_or(json!("entries"), |level| json!(level));
    Some(json!({ "level": level, "index": index, "width": width }))
}
