//! Test vectors for leaves with their salt and body, and for files of verifier keys.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use blockdb::proof::{VerifierKey, hash_leaf};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::{VectorGenerator, base64};

impl VectorGenerator {
    pub(super) fn add_leaf_vectors(&mut self) {
        for seq in 0..24_u64 {
            let log = &self.logs[5];
            let leaf = log.leaves[seq as usize].clone();
            // The opening of a leaf is its salt and body.
            let opening = log.opening(seq);
            let kind = if log.is_record(seq) { 1 } else { 2 };
            let input = json!({
                "leaf": base64(&leaf), "salt": base64(&opening.salt), "body": base64(&opening.body),
            });
            let expect =
                json!({ "seq": seq, "kind": kind, "leaf_hash": base64(&hash_leaf(&leaf)) });
            self.add_case("leaf", format!("seq {seq}"), Some(expect), &input);
            for field in ["salt", "body"] {
                let bytes = STANDARD.decode(input[field].as_str().unwrap_or_default());
                let mut bytes = bytes.expect("it was encoded above");
                let offset = self.rng.next_below(bytes.len() as u64) as usize;
                bytes[offset] ^= 1 << self.rng.next_below(8);
                let name = format!("seq {seq}, a bit of {field}");
                self.add_invalid_case("leaf", name, &input, field, base64(&bytes));
                bytes.push(0);
                let name = format!("seq {seq}, {field} longer");
                self.add_invalid_case("leaf", name, &input, field, base64(&bytes));
            }
            for (description, offset, byte) in [
                ("13 fields", 0, 0x8d),
                ("an indefinite array", 0, 0x9f),
                ("a newer version", 1, 2),
                ("an older version", 1, 0),
                ("an unknown kind", 2, 6),
            ] {
                let mut changed = leaf.clone();
                changed[offset] = byte;
                self.add_invalid_case(
                    "leaf",
                    format!("seq {seq}, {description}"),
                    &input,
                    "leaf",
                    base64(&changed),
                );
            }
            let non_minimal_cbor = [&leaf[..3], &[0x18], &leaf[3..]].concat();
            let name = format!("seq {seq}, a head that could be shorter");
            self.add_invalid_case("leaf", name, &input, "leaf", base64(&non_minimal_cbor));
            let cut_len = self.rng.next_below(leaf.len() as u64) as usize;
            let name = format!("seq {seq}, cut to {cut_len} bytes");
            self.add_invalid_case("leaf", name, &input, "leaf", base64(&leaf[..cut_len]));
            let longer = [&leaf[..], &[0xf6]].concat();
            self.add_invalid_case(
                "leaf",
                format!("seq {seq}, longer"),
                &input,
                "leaf",
                base64(&longer),
            );
        }
    }

    pub(super) fn add_key_vectors(&mut self) {
        let keys: Vec<VerifierKey> = [
            &self.signers.log_key,
            &self.signers.previous_log_key,
            &self.signers.cose_key,
            &self.signers.witness,
            &self.signers.unknown_witness,
        ]
        .map(|key| key.verifier())
        .into();
        let expected_json = |keys: &[(&VerifierKey, Option<u64>)]| -> Value {
            let key = |(key, until): &(&VerifierKey, Option<u64>)| {
                json!({
                    "name": key.name(), "id": format!("{:08x}", key.id()),
                    "public": base64(&key.public_bytes()), "until": until,
                })
            };
            json!({ "keys": keys.iter().map(key).collect::<Vec<_>>() })
        };
        for key in &keys {
            let line = key.to_string();
            let expected = expected_json(&[(key, None)]);
            self.add_case(
                "key",
                format!("key {:08x}", key.id()),
                Some(expected),
                &json!({ "file": line }),
            );
            for offset in (0..line.len()).step_by(2) {
                let bit = self.rng.next_below(7);
                let mut changed = line.clone().into_bytes();
                changed[offset] ^= 1 << bit;
                let changed = String::from_utf8(changed).expect("seven bits are ASCII");
                let name = format!("key {:08x}, bit {bit} of character {offset}", key.id());
                self.add_case("key", name, None, &json!({ "file": changed }));
            }
        }
        let (current_key, previous_key) = (&keys[0], &keys[1]);
        for (name, file, expected) in [
            (
                "a file",
                format!("# keys\n\n{current_key}\n  {previous_key} until 40 \n"),
                vec![(current_key, None), (previous_key, Some(40))],
            ),
            (
                "carriage returns",
                format!("{current_key}\r\n{previous_key}\r\n"),
                vec![(current_key, None), (previous_key, None)],
            ),
            ("until 0", format!("{current_key} until 0"), vec![(current_key, Some(0))]),
        ] {
            self.add_case(
                "key",
                name.to_owned(),
                Some(expected_json(&expected)),
                &json!({ "file": file }),
            );
        }
        for (name, file) in [
            ("nothing", String::new()),
            ("comments only", "# nothing\n".to_owned()),
            ("two keys on a line", format!("{current_key} {previous_key}")),
            ("until nothing", format!("{current_key} until")),
            ("until a number with a zero before it", format!("{current_key} until 040")),
            ("until too large a number", format!("{current_key} until 18446744073709551616")),
            ("one bad line of two", format!("{current_key}\nx\n")),
            ("a small-order point", small_order_key()),
        ] {
            self.add_case("key", name.to_owned(), None, &json!({ "file": file }));
        }
    }
}

/// Returns a key with a correct id whose point is the neutral element. Anyone can create signatures for it.
fn small_order_key() -> String {
    let mut key = [0; 33];
    key[0] = 1;
    key[1] = 1;
    let id = Sha256::digest([b"x\n", &key[..]].concat());
    let id: String = id[..4].iter().map(|byte| format!("{byte:02x}")).collect();
    format!("x+{id}+{}", STANDARD.encode(key))
}
