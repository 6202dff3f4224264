//! The file of verifier keys. Errors name the file, and never repeat a value that may be secret.

use std::io::{ErrorKind, Read};
use std::path::Path;

use super::{SECRET_PREFIX, VerifierKeys};
use crate::error::{Error, IoResultExt, Result, check_limit};
use crate::limits::VERIFIER_KEYS_BYTES_MAX;
use crate::text::decode_text;

impl VerifierKeys {
    /// Reads a file of verifier keys from the file system. [`VerifierKeys::parse`] describes its lines.
    /// `invalid_argument` names the file and the line.
    #[allow(clippy::disallowed_methods, reason = "the trait for files is in the engine")]
    pub fn from_file(path: impl AsRef<Path>) -> Result<Self> {
        let path = path.as_ref();
        let file = match std::fs::File::open(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Self::of_file(path, None),
            result => result.during("open", path)?,
        };
        let size = file.metadata().during("read", path)?.len();
        let limit_name = format!("the size of {} in bytes", path.display());
        check_limit(&limit_name, size, VERIFIER_KEYS_BYTES_MAX)?;
        let mut bytes = Vec::new();
        file.take(size).read_to_end(&mut bytes).during("read", path)?;
        Self::of_file(path, Some(&bytes))
    }

    /// Parses the content of the file at `path`, which is `None` if there is no such file.
    #[doc(hidden)]
    pub fn of_file(path: &Path, content: Option<&[u8]>) -> Result<Self> {
        let bytes = content.ok_or_else(|| {
            Error::invalid(format!("there is no file of verifier keys at {}", path.display()))
        })?;
        let invalid_error = |detail: &str| Error::invalid(format!("{}: {detail}", path.display()));
        let text = decode_text(bytes)
            .map_err(|error| invalid_error(&format!("it is {}", error.detail())))?;
        if Self::has_secret(&text) {
            return Err(invalid_error(
                "it contains a signing key, which is secret; use a file of verifier keys",
            ));
        }
        Self::parse(&text).map_err(|error| invalid_error(error.detail()))
    }

    /// Whether a line of `text` is a signing key.
    #[doc(hidden)]
    pub fn has_secret(text: &str) -> bool {
        text.lines().any(|line| line.trim_start().starts_with(SECRET_PREFIX))
    }
}
