//! `SHA256SUMS`, the checksums of a folder of packages in the format of `sha256sum --check`.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context;
use sha2::{Digest, Sha256};

use crate::workspace::path_arg;

const CHECKSUMS_FILE: &str = "SHA256SUMS";

/// Writes the checksums of the other files in `folder`.
pub fn write(folder: &Path) -> anyhow::Result<()> {
    Ok(std::fs::write(folder.join(CHECKSUMS_FILE), checksums(folder)?)?)
}

/// The checksum and the name of each file in `folder`, sorted by name.
fn checksums(folder: &Path) -> anyhow::Result<String> {
    let mut lines = BTreeMap::new();
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        let name = path.file_name().context("a file has a name")?.to_string_lossy().into_owned();
        if path.is_file() && name != CHECKSUMS_FILE {
            let bytes = std::fs::read(&path).with_context(|| path_arg(&path))?;
            let hash: String =
                Sha256::digest(&bytes).iter().map(|byte| format!("{byte:02x}")).collect();
            lines.insert(name.clone(), format!("{hash}  {name}\n"));
        }
    }
    Ok(lines.into_values().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksums_have_the_format_of_sha256sum_and_leave_out_their_own_file() {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in [("b.tgz", "abc"), ("a.whl", ""), (CHECKSUMS_FILE, "old")] {
            std::fs::write(folder.path().join(name), text).unwrap();
        }
        // The hashes of the empty text and of "abc" are those of FIPS 180-4.
        assert_eq!(
            checksums(folder.path()).unwrap(),
            "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855  a.whl\n\
             ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad  b.tgz\n"
        );
    }
}
