//! The user's input: JSON in any layout, or a table, from a file, standard input or memory, plain or compressed, in
//! UTF-8, UTF-16 or a declared code page.
//!
//! ```text
//!   bytes ──packing──▶ encoding (to UTF-8) ──▶ reader: one document after the other
//!                                                ├─ table: converts rows to documents
//!                                                └─ format, logs: name input that cannot be read
//! ```

mod archive;
mod encoding;
mod format;
mod logs;
mod packing;
mod reader;
mod table;
pub mod time;
mod watched;

use std::borrow::Cow;
use std::io::Read;
use std::path::Path;

use blockdb::{Error, Result};
use indicatif::ProgressBar;

use crate::files;
use crate::output::progress_bar;

pub use encoding::Encoding;
pub use reader::{Documents, Place};
pub use table::{
    Cells, Column, EarlierTables, StoredTypes, Structure, TableOptions, Type, Types, type_option,
};

/// Maximum length of a document in JSON. A document of the maximum size of 16 MiB fits, including base64 and escapes.
/// The server has the same limit per line.
pub const DOCUMENT_TEXT_BYTES_MAX: usize = 64 << 20;
const READ_BYTES: usize = 256 << 10;
/// Begins and ends a code block in Markdown. People copy these lines together with the documents.
const FENCE: &[u8] = b"```";

/// A progress bar for inputs of this length. 0 means unknown, as for standard input. It is only visible on a terminal.
pub fn progress(bytes: u64) -> ProgressBar {
    let template = match bytes {
        0 => "{spinner} {bytes} read, {bytes_per_sec}",
        _ => "{bar:30} {bytes} of {total_bytes} read, {bytes_per_sec}, {eta} left{msg}",
    };
    progress_bar(bytes, template)
}

/// Opens the file `name`, or standard input for `-`. `progress` counts the bytes that are read.
pub fn open(name: &Path, encoding: Option<Encoding>, progress: &ProgressBar) -> Result<Documents> {
    if name == Path::new("-") {
        let stdin = progress.wrap_read(std::io::stdin());
        return Documents::new(Box::new(stdin), source_name(name), encoding);
    }
    let (file, _) = files::open(name)?;
    Documents::new(Box::new(progress.wrap_read(file)), name, encoding)
}

/// The name of an input in error messages.
pub fn source_name(name: &Path) -> &Path {
    if name == Path::new("-") { Path::new("standard input") } else { name }
}

/// Reads the whole file `name`, or standard input for `-`. The length is limited to that of a document.
pub fn read_whole(name: &Path) -> Result<Vec<u8>> {
    let mut source: Box<dyn Read> = match name == Path::new("-") {
        true => Box::new(std::io::stdin().lock()),
        false => Box::new(files::open(name)?.0),
    };
    let name = source_name(name);
    let mut bytes = Vec::new();
    let read = source.by_ref().take(DOCUMENT_TEXT_BYTES_MAX as u64 + 1).read_to_end(&mut bytes);
    read.map_err(|error| Error::storage("read", name, error))?;
    if bytes.len() > DOCUMENT_TEXT_BYTES_MAX {
        return Err(Error::too_large(
            &format!("the size of {} in bytes", name.display()),
            bytes.len() as u64,
            DOCUMENT_TEXT_BYTES_MAX as u64,
        ));
    }
    Ok(bytes)
}

/// Like [`read_whole`], but an empty file is an error. `what` describes the expected content in error messages.
pub fn read_full(name: &Path, what: &str) -> Result<Vec<u8>> {
    let bytes = read_whole(name)?;
    match bytes.is_empty() {
        true => Err(Error::invalid(format!(
            "{} is empty, expected a {what}",
            source_name(name).display()
        ))),
        false => Ok(bytes),
    }
}

/// Reads a text file and decodes it, see [`blockdb::text::decode`]. `what` describes the expected content in error
/// messages.
pub fn read_text(name: &Path, what: &str) -> Result<String> {
    let bytes = read_full(name, what)?;
    let text = blockdb::text::decode(&bytes).map(Cow::into_owned);
    text.map_err(|error| {
        let name = source_name(name).display();
        Error::invalid(format!("{name} is not a {what}: it is {}", error.detail()))
    })
}
