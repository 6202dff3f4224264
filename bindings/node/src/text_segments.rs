//! Collects the texts of a response. Creating a string from bytes costs V8 several times as much as cutting it from
//! another string. So texts are joined to *segments*, which follow the items of the response. JavaScript decodes each segment
//! once, and the item of a text only has the length to cut (`node/src/reader.ts`).
//!
//! ```text
//!   items:     … │ SUBSTRING_MARKER, length in UTF-16 │ …
//!   segments:  length in bytes (2) │ text │ text │ … │ length in bytes (2) │ text │ …
//! ```

/// An initial byte that is unused in CBOR. It marks a text that is the next part of a segment.
const SUBSTRING_MARKER: u8 = 0xfd;

/// The longest text in a segment. Its length fits into one byte.
pub const SUBSTRING_BYTES_MAX: usize = u8::MAX as usize;

/// V8 copies a part of up to this length. A longer one refers to its segment, and keeps it in memory.
pub const V8_COPIED_SUBSTRING_BYTES_MAX: usize = 12;

/// The longest segment. This limits the memory that a program holds if it keeps one text.
const SEGMENT_BYTES_MAX: usize = 512;

/// Size of the length before a segment.
const HEADER_BYTES: usize = 2;

/// Capacity that is kept for the next response.
const RETAINED_BYTES_MAX: usize = 64 << 10;

/// The segments of a response.
#[derive(Default)]
pub struct TextSegments {
    bytes: Vec<u8>,
    /// Start of the last segment. Its length is written when it ends.
    segment_start: usize,
}

/// An earlier state of [`TextSegments`].
#[derive(Clone, Copy)]
pub struct TextSavepoint {
    len: usize,
    segment_start: usize,
}

impl TextSegments {
    /// Adds a text, and writes its item to `out`. The text must be valid UTF-8, and at most [`SUBSTRING_BYTES_MAX`] long.
    #[inline]
    pub fn add(&mut self, text: &[u8], out: &mut Vec<u8>) {
        let is_full = self.bytes.len() + text.len() > self.segment_start + SEGMENT_BYTES_MAX;
        if is_full || self.bytes.is_empty() {
            self.end_segment();
            self.segment_start = self.bytes.len();
            self.bytes.extend_from_slice(&[0; HEADER_BYTES]);
        }
        self.bytes.extend_from_slice(text);
        out.extend_from_slice(&[SUBSTRING_MARKER, utf16_len(text) as u8]);
    }

    fn end_segment(&mut self) {
        if let Some((header, texts)) =
            self.bytes[self.segment_start..].split_at_mut_checked(HEADER_BYTES)
        {
            header.copy_from_slice(&(texts.len() as u16).to_be_bytes());
        }
    }

    /// Returns the current state.
    pub fn savepoint(&self) -> TextSavepoint {
        TextSavepoint { len: self.bytes.len(), segment_start: self.segment_start }
    }

    /// Removes the texts that were added after `savepoint`.
    pub fn truncate(&mut self, savepoint: TextSavepoint) {
        self.bytes.truncate(savepoint.len);
        self.segment_start = savepoint.segment_start;
    }

    /// Moves all segments to the end of `out`.
    pub fn move_to(&mut self, out: &mut Vec<u8>) {
        self.end_segment();
        out.append(&mut self.bytes);
        self.bytes.shrink_to(RETAINED_BYTES_MAX);
        self.segment_start = 0;
    }

    /// Number of bytes so far.
    pub fn len(&self) -> usize {
        self.bytes.len()
    }
}

/// The length of a text in JavaScript.
#[inline]
fn utf16_len(text: &[u8]) -> usize {
    if text.is_ascii() {
        return text.len();
    }
    // Each character has one byte that is not a continuation. One of four bytes becomes a surrogate pair.
    text.iter().map(|byte| usize::from(byte & 0xc0 != 0x80) + usize::from(*byte >= 0xf0)).sum()
}
