//! Generates the test vectors: valid ones from logs of several sizes, and from each of them many that one change makes
//! invalid. The expected result follows from the construction of a vector. The engine is not used for it.

mod leaves;
mod merkle_paths;
mod personal_keys;
mod receipts;
mod signed_texts;
mod tiles;
mod trust;

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use blockdb::proof::{Hash, SigningKey};
use serde_json::{Value, json};

use super::log::{VectorLog, VectorSigners};
use super::{SEED, SplitMix64};

/// The content of each file, by name without `.jsonl`.
pub type VectorFiles = BTreeMap<&'static str, String>;

/// Generates all files. `keys` is a JSON object and not a list of lines.
pub fn generate_vectors() -> VectorFiles {
    let mut generator = VectorGenerator::new();
    generator.add_path_vectors();
    generator.add_leaf_vectors();
    generator.add_key_vectors();
    generator.add_checkpoint_vectors();
    generator.add_tlog_proof_vectors();
    generator.add_cose_vectors();
    generator.add_receipt_vectors();
    generator.add_json_receipt_vectors();
    generator.add_tile_vectors();
    generator.add_trust_vectors();
    generator.add_personal_key_vectors();
    let verifier_key_line = |key: &SigningKey| format!("{}\n", key.verifier());
    let keys = json!({
        "shop": generator.signers.verifier_key_file(), "log": verifier_key_line(&generator.signers.log_key),
        "none_of_it": verifier_key_line(&generator.signers.unknown_witness),
        "revoked": generator.signers.revoked_key_file(trust::REVOKED_AFTER_SIZE),
    });
    let mut files: VectorFiles = generator.files;
    files.insert("keys", format!("{:#}\n", with_sorted_fields(keys)));
    files
}

/// Returns the JSON value with the fields of every object sorted by name. The order that serde_json uses depends on the
/// features that other crates in a build enable.
fn with_sorted_fields(value: Value) -> Value {
    match value {
        Value::Object(fields) => {
            let fields: BTreeMap<String, Value> =
                fields.into_iter().map(|(name, value)| (name, with_sorted_fields(value))).collect();
            fields.into_iter().collect()
        }
        Value::Array(items) => items.into_iter().map(with_sorted_fields).collect(),
        other => other,
    }
}

struct VectorGenerator {
    rng: SplitMix64,
    signers: VectorSigners,
    logs: Vec<VectorLog>,
    files: VectorFiles,
}

const LOG_SIZES: [u64; 7] = [1, 2, 3, 8, 13, 40, 70];

impl VectorGenerator {
    fn new() -> Self {
        let mut rng = SplitMix64::new(SEED);
        let signers = VectorSigners::new(&mut rng);
        let logs = LOG_SIZES.map(|size| VectorLog::new(size, &mut rng)).into();
        VectorGenerator { rng, signers, logs, files: VectorFiles::new() }
    }

    /// Adds a vector. `expect` is the expected result, or `None` if the vector is invalid.
    fn add_case(&mut self, kind: &'static str, name: String, expect: Option<Value>, input: &Value) {
        let mut case = input.clone();
        case["name"] = json!(name);
        case["valid"] = json!(expect.is_some());
        if let Some(expect) = expect {
            case["expect"] = expect;
        }
        let lines = self.files.entry(kind).or_default();
        lines.push_str(&with_sorted_fields(case).to_string());
        lines.push('\n');
    }

    /// Adds a copy of a vector with one changed field, which makes it invalid.
    fn add_invalid_case(
        &mut self,
        kind: &'static str,
        name: String,
        input: &Value,
        field: &str,
        new_value: Value,
    ) {
        let mut input = input.clone();
        assert_ne!(input[field], new_value, "{kind}: {name} changes nothing");
        input[field] = new_value;
        self.add_case(kind, name, None, &input);
    }

    fn random_log_index(&mut self) -> usize {
        self.rng.next_below(self.logs.len() as u64) as usize
    }

    /// Picks a record that can be proven in many ways. Returns the index of its log, a tree size that includes
    /// it, and its sequence number.
    fn pick_provable_record(&mut self) -> (usize, u64, u64) {
        let log_index = 2 + self.rng.next_below(self.logs.len() as u64 - 2) as usize;
        let size = LOG_SIZES[log_index] - self.rng.next_below(LOG_SIZES[log_index].min(3) - 1);
        let mut seq = self.rng.next_below(size);
        while !self.logs[log_index].is_record(seq) {
            seq = self.rng.next_below(size);
        }
        (log_index, size, seq)
    }
}

fn base64(bytes: &[u8]) -> Value {
    json!(STANDARD.encode(bytes))
}

fn hashes_to_json(path: &[Hash]) -> Value {
    path.iter().map(|hash| base64(hash)).collect()
}

fn hashes_from_json(value: &Value) -> Vec<Hash> {
    let hash = |text: &Value| STANDARD.decode(text.as_str()?).ok()?.try_into().ok();
    value.as_array().into_iter().flatten().filter_map(hash).collect()
}
