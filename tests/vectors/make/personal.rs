//! Test vectors for records with personal keys. The leaf of such a record has no key, and its body contains the key.

use serde_json::json;

use super::{Maker, base64};
use crate::vectors::log::{Log, ORIGIN};

/// The number of leaves of the log.
const SIZE: u64 = 13;

impl Maker {
    /// Adds vectors of a log with personal keys. Call this last, because it adds a log.
    pub(super) fn personal(&mut self) {
        let log = Log::with_personal_keys(SIZE, &mut self.chance);
        let place = self.logs.len();
        self.logs.push(log);
        for seq in (0..SIZE).filter(|seq| self.logs[place].is_record(*seq)).collect::<Vec<_>>() {
            self.personal_leaf(place, seq);
            self.personal_receipts(place, seq);
        }
    }

    fn personal_leaf(&mut self, log: usize, seq: u64) {
        let leaf = self.logs[log].leaves[seq as usize].clone();
        let opening = self.logs[log].opening(seq);
        let input = json!({
            "leaf": base64(&leaf), "salt": base64(&opening.salt), "body": base64(&opening.body),
        });
        let hash = base64(&blockdb::proof::hash_leaf(&leaf));
        let expect = json!({ "seq": seq, "kind": 1, "leaf_hash": hash });
        self.case("leaf", format!("personal key, seq {seq}"), Some(expect), &input);
        for version in [1, 3] {
            let mut changed = leaf.clone();
            changed[1] = version;
            let name = format!("personal key, seq {seq}, version {version}");
            self.refused("leaf", name, &input, "leaf", base64(&changed));
        }
    }

    fn personal_receipts(&mut self, log: usize, seq: u64) {
        for parts in [0, 1, 7] {
            let receipt = self.logs[log].receipt(seq, SIZE, 1, parts, &self.signers);
            let name = format!("personal key, leaf {seq}, parts {parts:04b}");
            let mut expect = self.verdict(&receipt, log, seq, SIZE);
            let mut input = json!({
                "receipt": base64(&receipt.encode()), "keys": "shop", "origin": ORIGIN,
                "key": self.logs[log].key(seq), "witnesses_min": 1,
            });
            if receipt.opening.is_none() {
                // The receipt does not disclose the key.
                self.case("receipt", format!("{name}, with a key"), None, &input);
                input.as_object_mut().expect("it is an object").remove("key");
                expect["key"] = json!("");
            }
            self.case("receipt", name.clone(), Some(expect), &input);
            self.refused(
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
                self.refused("receipt", name, &input, "receipt", base64(&changed.encode()));
            }
        }
    }
}
