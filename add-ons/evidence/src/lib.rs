//! Records, their receipts and a checker in one HTML file.
//!
//! ```text
//!   Selection ── collect ──▶ receipts ──▶ data block ─┐
//!                                    pages/evidence.html ──▶ evidence file ──▶ check, or a browser
//! ```
//!
//! | term | meaning |
//! |---|---|
//! | evidence file | a page with one data block |
//! | data block | the receipts, an answer if the collection has one, and unsigned remarks; `docs/audit/evidence.md` specifies it |
//! | page | the HTML around the data block. It is the same in all files that one version writes |
//! | period file | all records of a period with their proofs, of any size and without a page |
//! | checker | a page without data, which checks a dropped file |
//! | anchor | the checkpoint of the record that is last in the log. All records of a file are proven to be in it |
//!
//! Browsers run the module `reader` as WebAssembly, so they read a file as [`check`] does. The folder `pages` is built
//! from `node/verifier/page` by `cargo xtask pages`.
//!
//! ```
//! # let dir = tempfile::tempdir().unwrap();
//! use blockdb::proof::{CheckOptions, VerifierKeys};
//! use blockdb::{Db, Timestamp, doc};
//! use blockdb_evidence::{Selection, check, collect};
//!
//! let db = Db::open(dir.path())?;
//! let orders = db.create_collection("orders", Default::default())?;
//! orders.insert(("o-17", doc! { "customer": "c-4" }))?;
//! let selection = Selection { filter: doc! { "customer": "c-4" }.to_object(), ..Selection::default() };
//! let evidence = collect(&db, "orders", &selection, Timestamp::parse("2026-03-03T12:00:00Z")?)?;
//!
//! // The auditor has received the key separately.
//! let keys = VerifierKeys::parse(&db.verifier_key()?)?;
//! let checked = check(evidence.html.as_bytes(), &keys, CheckOptions::default())?;
//! assert_eq!(checked.findings.records[0].record.key, "o-17");
//! assert!(checked.is_page_known);
//! # Ok::<(), blockdb::Error>(())
//! ```

mod checking;
mod completeness_request;
mod consistency;
mod file_builder;
mod pages;
mod period;
mod previous_values;
mod reader;
#[cfg(test)]
mod tests;
mod unread_times;

// `reader` finds the verifier's modules under these names, here and in `bindings/web`.
use blockdb::unstable::text;
use blockdb::{error, proof};

pub use checking::{
    CheckedEvidence, ExpectedHistory, assess, check, completeness_proof, expected_history,
};
pub use completeness_request::UnprovenReason;
pub use file_builder::{Evidence, RECEIPTS_BYTES_MAX, Selection, collect, collect_for_recipient};
pub use period::{
    CheckPeriodOptions, CheckedPeriod, PeriodOptions, PeriodReader, PeriodReport, PeriodWriter,
    check_period, prove_period,
};
pub use previous_values::{to_source_time_filter, with_previous_values};

pub use pages::checker_page;
pub use reader::completeness::{Completeness, earlier_position};
pub use reader::file::{RECORDS_MAX, UnsignedMetadata, is_html};
pub use reader::proofs::ReceiptFindings;
pub use unread_times::require_readable_times;
