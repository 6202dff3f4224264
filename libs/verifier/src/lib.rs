//! The verifier of BlockDB: all the code that an auditor must trust.
//!
//! [`proof`] checks receipts, checkpoints and proofs of completeness, and [`document`] decodes the records in them.
//! The checks take bytes and return a verdict. They use no clock, thread or network. The only function that reads a
//! file is [`VerifierKeys::from_file`](proof::VerifierKeys::from_file).
//!
//! The crate `blockdb` exports these modules under the same names, and the examples use its name. Browsers run the
//! same code as WebAssembly. Items that the documentation hides are for the engine, and can change at any time.

mod bugs;
/// Chooses how many random cases a test runs, and which.
#[cfg(test)]
#[allow(dead_code, reason = "the engine's tests use the rest")]
#[path = "../../../core/src/cases.rs"]
mod cases;
pub mod document;
pub mod error;
pub mod limits;
pub mod proof;
pub mod text;

pub use error::{Error, Result};
