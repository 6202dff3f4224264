//! Test vectors for inclusion and consistency proofs, with every kind of single change.

use std::collections::BTreeSet;

use blockdb::proof::{Hash, consistency_path, hash_leaf, inclusion_path};
use serde_json::{Value, json};

use super::{Maker, SIZES, base64, hash_list, hashes};
use crate::auditor;

impl Maker {
    pub(super) fn paths(&mut self) {
        for number in 0..70 {
            let log = self.any_log();
            let size = 1 + self.chance.below(SIZES[log]);
            let index = self.chance.below(size);
            let leaf = hash_leaf(&self.logs[log].leaves[index as usize]);
            let root = self.logs[log].root(size);
            let path = inclusion_path(&self.logs[log], index, size).expect("the tree is in memory");
            let input = json!({
                "leaf_hash": base64(&leaf), "index": index, "size": size,
                "path": hashes(&path), "root": base64(&root),
            });
            let name = format!("{number}: leaf {index} of {size}");
            self.case("inclusion", name.clone(), Some(json!({})), &input);
            self.bend("inclusion", &name, &input, &["leaf_hash", "root"]);
            for wrong in BTreeSet::from([index + 1, index ^ 1, size, u64::MAX]) {
                let name = format!("{name}, as leaf {wrong}");
                self.refused("inclusion", name, &input, "index", json!(wrong));
            }
            let wrong = 1 + self.chance.below(SIZES[log]);
            if !auditor::includes(&leaf, index, wrong, &path, &root) {
                let name = format!("{name}, as if of {wrong}");
                self.refused("inclusion", name, &input, "size", json!(wrong));
            }
        }
        for number in 0..60 {
            let log = self.any_log();
            let new = 1 + self.chance.below(SIZES[log]);
            let old = 1 + self.chance.below(new);
            let old_root = self.logs[log].root(old);
            let new_root = self.logs[log].root(new);
            let path = consistency_path(&self.logs[log], old, new).expect("the tree is in memory");
            let input = json!({
                "old_size": old, "old_root": base64(&old_root),
                "new_size": new, "new_root": base64(&new_root), "path": hashes(&path),
            });
            let name = format!("{number}: {old} to {new}");
            self.case("consistency", name.clone(), Some(json!({})), &input);
            self.bend("consistency", &name, &input, &["old_root", "new_root"]);
            for (field, wrong) in [("old_size", 0), ("old_size", new + 1), ("new_size", 0)] {
                let name = format!("{name}, {field} {wrong}");
                self.refused("consistency", name, &input, field, json!(wrong));
            }
            if !auditor::continues(old, &old_root, new + 1, &new_root, &path) {
                let name = format!("{name}, new_size {}", new + 1);
                self.refused("consistency", name, &input, "new_size", json!(new + 1));
            }
        }
    }

    /// Adds altered paths: a hash changed, removed, repeated or swapped, 64 hashes, and hashes of other lengths.
    fn bend(&mut self, kind: &'static str, name: &str, input: &Value, roots: &[&str]) {
        let path = hash_list(&input["path"]);
        let bits = self.chance.bytes::<2>();
        let flip = |hash: &mut Hash| hash[usize::from(bits[0] % 32)] ^= 1 << (bits[1] % 8);
        for field in roots {
            let mut hash: Hash = hash_list(&json!([input[field]]))[0];
            flip(&mut hash);
            self.refused(kind, format!("{name}, a bit of {field}"), input, field, base64(&hash));
        }
        let short = base64(&hash_list(&json!([input[roots[0]]]))[0][..31]);
        self.refused(kind, format!("{name}, {} of 31 bytes", roots[0]), input, roots[0], short);
        let mut longer = path.clone();
        longer.push([7; 32]);
        self.refused(kind, format!("{name}, a hash more"), input, "path", hashes(&longer));
        self.refused(kind, format!("{name}, 64 hashes"), input, "path", hashes(&[[7; 32]; 64]));
        if path.is_empty() {
            return;
        }
        let at = self.chance.below(path.len() as u64) as usize;
        let mut changed = path.clone();
        let mut cut = path.clone();
        let mut repeated = path.clone();
        flip(&mut changed[at]);
        cut.remove(at);
        repeated.insert(at, path[at]);
        for (what, path) in
            [("a bit changed", changed), ("one left out", cut), ("one twice", repeated)]
        {
            self.refused(kind, format!("{name}, hash {at}: {what}"), input, "path", hashes(&path));
        }
        if at > 0 {
            let mut swapped = path;
            swapped.swap(at, at - 1);
            let name = format!("{name}, hashes {at} and {} swapped", at - 1);
            self.refused(kind, name, input, "path", hashes(&swapped));
        }
    }
}
