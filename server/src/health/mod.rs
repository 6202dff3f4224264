//! Shows operators how the server is doing.
//!
//! `monitor` runs the checks and raises alerts, `metrics` collects the metrics, and `routes` serves both. `readiness`
//! is a client that asks another server whether it is ready.

pub mod groups;
pub mod metrics;
pub mod monitor;
pub mod readiness;
pub mod routes;
