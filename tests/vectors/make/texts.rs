//! Test vectors for signed checkpoints and tlog-proofs, with single changes.

use serde_json::json;

use super::{Maker, SIZES, base64};
use crate::vectors::log::ORIGIN;

impl Maker {
    pub(super) fn checkpoints(&mut self) {
        for number in 0..24_usize {
            let log = number % self.logs.len();
            let size = 1 + self.chance.below(SIZES[log]);
            self.logs[log].has_stranger = number % 3 == 0;
            let note = self.logs[log].note(size, &self.signers);
            self.logs[log].has_stranger = false;
            let root = base64(&self.logs[log].root(size));
            let expect = |witnesses: &[&str]| json!({ "origin": ORIGIN, "size": size, "root": root, "witnesses": witnesses });
            let input = json!({ "note": note, "keys": "shop", "witnesses_min": 1 });
            let name = format!("{number}: size {size}");
            let known = expect(&[self.signers.witness.name()]);
            self.case("checkpoint", name.clone(), Some(known), &input);
            let alone = json!({ "note": note, "keys": "log", "witnesses_min": 0 });
            let unseen = expect(&[]);
            self.case("checkpoint", format!("{name}, no witness known"), Some(unseen), &alone);
            self.refused(
                "checkpoint",
                format!("{name}, its key unknown"),
                &input,
                "keys",
                json!("none_of_it"),
            );
            self.refused(
                "checkpoint",
                format!("{name}, two witnesses due"),
                &input,
                "witnesses_min",
                json!(2),
            );
            if number % 3 != 0 {
                for round in 0..22 {
                    let (what, changed) = self.spoil(&note, note.len());
                    let name = format!("{name}, change {round}: {what}");
                    self.refused("checkpoint", name, &input, "note", json!(changed));
                }
            }
        }
    }

    pub(super) fn proofs(&mut self) {
        for number in 0..28 {
            let (log, size, seq) = self.any_record();
            self.logs[log].has_stranger = number % 4 == 0;
            let proof = self.logs[log].proof(seq, size, &self.signers).to_string();
            self.logs[log].has_stranger = false;
            let leaf = base64(&self.logs[log].leaves[seq as usize]);
            let input = json!({ "proof": proof, "leaf": leaf, "keys": "shop", "witnesses_min": 1 });
            let name = format!("{number}: leaf {seq} of {size}");
            let expect = json!({ "index": seq, "size": size });
            self.case("proof", name.clone(), Some(expect.clone()), &input);
            let mut extra = input.clone();
            extra["proof"] = json!(proof.replacen("index", "extra AAEC\nindex", 1));
            self.case("proof", format!("{name}, with extra"), Some(expect), &extra);
            let other = (seq + 1) % size;
            let other = base64(&self.logs[log].leaves[other as usize]);
            self.refused("proof", format!("{name}, another leaf"), &input, "leaf", other);
            if number % 4 == 0 {
                continue;
            }
            for round in 0..18 {
                let head = proof.find("\n\n").unwrap_or_default();
                let (what, changed) = self.spoil(&proof, head);
                let name = format!("{name}, change {round}: {what}");
                self.refused("proof", name, &input, "proof", json!(changed));
            }
        }
    }

    /// Returns the text with one change that keeps it valid UTF-8: of a bit, of a character, or of two lines before
    /// `head_end`.
    fn spoil(&mut self, text: &str, head_end: usize) -> (String, String) {
        loop {
            let at = self.chance.below(text.len() as u64) as usize;
            let mut bytes = text.as_bytes().to_vec();
            let what = match self.chance.below(8) {
                0 => {
                    bytes.remove(at);
                    format!("byte {at} left out")
                }
                1 => {
                    bytes.insert(at, b"\nA0 =+"[at % 6]);
                    format!("a byte before {at}")
                }
                2 => {
                    bytes.truncate(at);
                    format!("cut at {at}")
                }
                3 => {
                    let lines: Vec<&str> = text[..head_end].split('\n').collect();
                    let first = self.chance.below(lines.len() as u64) as usize;
                    let mut swapped = lines.clone();
                    let last = lines.len() - 1;
                    swapped.swap(first, (first + 1).min(last));
                    // The order of signature lines does not matter.
                    if swapped == lines || lines[first].starts_with('\u{2014}') {
                        continue;
                    }
                    bytes.splice(..head_end, swapped.join("\n").into_bytes());
                    format!("line {first} swapped with the next")
                }
                _ => {
                    let bit = self.chance.below(8);
                    bytes[at] ^= 1 << bit;
                    format!("bit {bit} of byte {at}")
                }
            };
            match String::from_utf8(bytes) {
                Ok(changed) if changed != text => return (what, changed),
                _ => {}
            }
        }
    }
}
