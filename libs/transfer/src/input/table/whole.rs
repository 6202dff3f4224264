//! Reads a file a second time, so that all rows of its table determine the types before the first row is stored.

use std::io::Cursor;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;

use super::options::TableOptions;
use super::rows::{Dialect, Row, Sample};
use super::summary::FOOTER_ROWS_MAX;
use crate::input::{self, DOCUMENT_TEXT_BYTES_MAX, Documents, Encoding};

/// The length of the parts in which the file is examined.
const PART_BYTES: usize = 1 << 20;
/// Short rows need more memory than their text.
const PART_ROWS_MAX: usize = 16 << 10;

/// A file that can be opened again. Pipes cannot.
#[derive(Clone, Debug)]
pub struct WholeFile {
    pub path: PathBuf,
    pub encoding: Option<Encoding>,
    /// The sheet that is read as CSV, if the file is a workbook.
    pub sheet: Option<Arc<[u8]>>,
}

impl WholeFile {
    fn open(&self) -> blockdb::Result<Documents> {
        match self.sheet.clone() {
            Some(text) => Documents::new(Box::new(Cursor::new(text)), &self.path, self.encoding),
            None => input::open(&self.path, self.encoding, |_| {}),
        }
    }
}

/// Passes the rows from the start of `rows` to the end of the file to `take`, in parts. Its second argument is true for the
/// last part, which has the whole footer. If the file cannot be opened again, passes only `rows`.
pub fn each_part(
    rows: Sample<'_>,
    dialect: Dialect,
    options: &TableOptions,
    mut take: impl FnMut(&[Row<'_>], bool) -> ControlFlow<()>,
) {
    // Returns the length of the complete rows, unless `take` ends the search.
    let mut take_all = |part: Sample<'_>, is_last: bool| {
        let mut all = part.rows(dialect).peekable();
        let mut rows: Vec<Row<'_>> = Vec::new();
        let mut length = 0;
        while all.peek().is_some() {
            rows.extend(all.by_ref().take(PART_ROWS_MAX));
            let is_end = is_last && all.peek().is_none();
            // Rows that could begin the footer are left for the next part.
            let count = if is_end || rows.len() <= FOOTER_ROWS_MAX {
                rows.len()
            } else {
                rows.len() - FOOTER_ROWS_MAX
            };
            length = rows[count - 1].next;
            take(&rows[..count], is_end && part.has_ended).continue_value()?;
            rows.drain(..count);
        }
        Some(length)
    };
    // The import itself reports a file that cannot be read, with the line. So an error only ends the search here.
    let file = options.whole.as_ref().filter(|_| !rows.has_ended && !options.is_glance);
    let Some(Ok(mut input)) = file.map(WholeFile::open) else {
        take_all(rows, true);
        return;
    };
    let mut line = 1;
    let mut wanted = PART_BYTES;
    while wanted <= DOCUMENT_TEXT_BYTES_MAX {
        let (text, is_last) = input.unread(wanted);
        let has_ended = is_last && (!options.may_grow || text.ends_with(b"\n"));
        let length = if line < rows.line {
            let ends = memchr::memchr_iter(dialect.line_end, text);
            ends.take((rows.line - line) as usize).last().map_or(0, |end| end + 1)
        } else {
            let Some(length) = take_all(Sample { text, has_ended, line }, is_last) else { return };
            length
        };
        if is_last && (length == 0 || line >= rows.line) {
            return;
        }
        line += dialect.lines(&text[..length]);
        wanted = if length == 0 { 2 * text.len() } else { PART_BYTES };
        input.skip(length);
    }
}
