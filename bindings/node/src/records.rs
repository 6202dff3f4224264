//! Encodes records so that JavaScript can decode them quickly. Maps are written with their shapes (`shapes.rs`), and most
//! texts are collected after the items (`texts.rs`).

use std::cell::Cell;

use crate::shapes::{self, NAMES_BYTES_MAX, Shape};
use crate::texts::{CUT_BYTES_MAX, Texts};

/// An initial byte that is unused in CBOR. It marks a map written with its shape.
const SHAPE: u8 = 0xfc;

/// Number of shapes that a thread finds without the lock of all shapes.
const RECENT_SHAPES: usize = 256;

thread_local! {
    /// The state after the last response, because the next one probably has records of the same collection.
    static LAST: Cell<Records> = Cell::default();
}

/// State shared by the records of a response.
#[derive(Default)]
pub struct Records {
    pub texts: Texts,
    /// The encoded names of the maps that are being written, from the outermost one on.
    names: Vec<u8>,
    /// Shapes that were used lately, by the number and the length of their names.
    recent: Vec<Option<&'static Shape>>,
}

impl Records {
    /// Returns the state for a new response of this thread.
    pub fn begin() -> Self {
        LAST.take()
    }

    /// Writes a document (docs/internals/format/document.md). If not all of its shapes can be registered, the document is
    /// copied unchanged.
    pub fn document(&mut self, document: &[u8], out: &mut Vec<u8>) {
        let start = out.len();
        let texts = self.texts.mark();
        let mut walk = Walk { document, at: 0, records: self, out };
        if walk.item().is_none() {
            out.truncate(start);
            self.texts.truncate(texts);
            self.names.clear();
            out.extend_from_slice(document);
        }
    }

    /// Writes the texts.
    pub fn end(mut self, out: &mut Vec<u8>) {
        self.texts.move_to(out);
        LAST.set(self);
    }

    /// Removes the names from `start` on, and returns their shape. `count` is their number.
    fn take_shape(&mut self, start: usize, count: usize) -> Option<&'static Shape> {
        let names = &self.names[start..];
        self.recent.resize(RECENT_SHAPES, None);
        let recent = &mut self.recent[(count * 31 + names.len()) % RECENT_SHAPES];
        if recent.is_none_or(|shape| shape.names != names) {
            *recent = Some(shapes::find(names)?);
        }
        self.names.truncate(start);
        *recent
    }
}

/// Traverses a document. The document was already validated, so only lengths are needed. `Decoder::skip` also checks
/// every character and takes many times as long.
struct Walk<'a> {
    document: &'a [u8],
    at: usize,
    records: &'a mut Records,
    out: &'a mut Vec<u8>,
}

impl Walk<'_> {
    /// Writes the next item with everything it contains.
    #[inline(always)]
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
            3 if number <= CUT_BYTES_MAX => {
                let text = self.document.get(self.at..self.at + number)?;
                self.records.texts.add(text, self.out);
                self.at += number;
            }
            4 => self.array(start, number)?,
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

    /// Writes an array whose head was read from `start`.
    fn array(&mut self, start: usize, count: usize) -> Option<()> {
        self.out.extend_from_slice(&self.document[start..self.at]);
        for _ in 0..count {
            self.item()?;
        }
        Some(())
    }

    fn map(&mut self, count: usize) -> Option<()> {
        let number_at = self.out.len() + 1;
        self.out.extend_from_slice(&[SHAPE, 0, 0]);
        let names_at = self.records.names.len();
        for _ in 0..count {
            let start = self.at;
            let length = self.head()?;
            self.at = self.at.checked_add(length)?;
            let name = self.document.get(start..self.at)?;
            if self.records.names.len() + name.len() > names_at + NAMES_BYTES_MAX {
                return None;
            }
            self.records.names.extend_from_slice(name);
            self.item()?;
        }
        let shape = self.records.take_shape(names_at, count)?;
        self.out[number_at..number_at + 2].copy_from_slice(&shape.number.to_be_bytes());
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
    #[inline(always)]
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
