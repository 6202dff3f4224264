//! The token of a client. If it is in a file, the file is read again after the server has refused the token.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tonic::metadata::{Ascii, MetadataValue};

use crate::access::has_token_format;
use crate::api::trust::read_bounded;
use crate::client::security::FILE_BYTES_MAX;
use crate::disk::Vfs;
use crate::error::{Error, Result};
use crate::host::locks::Mutex;
use crate::text::decode_text;

/// Every JSON Web Token begins with this text, which is `{"` in base64.
const JWT_PREFIX: &str = "eyJ";

/// The value of the header `authorization`.
pub(in crate::client) type TokenHeader = MetadataValue<Ascii>;

/// A token, which is never displayed.
pub(in crate::client) struct ClientToken {
    header: Mutex<TokenHeader>,
    file: Option<(Arc<dyn Vfs>, PathBuf)>,
}

impl fmt::Debug for ClientToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientToken").finish_non_exhaustive()
    }
}

impl ClientToken {
    /// Takes the token in `text`, or in the file that `text` names. Errors do not repeat the text, because it may be a
    /// mistyped token.
    pub fn load(vfs: &Arc<dyn Vfs>, text: &str) -> Result<Self> {
        // A program may have read the text from a file with a byte-order mark.
        let text = text.trim_start_matches('\u{FEFF}').trim();
        if is_token(text) {
            return Ok(ClientToken { header: Mutex::new(header_of(text)?), file: None });
        }
        let header = Mutex::new(read_header(&**vfs, text.as_ref())?);
        // The program may change its working directory.
        let path = std::path::absolute(text).unwrap_or_else(|_| text.into());
        Ok(ClientToken { header, file: Some((vfs.clone(), path)) })
    }

    /// The header for the next call.
    pub fn header(&self) -> TokenHeader {
        self.header.lock().clone()
    }

    /// Whether the token comes from a file.
    pub fn has_file(&self) -> bool {
        self.file.is_some()
    }

    /// Reads the file again, if there is one. Returns whether the token is now another one than `refused`.
    pub fn renew(&self, refused: &TokenHeader) -> Result<bool> {
        let Some((vfs, path)) = &self.file else { return Ok(false) };
        let header = read_header(&**vfs, path)?;
        let is_new = header != *refused;
        *self.header.lock() = header;
        Ok(is_new)
    }
}

fn is_token(text: &str) -> bool {
    has_token_format(text) || text.starts_with(JWT_PREFIX)
}

fn header_of(token: &str) -> Result<TokenHeader> {
    let mut header: TokenHeader = format!("Bearer {token}")
        .parse()
        .map_err(|_| Error::invalid("the token contains invalid characters"))?;
    header.set_sensitive(true);
    Ok(header)
}

fn read_header(vfs: &dyn Vfs, path: &Path) -> Result<TokenHeader> {
    let unknown_token_error = || {
        Error::invalid(
            "the given token is neither a token of BlockDB, nor a JSON Web Token, nor a file with one",
        )
    };
    let bytes = read_bounded(vfs, path, FILE_BYTES_MAX).map_err(|_| unknown_token_error())?;
    let bytes = bytes.ok_or_else(unknown_token_error)?;
    let content = decode_text(&bytes).map_err(|_| unknown_token_error())?;
    match content.trim() {
        token if is_token(token) => header_of(token),
        _ => Err(Error::invalid("the file given as token contains no token")),
    }
}
