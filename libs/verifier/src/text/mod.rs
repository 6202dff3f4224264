//! Text that people write and read: files, durations, words for a shell, and bytes as hexadecimal digits.
//!
//! Bytes become text here. [`decode_text`] reads text files as editors and shells save them: in UTF-8 with or without a
//! byte-order mark, or in UTF-16, which Windows PowerShell writes with `>`. The bodies of requests must be UTF-8.

pub mod duration;
mod hexadecimal;
mod shell;

use std::borrow::Cow;

pub use self::hexadecimal::{hex, unhex};
#[doc(hidden)]
pub use self::shell::shell_quote;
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

/// The order of the two bytes of a unit of UTF-16.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ByteOrder {
    LittleEndian,
    BigEndian,
}

/// The byte order of a text that begins with `first_bytes`, or `None` if it is not UTF-16. A text without byte-order mark
/// is recognised if it begins with ASCII, because the texts that BlockDB reads contain no zero.
#[doc(hidden)]
pub fn detect_utf16(first_bytes: &[u8]) -> Option<ByteOrder> {
    match first_bytes {
        [0xFF, 0xFE, ..] | [1..=0xFF, 0, ..] => Some(ByteOrder::LittleEndian),
        [0xFE, 0xFF, ..] | [0, 1..=0xFF, ..] => Some(ByteOrder::BigEndian),
        _ => None,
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
    let read_unit = match detect_utf16(bytes) {
        Some(ByteOrder::LittleEndian) => u16::from_le_bytes,
        Some(ByteOrder::BigEndian) => u16::from_be_bytes,
        None => {
            let text = strip_bom(bytes);
            return str::from_utf8(text).map(Cow::Borrowed).map_err(|it| not_utf8_error(text, it));
        }
    };
    let (pairs, odd_byte) = bytes.as_chunks();
    let units: Vec<u16> = pairs.iter().copied().map(read_unit).collect();
    match String::from_utf16(units.strip_prefix(&[0xFEFF]).unwrap_or(&units)) {
        Ok(text) if odd_byte.is_empty() => Ok(Cow::Owned(text)),
        _ => Err(Error::invalid("damaged UTF-16; save the text again, best as UTF-8")),
    }
}

/// The JSON body of a request without byte-order mark. It refuses UTF-16, because programs exchange JSON in UTF-8
/// (RFC 8259 section 8.1).
#[doc(hidden)]
pub fn utf8_body(body: &[u8]) -> Result<&[u8]> {
    match detect_utf16(body) {
        Some(_) => Err(Error::invalid("the body is UTF-16; send it as UTF-8")),
        None => Ok(strip_bom(body)),
    }
}

/// A file in PEM as UTF-8, without byte-order mark. Comments around its blocks may have any encoding, so bytes that
/// [`decode_text`] refuses are left to the parser.
pub fn decode_pem(bytes: &[u8]) -> Vec<u8> {
    decode_text(bytes)
        .map_or_else(|_| strip_bom(bytes).to_vec(), |text| text.into_owned().into_bytes())
}

/// The text in `bytes`, with the result of `escape` for each byte that is not UTF-8. It is borrowed if there is none.
#[doc(hidden)]
pub fn escape_invalid_utf8(bytes: &[u8], escape: impl Fn(u8) -> String) -> Cow<'_, str> {
    if let Ok(text) = str::from_utf8(bytes) {
        return Cow::Borrowed(text);
    }
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().copied().map(&escape));
    }
    Cow::Owned(text)
}

/// The error for `text`, which is not UTF-8 at the position in `utf8_error`.
#[doc(hidden)]
pub fn not_utf8_error(text: &[u8], utf8_error: std::str::Utf8Error) -> Error {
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
        assert_eq!(decode_text(b"\xFF\xFE").unwrap(), "");
        assert!(decode_text(b"\xFF\xFE\x00\xDC").is_err());
        assert!(decode_text(&utf16_le[..utf16_le.len() - 1]).is_err());
        let error = decode_text(b"{\"name\":\"N\xFA\xF1ez\"}").unwrap_err();
        assert!(error.detail().contains("not UTF-8: byte 0xFA at position 10"), "{error}");
    }

    #[test]
    fn only_invalid_bytes_are_escaped() {
        let escape = |bytes| escape_invalid_utf8(bytes, |byte| format!("<{byte:02x}>"));
        assert!(matches!(escape("Müller".as_bytes()), Cow::Borrowed("Müller")));
        assert_eq!(escape(b"M\xFCller \xC3\xA4 \xE2\x82"), "M<fc>ller ä <e2><82>");
    }
}
