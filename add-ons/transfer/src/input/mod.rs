//! The user's input: JSON in any layout, or a table, from a file, standard input or memory, plain or compressed, in
//! UTF-8, UTF-16 or a declared code page.
//!
//! ```text
//!   bytes ──▶ compression ──▶ encoding (to UTF-8) ──▶ reader: one document after the other
//!                                                       ├─ table: converts rows to documents
//!                                                       └─ foreign_formats, server_logs: name input that cannot be read
//! ```
//!
//! A sheet of a `workbook` is first converted to CSV, and a `parquet` file to lines of JSON.

mod code_page;
mod compression;
mod encoding;
mod foreign_formats;
#[cfg(feature = "parquet")]
mod parquet;
mod reader;
mod remembered_options;
mod server_logs;
mod stall_detection;
mod table;
pub mod time;
mod workbook;
mod zip_archive;

use std::io::Read;
use std::path::Path;

use blockdb::{Document, Result};

use crate::files;

pub use code_page::{INVALID_BYTES_NOTE, escape_stray_bytes};
pub use encoding::Encoding;
pub use reader::{DocumentReader, ReadAhead, RecordsLocation};
pub use remembered_options::{DeclaredTableLayout, RememberedReadOptions};
pub use table::values::{begins_with_date, has_day_first_word, has_payment_columns};
pub use table::{
    Column, ColumnType, DecimalSeparator, EarlierInputTables, InputFormat, RereadableFile,
    RowCells, StoredTypesRegistration, TableOptions, TableStructure, TypesByField, check_separator,
    declarable_type_by_name, format_type_option, is_missing_value_marker, number, parse_separator,
    parse_type,
};

/// Maximum length of a document in JSON. A document of the maximum size of 16 MiB fits, including base64 and escapes.
/// The server has the same limit per line.
pub const DOCUMENT_TEXT_BYTES_MAX: usize = 64 << 20;
const READ_BUFFER_BYTES: usize = 256 << 10;
/// Begins and ends a code block in Markdown. People copy these lines together with the documents.
const MARKDOWN_FENCE: &[u8] = b"```";

/// Opens the file `name`, or standard input for `-`. `on_read` receives the number of bytes of each read.
pub fn open(
    name: &Path,
    encoding: Option<Encoding>,
    on_read: impl FnMut(usize) + Send + 'static,
) -> Result<DocumentReader> {
    let raw: Box<dyn Read + Send> = match name == Path::new("-") {
        true => Box::new(std::io::stdin()),
        false => Box::new(files::open(name)?),
    };
    DocumentReader::new(
        Box::new(CountingReader { raw, on_read }),
        input_display_name(name),
        encoding,
    )
}

/// A source that reports the length of its reads.
struct CountingReader<F> {
    raw: Box<dyn Read + Send>,
    on_read: F,
}

impl<F: FnMut(usize)> Read for CountingReader<F> {
    fn read(&mut self, buf: &mut [u8]) -> std::io::Result<usize> {
        self.raw.read(buf).inspect(|bytes| (self.on_read)(*bytes))
    }
}

/// The name of an input in error messages.
pub fn input_display_name(name: &Path) -> &Path {
    if name == Path::new("-") { Path::new("standard input") } else { name }
}

/// Reads all documents of an input in memory. The first rejected one is an error.
pub fn read_all_documents(bytes: &'static [u8], name: &Path) -> Result<Vec<Document>> {
    let mut input = DocumentReader::new(Box::new(bytes), name, None)?;
    let mut documents = Vec::new();
    while let Some((_, document)) = input.next(&mut |text| Document::from_json_slice(text))? {
        documents.push(document?);
    }
    Ok(documents)
}
