//! Checks that the generated files match the current protocol.

use sha2::{Digest, Sha256};

#[test]
fn the_generated_files_are_those_of_the_protocol() {
    let mut hasher = Sha256::new();
    hasher.update(include_bytes!("../blockdb/v1/blockdb.proto"));
    hasher.update(include_bytes!("../blockdb/cluster/v1/cluster.proto"));
    let hash: String = hasher.finalize().iter().map(|byte| format!("{byte:02x}")).collect();
    let stored_hash = include_str!("../src/generated/source.sha256").trim();
    assert_eq!(hash, stored_hash, "generate it again; proto/README.md has the command");
}
