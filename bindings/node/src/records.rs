//! Encodes records so that JavaScript can decode them quickly. Maps are written with their shapes (`shapes.rs`). All
//! texts except short ones are collected in one JSON array after the items, because creating a string with its own
//! call costs V8 several times as much as getting it from `JSON.parse`.

use std::cell::Cell;

use crate::shapes::{self, Shape};

/// Initial bytes that are unused in CBOR. They mark a map written with its shape, and a text that is the next element
/// of the array.
const SHAPE: u8 = 0xfc;
const TEXT: u8 = 0xfd;

/// Texts up to this length are decoded by JavaScript itself.
const SHORT: usize = 12;

/// Initial byte of a text, without its length (RFC 8949, 3.1).
const TEXT_HEAD: u8 = 0x60;

/// Capacity that each thread keeps for the texts of its next response.
const TEXTS_KEPT: usize = 64 << 10;

/// Number of maps in a document whose shapes are remembered for the next document. All further maps share the last
/// entry.
const PLACES: usize = 64;

thread_local! {
    /// The state after the last response, because the next one probably has records of the same collection.
    static LAST: Cell<Records> = Cell::default();
}

/// State shared by the records of a response.
#[derive(Default)]
pub struct Records {
    /// A JSON array without its closing bracket, or empty.
    texts: Vec<u8>,
    /// The shapes of the last document, in the order of its maps. The next document probably has the same shapes.
    last: Vec<Option<&'static Shape>>,
}

impl Records {
    /// Returns the state for a new response of this thread.
    pub fn begin() -> Self {
        LAST.take()
    }

    /// Writes a text, which must be valid UTF-8.
    pub fn text(&mut self, text: &[u8], out: &mut Vec<u8>) {
        if text.len() <= SHORT && text.iter().fold(0, |bits, byte| bits | byte) < 0x80 {
            out.push(TEXT_HEAD | text.len() as u8);
            out.extend_from_slice(text);
            return;
        }
        out.push(TEXT);
        self.texts.push(if self.texts.is_empty() { b'[' } else { b',' });
        if text
            .iter()
            .fold(true, |plain, &byte| plain & (byte >= b' ') & (byte != b'"') & (byte != b'\\'))
        {
            self.texts.push(b'"');
            self.texts.extend_from_slice(text);
            self.texts.push(b'"');
        } else {
            let text = String::from_utf8_lossy(text);
            serde_json::to_writer(&mut self.texts, &text)
                .expect("a text can always be written to a vector");
        }
    }

    /// Writes a document (docs/internals/format/document.md). If not all of its shapes can be registered, the document is
    /// copied unchanged.
    pub fn document(&mut self, document: &[u8], out: &mut Vec<u8>) {
        let (start, texts) = (out.len(), self.texts.len());
        out.reserve(document.len());
        let mut walk = Walk { document, at: 0, maps: 0, records: self, out };
        if walk.item().is_none() {
            out.truncate(start);
            self.texts.truncate(texts);
            out.extend_from_slice(document);
        }
    }

    /// Writes the array of texts, if there are any. Returns whether it was written.
    pub fn end(mut self, out: &mut Vec<u8>) -> bool {
        let has_texts = !self.texts.is_empty();
        if has_texts {
            out.extend_from_slice(&self.texts);
            out.push(b']');
        }
        self.texts.clear();
        self.texts.shrink_to(TEXTS_KEPT);
        LAST.set(self);
        has_texts
    }

    /// Number of bytes of texts so far.
    pub fn len(&self) -> usize {
        self.texts.len()
    }
}

/// Traverses a document. The document was already validated, so only lengths are needed. `Decoder::skip` also checks
/// every character and takes many times as long.
struct Walk<'a> {
    document: &'a [u8],
    at: usize,
    /// Number of maps found so far.
    maps: usize,
    records: &'a mut Records,
    out: &'a mut Vec<u8>,
}

impl Walk<'_> {
    /// Writes the next item with everything it contains.
    fn item(&mut self) -> Option<()> {
        let start = self.at;
        let first = *self.document.get(start)?;
        let number = self.head()?;
        match first >> 5 {
            0 | 1 | 7 => match self.at - start {
                1 => self.out.push(first),
                2 => self.copy::<2>(start),
                3 => self.copy::<3>(start),
                5 => self.copy::<5>(start),
                _ => self.copy::<9>(start),
            },
            3 => {
                let text = self.document.get(self.at..self.at + number)?;
                self.records.text(text, self.out);
                self.at += number;
            }
            4 => {
                self.out.extend_from_slice(&self.document[start..self.at]);
                for _ in 0..number {
                    self.item()?;
                }
            }
            5 => self.map(number)?,
            _ => {
                self.at = start;
                self.skip()?;
                self.out.extend_from_slice(&self.document[start..self.at]);
            }
        }
        Some(())
    }

    /// Copies `N` bytes. The constant length avoids a call of memcpy.
    fn copy<const N: usize>(&mut self, start: usize) {
        self.out.extend_from_slice(&self.document[start..start + N]);
    }

    fn map(&mut self, count: usize) -> Option<()> {
        let place = self.maps.min(PLACES - 1);
        self.maps += 1;
        let number_at = self.out.len() + 1;
        self.out.extend_from_slice(&[SHAPE, 0, 0]);
        let mut guess = self.records.last.get(place).copied().flatten();
        // Filled only from the first field that differs from the expected shape.
        let mut names = Vec::new();
        for field in 0..count {
            let start = self.at;
            match guess.and_then(|shape| shape.names.get(field)) {
                Some(name) if self.document[start..].starts_with(name) => self.at += name.len(),
                _ => {
                    if let Some(shape) = guess.take() {
                        names = shape.names[..field].concat();
                    }
                    self.skip()?;
                    names.extend_from_slice(&self.document[start..self.at]);
                }
            }
            self.item()?;
        }
        let shape = match guess {
            Some(shape) if shape.names.len() == count => shape,
            Some(shape) => shapes::find(shape.names[..count].concat())?,
            None => shapes::find(names)?,
        };
        self.out[number_at..number_at + 2].copy_from_slice(&shape.number.to_be_bytes());
        // Nested maps are completed before this one, so the entry may not exist yet.
        if self.records.last.len() <= place {
            self.records.last.resize(place + 1, None);
        }
        self.records.last[place] = Some(shape);
        Some(())
    }

    /// Skips an item with everything it contains.
    fn skip(&mut self) -> Option<()> {
        let mut items = 1;
        while items > 0 {
            let major = self.document.get(self.at)? >> 5;
            let number = self.head()?;
            items -= 1;
            match major {
                2 | 3 => self.at += number,
                4 => items += number,
                5 => items += 2 * number,
                6 => items += 1,
                _ => {}
            }
        }
        (self.at <= self.document.len()).then_some(())
    }

    /// Skips the head of an item, and returns its argument (RFC 8949, 3).
    fn head(&mut self) -> Option<usize> {
        let info = self.document.get(self.at)? & 0x1f;
        self.at += 1;
        if info < 24 {
            return Some(info as usize);
        }
        let end = self.at + (1 << (info - 24));
        let bytes = self.document.get(self.at..end)?;
        self.at = end;
        Some(bytes.iter().fold(0, |number, &byte| number << 8 | byte as usize))
    }
}
