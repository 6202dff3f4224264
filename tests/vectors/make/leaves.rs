//! Test vectors for leaves with their salt and body, and for files of verifier keys.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use blockdb::proof::{VerifierKey, hash_leaf};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::{Maker, base64};

impl Maker {
    pub(super) fn leaves(&mut self) {
        for seq in 0..24_u64 {
            let log = &self.logs[5];
            let leaf = log.leaves[seq as usize].clone();
            let opening = log.opening(seq);
            let kind = if log.is_record(seq) { 1 } else { 2 };
            let input = json!({
                "leaf": base64(&leaf), "salt": base64(&opening.salt), "body": base64(&opening.body),
            });
            let expect =
                json!({ "seq": seq, "kind": kind, "leaf_hash": base64(&hash_leaf(&leaf)) });
            self.case("leaf", format!("seq {seq}"), Some(expect), &input);
            for field in ["salt", "body"] {
                let bytes = STANDARD.decode(input[field].as_str().unwrap_or_default());
                let mut bytes = bytes.expect("it was encoded above");
                let at = self.chance.below(bytes.len() as u64) as usize;
                bytes[at] ^= 1 << self.chance.below(8);
                let name = format!("seq {seq}, a bit of {field}");
                self.refused("leaf", name, &input, field, base64(&bytes));
                bytes.push(0);
                let name = format!("seq {seq}, {field} longer");
                self.refused("leaf", name, &input, field, base64(&bytes));
            }
            for (what, at, with) in [
                ("13 fields", 0, 0x8d),
                ("an indefinite array", 0, 0x9f),
                ("a newer version", 1, 2),
                ("an older version", 1, 0),
                ("an unknown kind", 2, 6),
            ] {
                let mut changed = leaf.clone();
                changed[at] = with;
                self.refused(
                    "leaf",
                    format!("seq {seq}, {what}"),
                    &input,
                    "leaf",
                    base64(&changed),
                );
            }
            let longer_head = [&leaf[..3], &[0x18], &leaf[3..]].concat();
            let name = format!("seq {seq}, a head that could be shorter");
            self.refused("leaf", name, &input, "leaf", base64(&longer_head));
            let cut = self.chance.below(leaf.len() as u64) as usize;
            let name = format!("seq {seq}, cut to {cut} bytes");
            self.refused("leaf", name, &input, "leaf", base64(&leaf[..cut]));
            let longer = [&leaf[..], &[0xf6]].concat();
            self.refused("leaf", format!("seq {seq}, longer"), &input, "leaf", base64(&longer));
        }
    }

    pub(super) fn keys(&mut self) {
        let keys: Vec<VerifierKey> = [
            &self.signers.log,
            &self.signers.older,
            &self.signers.cose,
            &self.signers.witness,
            &self.signers.stranger,
        ]
        .map(|key| key.verifier())
        .into();
        let expect = |keys: &[(&VerifierKey, Option<u64>)]| -> Value {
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
            let found = expect(&[(key, None)]);
            self.case(
                "key",
                format!("key {:08x}", key.id()),
                Some(found),
                &json!({ "file": line }),
            );
            for at in (0..line.len()).step_by(2) {
                let bit = self.chance.below(7);
                let mut changed = line.clone().into_bytes();
                changed[at] ^= 1 << bit;
                let changed = String::from_utf8(changed).expect("seven bits are ASCII");
                let name = format!("key {:08x}, bit {bit} of character {at}", key.id());
                self.case("key", name, None, &json!({ "file": changed }));
            }
        }
        let (new, old) = (&keys[0], &keys[1]);
        for (name, file, found) in [
            (
                "a file",
                format!("# keys\n\n{new}\n  {old} until 40 \n"),
                vec![(new, None), (old, Some(40))],
            ),
            ("carriage returns", format!("{new}\r\n{old}\r\n"), vec![(new, None), (old, None)]),
            ("until 0", format!("{new} until 0"), vec![(new, Some(0))]),
        ] {
            self.case("key", name.to_owned(), Some(expect(&found)), &json!({ "file": file }));
        }
        for (name, file) in [
            ("nothing", String::new()),
            ("comments only", "# nothing\n".to_owned()),
            ("two keys on a line", format!("{new} {old}")),
            ("until nothing", format!("{new} until")),
            ("until a number with a zero before it", format!("{new} until 040")),
            ("until too large a number", format!("{new} until 18446744073709551616")),
            ("one bad line of two", format!("{new}\nx\n")),
            ("a small-order point", small_order_key()),
        ] {
            self.case("key", name.to_owned(), None, &json!({ "file": file }));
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
