//! Encodes records so that JavaScript can decode them quickly. Maps are written with their shapes
//! (`shapes.rs`), and most texts are collected after the items (`text_segments.rs`). A *shape* is the list of the
//! field names of a map.

use std::cell::Cell;

use crate::shapes::{self, SHAPE_NAMES_BYTES_MAX, Shape};
use crate::text_segments::{SUBSTRING_BYTES_MAX, TextSegments};

/// An initial byte that is unused in CBOR. It marks a map written with its shape.
const SHAPE_MARKER: u8 = 0xfc;

/// Number of shapes that a thread finds without the lock of all shapes.
const RECENT_SHAPE_SLOTS: usize = 256;

thread_local! {
    /// The state after the last response, because the next one probably has records of the same collection.
    static CACHED_ENCODER: Cell<RecordEncoder> = Cell::default();
}

/// State shared by the records of a response.
#[derive(Default)]
pub struct RecordEncoder {
    pub texts: TextSegments,
    /// The encoded names of the maps that are being written, from the outermost one on.
    names: Vec<u8>,
    /// Shapes that were used lately, by the number and the length of their names.
    recent_shapes: Vec<Option<&'static Shape>>,
}

impl RecordEncoder {
    /// Returns the state for a new response of this thread.
    pub fn begin() -> Self {
        CACHED_ENCODER.take()
    }

    /// Writes a document (docs/internals/format/document.md). If not all of its shapes can be registered, the document is
    /// copied unchanged.
    pub fn write_document(&mut self, document: &[u8], out: &mut Vec<u8>) {
        let start = out.len();
        let savepoint = self.texts.savepoint();
        let mut transcoder = Transcoder { document, offset: 0, encoder: self, out };
        if transcoder.write_item().is_none() {
            out.truncate(start);
            self.texts.truncate(savepoint);
            self.names.clear();
            out.extend_from_slice(document);
        }
    }

    /// Writes the texts.
    pub fn finish(mut self, out: &mut Vec<u8>) {
        self.texts.move_to(out);
        CACHED_ENCODER.set(self);
    }

    /// Removes the names from `start` on, and returns their shape. `count` is their number.
    fn take_shape(&mut self, start: usize, count: usize) -> Option<&'static Shape> {
        let names = &self.names[start..];
        self.recent_shapes.resize(RECENT_SHAPE_SLOTS, None);
        let recent = &mut self.recent_shapes[(count * 31 + names.len()) % RECENT_SHAPE_SLOTS];
        if recent.is_none_or(|shape| shape.encoded_names != names) {
            *recent = Some(shapes::find_or_register(names)?);
        }
        self.names.truncate(start);
        *recent
    }
}

/// Traverses a document. The document was already validated, so only lengths are needed. `Decoder::skip` also checks
/// every character and takes many times as long.
struct Transcoder<'a> {
    document: &'a [u8],
    offset: usize,
    encoder: &'a mut RecordEncoder,
    out: &'a mut Vec<u8>,
}

impl Transcoder<'_> {
    /// Writes the next item with everything it contains.
    #[inline(always)]
    fn write_item(&mut self) -> Option<()> {
        let start = self.offset;
        let initial_byte = *self.document.get(start)?;
        let argument = self.read_head()?;
        // The major types of CBOR: 0 and 1 integers, 3 text, 4 array, 5 map, 7 floats and simple values.
        match initial_byte >> 5 {
            0 | 1 | 7 => match self.offset - start {
                1 => self.out.push(initial_byte),
                2 => self.copy::<2>(start),
                3 => self.copy::<3>(start),
                5 => self.copy::<5>(start),
                _ => self.copy::<9>(start),
            },
            3 if argument <= SUBSTRING_BYTES_MAX => {
                let text = self.document.get(self.offset..self.offset + argument)?;
                self.encoder.texts.add(text, self.out);
                self.offset += argument;
            }
            4 => self.write_array(start, argument)?,
            5 => self.write_map(argument)?,
            _ => {
                self.offset = start;
                self.skip()?;
                self.out.extend_from_slice(&self.document[start..self.offset]);
            }
        }
        Some(())
    }

    /// Copies `N` bytes. The constant length avoids a call of memcpy.
    fn copy<const N: usize>(&mut self, start: usize) {
        self.out.extend_from_slice(&self.document[start..start + N]);
    }

    /// Writes an array whose head was read from `start`.
    fn write_array(&mut self, start: usize, count: usize) -> Option<()> {
        self.out.extend_from_slice(&self.document[start..self.offset]);
        for _ in 0..count {
            self.write_item()?;
        }
        Some(())
    }

    fn write_map(&mut self, count: usize) -> Option<()> {
        let shape_offset = self.out.len() + 1;
        self.out.extend_from_slice(&[SHAPE_MARKER, 0, 0]);
        let names_offset = self.encoder.names.len();
        for _ in 0..count {
            let start = self.offset;
            let length = self.read_head()?;
            self.offset = self.offset.checked_add(length)?;
            let name = self.document.get(start..self.offset)?;
            if self.encoder.names.len() + name.len() > names_offset + SHAPE_NAMES_BYTES_MAX {
                return None;
            }
            self.encoder.names.extend_from_slice(name);
            self.write_item()?;
        }
        let shape = self.encoder.take_shape(names_offset, count)?;
        self.out[shape_offset..shape_offset + 2].copy_from_slice(&shape.number.to_be_bytes());
        Some(())
    }

    /// Skips an item with everything it contains.
    fn skip(&mut self) -> Option<()> {
        let mut remaining_items = 1;
        while remaining_items > 0 {
            let major = self.document.get(self.offset)? >> 5;
            let argument = self.read_head()?;
            remaining_items -= 1;
            match major {
                2 | 3 => self.offset += argument,
                4 => remaining_items += argument,
                5 => remaining_items += 2 * argument,
                6 => remaining_items += 1,
                _ => {}
            }
        }
        (self.offset <= self.document.len()).then_some(())
    }

    /// Skips the head of an item, and returns its argument (RFC 8949, 3).
    #[inline(always)]
    fn read_head(&mut self) -> Option<usize> {
        let additional_info = self.document.get(self.offset)? & 0x1f;
        self.offset += 1;
        if additional_info < 24 {
            return Some(additional_info as usize);
        }
        let end = self.offset + (1 << (additional_info - 24));
        let bytes = self.document.get(self.offset..end)?;
        self.offset = end;
        Some(bytes.iter().fold(0, |argument, &byte| argument << 8 | byte as usize))
    }
}
