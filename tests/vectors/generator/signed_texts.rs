//! Test vectors for signed checkpoints and tlog-proofs, with single changes.

use serde_json::json;

use super::{LOG_SIZES, VectorGenerator, base64};
use crate::vectors::log::ORIGIN;

impl VectorGenerator {
    pub(super) fn add_checkpoint_vectors(&mut self) {
        for number in 0..24_usize {
            let log_index = number % self.logs.len();
            let size = 1 + self.rng.next_below(LOG_SIZES[log_index]);
            self.logs[log_index].has_unknown_witness = number % 3 == 0;
            let note = self.logs[log_index].signed_checkpoint(size, &self.signers);
            self.logs[log_index].has_unknown_witness = false;
            let root = base64(&self.logs[log_index].root(size));
            let expected_result = |witnesses: &[&str]| json!({ "origin": ORIGIN, "size": size, "root": root, "witnesses": witnesses });
            let input = json!({ "note": note, "keys": "shop", "witnesses_min": 1 });
            let name = format!("{number}: size {size}");
            let expect_with_witness = expected_result(&[self.signers.witness.name()]);
            self.add_case("checkpoint", name.clone(), Some(expect_with_witness), &input);
            let log_key_input = json!({ "note": note, "keys": "log", "witnesses_min": 0 });
            let expect_without_witness = expected_result(&[]);
            self.add_case(
                "checkpoint",
                format!("{name}, no witness known"),
                Some(expect_without_witness),
                &log_key_input,
            );
            self.add_invalid_case(
                "checkpoint",
                format!("{name}, its key unknown"),
                &input,
                "keys",
                json!("none_of_it"),
            );
            self.add_invalid_case(
                "checkpoint",
                format!("{name}, two witnesses due"),
                &input,
                "witnesses_min",
                json!(2),
            );
            if number % 3 != 0 {
                for round in 0..22 {
                    let (description, changed) = self.corrupt_text(&note, note.len());
                    let name = format!("{name}, change {round}: {description}");
                    self.add_invalid_case("checkpoint", name, &input, "note", json!(changed));
                }
            }
        }
    }

    pub(super) fn add_tlog_proof_vectors(&mut self) {
        for number in 0..28 {
            let (log_index, size, seq) = self.pick_provable_record();
            self.logs[log_index].has_unknown_witness = number % 4 == 0;
            let proof = self.logs[log_index].inclusion_proof(seq, size, &self.signers).to_string();
            self.logs[log_index].has_unknown_witness = false;
            let leaf = base64(&self.logs[log_index].leaves[seq as usize]);
            let input = json!({ "proof": proof, "leaf": leaf, "keys": "shop", "witnesses_min": 1 });
            let name = format!("{number}: leaf {seq} of {size}");
            let expect = json!({ "index": seq, "size": size });
            self.add_case("proof", name.clone(), Some(expect.clone()), &input);
            let mut extra = input.clone();
            extra["proof"] = json!(proof.replacen("index", "extra AAEC\nindex", 1));
            self.add_case("proof", format!("{name}, with extra"), Some(expect), &extra);
            let other_seq = (seq + 1) % size;
            let other_leaf = base64(&self.logs[log_index].leaves[other_seq as usize]);
            self.add_invalid_case(
                "proof",
                format!("{name}, another leaf"),
                &input,
                "leaf",
                other_leaf,
            );
            if number % 4 == 0 {
                continue;
            }
            for round in 0..18 {
                let checkpoint_offset = proof.find("\n\n").unwrap_or_default();
                let (description, changed) = self.corrupt_text(&proof, checkpoint_offset);
                let name = format!("{name}, change {round}: {description}");
                self.add_invalid_case("proof", name, &input, "proof", json!(changed));
            }
        }
    }

    /// Returns the text with one change that keeps it valid UTF-8: of a bit, of a character, or of two lines before
    /// `line_swap_end`.
    fn corrupt_text(&mut self, text: &str, line_swap_end: usize) -> (String, String) {
        loop {
            let offset = self.rng.next_below(text.len() as u64) as usize;
            let mut bytes = text.as_bytes().to_vec();
            let description = match self.rng.next_below(8) {
                0 => {
                    bytes.remove(offset);
                    format!("byte {offset} left out")
                }
                1 => {
                    bytes.insert(offset, b"\nA0 =+"[offset % 6]);
                    format!("a byte before {offset}")
                }
                2 => {
                    bytes.truncate(offset);
                    format!("cut at {offset}")
                }
                3 => {
                    let lines: Vec<&str> = text[..line_swap_end].split('\n').collect();
                    let first = self.rng.next_below(lines.len() as u64) as usize;
                    let mut swapped = lines.clone();
                    let last = lines.len() - 1;
                    swapped.swap(first, (first + 1).min(last));
                    // The order of signature lines does not matter.
                    if swapped == lines || lines[first].starts_with('\u{2014}') {
                        continue;
                    }
                    bytes.splice(..line_swap_end, swapped.join("\n").into_bytes());
                    format!("line {first} swapped with the next")
                }
                _ => {
                    let bit = self.rng.next_below(8);
                    bytes[offset] ^= 1 << bit;
                    format!("bit {bit} of byte {offset}")
                }
            };
            match String::from_utf8(bytes) {
                Ok(changed) if changed != text => return (description, changed),
                _ => {}
            }
        }
    }
}
