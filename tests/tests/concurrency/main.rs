//! The suites about transactions and replicas. `tests/lib.rs` lists their claims.

mod checker;
mod histories;
mod isolation;
mod replicas;
mod transactions;
