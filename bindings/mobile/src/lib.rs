//! BlockDB for Kotlin and Swift. This crate only converts arguments and results. The public API is written by hand in
//! `kotlin/` and `swift/`, based on the functions that uniffi generates from this crate.
//!
//! ```text
//!   Kotlin: Database, Collection ─┐                          ┌─▶ blockdb::Db ─▶ files, or a server
//!   Swift:  Database, Collection ─┴─▶ NativeDatabase (here) ─┘
//! ```
//!
//! On the JVM, a native call costs as much as the engine needs to read a record from memory. Therefore:
//! - **Records are passed in pages, not individually.** The first page is part of the result of a scan or feed. An
//!   object for reading the remaining pages exists only if there are any.
//! - **Documents are JSON text.** Both platforms parse it with their own libraries, directly into the caller's types.
//!   Reports are JSON objects too.
//! - **Every call blocks.** The Kotlin and Swift layers run it on a thread that may block. A caller that is cancelled
//!   awaits its write, which happens completely or not at all.
//! - **Waiting needs no thread.** A call that would wait for a lock or for new records returns instead, and runs again
//!   when its wait has ended (`resumable_call.rs`). If it is cancelled meanwhile, it has no effect.
#![allow(clippy::result_large_err, reason = "uniffi passes the fields of an error by value")]

mod answer;
// Lists all error codes and operations, for the tests of the Kotlin and Swift layers.
mod catalogue;
mod collection;
mod commits;
mod database;
mod diff;
mod error;
mod page;
mod period_file;
mod receipt;
mod record;
mod resumable_call;
mod transaction;
mod warning;

pub use answer::{NativeCheckedAnswer, NativeQuestion};
pub use collection::NativeErasure;
// A `StopSign` cancels a long call from another thread.
pub use database::{NativeDatabase, NativeOptions, StopSign};
pub use error::{BrokenRule, ItemRange, NativeFailure};
pub use page::{NativePage, NativeQuery, NativeRange, NativeReader, NativeWatch, QueryPage};
pub use receipt::{NativeChecked, ReceiptOptions};
pub use record::{NativeItem, NativeRecord};
pub use resumable_call::NativeResumableCall;
pub use transaction::{NativeName, NativeTransaction};

uniffi::setup_scaffolding!("blockdb");
