//! The suites about proofs and the detection of changes. `tests/lib.rs` lists their claims.

// Completeness proofs.
mod answers;
// Verification by third-party implementations.
mod foreign;
// Rewritten and rolled-back logs.
mod history;
mod proofs;
mod receipts;
mod tamper;
mod vectors;
