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
//! The crate compiles the engine's modules for proofs and documents again, without the engine. So it gives the same
//! verdicts. The module imports nothing, and therefore has no access to files, clocks or a network.

#[cfg(target_family = "wasm")]
mod answer;
#[cfg(target_family = "wasm")]
mod call;
#[cfg(target_family = "wasm")]
mod completeness;
#[cfg(target_family = "wasm")]
#[path = "../../../libs/evidence/src/reader/mod.rs"]
mod reader;
#[cfg(target_family = "wasm")]
mod record;
#[cfg(target_family = "wasm")]
mod report;

// The engine's other modules use the items that are unused here.
#[cfg(target_family = "wasm")]
#[allow(dead_code, unused_imports)]
#[path = "../../../core/src/document/mod.rs"]
mod document;
#[cfg(target_family = "wasm")]
#[allow(dead_code)]
#[path = "../../../core/src/error.rs"]
mod error;
#[cfg(target_family = "wasm")]
#[allow(dead_code)]
#[path = "../../../core/src/limits.rs"]
mod limits;
#[cfg(target_family = "wasm")]
#[allow(dead_code, unused_imports)]
#[path = "../../../core/src/proof/mod.rs"]
mod proof;
#[cfg(target_family = "wasm")]
#[allow(dead_code, unused_imports)]
#[path = "../../../core/src/text/mod.rs"]
mod text;
