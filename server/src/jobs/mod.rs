//! Work that the server does without a request.
//!
//! `backups` follows a schedule. Three jobs let external parties attest the logs:
//! `cosigning` (witnesses), `publishing` (a store for copies of checkpoints) and `timestamping` (an authority).
//! `driver` runs each of the three, `status` records how a party responds, and `attestation` combines them for one
//! group. `protections` gives each node the settings of the jobs that its database requires. `cdc` and `forward` have the
//! status of two jobs that add-ons run, and `missing_add_ons` reads their stored state in a server without them.

pub(crate) mod attestation;
pub mod backups;
pub mod cdc;
pub(crate) mod cosigning;
mod driver;
pub mod forward;
pub(crate) mod missing_add_ons;
pub(crate) mod outages;
pub(crate) mod protections;
pub(crate) mod publishing;
pub(crate) mod status;
pub(crate) mod timestamping;
