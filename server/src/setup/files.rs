//! Reads and writes single files in the folders of servers.

use std::path::{Path, PathBuf};

use blockdb::unstable::system::{
    FileReadPermission, FileReplacement, RealVfs, make_private_folder,
};
use blockdb::{Error, MasterKey, Result};

use crate::config::read_file;

/// The text in the file at `path`. `purpose` names it in errors.
pub fn read(purpose: &str, path: impl AsRef<Path>) -> Result<String> {
    let bytes = read_file(purpose, &path.as_ref().to_string_lossy())?;
    Ok(blockdb::unstable::text::decode_text(&bytes)
        .map_err(|error| error.with_context(purpose))?
        .into())
}

/// Who may read the file `path`. Only certificates and verifier keys are public.
fn read_permission_of(path: &Path) -> FileReadPermission {
    let is_certificate = path.extension().is_some_and(|extension| extension == "crt");
    let is_public = is_certificate || path.ends_with("logs.txt") || path.ends_with("auditor.key");
    if is_public { FileReadPermission::All } else { FileReadPermission::Owner }
}

/// Replaces a file durably, and creates its folder.
pub fn write(path: &Path, text: &str) -> Result<()> {
    write_bytes(path, text.as_bytes())
}

/// Copies the file `from` byte by byte. `purpose` names it in errors.
pub fn copy(purpose: &str, from: &Path, to: &Path) -> Result<()> {
    write_bytes(&absolute(to)?, &read_file(purpose, &from.to_string_lossy())?)
}

/// Like [`write()`], for bytes.
pub fn write_bytes(path: &Path, bytes: &[u8]) -> Result<()> {
    path.parent().into_iter().try_for_each(create_folder)?;
    FileReplacement::new(path).readable_by(read_permission_of(path)).write(&RealVfs, bytes)
}

/// Creates a folder for its owner only, unless it exists.
pub fn create_folder(path: &Path) -> Result<()> {
    make_private_folder(&RealVfs, path)
}

/// Writes the file `path`, unless it exists.
pub fn write_missing(path: &Path, bytes: &[u8]) -> Result<()> {
    if path.exists() { Ok(()) } else { write_bytes(&absolute(path)?, bytes) }
}

/// Adds the keys of `source` to the end of the file of master keys at `path`. The file keeps its other keys, because
/// earlier backups need them.
pub fn add_master_keys(path: &Path, source: &MasterKey) -> Result<()> {
    let new_keys = source.export(&RealVfs)?;
    let mut keys = if path.exists() { MasterKey::file(path).export(&RealVfs)? } else { Vec::new() };
    if new_keys.iter().all(|key| keys.contains(key)) {
        return Ok(());
    }
    for key in new_keys {
        keys.retain(|earlier| *earlier != key);
        keys.push(key);
    }
    let lines = keys.iter().flat_map(|(_, text)| [text.as_str(), "\n"]);
    write(&absolute(path)?, &lines.collect::<String>())
}

/// The absolute form of `path`.
pub fn absolute(path: &Path) -> Result<PathBuf> {
    let absolute_path = std::path::absolute(path)
        .map_err(|error| Error::storage("find the absolute path of", path, error))?;
    // This drops a slash at the end.
    Ok(absolute_path.components().collect())
}

/// `path` as the value of a setting.
pub fn path_to_setting(path: PathBuf) -> Result<String> {
    path.into_os_string().into_string().map_err(|path| {
        Error::invalid(format!("the path {path:?} is not UTF-8, so no setting can name it"))
    })
}
