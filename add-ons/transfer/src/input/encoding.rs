//! Converts the encodings that browsers know (WHATWG Encoding Standard) to UTF-8 while reading. UTF-16 is detected
//! automatically. `code_page.rs` decides about other text that is not UTF-8.

use std::io::{BufRead, Error, ErrorKind, Read, Result};

use blockdb::unstable::text::{ByteOrder, detect_utf16};
use encoding_rs::{Decoder, DecoderResult, UTF_8, UTF_16BE, UTF_16LE};

/// Code pages of Windows that have another name in the standard.
const CODE_PAGE_ALIASES: [(&str, &str); 6] = [
    ("utf-8-sig", "utf-8"),
    ("latin-1", "windows-1252"),
    ("cp932", "shift_jis"),
    ("cp936", "gbk"),
    ("cp949", "euc-kr"),
    ("cp950", "big5"),
];

/// Character encoding of an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Encoding(pub(super) &'static encoding_rs::Encoding);

impl Encoding {
    /// UTF-16 if a text that begins with `first_bytes` has this encoding, and otherwise UTF-8.
    pub(crate) fn detect(first_bytes: &[u8]) -> Encoding {
        Encoding(match detect_utf16(first_bytes) {
            Some(ByteOrder::LittleEndian) => UTF_16LE,
            Some(ByteOrder::BigEndian) => UTF_16BE,
            None => UTF_8,
        })
    }

    /// Parses a name of the WHATWG Encoding Standard, such as `windows-1252`. Upper and lower case are the same. The error is
    /// advice for the user.
    pub fn parse(name: &str) -> std::result::Result<Encoding, String> {
        let lower = name.to_lowercase();
        let page = CODE_PAGE_ALIASES.iter().find(|(page, _)| *page == lower);
        let label = page.map_or(&*lower, |(_, label)| *label);
        let found = encoding_rs::Encoding::for_label_no_replacement(label.as_bytes());
        found.map(Encoding).ok_or_else(|| {
            "use a name of the Encoding Standard, such as windows-1252, gbk or shift_jis, or convert the file to \
             UTF-8 first"
                .to_owned()
        })
    }

    /// The name that [`Encoding::parse`] reads.
    pub(crate) fn name(self) -> String {
        self.0.name().to_lowercase()
    }

    /// Whether the text needs no conversion.
    pub(crate) fn is_utf8(self) -> bool {
        self.0 == UTF_8
    }
}

/// Reads `source` and returns its text in UTF-8.
pub struct Transcoder<R> {
    source: R,
    encoding: Encoding,
    decoder: Decoder,
    /// Decoded text that was not read yet.
    decoded: Vec<u8>,
    read_offset: usize,
    is_source_exhausted: bool,
}

impl<R: BufRead> Transcoder<R> {
    pub fn new(source: R, encoding: Encoding) -> Self {
        // The reader of documents skips byte-order marks, because joined files can have several.
        let decoder = encoding.0.new_decoder_without_bom_handling();
        Transcoder {
            source,
            encoding,
            decoder,
            decoded: Vec::new(),
            read_offset: 0,
            is_source_exhausted: false,
        }
    }

    fn decode_more(&mut self) -> Result<()> {
        let bytes = self.source.fill_buf()?;
        let is_last = bytes.is_empty();
        let length = self.decoder.max_utf8_buffer_length_without_replacement(bytes.len());
        self.decoded.resize(length.ok_or(ErrorKind::OutOfMemory)?, 0);
        let (result, read, written) =
            self.decoder.decode_to_utf8_without_replacement(bytes, &mut self.decoded, is_last);
        self.source.consume(read);
        self.decoded.truncate(written);
        self.read_offset = 0;
        self.is_source_exhausted = is_last && result == DecoderResult::InputEmpty;
        match result {
            DecoderResult::InputEmpty | DecoderResult::OutputFull => Ok(()),
            DecoderResult::Malformed(..) => {
                let name = self.encoding.0.name();
                let detail =
                    format!("the text is not {name}; save the file again, preferably as UTF-8");
                Err(Error::new(ErrorKind::InvalidData, detail))
            }
        }
    }
}

impl<R: BufRead> Read for Transcoder<R> {
    fn read(&mut self, buf: &mut [u8]) -> Result<usize> {
        // The decoded part can be empty, because the bytes ended within a character.
        while self.read_offset == self.decoded.len() {
            if self.is_source_exhausted {
                return Ok(0);
            }
            self.decode_more()?;
        }
        let length = buf.len().min(self.decoded.len() - self.read_offset);
        buf[..length].copy_from_slice(&self.decoded[self.read_offset..self.read_offset + length]);
        self.read_offset += length;
        Ok(length)
    }
}

#[cfg(test)]
mod tests {
    use std::io::BufReader;

    use super::*;

    fn decoded(bytes: &[u8], encoding: &str, chunk_size: usize) -> Result<String> {
        let mut text = String::new();
        let source = BufReader::with_capacity(chunk_size, bytes);
        Transcoder::new(source, Encoding::parse(encoding).unwrap()).read_to_string(&mut text)?;
        Ok(text)
    }

    #[test]
    fn characters_are_the_same_however_the_bytes_are_cut() {
        let text = "{\"name\":\"Núñez 🦀 東京\"}";
        let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
        assert_eq!(Encoding::detect(&little), Encoding::parse("utf-16le").unwrap());
        assert_eq!(Encoding::detect(&big), Encoding::parse("utf-16be").unwrap());
        assert!(Encoding::detect(text.as_bytes()).is_utf8());
        for chunk_size in [1, 2, 3, 5, 1000] {
            assert_eq!(decoded(&little, "utf-16", chunk_size).unwrap(), text);
            assert_eq!(decoded(&big, "UTF-16BE", chunk_size).unwrap(), text);
            for (encoding, bytes, expected) in [
                ("windows-1252", &b"\x80 N\xFA\xF1ez"[..], "€ Núñez"),
                ("latin1", b"\x80 N\xFA\xF1ez", "€ Núñez"),
                ("latin-1", b"N\xFA\xF1ez", "Núñez"),
                ("windows-1251", b"\xC8\xE2\xEE", "Иво"),
                ("gbk", b"\xB1\xB1\xBE\xA9", "北京"),
                // The second byte of the first character is a backslash.
                ("cp932", b"\x95\\ \x93\x8C\x8B\x9E", "表 東京"),
                ("cp949", b"\xBC\xAD\xBF\xEF", "서울"),
            ] {
                assert_eq!(decoded(bytes, encoding, chunk_size).unwrap(), expected, "{encoding}");
            }
            assert!(decoded(&little[..little.len() - 1], "utf-16le", chunk_size).is_err());
            assert!(decoded(b"\x00\xDC", "utf-16le", chunk_size).is_err());
            assert!(decoded(b"\xB1", "gbk", chunk_size).is_err());
        }
    }

    #[test]
    fn an_unknown_encoding_is_refused() {
        for name in ["", "latin", "cp850", "iso-2022-kr"] {
            assert!(Encoding::parse(name).unwrap_err().contains("such as windows-1252"), "{name}");
        }
    }
}
