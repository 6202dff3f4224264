//! Reads files into a collection. One thread reads, decompresses and parses the inputs; another writes batches. The channel
//! between them is short, which bounds memory for inputs of any length. A batch is durable before its last line is
//! acknowledged. While the input delivers nothing, a smaller batch is written.
//!
//! ```text
//!   sources ──▶ inputs ──thread: parse──▶ batches ──state──▶ store (existing) ──▶ the collection
//! ```
//!
//! The first batch is read before the collection is created, so that an unreadable or doubtful input leaves nothing behind
//! (`decision/`). `identity/` recognises stored rows whose keys do not lead to their records. `run.rs` has the steps.

mod batches;
mod collection;
mod conversions;
mod decision;
mod document_comparison;
mod dotted_names;
mod erased_records;
mod existing_keys;
mod export_formats;
mod identity;
mod input_pass;
mod inputs;
mod keys;
mod missing_records;
mod options;
mod parse;
mod preview;
mod reader_thread;
mod rejected;
mod repeated_keys;
mod row;
mod run;
mod seen_keys;
mod sources;
mod state_file;
mod store;
mod stored_field_types;
mod timestamp_fields;

use std::path::{Path, PathBuf};
use std::time::Duration;

use blockdb::{Db, Error, Result};
use serde::Serialize;

use crate::RejectedLine;
use crate::failure::TransferResult;
use crate::option_names::{self, STATE};

pub use conversions::Conversions;
pub use decision::KnownAccount;
pub use existing_keys::OnExisting;
pub use identity::{JournalFileEntry, ReadingChanges};
pub use options::ImportOptions;
pub use preview::{ImportPreview, PreviewField, PreviewRecord};
pub use run::{Import, ImportSources};

/// How long a program waits for a state file that another import uses. A cancelled import holds it until its batch is
/// stored, and an asynchronous caller does not wait for that.
const STATE_LOCK_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of an import.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[non_exhaustive]
pub struct ImportReport {
    /// Number of documents and rows that were read. It is the sum of `inserted`, `revised`, `unchanged`, `left_out` and `rejected`.
    pub read: u64,
    /// Number of rows of tables that are not records, such as titles, empty rows and totals. The header does not count.
    pub left_out: u64,
    /// Number of new records. With [`OnExisting::Reject`], it includes the later revisions in an export.
    pub inserted: u64,
    /// Number of documents that became the next revision of an existing key.
    pub revised: u64,
    /// Number of documents that changed nothing, because they are stored already or their records were erased.
    pub unchanged: u64,
    /// Number of records that `mark_missing` has soft-deleted.
    pub ended: u64,
    /// Number of rejected documents and files.
    pub rejected: u64,
    /// Number of decimals that were rounded, by `round_decimals` or in their 17th digit.
    pub rounded: u64,
    /// The first 100 rejected lines.
    pub errors: Vec<RejectedLine>,
    /// Sentences about guesses and conversions, such as the types of columns. Show them to the user.
    pub notes: Vec<String>,
    /// The duration of the import.
    pub seconds: f64,
}

/// Reads `files` into the collection `name`, which is created if it does not exist. Each of them is a file, a folder or a
/// pattern such as `logs/*.json.gz`. `-` is standard input. Folders do not include hidden files and databases.
///
/// Each batch is committed atomically. After an error, earlier batches stay stored, and its message has their number of
/// records and the first notes. The next call continues a file without keys, and with [`ImportOptions::state`] any file.
///
/// Errors: `invalid_argument` for options or files that cannot be used, the code of a rejected document unless
/// [`ImportOptions::on_error`] skips it, `unavailable` if the observer has cancelled the import, and those of the database.
pub fn import_files(
    db: &Db,
    name: &str,
    files: &[impl AsRef<Path>],
    options: &ImportOptions,
) -> Result<ImportReport> {
    with_import(name, &to_path_bufs(files), options, |import| import.store(db))
}

/// Reads all of `files` like [`import_files`], but stores nothing. Describes the documents, their fields and their keys.
/// It does not check the schema, nor whether keys exist.
pub fn preview_import(
    db: &Db,
    name: &str,
    files: &[impl AsRef<Path>],
    options: &ImportOptions,
) -> Result<ImportPreview> {
    if options.state.is_some() {
        let detail = || {
            format!(
                "{} reads the whole input; leave {STATE} out",
                option_names::dry_run_option_name()
            )
        };
        return Err(Error::invalid(options.caller.run_as_caller(detail)));
    }
    with_import(name, &to_path_bufs(files), options, |import| import.preview(Some(db)))
}

fn to_path_bufs(files: &[impl AsRef<Path>]) -> Vec<PathBuf> {
    files.iter().map(|file| file.as_ref().to_owned()).collect()
}

/// Opens the input, and passes it to `action`.
fn with_import<T>(
    name: &str,
    files: &[PathBuf],
    options: &ImportOptions,
    action: impl FnOnce(Import) -> TransferResult<T>,
) -> Result<T> {
    let sources = ImportSources::find(name, files, options, None, STATE_LOCK_TIMEOUT)?;
    let messages = sources.messages();
    let result = sources.open().and_then(|import| Ok(action(import)?));
    result.map_err(|error| messages.attach_to_error(error))
}
