//! The encodings in which PostgreSQL accepts bytes that it cannot convert to UTF-8. It would refuse to send such a value, and with it
//! the rest of the stream. So the client converts these encodings itself.

use std::borrow::Cow;

use blockdb::{Error, Result};
use encoding_rs::Encoding;

/// The encoding of a session.
#[derive(Clone, Copy)]
pub(crate) struct Charset(&'static Encoding);

impl Charset {
    /// `None` if PostgreSQL is left to convert its `server_encoding`.
    pub fn from_name(name: &str) -> Option<Charset> {
        let label = match name {
            "LATIN3" | "ISO_8859_6" | "ISO_8859_7" | "ISO_8859_8" => name.replace('_', "-"),
            _ => format!("windows-{}", name.strip_prefix("WIN")?),
        };
        Encoding::for_label(label.as_bytes()).map(Charset)
    }

    /// The text in UTF-8. Unused bytes from 0x80 to 0x9f become control characters. A text with another unused byte stays as it is.
    pub fn decode(self, text: &[u8]) -> Cow<'_, [u8]> {
        match self.0.decode_without_bom_handling_and_without_replacement(text) {
            Some(Cow::Owned(decoded)) => Cow::Owned(decoded.into_bytes()),
            _ => Cow::Borrowed(text),
        }
    }

    pub fn encode(self, text: &str) -> Result<Cow<'_, [u8]>> {
        match self.0.encode(text) {
            (bytes, _, false) => Ok(bytes),
            _ => Err(Error::invalid(format!(
                "a name has a character that the database's encoding {} lacks",
                self.0.name()
            ))),
        }
    }
}
