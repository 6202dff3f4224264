//! Test vectors for inclusion and consistency proofs, with every kind of single change.

use std::collections::BTreeSet;

use blockdb::proof::{Hash, consistency_path, hash_leaf, inclusion_path};
use serde_json::{Value, json};

use super::{LOG_SIZES, VectorGenerator, base64, hashes_from_json, hashes_to_json};
use crate::auditor;

impl VectorGenerator {
    pub(super) fn add_path_vectors(&mut self) {
        for number in 0..70 {
            let log_index = self.random_log_index();
            let size = 1 + self.rng.next_below(LOG_SIZES[log_index]);
            let index = self.rng.next_below(size);
            let leaf = hash_leaf(&self.logs[log_index].leaves[index as usize]);
            let root = self.logs[log_index].root(size);
            let path =
                inclusion_path(&self.logs[log_index], index, size).expect("the tree is in memory");
            let input = json!({
                "leaf_hash": base64(&leaf), "index": index, "size": size,
                "path": hashes_to_json(&path), "root": base64(&root),
            });
            let name = format!("{number}: leaf {index} of {size}");
            self.add_case("inclusion", name.clone(), Some(json!({})), &input);
            self.add_mutated_paths("inclusion", &name, &input, &["leaf_hash", "root"]);
            for wrong in BTreeSet::from([index + 1, index ^ 1, size, u64::MAX]) {
                let name = format!("{name}, as leaf {wrong}");
                self.add_invalid_case("inclusion", name, &input, "index", json!(wrong));
            }
            let wrong = 1 + self.rng.next_below(LOG_SIZES[log_index]);
            if !auditor::verify_inclusion(&leaf, index, wrong, &path, &root) {
                let name = format!("{name}, as if of {wrong}");
                self.add_invalid_case("inclusion", name, &input, "size", json!(wrong));
            }
        }
        for number in 0..60 {
            let log_index = self.random_log_index();
            let new_size = 1 + self.rng.next_below(LOG_SIZES[log_index]);
            let old_size = 1 + self.rng.next_below(new_size);
            let old_root = self.logs[log_index].root(old_size);
            let new_root = self.logs[log_index].root(new_size);
            let path = consistency_path(&self.logs[log_index], old_size, new_size)
                .expect("the tree is in memory");
            let input = json!({
                "old_size": old_size, "old_root": base64(&old_root),
                "new_size": new_size, "new_root": base64(&new_root), "path": hashes_to_json(&path),
            });
            let name = format!("{number}: {old_size} to {new_size}");
            self.add_case("consistency", name.clone(), Some(json!({})), &input);
            self.add_mutated_paths("consistency", &name, &input, &["old_root", "new_root"]);
            for (field, wrong) in [("old_size", 0), ("old_size", new_size + 1), ("new_size", 0)] {
                let name = format!("{name}, {field} {wrong}");
                self.add_invalid_case("consistency", name, &input, field, json!(wrong));
            }
            if !auditor::verify_consistency_path(
                old_size,
                &old_root,
                new_size + 1,
                &new_root,
                &path,
            ) {
                let name = format!("{name}, new_size {}", new_size + 1);
                self.add_invalid_case("consistency", name, &input, "new_size", json!(new_size + 1));
            }
        }
    }

    /// Adds altered paths: a hash changed, removed, repeated or swapped, 64 hashes, and hashes of other lengths.
    fn add_mutated_paths(
        &mut self,
        kind: &'static str,
        name: &str,
        input: &Value,
        hash_fields: &[&str],
    ) {
        let path = hashes_from_json(&input["path"]);
        let bits = self.rng.bytes::<2>();
        let flip = |hash: &mut Hash| hash[usize::from(bits[0] % 32)] ^= 1 << (bits[1] % 8);
        for field in hash_fields {
            let mut hash: Hash = hashes_from_json(&json!([input[field]]))[0];
            flip(&mut hash);
            self.add_invalid_case(
                kind,
                format!("{name}, a bit of {field}"),
                input,
                field,
                base64(&hash),
            );
        }
        let short = base64(&hashes_from_json(&json!([input[hash_fields[0]]]))[0][..31]);
        self.add_invalid_case(
            kind,
            format!("{name}, {} of 31 bytes", hash_fields[0]),
            input,
            hash_fields[0],
            short,
        );
        let mut longer = path.clone();
        longer.push([7; 32]);
        self.add_invalid_case(
            kind,
            format!("{name}, a hash more"),
            input,
            "path",
            hashes_to_json(&longer),
        );
        self.add_invalid_case(
            kind,
            format!("{name}, 64 hashes"),
            input,
            "path",
            hashes_to_json(&[[7; 32]; 64]),
        );
        if path.is_empty() {
            return;
        }
        let hash_index = self.rng.next_below(path.len() as u64) as usize;
        let mut changed = path.clone();
        let mut shortened = path.clone();
        let mut repeated = path.clone();
        flip(&mut changed[hash_index]);
        shortened.remove(hash_index);
        repeated.insert(hash_index, path[hash_index]);
        for (description, path) in
            [("a bit changed", changed), ("one left out", shortened), ("one twice", repeated)]
        {
            self.add_invalid_case(
                kind,
                format!("{name}, hash {hash_index}: {description}"),
                input,
                "path",
                hashes_to_json(&path),
            );
        }
        if hash_index > 0 {
            let mut swapped = path;
            swapped.swap(hash_index, hash_index - 1);
            let name = format!("{name}, hashes {hash_index} and {} swapped", hash_index - 1);
            self.add_invalid_case(kind, name, input, "path", hashes_to_json(&swapped));
        }
    }
}
