//! Import and export of files for BlockDB, for embedded databases and for servers.
//!
//! [`import_files`] reads JSON in any layout, CSV and the exports of other databases, also compressed. [`export_file`]
//! writes JSON lines, CSV or Parquet. Both take options and return a report. An [`Observer`] receives progress and notes,
//! and can cancel the call. `docs/guides/import.md` and `docs/guides/export.md` describe the formats.
//!
//! ```
//! use blockdb_transfer::{ExportOptions, ImportOptions, export_file, import_files};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let folder = tempfile::tempdir()?;
//! # let (sales, copy) = (folder.path().join("sales.csv"), folder.path().join("sales.jsonl.gz"));
//! std::fs::write(&sales, "number,amount\nS-1,12.5\nS-2,8\n")?;
//! let db = blockdb::Db::open(folder.path().join("data"))?;
//!
//! let options = ImportOptions { key_field: Some("number".into()), ..Default::default() };
//! let report = import_files(&db, "sales", &[&sales], &options)?;
//! assert_eq!(report.inserted, 2);
//! assert_eq!(report.notes, ["the input is a table with the columns number (text), amount (number)"]);
//!
//! let report = export_file(&db.collection("sales"), &copy, &ExportOptions::default())?;
//! assert_eq!(report.exported, 2);
//! # Ok(())
//! # }
//! ```
//!
//! The feature `parquet` adds the export of Parquet files.

mod ambiguity;
mod collection_setup;
mod event_time;
mod export;
mod failure;
mod import;
mod import_profile;
mod input;
mod observer;
mod option_names;

// For the command and the packages of other languages. These parts can change in any version.
#[doc(hidden)]
pub mod fields;
#[doc(hidden)]
pub mod files;
#[doc(hidden)]
pub mod named_options;
#[doc(hidden)]
pub use blockdb_arguments::period;
#[doc(hidden)]
pub mod presentation;
#[doc(hidden)]
pub mod query_syntax;
#[doc(hidden)]
pub mod spreadsheet;
#[doc(hidden)]
pub mod suggestions;

/// Import and export in steps, for the command: it asks questions and opens the database between them.
#[doc(hidden)]
pub mod steps {
    pub use crate::ambiguity::{Ambiguity, AmbiguityChoice, AmbiguityRecorder};
    pub use crate::export::{Export, write_records, write_table};
    pub use crate::failure::{NOTHING_STORED_NOTE, TransferError};
    pub use crate::import::{Import, ImportSources};
    pub use crate::input::{
        DOCUMENT_TEXT_BYTES_MAX, input_display_name, parse_separator, parse_type,
        read_all_documents,
    };
}

#[doc(hidden)]
pub use event_time::event_time_setting_notes;
pub use export::{ExportOptions, ExportReport, FileFormat, export_file, export_to};
pub use import::{
    ImportOptions, ImportPreview, ImportReport, OnExisting, PreviewField, PreviewRecord,
    import_files, preview_import,
};
pub use input::{ColumnType, DecimalSeparator, Encoding, InputFormat};
pub use observer::{Observer, Progress, RejectedLine};
pub use option_names::Caller;
pub use period::PeriodBound;

#[cfg(test)]
mod tests;
