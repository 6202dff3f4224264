//! Tests import and export with the command.

#[path = "../shell/mod.rs"]
mod shell;

mod bank_statements;
// No command may write the user's files among those of a database.
mod destinations;
mod erased;
mod event_times;
mod export;
mod export_parquet;
mod formats;
mod import;
mod import_binary;
mod import_files;
mod import_lists;
mod import_missing;
mod import_preview;
// Overlapping bank statements store each payment once.
mod overlaps;
mod second_files;
mod tables;
