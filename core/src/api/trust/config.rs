//! Creates a [`Trust`] from configuration values: a verifier key, which is a line or a file of lines, and a
//! state file. Errors name the setting and the file. They never repeat a value that may be secret.

use std::path::Path;
use std::sync::Arc;

use super::Trust;
use super::file::read_bounded;
use crate::disk::Vfs;
use crate::error::{Error, Result};
use crate::limits::VERIFIER_KEYS_BYTES_MAX;
use crate::proof::VerifierKeys;

impl Trust {
    /// Creates the trust from a configuration. `verifier_key` is a key's line, which contains a `+` and may
    /// end with ` until SIZE`, or the path of a file of such lines. `state` is the file in which checkpoints
    /// are stored. Without `verifier_key`, every verification returns `unverified`.
    pub fn from_config(
        vfs: &Arc<dyn Vfs>,
        verifier_key: Option<&str>,
        state: Option<&Path>,
    ) -> Result<Trust> {
        let keys = match verifier_key {
            Some(text) => keys_from_setting(&**vfs, text)?,
            None => VerifierKeys::new(),
        };
        Trust::new(keys, state.map(|path| (Arc::clone(vfs), path.to_owned())))
    }
}

fn keys_from_setting(vfs: &dyn Vfs, text: &str) -> Result<VerifierKeys> {
    let text = text.trim();
    if text.is_empty() {
        return Err(Error::invalid("verifier_key is empty; use a key's line or a file"));
    }
    if VerifierKeys::has_secret(text) {
        let detail = "verifier_key is a signing key, which is secret; use the line that \
                      `blockdb verifier-key` prints";
        return Err(Error::invalid(detail));
    }
    let parsed_keys = text.contains('+').then(|| VerifierKeys::parse(text));
    match parsed_keys {
        Some(Ok(keys)) => Ok(keys),
        Some(Err(parse_error)) => match keys_from_file_if_exists(vfs, Path::new(text)) {
            Ok(Some(keys)) => Ok(keys),
            // A malformed line may also be an invalid path for the operating system.
            Ok(None) => Err(invalid_setting_error(&parse_error)),
            Err(error) if error.file_and_offset().is_some() => {
                Err(invalid_setting_error(&parse_error))
            }
            Err(error) => Err(error),
        },
        None => verifier_keys_from_file(vfs, Path::new(text)),
    }
}

fn invalid_setting_error(parse_error: &Error) -> Error {
    Error::invalid(format!(
        "verifier_key is neither a key's line ({}) nor a file that exists",
        parse_error.detail()
    ))
}

/// Reads a file of verifier keys, one per line, usually with the newest first. Empty lines and lines that
/// begin with `#` are skipped. `invalid_argument` names the file and the line.
pub fn verifier_keys_from_file(vfs: &dyn Vfs, path: &Path) -> Result<VerifierKeys> {
    VerifierKeys::of_file(path, read_bounded(vfs, path, VERIFIER_KEYS_BYTES_MAX)?.as_deref())
}

fn keys_from_file_if_exists(vfs: &dyn Vfs, path: &Path) -> Result<Option<VerifierKeys>> {
    let content = read_bounded(vfs, path, VERIFIER_KEYS_BYTES_MAX)?;
    content.map(|bytes| VerifierKeys::of_file(path, Some(&bytes))).transpose()
}
