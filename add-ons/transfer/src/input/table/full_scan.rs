//! Reads a file a second time, so that all rows of its table determine the types before the first row is stored.

use std::io::Cursor;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;

use super::options::TableOptions;
use super::rows::{Dialect, RawRow, TableSample};
use super::summary_rows::FOOTER_ROWS_MAX;
use crate::input::{self, DOCUMENT_TEXT_BYTES_MAX, DocumentReader, Encoding};

/// The length of the parts in which the file is examined.
const CHUNK_BYTES: usize = 1 << 20;
/// Short rows need more memory than their text.
const CHUNK_ROWS_MAX: usize = 16 << 10;

/// A file that can be opened again. Pipes cannot.
#[derive(Clone, Debug)]
pub struct RereadableFile {
    pub path: PathBuf,
    pub encoding: Option<Encoding>,
    /// The sheet that is read as CSV, if the file is a workbook.
    pub sheet: Option<Arc<[u8]>>,
}

impl RereadableFile {
    fn open(&self) -> blockdb::Result<DocumentReader> {
        match self.sheet.clone() {
            Some(text) => {
                DocumentReader::new(Box::new(Cursor::new(text)), &self.path, self.encoding)
            }
            None => input::open(&self.path, self.encoding, |_| {}),
        }
    }
}

/// Passes the rows from the start of `rows` to the end of the file to `visit`, in parts. Its second argument is true for the
/// last part, which has the whole footer. If the file cannot be opened again, passes only `rows`.
pub fn for_each_row_chunk(
    sample: TableSample<'_>,
    dialect: Dialect,
    options: &TableOptions,
    mut visit: impl FnMut(&[RawRow<'_>], bool) -> ControlFlow<()>,
) {
    // Returns the length of the complete rows, unless `visit` ends the search.
    let mut visit_all = |part: TableSample<'_>, is_last: bool| {
        let mut unread_rows = part.rows(dialect).peekable();
        let mut rows: Vec<RawRow<'_>> = Vec::new();
        let mut consumed_bytes = 0;
        while unread_rows.peek().is_some() {
            rows.extend(unread_rows.by_ref().take(CHUNK_ROWS_MAX));
            let is_end = is_last && unread_rows.peek().is_none();
            // Rows that could begin the footer are left for the next part.
            let count = if is_end || rows.len() <= FOOTER_ROWS_MAX {
                rows.len()
            } else {
                rows.len() - FOOTER_ROWS_MAX
            };
            consumed_bytes = rows[count - 1].next_offset;
            visit(&rows[..count], is_end && part.is_whole_table).continue_value()?;
            rows.drain(..count);
        }
        Some(consumed_bytes)
    };
    // The import itself reports a file that cannot be read, with the line. So an error only ends the search here.
    let file = options.whole.as_ref().filter(|_| !sample.is_whole_table && !options.is_glance);
    let Some(Ok(mut input)) = file.map(RereadableFile::open) else {
        visit_all(sample, true);
        return;
    };
    let mut line = 1;
    let mut read_len = CHUNK_BYTES;
    while read_len <= DOCUMENT_TEXT_BYTES_MAX {
        let (text, is_last) = input.peek_unread(read_len);
        let has_ended = is_last && (!options.may_grow || text.ends_with(b"\n"));
        let consumed_bytes = if line < sample.first_line {
            let ends = memchr::memchr_iter(dialect.line_end, text);
            ends.take((sample.first_line - line) as usize).last().map_or(0, |end| end + 1)
        } else {
            let Some(length) = visit_all(
                TableSample { text, is_whole_table: has_ended, first_line: line },
                is_last,
            ) else {
                return;
            };
            length
        };
        if is_last && (consumed_bytes == 0 || line >= sample.first_line) {
            return;
        }
        line += dialect.count_lines(&text[..consumed_bytes]);
        read_len = if consumed_bytes == 0 { 2 * text.len() } else { CHUNK_BYTES };
        input.skip(consumed_bytes);
    }
}
