//! The auditor's verdict for each kind of test vector, in the format of the vector's `expect` field.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::receipt::{Expected, cose, receipt};
use super::text::{self, Key};
use super::tree::{continues, includes, leaf_hash};
use super::{Hash, record, tile};

struct Case<'a> {
    case: &'a Value,
    keys: &'a Value,
}

/// Checks a test vector of the file `kind`. Returns the values that the auditor found, or `None` if it rejects the
/// input. `keys` is the content of `keys.json`.
pub fn judge(kind: &str, case: &Value, keys: &Value) -> Option<Value> {
    let case = Case { case, keys };
    match kind {
        "inclusion" => {
            let leaf = case.hash("leaf_hash")?;
            let root = case.hash("root")?;
            let index = case.number("index")?;
            let size = case.number("size")?;
            includes(&leaf, index, size, &case.hashes("path")?, &root).then(|| json!({}))
        }
        "consistency" => {
            let (old, new) = (case.hash("old_root")?, case.hash("new_root")?);
            let old_size = case.number("old_size")?;
            let new_size = case.number("new_size")?;
            continues(old_size, &old, new_size, &new, &case.hashes("path")?).then(|| json!({}))
        }
        "leaf" => leaf(&case),
        "key" => key(&case),
        "checkpoint" => checkpoint(&case),
        "proof" => proof(&case),
        "cose" => cose_case(&case),
        "receipt" => receipt_case(&case),
        "tile" => tile_case(&case),
        _ => None,
    }
}

impl<'a> Case<'a> {
    fn text(&self, name: &str) -> Option<&'a str> {
        self.case.get(name)?.as_str()
    }

    fn number(&self, name: &str) -> Option<u64> {
        self.case.get(name)?.as_u64()
    }

    fn bytes(&self, name: &str) -> Option<Vec<u8>> {
        text::base64(self.text(name)?)
    }

    fn hash(&self, name: &str) -> Option<Hash> {
        text::hash(self.text(name)?)
    }

    fn hashes(&self, name: &str) -> Option<Vec<Hash>> {
        self.case.get(name)?.as_array()?.iter().map(|hash| text::hash(hash.as_str()?)).collect()
    }

    fn keys(&self) -> Option<Vec<Key>> {
        text::keys(self.keys.get(self.text("keys")?)?.as_str()?)
    }
}

fn leaf(case: &Case<'_>) -> Option<Value> {
    let bytes = case.bytes("leaf")?;
    let leaf = record::leaf(&bytes)?;
    let opens = leaf.opens(&case.bytes("salt")?, &case.bytes("body")?);
    let hash = STANDARD.encode(leaf_hash(&bytes));
    opens.then(|| json!({ "seq": leaf.seq, "kind": leaf.kind, "leaf_hash": hash }))
}

fn key(case: &Case<'_>) -> Option<Value> {
    let describe = |key: &Key| {
        let id: String = key.id.iter().map(|byte| format!("{byte:02x}")).collect();
        let public = STANDARD.encode(&key.public);
        json!({ "name": key.name, "id": id, "public": public, "until": key.until })
    };
    let keys: Vec<Value> = text::keys(case.text("file")?)?.iter().map(describe).collect();
    Some(json!({ "keys": keys }))
}

fn checkpoint(case: &Case<'_>) -> Option<Value> {
    let found = text::checkpoint(case.text("note")?, &case.keys()?)?;
    (found.witnesses.len() as u64 >= case.number("witnesses_min")?).then(|| {
        json!({
            "origin": found.origin, "size": found.size, "root": STANDARD.encode(found.root),
            "witnesses": found.witnesses,
        })
    })
}

fn proof(case: &Case<'_>) -> Option<Value> {
    let proof = text::proof(case.text("proof")?)?;
    let checkpoint = text::checkpoint(proof.note, &case.keys()?)?;
    let leaf = leaf_hash(&case.bytes("leaf")?);
    let holds = checkpoint.witnesses.len() as u64 >= case.number("witnesses_min")?
        && includes(&leaf, proof.index, checkpoint.size, &proof.path, &checkpoint.root);
    holds.then(|| json!({ "index": proof.index, "size": checkpoint.size }))
}

fn cose_case(case: &Case<'_>) -> Option<Value> {
    let bytes = case.bytes("receipt")?;
    let keys = case.keys()?;
    let origin = case.text("origin")?;
    let receipt = cose(&bytes)?;
    if let Some(old_size) = case.number("old_size") {
        let (old, new) = (case.hash("old_root")?, case.hash("new_root")?);
        let new_size = case.number("new_size")?;
        let holds = receipt.connects((old_size, &old), (new_size, &new), origin)
            && receipt.is_signed(&keys, origin, &new, Some(new_size))?;
        return holds.then(|| json!({}));
    }
    let root = receipt.root_of(&case.bytes("leaf")?, origin)?;
    let is_signed = receipt.is_signed(&keys, origin, &root, None)?;
    is_signed.then(|| json!({ "root": STANDARD.encode(root) }))
}

fn receipt_case(case: &Case<'_>) -> Option<Value> {
    let bytes = match case.text("json") {
        Some(json) => json.as_bytes().to_vec(),
        None => case.bytes("receipt")?,
    };
    let expected = Expected {
        keys: &case.keys()?,
        origin: case.text("origin"),
        key: case.text("key"),
        witnesses_min: case.number("witnesses_min")?,
        since: case.text("since"),
    };
    let found = receipt(&bytes, &expected)?;
    let checkpoint = found.checkpoint;
    Some(json!({
        "origin": checkpoint.origin, "collection": checkpoint.origin.split('/').next_back(),
        "key": found.key, "seq": found.seq, "revision": found.revision, "size": checkpoint.size,
        "root": STANDARD.encode(checkpoint.root), "body_matches": found.has_body,
        "witnesses": checkpoint.witnesses.len(), "cose": found.cose, "since": found.since,
        "block": found.block,
    }))
}

fn tile_case(case: &Case<'_>) -> Option<Value> {
    if let Some(bundle) = case.bytes("bundle") {
        let entries = tile::bundle(&bundle, case.number("width")?)?;
        let entries: Vec<String> = entries.iter().map(|entry| STANDARD.encode(entry)).collect();
        return Some(json!({ "leaves": entries }));
    }
    let (level, index, width) = tile::path(case.text("path")?)?;
    let level = level.map_or(json!("entries"), |level| json!(level));
    Some(json!({ "level": level, "index": index, "width": width }))
}
