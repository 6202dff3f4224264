//! The check of receipts and answers as a WebAssembly module, for browsers and edge functions. The public API is the JavaScript part
//! in `node/verifier`.
//!
//! ```text
//!   JavaScript ── reserve(length) ──▶ address of the request
//!              ── writes there: options as JSON, then the receipt
//!              ── check(length of the options) ──▶ address of the result, one CBOR item
//! ```
//!
//! `check_answer` takes an answer in the place of the receipt. The pages of `node/verifier/page` call `report` instead,
//! with the user's keys and a whole file.
//!
//! The checks are those of `blockdb-verifier`, which the engine uses too. So both give the same
//! verdicts. The module imports nothing, and therefore has no access to files, clocks or a network.

#[cfg(target_family = "wasm")]
mod answer;
#[cfg(target_family = "wasm")]
mod call;
#[cfg(target_family = "wasm")]
mod completeness;
// The code that reads and checks evidence files.
#[cfg(target_family = "wasm")]
#[path = "../../../add-ons/evidence/src/reader/mod.rs"]
mod reader;
#[cfg(target_family = "wasm")]
mod record;
#[cfg(target_family = "wasm")]
mod report;
#[cfg(target_family = "wasm")]
mod requirements;

// `reader` finds the verifier's modules under these names, here and in `add-ons/evidence`.
#[cfg(target_family = "wasm")]
use blockdb_verifier::{document, error, limits, proof, text};
