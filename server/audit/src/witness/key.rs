//! The file with the secret key of a witness.

use std::path::Path;

use blockdb::proof::WitnessKey;
use blockdb::unstable::system::{FileReadPermission, FileReplacement, Host, read_if_exists};
use blockdb::{Error, Result};
use zeroize::Zeroizing;

/// The name of the file in the witness's folder.
const KEY_FILE: &str = "witness.key";
/// A key has about 400 bytes at most.
const KEY_FILE_BYTES_MAX: usize = 4 << 10;

/// Reads the key in the folder `dir`. Returns `None` if there is none, and an error if the witness is not called `name`.
pub fn read(host: &Host, dir: &Path, name: Option<&str>) -> Result<Option<WitnessKey>> {
    let path = dir.join(KEY_FILE);
    let Some(bytes) = read_if_exists(&*host.vfs, &path, KEY_FILE_BYTES_MAX)? else {
        return Ok(None);
    };
    let bytes = Zeroizing::new(bytes);
    let text = String::from_utf8_lossy(&bytes);
    // The error of the parser contains no part of the secret.
    let key = WitnessKey::parse(&text)
        .map_err(|error| Error::corrupt(&path, 0, error.detail().to_owned()))?;
    match name {
        Some(name) if name != key.name() => Err(Error::invalid(format!(
            "this witness is called {:?}; for another name, use a new folder",
            key.name()
        ))),
        _ => Ok(Some(key)),
    }
}

/// Reads the key in the folder `dir`, whose lock the caller holds. A new witness gets a new key with the name `name`.
pub fn read_or_create(host: &Host, dir: &Path, name: Option<&str>) -> Result<WitnessKey> {
    if let Some(key) = read(host, dir, name)? {
        return Ok(key);
    }
    let name = name.ok_or_else(|| {
        Error::invalid("a new witness needs a name, such as witness.example.com; use --name")
    })?;
    let mut seed = Zeroizing::new([0_u8; 32]);
    host.random.fill_snapshot_safe(seed.as_mut_slice());
    let key = WitnessKey::from_seed(name, &seed)?;
    let path = dir.join(KEY_FILE);
    let line = Zeroizing::new([key.to_text().as_bytes(), b"\n"].concat());
    let file = FileReplacement::new(&path).temp_path(path.with_extension("tmp"));
    file.readable_by(FileReadPermission::Owner).write(&*host.vfs, &line)?;
    Ok(key)
}
