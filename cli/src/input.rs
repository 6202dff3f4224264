//! Small inputs of commands, from a file or from standard input: documents, schemas, checkpoints and receipts.

use std::borrow::Cow;
use std::io::Read;
use std::path::Path;

use blockdb::proof::period::stream::{STREAM_MARK, is_stream};
use blockdb::{Error, Result};
use blockdb_transfer::files;
use blockdb_transfer::steps::{DOCUMENT_TEXT_BYTES_MAX, source_name};

/// Reads the whole file `name`, or standard input for `-`. The length is limited to that of a document.
pub fn read_bytes(name: &Path) -> Result<Vec<u8>> {
    read_rest(open(name)?, name)
}

fn open(name: &Path) -> Result<Box<dyn Read>> {
    Ok(match name == Path::new("-") {
        true => Box::new(std::io::stdin().lock()),
        false => Box::new(files::open(name)?),
    })
}

/// A file with a proof.
pub enum Proof {
    /// The bytes of a receipt, a completeness proof or an evidence file.
    Buffered(Vec<u8>),
    /// A period file, which can be larger than the memory.
    #[cfg_attr(not(feature = "server"), allow(dead_code))]
    Period(Box<dyn Read>),
}

/// Opens the proof in the file `name`, or in standard input for `-`.
pub fn open_proof(name: &Path) -> Result<Proof> {
    let mut source = open(name)?;
    let mut start = Vec::new();
    let read = source.by_ref().take(STREAM_MARK.len() as u64).read_to_end(&mut start);
    if read.map_err(|error| Error::storage("read", source_name(name), error))? == 0 {
        return Err(Error::invalid(format!(
            "{} is empty, expected a receipt",
            source_name(name).display()
        )));
    }
    let is_period = is_stream(&start);
    let source = std::io::Cursor::new(start).chain(source);
    Ok(if is_period {
        Proof::Period(Box::new(source))
    } else {
        Proof::Buffered(read_rest(source, name)?)
    })
}

fn read_rest(mut source: impl Read, name: &Path) -> Result<Vec<u8>> {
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

/// Like [`read_bytes`], but an empty file is an error. `what` describes the expected content in error messages.
pub fn read_non_empty(name: &Path, what: &str) -> Result<Vec<u8>> {
    let bytes = read_bytes(name)?;
    match bytes.is_empty() {
        true => Err(Error::invalid(format!(
            "{} is empty, expected a {what}",
            source_name(name).display()
        ))),
        false => Ok(bytes),
    }
}

/// Reads a text file and decodes it, see [`blockdb::hosting::text::decode`]. `what` describes the expected content in error
/// messages.
pub fn read_text(name: &Path, what: &str) -> Result<String> {
    let bytes = read_non_empty(name, what)?;
    let text = blockdb::hosting::text::decode(&bytes).map(Cow::into_owned);
    text.map_err(|error| {
        let name = source_name(name).display();
        Error::invalid(format!("{name} is not a {what}: it is {}", error.detail()))
    })
}
