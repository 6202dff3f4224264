//! Lets outsiders confirm the logs of a BlockDB database, so that an auditor need not trust its operator.
//!
//! | module | who calls it | what it does |
//! |---|---|---|
//! | [`cosigning`] | the operator | asks witnesses to cosign checkpoints |
//! | [`timestamp`] | the operator, the auditor | requests time stamps (RFC 3161), and checks those in receipts |
//! | `witness` (a feature) | a third party | cosigns the checkpoints of logs that only grew |
//! | `monitor` (a feature) | the auditor | verifies all new leaves of a database, remembers them in the auditor's folder, and raises alarms |
//!
//! The engine has the formats and proofs ([`blockdb::proof`]). This crate adds the network and the certificates. The server
//! and the command only connect it to their settings.

pub mod cosigning;
#[cfg(feature = "monitor")]
pub mod monitor;
pub mod timestamp;
#[cfg(feature = "witness")]
pub mod witness;
