//! The files with the secret keys, readable only by their owner.

use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use zeroize::Zeroizing;

use crate::disk::atomic_replace::{FileReadPermission, FileReplacement};
use crate::disk::if_exists::if_exists;
use crate::disk::{FileAccess, Vfs};
use crate::error::{Error, IoResultExt, Result};
use crate::host::Host;
use crate::proof::{KeyKind, SigningKey};

const KEY_FILE_BYTES_MAX: u64 = 1024;

pub(crate) fn key_folder(dir: &Path) -> PathBuf {
    dir.join("global_metadata").join("keys")
}

/// The files of a pair's secrets in the key folder.
pub(crate) fn key_paths(dir: &Path, number: u32) -> [PathBuf; 2] {
    ["log", "cose"].map(|kind| key_folder(dir).join(format!("{kind}-{number}.key")))
}

pub(super) fn create_key_folder(vfs: &dyn Vfs, dir: &Path) -> Result<()> {
    let folder = key_folder(dir);
    let result = vfs.create_dir(&folder).and_then(|()| vfs.sync_dir(&dir.join("global_metadata")));
    result.during("create folder", &folder)
}

pub(super) fn generate_key(
    host: &Host,
    path: &Path,
    name: &str,
    kind: KeyKind,
) -> Result<SigningKey> {
    let mut seed = Zeroizing::new([0; 32]);
    host.random.fill(&mut *seed);
    let key = SigningKey::from_seed(name, kind, &seed)?;
    write_key(&*host.vfs, path, &key).map(|()| key)
}

pub(super) fn write_key(vfs: &dyn Vfs, path: &Path, key: &SigningKey) -> Result<()> {
    let line = Zeroizing::new([key.to_text().as_bytes(), b"\n"].concat());
    // `verify` knows the temporary file by this name.
    let file = FileReplacement::new(path).temp_path(path.with_extension("tmp"));
    file.readable_by(FileReadPermission::Owner).write(vfs, &line)
}

/// Reads a key. One in PEM gets this `name` and `kind`, so it can be created before its database, whose id is a part
/// of the name.
pub(crate) fn read_key(
    vfs: &dyn Vfs,
    path: &Path,
    name: &str,
    kind: KeyKind,
) -> Result<Option<SigningKey>> {
    let file = if_exists(vfs.open(path, FileAccess::Read)).during("open", path)?;
    let Some(file) = file else { return Ok(None) };
    let read = || {
        let mut bytes = Zeroizing::new(vec![0; file.size()?.min(KEY_FILE_BYTES_MAX) as usize]);
        file.read_exact_at(&mut bytes, 0)?;
        Ok(bytes)
    };
    let bytes = read().during("read", path)?;
    let text = crate::text::decode_text(&bytes).map_err(|_| Error::invalid("not text"));
    let key = text.and_then(|text| match text.starts_with("-----") {
        true => from_pem(name, kind, &text),
        false => SigningKey::parse(&Zeroizing::new(text.replace("\r\n", "\n"))),
    });
    key.map(Some).map_err(|error| {
        Error::invalid(format!("{} holds no signing key: {}", path.display(), error.detail()))
    })
}

/// Parses an Ed25519 key in PEM, as `openssl genpkey -algorithm ed25519` writes it (RFC 8410, section 7). Errors never
/// contain any part of the secret.
fn from_pem(name: &str, kind: KeyKind, text: &str) -> Result<SigningKey> {
    /// The DER before the seed.
    const DER_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
    let parse_key = || {
        let rest = text.trim().strip_prefix("-----BEGIN PRIVATE KEY-----")?;
        let encoded = rest.strip_suffix("-----END PRIVATE KEY-----")?.trim();
        let bytes = Zeroizing::new(STANDARD.decode(encoded).ok()?);
        Some(SigningKey::from_seed(name, kind, bytes.strip_prefix(DER_PREFIX)?.try_into().ok()?))
    };
    let detail = "the PEM is not an unencrypted Ed25519 key; create one with `openssl genpkey -algorithm ed25519`";
    parse_key().ok_or_else(|| Error::invalid(detail))?
}
