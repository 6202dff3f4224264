//! The engine's verdict for a test vector. It must match the verdict in the vector.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use blockdb::proof::tlog_tiles::{TileContent, TilePath, decode_bundle};
use blockdb::proof::{
    CheckOptions, CheckpointRelation, CoseReceipt, CoseStatus, Hash, TlogProof, VerifiedCheckpoint,
    VerifierKeys, check, decode_leaf, hash_leaf, verify_consistency, verify_inclusion,
};
use serde_json::{Value, json};

/// Checks a test vector of the file `kind`. Returns the fields of `expect` as found by the engine, or `None` if the
/// input is rejected. `keys` is the content of `keys.json`.
pub fn engine_verdict(kind: &str, case: &Value, keys: &Value) -> Option<Value> {
    let case = VectorCase { case, keys };
    match kind {
        "inclusion" => {
            let path = case.hashes("path")?;
            let leaf = case.hash("leaf_hash")?;
            let root = case.hash("root")?;
            verify_inclusion(&leaf, case.number("index")?, case.number("size")?, &path, &root)
                .ok()?;
            Some(json!({}))
        }
        "consistency" => {
            let (old, new) = (case.hash("old_root")?, case.hash("new_root")?);
            let old_size = case.number("old_size")?;
            let new_size = case.number("new_size")?;
            verify_consistency(old_size, &old, new_size, &new, &case.hashes("path")?).ok()?;
            Some(json!({}))
        }
        "leaf" => leaf_verdict(&case),
        "key" => key_verdict(&case),
        "checkpoint" => {
            let verified = VerifiedCheckpoint::verify(case.text("note")?, &case.keys()?).ok()?;
            if (verified.witnesses().len() as u64) < case.number("witnesses_min")? {
                return None;
            }
            let checkpoint = verified.checkpoint();
            let witnesses: Vec<&str> =
                verified.witnesses().iter().map(|found| &*found.name).collect();
            Some(json!({
                "origin": checkpoint.origin, "size": checkpoint.size,
                "root": STANDARD.encode(checkpoint.root), "witnesses": witnesses,
            }))
        }
        "proof" => {
            let proof = TlogProof::parse(case.text("proof")?).ok()?;
            let verified = VerifiedCheckpoint::verify(&proof.checkpoint, &case.keys()?).ok()?;
            proof.verify(&hash_leaf(&case.bytes("leaf")?), verified.checkpoint()).ok()?;
            let witnesses = verified.witnesses().len();
            (witnesses as u64 >= case.number("witnesses_min")?)
                .then(|| json!({ "index": proof.index, "size": verified.checkpoint().size }))
        }
        "cose" => {
            let receipt = CoseReceipt::decode(&case.bytes("receipt")?).ok()?;
            if let Some(old_size) = case.number("old_size") {
                let (old, new) = (case.hash("old_root")?, case.hash("new_root")?);
                let (old, new) = ((old_size, &old), (case.number("new_size")?, &new));
                receipt.verify_consistency(old, new, case.text("origin")?, &case.keys()?).ok()?;
                return Some(json!({}));
            }
            let leaf = case.bytes("leaf")?;
            let root = receipt.verify_leaf(&leaf, case.text("origin")?, &case.keys()?).ok()?;
            Some(json!({ "root": STANDARD.encode(root) }))
        }
        "receipt" => receipt_verdict(&case),
        "tile" => tile_verdict(&case),
        _ => None,
    }
}

struct VectorCase<'a> {
    case: &'a Value,
    keys: &'a Value,
}

impl<'a> VectorCase<'a> {
    fn text(&self, name: &str) -> Option<&'a str> {
        self.case.get(name)?.as_str()
    }

    fn number(&self, name: &str) -> Option<u64> {
        self.case.get(name)?.as_u64()
    }

    fn bytes(&self, name: &str) -> Option<Vec<u8>> {
        STANDARD.decode(self.text(name)?).ok()
    }

    fn hash(&self, name: &str) -> Option<Hash> {
        self.bytes(name)?.try_into().ok()
    }

    fn hashes(&self, name: &str) -> Option<Vec<Hash>> {
        let hash = |text: &Value| STANDARD.decode(text.as_str()?).ok()?.try_into().ok();
        self.case.get(name)?.as_array()?.iter().map(hash).collect()
    }

    fn keys(&self) -> Option<VerifierKeys> {
        VerifierKeys::parse(self.keys.get(self.text("keys")?)?.as_str()?).ok()
    }
}

fn leaf_verdict(case: &VectorCase<'_>) -> Option<Value> {
    let bytes = case.bytes("leaf")?;
    let leaf = decode_leaf(&bytes).ok()?;
    if let Some(body) = case.bytes("body") {
        leaf.check_body(&case.bytes("salt")?.try_into().ok()?, &body).ok()?;
    }
    Some(
        json!({ "seq": leaf.seq, "kind": leaf.kind as u8, "leaf_hash": STANDARD.encode(hash_leaf(&bytes)) }),
    )
}

fn key_verdict(case: &VectorCase<'_>) -> Option<Value> {
    let keys = VerifierKeys::parse(case.text("file")?).ok()?;
    let keys: Vec<Value> = keys
        .iter()
        .map(|key| {
            let id = format!("{:08x}", key.id());
            let public = STANDARD.encode(key.as_bytes());
            json!({ "name": key.name(), "id": id, "public": public, "until": key.trusted_until_size() })
        })
        .collect();
    Some(json!({ "keys": keys }))
}

fn receipt_verdict(case: &VectorCase<'_>) -> Option<Value> {
    let options = CheckOptions {
        since: case.text("since"),
        origin: case.text("origin"),
        key: case.text("key"),
        witnesses_min: case.number("witnesses_min")? as usize,
        known: None,
    };
    let bytes = match case.text("json") {
        Some(json) => json.as_bytes().to_vec(),
        None => case.bytes("receipt")?,
    };
    let verdict = check(&bytes, &case.keys()?, options).ok()?;
    let cose = match verdict.cose {
        CoseStatus::Absent => "absent",
        CoseStatus::PathHolds => "path_holds",
        CoseStatus::Signed => "signed",
    };
    let since = verdict.since.map(|relation| match relation {
        CheckpointRelation::Same => "same",
        CheckpointRelation::Ahead => "ahead",
        CheckpointRelation::Behind => "behind",
    });
    Some(json!({
        "origin": verdict.origin, "collection": verdict.collection, "key": verdict.key,
        "seq": verdict.leaf.seq, "revision": verdict.leaf.revision, "size": verdict.size,
        "root": STANDARD.encode(verdict.root), "body_matches": verdict.body_matches,
        "witnesses": verdict.witnesses.len(), "cose": cose, "since": since,
        "block": verdict.block.map(|header| header.id),
    }))
}

fn tile_verdict(case: &VectorCase<'_>) -> Option<Value> {
    if let Some(bundle) = case.bytes("bundle") {
        let width = case.number("width")?.try_into().ok()?;
        let leaves = decode_bundle(&bundle, width).ok()?;
        let leaves: Vec<String> = leaves.iter().map(|leaf| STANDARD.encode(leaf)).collect();
        return Some(json!({ "leaves": leaves }));
    }
    let path = TilePath::parse(case.text("path")?).ok()?;
    let level = match path.content {
        TileContent::Hashes { level } => json!(level),
        TileContent::Entries => json!("entries"),
    };
    Some(json!({ "level": level, "index": path.index, "width": path.width }))
}
