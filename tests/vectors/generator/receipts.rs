//! Test vectors for COSE receipts, and for receipts in CBOR and JSON: flipped bits, parts of other receipts, and
//! changes of size and index that RFC 9942 cannot detect.

use blockdb::proof::{Checkpoint, CoseProof, CoseReceipt, Receipt, decode_leaf};
use serde_json::{Value, json};

use super::{LOG_SIZES, VectorGenerator, base64};
use crate::auditor;
use crate::vectors::log::{DATABASE_NAME, ORIGIN};

impl VectorGenerator {
    pub(super) fn add_cose_vectors(&mut self) {
        for number in 0..20 {
            let (log_index, size, seq) = self.pick_provable_record();
            let receipt = self.logs[log_index].cose_receipt(seq, size, &self.signers);
            let Some(receipt) = receipt else { continue };
            let bytes = receipt.encode();
            let leaf = self.logs[log_index].leaves[seq as usize].clone();
            let input = json!({
                "receipt": base64(&bytes), "leaf": base64(&leaf), "origin": ORIGIN, "keys": "shop",
            });
            let name = format!("{number}: leaf {seq} of {size}");
            let expect = json!({ "root": base64(&self.logs[log_index].root(size)) });
            self.add_case("cose", name.clone(), Some(expect), &input);
            for (field, wrong) in [("origin", "vectors.example/shop/other"), ("keys", "log")] {
                let name = format!("{name}, {field} {wrong}");
                self.add_invalid_case("cose", name, &input, field, json!(wrong));
            }
            self.add_rewritten_indexes(&name, &receipt, &leaf, &input);
            for round in 0..14 {
                let offset = self.rng.next_below(bytes.len() as u64) as usize;
                let bit = self.rng.next_below(8);
                let mut changed = bytes.clone();
                changed[offset] ^= 1 << bit;
                // No signature covers the claimed size. If only the size changes, the receipt is rejected only if the
                // path does not fit it. Receipts compare the size with the checkpoint.
                if CoseReceipt::decode(&changed).is_ok_and(|decoded| decoded.size() != Some(size)) {
                    continue;
                }
                let name = format!("{name}, change {round}: bit {bit} of byte {offset}");
                self.add_invalid_case("cose", name, &input, "receipt", base64(&changed));
            }
            let cut_len = self.rng.next_below(bytes.len() as u64) as usize;
            let name = format!("{name}, cut to {cut_len} bytes");
            self.add_invalid_case("cose", name, &input, "receipt", base64(&bytes[..cut_len]));
        }
    }

    /// Adds a genuine receipt with every other index. Some of these lead to the signed root. RFC 9942 cannot detect
    /// this, but the sequence number in the leaf can.
    fn add_rewritten_indexes(
        &mut self,
        name: &str,
        receipt: &CoseReceipt,
        leaf: &[u8],
        input: &Value,
    ) {
        let CoseProof::Inclusion { size, index, path } = &receipt.proof else { return };
        let leaf_hash = auditor::leaf_hash(leaf);
        let root = auditor::root_from_inclusion_path(&leaf_hash, *index, *size, path);
        for other_size in 1..=*size {
            for other_index in 0..other_size {
                let reaches_root =
                    auditor::root_from_inclusion_path(&leaf_hash, other_index, other_size, path)
                        == root;
                if other_index == *index || !reaches_root {
                    continue;
                }
                let path = path.clone();
                let proof = CoseProof::Inclusion { size: other_size, index: other_index, path };
                let rewritten = CoseReceipt { proof, ..receipt.clone() };
                let name = format!("{name}, rewritten as leaf {other_index} of {other_size}");
                self.add_invalid_case("cose", name, input, "receipt", base64(&rewritten.encode()));
            }
        }
    }

    pub(super) fn add_receipt_vectors(&mut self) {
        for number in 0..56_u64 {
            let (log_index, size, seq) = self.pick_provable_record();
            // The bits add optional parts to the receipt: 1 salt and body (its opening), 2 a COSE receipt, 4 the block,
            // and 8 a consistency proof (`since`) from the checkpoint that the reader holds.
            let part_flags = number % 16;
            let held_size = 1 + self.rng.next_below(size);
            self.logs[log_index].has_unknown_witness = number >= 40;
            let receipt =
                self.logs[log_index].receipt(seq, size, held_size, part_flags, &self.signers);
            let held_note = self.logs[log_index].signed_checkpoint(held_size, &self.signers);
            self.logs[log_index].has_unknown_witness = false;
            let name = format!("{number}: leaf {seq} of {size}, parts {part_flags:04b}");
            let mut input = json!({
                "receipt": base64(&receipt.encode()), "keys": "shop", "origin": ORIGIN,
                "key": self.logs[log_index].key(seq), "witnesses_min": 1,
            });
            let expect = self.expected_verdict(&receipt, log_index, seq, size);
            if part_flags & 8 == 0 {
                self.add_case("receipt", name.clone(), Some(expect), &input);
            } else {
                self.add_case(
                    "receipt",
                    format!("{name}, nobody asks since"),
                    Some(expect.clone()),
                    &input,
                );
                input["since"] = json!(held_note);
                let mut expect = expect;
                expect["since"] = json!(if held_size == size { "same" } else { "ahead" });
                self.add_case("receipt", name.clone(), Some(expect), &input);
            }
            if number < 40 {
                self.add_corrupted_receipts(&name, &receipt, log_index, seq, &input);
            }
        }
    }

    /// Returns the expected result of a receipt for a reader without a checkpoint.
    pub(super) fn expected_verdict(
        &self,
        receipt: &Receipt,
        log_index: usize,
        seq: u64,
        size: u64,
    ) -> Value {
        let log = &self.logs[log_index];
        let decoded_leaf = decode_leaf(&receipt.leaf).expect("it was made here");
        json!({
            "origin": ORIGIN, "collection": "orders", "key": log.key(seq), "seq": seq,
            "revision": decoded_leaf.revision, "size": size, "root": base64(&log.root(size)),
            "body_matches": receipt.opening.is_some(), "witnesses": 1,
            "cose": if receipt.cose.is_some() { "signed" } else { "absent" },
            "block": receipt.block.as_ref().and(log.block_id(seq, size)), "since": null,
        })
    }

    fn add_corrupted_receipts(
        &mut self,
        name: &str,
        valid_receipt: &Receipt,
        log_index: usize,
        seq: u64,
        input: &Value,
    ) {
        let bytes = valid_receipt.encode();
        for round in 0..6 {
            let offset = self.rng.next_below(bytes.len() as u64) as usize;
            let bit = self.rng.next_below(8);
            let mut changed = bytes.clone();
            changed[offset] ^= 1 << bit;
            let name = format!("{name}, change {round}: bit {bit} of byte {offset}");
            self.add_invalid_case("receipt", name, input, "receipt", base64(&changed));
        }
        let cut_len = self.rng.next_below(bytes.len() as u64) as usize;
        let name_cut = format!("{name}, cut to {cut_len} bytes");
        self.add_invalid_case("receipt", name_cut, input, "receipt", base64(&bytes[..cut_len]));
        let longer = [&bytes[..], b"\0"].concat();
        self.add_invalid_case(
            "receipt",
            format!("{name}, a byte more"),
            input,
            "receipt",
            base64(&longer),
        );
        for (field, wrong) in
            [("keys", "none_of_it"), ("origin", DATABASE_NAME), ("key", "another")]
        {
            let name = format!("{name}, {field} {wrong}");
            self.add_invalid_case("receipt", name, input, field, json!(wrong));
        }
        for (description, changed) in self.with_swapped_parts(valid_receipt, log_index, seq) {
            let name = format!("{name}, {description}");
            self.add_invalid_case("receipt", name, input, "receipt", base64(&changed.encode()));
        }
        if valid_receipt.since.is_none() && !input["key"].is_null() {
            // This checkpoint is signed by the correct key, but no consistency proof exists.
            let other = Checkpoint::new(ORIGIN, LOG_SIZES[log_index] + 9, [7; 32])
                .and_then(|checkpoint| checkpoint.sign(&[&self.signers.log_key]))
                .expect("the key covers the origin");
            let name = format!("{name}, since a log nobody connects it with");
            self.add_invalid_case("receipt", name, input, "since", json!(other.to_string()));
        }
    }

    /// Returns copies of the receipt with one part of another genuine receipt.
    fn with_swapped_parts(
        &mut self,
        valid_receipt: &Receipt,
        log_index: usize,
        seq: u64,
    ) -> Vec<(&'static str, Receipt)> {
        let size = LOG_SIZES[log_index];
        let records: Vec<u64> = (0..size)
            .filter(|other| *other != seq && self.logs[log_index].is_record(*other))
            .collect();
        let other_seq = records[self.rng.next_below(records.len() as u64) as usize];
        // The flags 7 add the opening, a COSE receipt and the block.
        let other = self.logs[log_index].receipt(other_seq, size, 1, 7, &self.signers);
        let mut all = vec![
            ("the leaf of another", Receipt { leaf: other.leaf.clone(), ..valid_receipt.clone() }),
            (
                "the proof of another",
                Receipt { proof: other.proof.clone(), ..valid_receipt.clone() },
            ),
            (
                "the body of another",
                Receipt { opening: other.opening.clone(), ..valid_receipt.clone() },
            ),
            (
                "the COSE receipt of another",
                Receipt { cose: other.cose.clone(), ..valid_receipt.clone() },
            ),
        ];
        let mut extra = valid_receipt.clone();
        extra.proof = extra.proof.replacen("index", "extra AAEC\nindex", 1);
        all.push(("unauthenticated bytes", extra));
        if let Some(since) = &valid_receipt.since {
            let mut since = since.clone();
            since.path.push([7; 32]);
            all.push(("a longer way", Receipt { since: Some(since), ..valid_receipt.clone() }));
        }
        all
    }

    /// Adds the JSON forms of some receipts to the file of receipts.
    pub(super) fn add_json_receipt_vectors(&mut self) {
        for number in 0..12 {
            let (log_index, size, seq) = self.pick_provable_record();
            let receipt = self.logs[log_index].receipt(seq, size, 1, number % 8, &self.signers);
            let json_receipt: Value =
                serde_json::from_str(&receipt.to_json()).expect("a receipt is JSON");
            let json_receipt = super::with_sorted_fields(json_receipt).to_string();
            let input = json!({
                "json": json_receipt, "keys": "shop", "origin": ORIGIN, "key": self.logs[log_index].key(seq),
                "witnesses_min": 1,
            });
            let name = format!("twin {number}: leaf {seq} of {size}");
            let expect = self.expected_verdict(&receipt, log_index, seq, size);
            self.add_case("receipt", name.clone(), Some(expect), &input);
            for round in 0..6 {
                let (description, changed) = loop {
                    let offset = self.rng.next_below(json_receipt.len() as u64) as usize;
                    let bit = self.rng.next_below(8);
                    let mut bytes = json_receipt.clone().into_bytes();
                    bytes[offset] ^= 1 << bit;
                    if let Ok(text) = String::from_utf8(bytes) {
                        break (format!("bit {bit} of byte {offset}"), text);
                    }
                };
                let name = format!("{name}, change {round}: {description}");
                self.add_invalid_case("receipt", name, &input, "json", json!(changed));
            }
        }
    }
}
