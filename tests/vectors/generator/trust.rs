//! Test vectors for the reader's keys and stored checkpoints: revoked keys, earlier checkpoints, consistency proofs in
//! COSE receipts, and the valid and invalid forms of a JSON receipt.

use blockdb::proof::{Checkpoint, CoseClaims, CoseProof, CoseReceipt, Receipt};
use serde_json::{Value, json};

use super::{LOG_SIZES, VectorGenerator, base64};
use crate::vectors::log::ORIGIN;

/// The index of the largest log.
const LARGEST_LOG_INDEX: usize = LOG_SIZES.len() - 1;
/// The size after which the entry "revoked" in `keys.json` revokes its keys.
pub(super) const REVOKED_AFTER_SIZE: u64 = 40;

impl VectorGenerator {
    pub(super) fn add_trust_vectors(&mut self) {
        self.add_revocation_vectors();
        self.add_held_checkpoint_vectors();
        self.add_consistency_receipt_vectors();
        self.add_json_form_vectors();
    }

    /// Returns a random record of the largest log below `size`.
    fn random_record_below(&mut self, size: u64) -> u64 {
        loop {
            let seq = self.rng.next_below(size);
            if self.logs[LARGEST_LOG_INDEX].is_record(seq) {
                return seq;
            }
        }
    }

    fn add_revocation_vectors(&mut self) {
        for size in [1, 2, 39, 40, 41, 42, 64, 70] {
            let is_trusted = size <= REVOKED_AFTER_SIZE;
            let note = self.logs[LARGEST_LOG_INDEX].signed_checkpoint(size, &self.signers);
            let witness = self.signers.witness.name();
            let expect = json!({
                "origin": ORIGIN, "size": size, "root": base64(&self.logs[LARGEST_LOG_INDEX].root(size)),
                "witnesses": [witness],
            });
            let input = json!({ "note": note, "keys": "revoked", "witnesses_min": 1 });
            let name = format!("revoked after {REVOKED_AFTER_SIZE}: size {size}");
            self.add_case("checkpoint", name, is_trusted.then_some(expect), &input);
            if size < 3 {
                continue;
            }
            let seq = self.random_record_below(size);
            // The flags of a receipt add parts: 1 salt and body (its opening), 2 a COSE receipt, 4 the block, and
            // 8 a consistency proof (`since`) from the checkpoint that the reader holds.
            let receipt = self.logs[LARGEST_LOG_INDEX].receipt(seq, size, 1, 3, &self.signers);
            let input = json!({
                "receipt": base64(&receipt.encode()), "keys": "revoked", "origin": ORIGIN,
                "key": self.logs[LARGEST_LOG_INDEX].key(seq), "witnesses_min": 1,
            });
            let expect = self.expected_verdict(&receipt, LARGEST_LOG_INDEX, seq, size);
            let name = format!("revoked after {REVOKED_AFTER_SIZE}: leaf {seq} of {size}");
            self.add_case("receipt", name.clone(), is_trusted.then_some(expect), &input);
            // A COSE receipt alone does not prove its size, so receipts with a revoked key are always rejected.
            let input = json!({
                "receipt": base64(receipt.cose.as_deref().unwrap_or_default()),
                "leaf": base64(&receipt.leaf), "origin": ORIGIN, "keys": "revoked",
            });
            self.add_case("cose", name, None, &input);
        }
    }

    /// Adds checkpoints that a reader holds: with a smaller, larger or equal size, with another root, and of another
    /// log.
    fn add_held_checkpoint_vectors(&mut self) {
        for (size, held_size) in [(40, 13), (13, 40), (40, 40), (70, 1), (3, 70), (64, 32)] {
            let seq = self.random_record_below(size);
            let mut receipt =
                self.logs[LARGEST_LOG_INDEX].receipt(seq, size, held_size, 9, &self.signers);
            let mut expect = self.expected_verdict(&receipt, LARGEST_LOG_INDEX, seq, size);
            expect["since"] = json!(match held_size.cmp(&size) {
                std::cmp::Ordering::Less => "ahead",
                std::cmp::Ordering::Equal => "same",
                std::cmp::Ordering::Greater => "behind",
            });
            let held_note =
                self.logs[LARGEST_LOG_INDEX].signed_checkpoint(held_size, &self.signers);
            let input = json!({
                "receipt": base64(&receipt.encode()), "keys": "shop", "origin": ORIGIN,
                "key": self.logs[LARGEST_LOG_INDEX].key(seq), "witnesses_min": 1, "since": held_note,
            });
            let name = format!("{size} shown, {held_size} held");
            self.add_case("receipt", name.clone(), Some(expect), &input);
            let sign = |origin: &str, root| {
                let checkpoint = Checkpoint::new(origin, held_size, root);
                let note =
                    checkpoint.and_then(|checkpoint| checkpoint.sign(&[&self.signers.log_key]));
                json!(note.expect("the key covers the origin").to_string())
            };
            let forked_note = sign(ORIGIN, [7; 32]);
            let other_log_note =
                sign("vectors.example/shop/other", self.logs[LARGEST_LOG_INDEX].root(held_size));
            for (description, since) in [
                ("with another root: a fork", forked_note),
                ("of another log", other_log_note),
                (
                    "with a changed size",
                    json!(held_note.replacen(&format!("\n{held_size}\n"), "\n9\n", 1)),
                ),
            ] {
                self.add_invalid_case(
                    "receipt",
                    format!("{name} {description}"),
                    &input,
                    "since",
                    since,
                );
            }
            receipt.since = None;
            if held_size != size {
                let name = format!("{name}, and no path between them");
                self.add_invalid_case(
                    "receipt",
                    name,
                    &input,
                    "receipt",
                    base64(&receipt.encode()),
                );
            }
        }
    }

    fn add_consistency_receipt_vectors(&mut self) {
        for (old_size, new_size) in [(1, 2), (3, 5), (7, 8), (13, 40), (40, 70), (64, 70)] {
            let log = &self.logs[LARGEST_LOG_INDEX];
            let old_root = log.root(old_size);
            let new_root = log.root(new_size);
            let path = log.consistency_proof(old_size, new_size).path;
            let claims = CoseClaims { issuer: ORIGIN.to_owned(), subject: ORIGIN.to_owned() };
            let proof = CoseProof::Consistency { old_size, new_size, path };
            let receipt = CoseReceipt::sign(&self.signers.cose_key, Some(claims), proof, &new_root);
            let bytes = receipt.expect("the path has hashes").encode();
            let input = json!({
                "receipt": base64(&bytes), "origin": ORIGIN, "keys": "shop",
                "old_size": old_size, "old_root": base64(&old_root),
                "new_size": new_size, "new_root": base64(&new_root),
            });
            let name = format!("from {old_size} to {new_size}");
            self.add_case("cose", name.clone(), Some(json!({})), &input);
            for (field, wrong) in [
                ("origin", json!("vectors.example/shop/other")),
                ("keys", json!("log")),
                ("keys", json!("revoked")),
                ("old_size", json!(old_size + 1)),
                ("new_size", json!(new_size + 1)),
                ("old_root", base64(&new_root)),
                ("new_root", base64(&old_root)),
            ] {
                // A revoked key is trusted up to the proven size.
                if wrong == "revoked" && new_size <= REVOKED_AFTER_SIZE {
                    continue;
                }
                let name = format!("{name}, {field} {wrong}");
                self.add_invalid_case("cose", name, &input, field, wrong);
            }
            for round in 0..8 {
                let offset = self.rng.next_below(bytes.len() as u64) as usize;
                let bit = self.rng.next_below(8);
                let mut changed = bytes.clone();
                changed[offset] ^= 1 << bit;
                let name = format!("{name}, change {round}: bit {bit} of byte {offset}");
                self.add_invalid_case("cose", name, &input, "receipt", base64(&changed));
            }
        }
    }

    fn add_json_form_vectors(&mut self) {
        for round in 0..3 {
            let seq = self.random_record_below(40);
            let receipt = self.logs[LARGEST_LOG_INDEX].receipt(seq, 40, 13, 5, &self.signers);
            let json_receipt = receipt.to_json();
            let expect = self.expected_verdict(&receipt, LARGEST_LOG_INDEX, seq, 40);
            let input = json!({
                "json": json_receipt, "keys": "shop", "origin": ORIGIN, "key": self.logs[LARGEST_LOG_INDEX].key(seq),
                "witnesses_min": 1,
            });
            let value: Value = serde_json::from_str(&json_receipt).expect("a twin is JSON");
            for (description, text) in [
                ("indented", format!("{value:#}")),
                ("with space around it", format!(" \n\t{json_receipt}\r\n")),
                (
                    "with an escaped letter",
                    json_receipt.replacen("\"proof\"", "\"\\u0070roof\"", 1),
                ),
            ] {
                let mut input = input.clone();
                input["json"] = json!(text);
                self.add_case(
                    "receipt",
                    format!("form {round}, {description}"),
                    Some(expect.clone()),
                    &input,
                );
            }
            let without_body = Receipt { opening: None, ..receipt }.to_json();
            for (description, text) in [
                ("a null part", json_receipt.replacen("{", "{\"cose\":null,", 1)),
                (
                    "null for body and salt",
                    without_body.replacen("{", "{\"body\":null,\"salt\":null,", 1),
                ),
                ("a name twice", json_receipt.replacen("{", "{\"v\":1,", 1)),
                ("an unknown name", json_receipt.replacen("{", "{\"note\":\"\",", 1)),
                ("no version", json_receipt.replacen("\"v\":1,", "", 1)),
                ("a version in quotes", json_receipt.replacen("\"v\":1", "\"v\":\"1\"", 1)),
                ("a version with a fraction", json_receipt.replacen("\"v\":1", "\"v\":1.0", 1)),
                ("a newer version", json_receipt.replacen("\"v\":1", "\"v\":2", 1)),
                ("base64 without padding", json_receipt.replacen("==\"", "\"", 1)),
                ("something behind it", format!("{json_receipt}{{}}")),
                ("an array around it", format!("[{json_receipt}]")),
            ] {
                self.add_invalid_case(
                    "receipt",
                    format!("form {round}, {description}"),
                    &input,
                    "json",
                    json!(text),
                );
            }
        }
    }
}
