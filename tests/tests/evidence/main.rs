//! The suites about proofs and the detection of changes. `tests/lib.rs` lists their claims.

mod answers;
mod foreign;
mod history;
mod proofs;
mod receipts;
mod tamper;
mod vectors;
