//! Checks that third-party implementations accept the database's output and reject altered copies. This module builds
//! two corpora of checkpoints, proofs, tile folders and COSE receipts. They contain each item in genuine form, and once
//! for every field with one flipped bit. One corpus consists of logs in memory, with sizes that are difficult for
//! readers. The other is the output of a real database.
//!
//! ```text
//!   parts ────▶ Corpus ─┬─▶ tests/tests/evidence/foreign.rs      third-party crates
//!   database ─▶ Corpus ─┴─▶ target/foreign/corpus ─┬──▶ python/    PyPI packages
//!                                                  ├──▶ node/      npm packages
//!                                                  └──▶ go/        Go modules
//! ```
//!
//! `cargo xtask foreign` runs all four. Each tool is a function that accepts or rejects a case. It must accept genuine
//! items and reject every flipped bit. Some tools cannot detect changes in a field, because its format does not
//! authenticate the field or because the tool does not check it. The runner lists these fields with the reason, and the
//! tool must accept changes in them. This keeps the list of exceptions correct. The README of this folder describes
//! what each tool checks.

mod cases;
mod database;
mod flips;
mod folders;

pub use cases::{Corpus, CorpusCase};
pub use folders::{BitFlip, LOG_SIZES, TileFolder};
