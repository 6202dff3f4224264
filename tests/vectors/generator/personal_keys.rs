//! Test vectors for records with personal keys. The leaf of such a record has no key, and its body contains the key.

use serde_json::json;

use super::{VectorGenerator, base64};
use crate::vectors::log::{ORIGIN, VectorLog};

/// The number of leaves of the log.
const LOG_SIZE: u64 = 13;

impl VectorGenerator {
    /// Adds vectors of a log with personal keys. Call this last, because it adds a log.
    pub(super) fn add_personal_key_vectors(&mut self) {
        let log = VectorLog::with_personal_keys(LOG_SIZE, &mut self.rng);
        let log_index = self.logs.len();
        self.logs.push(log);
        for seq in
            (0..LOG_SIZE).filter(|seq| self.logs[log_index].is_record(*seq)).collect::<Vec<_>>()
        {
            self.add_personal_key_leaf(log_index, seq);
            self.add_personal_key_receipts(log_index, seq);
        }
    }

    fn add_personal_key_leaf(&mut self, log_index: usize, seq: u64) {
        let leaf = self.logs[log_index].leaves[seq as usize].clone();
        let opening = self.logs[log_index].opening(seq);
        let input = json!({
            "leaf": base64(&leaf), "salt": base64(&opening.salt), "body": base64(&opening.body),
        });
        let hash = base64(&blockdb::proof::hash_leaf(&leaf));
        let expect = json!({ "seq": seq, "kind": 1, "leaf_hash": hash });
        self.add_case("leaf", format!("personal key, seq {seq}"), Some(expect), &input);
        for version in [1, 3] {
            let mut changed = leaf.clone();
            changed[1] = version;
            let name = format!("personal key, seq {seq}, version {version}");
            self.add_invalid_case("leaf", name, &input, "leaf", base64(&changed));
        }
    }

    fn add_personal_key_receipts(&mut self, log_index: usize, seq: u64) {
        // The bits add optional parts to the receipt: 1 salt and body (its opening), 2 a COSE receipt, 4 the block.
        for part_flags in [0, 1, 7] {
            let receipt = self.logs[log_index].receipt(seq, LOG_SIZE, 1, part_flags, &self.signers);
            let name = format!("personal key, leaf {seq}, parts {part_flags:04b}");
            let mut expect = self.expected_verdict(&receipt, log_index, seq, LOG_SIZE);
            let mut input = json!({
                "receipt": base64(&receipt.encode()), "keys": "shop", "origin": ORIGIN,
                "key": self.logs[log_index].key(seq), "witnesses_min": 1,
            });
            if receipt.opening.is_none() {
                // The receipt does not disclose the key.
                self.add_case("receipt", format!("{name}, with a key"), None, &input);
                input.as_object_mut().expect("it is an object").remove("key");
                expect["key"] = json!("");
            }
            self.add_case("receipt", name.clone(), Some(expect), &input);
            self.add_invalid_case(
                "receipt",
                format!("{name}, another key"),
                &input,
                "key",
                json!("another"),
            );
            if let Some(opening) = &receipt.opening {
                let mut changed = receipt.clone();
                let mut opening = opening.clone();
                // The first byte of the key.
                opening.body[2] ^= 1;
                changed.opening = Some(opening);
                let name = format!("{name}, a bit of the key");
                self.add_invalid_case(
                    "receipt",
                    name,
                    &input,
                    "receipt",
                    base64(&changed.encode()),
                );
            }
        }
    }
}
