//! Tests import and export with the command.

#[path = "../shell/mod.rs"]
mod shell;

mod destinations;
mod erased;
mod export;
mod export_parquet;
mod formats;
mod import;
mod import_binary;
mod import_files;
mod import_lists;
mod import_missing;
mod import_preview;
mod overlaps;
mod statements;
mod tables;
