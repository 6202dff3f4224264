//! Test vectors for the reader's keys and stored checkpoints: revoked keys, earlier checkpoints, consistency proofs in
//! COSE receipts, and the valid and invalid forms of a JSON receipt.

use blockdb::proof::{Checkpoint, CoseClaims, CoseProof, CoseReceipt, Receipt};
use serde_json::{Value, json};

use super::{Maker, SIZES, base64};
use crate::vectors::log::ORIGIN;

/// The largest log, and the size after which the entry `revoked` in `keys.json` revokes its keys.
const LOG: usize = SIZES.len() - 1;
pub(super) const REVOKED_AFTER: u64 = 40;

impl Maker {
    pub(super) fn trust(&mut self) {
        self.revocations();
        self.memories();
        self.consistency_receipts();
        self.twin_forms();
    }

    /// Returns a random record of the largest log below `size`.
    fn record_below(&mut self, size: u64) -> u64 {
        loop {
            let seq = self.chance.below(size);
            if self.logs[LOG].is_record(seq) {
                return seq;
            }
        }
    }

    fn revocations(&mut self) {
        for size in [1, 2, 39, 40, 41, 42, 64, 70] {
            let is_believed = size <= REVOKED_AFTER;
            let note = self.logs[LOG].note(size, &self.signers);
            let witness = self.signers.witness.name();
            let expect = json!({
                "origin": ORIGIN, "size": size, "root": base64(&self.logs[LOG].root(size)),
                "witnesses": [witness],
            });
            let input = json!({ "note": note, "keys": "revoked", "witnesses_min": 1 });
            let name = format!("revoked after {REVOKED_AFTER}: size {size}");
            self.case("checkpoint", name, is_believed.then_some(expect), &input);
            if size < 3 {
                continue;
            }
            let seq = self.record_below(size);
            let receipt = self.logs[LOG].receipt(seq, size, 1, 3, &self.signers);
            let input = json!({
                "receipt": base64(&receipt.encode()), "keys": "revoked", "origin": ORIGIN,
                "key": self.logs[LOG].key(seq), "witnesses_min": 1,
            });
            let expect = self.verdict(&receipt, LOG, seq, size);
            let name = format!("revoked after {REVOKED_AFTER}: leaf {seq} of {size}");
            self.case("receipt", name.clone(), is_believed.then_some(expect), &input);
            // A COSE receipt alone does not prove its size, so receipts with a revoked key are always rejected.
            let input = json!({
                "receipt": base64(receipt.cose.as_deref().unwrap_or_default()),
                "leaf": base64(&receipt.leaf), "origin": ORIGIN, "keys": "revoked",
            });
            self.case("cose", name, None, &input);
        }
    }

    /// Adds checkpoints that a reader holds: with a smaller, larger or equal size, with another root, and of another
    /// log.
    fn memories(&mut self) {
        for (size, held) in [(40, 13), (13, 40), (40, 40), (70, 1), (3, 70), (64, 32)] {
            let seq = self.record_below(size);
            let mut receipt = self.logs[LOG].receipt(seq, size, held, 9, &self.signers);
            let mut expect = self.verdict(&receipt, LOG, seq, size);
            expect["since"] = json!(match held.cmp(&size) {
                std::cmp::Ordering::Less => "ahead",
                std::cmp::Ordering::Equal => "same",
                std::cmp::Ordering::Greater => "behind",
            });
            let held_note = self.logs[LOG].note(held, &self.signers);
            let input = json!({
                "receipt": base64(&receipt.encode()), "keys": "shop", "origin": ORIGIN,
                "key": self.logs[LOG].key(seq), "witnesses_min": 1, "since": held_note,
            });
            let name = format!("{size} shown, {held} held");
            self.case("receipt", name.clone(), Some(expect), &input);
            let sign = |origin: &str, root| {
                let head = Checkpoint::new(origin, held, root);
                let note = head.and_then(|head| head.sign(&[&self.signers.log]));
                json!(note.expect("the key covers the origin").to_string())
            };
            let fork = sign(ORIGIN, [7; 32]);
            let other = sign("vectors.example/shop/other", self.logs[LOG].root(held));
            for (what, since) in [
                ("with another root: a fork", fork),
                ("of another log", other),
                (
                    "with a changed size",
                    json!(held_note.replacen(&format!("\n{held}\n"), "\n9\n", 1)),
                ),
            ] {
                self.refused("receipt", format!("{name} {what}"), &input, "since", since);
            }
            receipt.since = None;
            if held != size {
                let name = format!("{name}, and no path between them");
                self.refused("receipt", name, &input, "receipt", base64(&receipt.encode()));
            }
        }
    }

    fn consistency_receipts(&mut self) {
        for (old, new) in [(1, 2), (3, 5), (7, 8), (13, 40), (40, 70), (64, 70)] {
            let log = &self.logs[LOG];
            let old_root = log.root(old);
            let new_root = log.root(new);
            let path = log.since(old, new).path;
            let claims = CoseClaims { issuer: ORIGIN.to_owned(), subject: ORIGIN.to_owned() };
            let proof = CoseProof::Consistency { old_size: old, new_size: new, path };
            let receipt = CoseReceipt::sign(&self.signers.cose, Some(claims), proof, &new_root);
            let bytes = receipt.expect("the path has hashes").encode();
            let input = json!({
                "receipt": base64(&bytes), "origin": ORIGIN, "keys": "shop",
                "old_size": old, "old_root": base64(&old_root),
                "new_size": new, "new_root": base64(&new_root),
            });
            let name = format!("from {old} to {new}");
            self.case("cose", name.clone(), Some(json!({})), &input);
            for (field, wrong) in [
                ("origin", json!("vectors.example/shop/other")),
                ("keys", json!("log")),
                ("keys", json!("revoked")),
                ("old_size", json!(old + 1)),
                ("new_size", json!(new + 1)),
                ("old_root", base64(&new_root)),
                ("new_root", base64(&old_root)),
            ] {
                // A revoked key is trusted up to the proven size.
                if wrong == "revoked" && new <= REVOKED_AFTER {
                    continue;
                }
                let name = format!("{name}, {field} {wrong}");
                self.refused("cose", name, &input, field, wrong);
            }
            for round in 0..8 {
                let at = self.chance.below(bytes.len() as u64) as usize;
                let bit = self.chance.below(8);
                let mut changed = bytes.clone();
                changed[at] ^= 1 << bit;
                let name = format!("{name}, change {round}: bit {bit} of byte {at}");
                self.refused("cose", name, &input, "receipt", base64(&changed));
            }
        }
    }

    fn twin_forms(&mut self) {
        for round in 0..3 {
            let seq = self.record_below(40);
            let receipt = self.logs[LOG].receipt(seq, 40, 13, 5, &self.signers);
            let twin = receipt.to_json();
            let expect = self.verdict(&receipt, LOG, seq, 40);
            let input = json!({
                "json": twin, "keys": "shop", "origin": ORIGIN, "key": self.logs[LOG].key(seq),
                "witnesses_min": 1,
            });
            let value: Value = serde_json::from_str(&twin).expect("a twin is JSON");
            for (what, text) in [
                ("indented", format!("{value:#}")),
                ("with space around it", format!(" \n\t{twin}\r\n")),
                ("with an escaped letter", twin.replacen("\"proof\"", "\"\\u0070roof\"", 1)),
            ] {
                let mut input = input.clone();
                input["json"] = json!(text);
                self.case("receipt", format!("form {round}, {what}"), Some(expect.clone()), &input);
            }
            let without_body = Receipt { opening: None, ..receipt }.to_json();
            for (what, text) in [
                ("a null part", twin.replacen("{", "{\"cose\":null,", 1)),
                (
                    "null for body and salt",
                    without_body.replacen("{", "{\"body\":null,\"salt\":null,", 1),
                ),
                ("a name twice", twin.replacen("{", "{\"v\":1,", 1)),
                ("an unknown name", twin.replacen("{", "{\"note\":\"\",", 1)),
                ("no version", twin.replacen("\"v\":1,", "", 1)),
                ("a version in quotes", twin.replacen("\"v\":1", "\"v\":\"1\"", 1)),
                ("a version with a fraction", twin.replacen("\"v\":1", "\"v\":1.0", 1)),
                ("a newer version", twin.replacen("\"v\":1", "\"v\":2", 1)),
                ("base64 without padding", twin.replacen("==\"", "\"", 1)),
                ("something behind it", format!("{twin}{{}}")),
                ("an array around it", format!("[{twin}]")),
            ] {
                self.refused(
                    "receipt",
                    format!("form {round}, {what}"),
                    &input,
                    "json",
                    json!(text),
                );
            }
        }
    }
}
