//! Text that people write and read: files, durations, and bytes as hexadecimal digits.
//!
//! [`decode_text`] reads text files as editors and shells save them: in UTF-8 with or without a byte-order mark, or in
//! UTF-16, which Windows PowerShell writes with `>`. Everything that reads a text of the caller's,
//! JSON, keys or checkpoints, decodes it here.

pub mod duration;
mod hexadecimal;

use std::borrow::Cow;

pub use self::hexadecimal::{hex, unhex};
use crate::error::{Error, Result};

/// The byte-order mark in UTF-8 (RFC 3629 section 6).
const UTF8_BOM: &[u8] = b"\xEF\xBB\xBF";

/// `text` without the byte-order mark that it may begin with.
pub fn strip_bom(text: &[u8]) -> &[u8] {
    text.strip_prefix(UTF8_BOM).unwrap_or(text)
}

/// Refuses the name of a file where its content is expected. `content_name` names the content.
#[doc(hidden)]
pub fn check_not_file_name(content_name: &str, content: &[u8]) -> Result<()> {
    const NAME_BYTES_MAX: usize = 1024;
    // No such content is one line with a dot or a slash, except for JSON.
    let is_file_name = |text: &&str| {
        text.contains(['.', '/', '\\']) && !text.contains(|it: char| it.is_control() || it == '"')
    };
    let short_content = Some(content).filter(|content| content.len() <= NAME_BYTES_MAX);
    match short_content.and_then(|content| std::str::from_utf8(content).ok()).filter(is_file_name) {
        Some(name) => Err(Error::invalid(format!(
            "{content_name} is {name:?}, which looks like the name of a file; pass the content of the file"
        ))),
        None => Ok(()),
    }
}

/// The text in `bytes`, without byte-order mark. `invalid_argument` if it is neither UTF-8 nor UTF-16.
///
/// ```
/// # use blockdb_verifier as blockdb;
/// use blockdb::text::decode_text;
/// assert_eq!(decode_text(b"\xEF\xBB\xBF{}")?, "{}");
/// assert_eq!(decode_text(b"\xFF\xFE{\0}\0")?, "{}");
/// assert!(decode_text(b"M\xFCller").is_err());
/// # Ok::<(), blockdb::Error>(())
/// ```
pub fn decode_text(bytes: &[u8]) -> Result<Cow<'_, str>> {
    let is_little_endian = match bytes {
        // A mark alone is not text.
        [0xFF, 0xFE, _, ..] => Some(true),
        [0xFE, 0xFF, _, ..] => Some(false),
        // Texts that are read here begin with ASCII and hold no zero.
        [first, 0, ..] if *first != 0 => Some(true),
        [0, second, ..] if *second != 0 => Some(false),
        _ => None,
    };
    let Some(is_little_endian) = is_little_endian else {
        let text = strip_bom(bytes);
        let text = std::str::from_utf8(text).map_err(|error| not_utf8_error(text, error))?;
        return Ok(Cow::Borrowed(text));
    };
    let utf16_units = bytes.chunks(2).map(|pair| match (pair, is_little_endian) {
        ([first_byte, second_byte], true) => u16::from_le_bytes([*first_byte, *second_byte]),
        ([first_byte, second_byte], false) => u16::from_be_bytes([*first_byte, *second_byte]),
        // Half a unit: a surrogate alone is refused below.
        _ => 0xD800,
    });
    let text: std::result::Result<String, _> = char::decode_utf16(utf16_units).collect();
    let mut text =
        text.map_err(|_| Error::invalid("damaged UTF-16; save the text again, best as UTF-8"))?;
    if text.starts_with('\u{FEFF}') {
        text.remove(0);
    }
    Ok(Cow::Owned(text))
}

/// A file in PEM as UTF-8, without byte-order mark. Comments around its blocks may have any encoding, so bytes that
/// [`decode_text`] refuses are left to the parser.
pub fn decode_pem(bytes: &[u8]) -> Vec<u8> {
    decode_text(bytes)
        .map_or_else(|_| strip_bom(bytes).to_vec(), |text| text.into_owned().into_bytes())
}

/// The error for `text`, which is not UTF-8 at the position in `utf8_error`.
pub(crate) fn not_utf8_error(text: &[u8], utf8_error: std::str::Utf8Error) -> Error {
    let offset = utf8_error.valid_up_to();
    let byte = text.get(offset).copied().unwrap_or_default();
    Error::invalid(format!(
        "not UTF-8: byte 0x{byte:02X} at position {offset}; save the text as UTF-8"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_the_same_in_every_encoding_that_it_names() {
        let text = "{\"name\":\"Núñez 🦀\"}\r\n";
        let utf16_le: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let utf16_be: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
        let with_bom = |mark: &[u8], text: &[u8]| [mark, text].concat();
        for bytes in [
            text.as_bytes().to_vec(),
            with_bom(UTF8_BOM, text.as_bytes()),
            with_bom(b"\xFF\xFE", &utf16_le),
            with_bom(b"\xFE\xFF", &utf16_be),
            utf16_le.clone(),
            utf16_be.clone(),
        ] {
            assert_eq!(decode_text(&bytes).unwrap(), text);
        }
        assert_eq!(decode_text(b"").unwrap(), "");
        assert!(decode_text(&utf16_le[..utf16_le.len() - 1]).is_err());
        let error = decode_text(b"{\"name\":\"N\xFA\xF1ez\"}").unwrap_err();
        assert!(error.detail().contains("not UTF-8: byte 0xFA at position 10"), "{error}");
    }
}
