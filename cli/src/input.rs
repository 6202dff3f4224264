//! Small inputs of commands, from a file or from standard input: documents, schemas, checkpoints and receipts.

use std::borrow::Cow;
use std::io::Read;
use std::path::Path;

use blockdb::proof::answer::is_answer;
use blockdb::proof::period::stream::{PERIOD_FILE_MAGIC, is_period_file};
use blockdb::{Error, Result};
use blockdb_transfer::files;
use blockdb_transfer::steps::{DOCUMENT_TEXT_BYTES_MAX, input_display_name};

/// Reads the whole file `name`, or standard input for `-`. The length is limited to that of a document.
pub fn read_bytes(name: &Path) -> Result<Vec<u8>> {
    read_rest(open_file_or_stdin(name)?, name)
}

fn open_file_or_stdin(name: &Path) -> Result<Box<dyn Read>> {
    Ok(match name == Path::new("-") {
        true => Box::new(std::io::stdin().lock()),
        false => Box::new(files::open(name)?),
    })
}

/// A file with a proof.
pub enum ProofInput {
    /// The bytes of a receipt, a completeness proof or an evidence file.
    Buffered(Vec<u8>),
    /// A period file: all records of a time span with their proof. It can be larger than the memory.
    #[cfg_attr(not(feature = "server"), allow(dead_code))]
    PeriodFile(Box<dyn Read>),
}

/// Opens the proof in the file `name`, or in standard input for `-`.
pub fn open_proof(name: &Path) -> Result<ProofInput> {
    let mut source = open_file_or_stdin(name)?;
    let mut leading_bytes = Vec::new();
    let read_result =
        source.by_ref().take(PERIOD_FILE_MAGIC.len() as u64).read_to_end(&mut leading_bytes);
    if read_result.map_err(|error| Error::storage("read", input_display_name(name), error))? == 0 {
        return Err(Error::invalid(format!(
            "{} is empty, expected a receipt",
            input_display_name(name).display()
        )));
    }
    let is_period = is_period_file(&leading_bytes);
    let is_completeness_proof = is_answer(&leading_bytes);
    let mut source = std::io::Cursor::new(leading_bytes).chain(source);
    Ok(if is_period {
        ProofInput::PeriodFile(Box::new(source))
    } else if is_completeness_proof {
        // It can hold all records of a month, so the limit of a document does not apply.
        let mut bytes = Vec::new();
        let read_result = source.read_to_end(&mut bytes);
        read_result.map_err(|error| Error::storage("read", input_display_name(name), error))?;
        ProofInput::Buffered(bytes)
    } else {
        ProofInput::Buffered(read_rest(source, name)?)
    })
}

fn read_rest(mut source: impl Read, name: &Path) -> Result<Vec<u8>> {
    let name = input_display_name(name);
    let mut bytes = Vec::new();
    let read_result =
        source.by_ref().take(DOCUMENT_TEXT_BYTES_MAX as u64 + 1).read_to_end(&mut bytes);
    read_result.map_err(|error| Error::storage("read", name, error))?;
    if bytes.len() > DOCUMENT_TEXT_BYTES_MAX {
        return Err(Error::too_large(
            &format!("the size of {} in bytes", name.display()),
            bytes.len() as u64,
            DOCUMENT_TEXT_BYTES_MAX as u64,
        ));
    }
    Ok(bytes)
}

/// Like [`read_bytes`], but an empty file is an error. `expected_content` describes the expected content in error messages.
pub fn read_non_empty(name: &Path, expected_content: &str) -> Result<Vec<u8>> {
    let bytes = read_bytes(name)?;
    match bytes.is_empty() {
        true => Err(Error::invalid(format!(
            "{} is empty, expected a {expected_content}",
            input_display_name(name).display()
        ))),
        false => Ok(bytes),
    }
}

/// Reads a text file and decodes it, see [`blockdb::unstable::text::decode_text`]. `expected_content` describes the expected content in error
/// messages.
pub fn read_text(name: &Path, expected_content: &str) -> Result<String> {
    let bytes = read_non_empty(name, expected_content)?;
    let text = blockdb::unstable::text::decode_text(&bytes).map(Cow::into_owned);
    text.map_err(|error| {
        let name = input_display_name(name).display();
        Error::invalid(format!("{name} is not a {expected_content}: it is {}", error.detail()))
    })
}
