//! Work that the server does without a request: scheduled backups, and three jobs that ask outsiders to attest its logs.

pub(crate) mod attesting;
pub mod backups;
pub mod cosigning;
pub(crate) mod publishing;
pub mod timestamping;
