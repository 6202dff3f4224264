//! The user's input: JSON in any layout, or a table, from a file, standard input or memory, plain or compressed, in
//! UTF-8, UTF-16 or a declared code page.
//!
//! ```text
//!   bytes ──packing──▶ encoding (to UTF-8) ──▶ reader: one document after the other
//!                                                ├─ table: converts rows to documents
//!                                                └─ format, logs: name input that cannot be read
//! ```
//!
//! A sheet of a `workbook` is first converted to CSV, and a `parquet` file to lines of JSON.

mod archive;
mod code_page;
mod encoding;
mod format;
mod logs;
mod packing;
#[cfg(feature = "parquet")]
mod parquet;
mod reader;
mod remembered;
mod table;
pub mod time;
mod watched;
mod workbook;

use std::io::Read;
use std::path::Path;

use blockdb::{Document, Result};

use crate::files;

pub use code_page::{ESCAPED_NOTE, escape_invalid};
pub use encoding::Encoding;
pub use reader::{Documents, Place, ReadAhead};
pub use remembered::{NamedLayout, Remembered};
pub use table::values::{begins_with_date, names_payments};
pub use table::{
    Cells, Column, Decimal, EarlierTables, Format, StoredTypes, Structure, TableOptions, Type,
    Types, WholeFile, check_separator, is_placeholder, number, parse_separator, parse_type,
    type_named, type_option,
};

/// Maximum length of a document in JSON. A document of the maximum size of 16 MiB fits, including base64 and escapes.
/// The server has the same limit per line.
pub const DOCUMENT_TEXT_BYTES_MAX: usize = 64 << 20;
const READ_BYTES: usize = 256 << 10;
/// Begins and ends a code block in Markdown. People copy these lines together with the documents.
const FENCE: &[u8] = b"```";

/// Opens the file `name`, or standard input for `-`. `on_read` receives the number of bytes of each read.
pub fn open(
    name: &Path,
    encoding: Option<Encoding>,
    on_read: impl FnMut(usize) + Send + 'static,
) -> Result<Documents> {
    let raw: Box<dyn Read + Send> = match name == Path::new("-") {
        true => Box::new(std::io::stdin()),
        false => Box::new(files::open(name)?),
    };
    Documents::new(Box::new(Counted { raw, on_read }), source_name(name), encoding)
}

/// A source that reports the length of its reads.
struct Counted<F> {
    raw: Box<dyn Read + Send>,
    on_read: F,
}

impl<F: FnMut(usize)> Read for Counted<F> {
    fn read(&mut self, into: &mut [u8]) -> std::io::Result<usize> {
        self.raw.read(into).inspect(|bytes| (self.on_read)(*bytes))
    }
}

/// The name of an input in error messages.
pub fn source_name(name: &Path) -> &Path {
    if name == Path::new("-") { Path::new("standard input") } else { name }
}

/// Reads all documents of an input in memory. The first rejected one is an error.
pub fn documents_in(bytes: &'static [u8], name: &Path) -> Result<Vec<Document>> {
    let mut input = Documents::new(Box::new(bytes), name, None)?;
    let mut documents = Vec::new();
    while let Some((_, document)) = input.next(&mut |text| Document::from_json_slice(text))? {
        documents.push(document?);
    }
    Ok(documents)
}
