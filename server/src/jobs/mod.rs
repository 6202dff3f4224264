//! Work that the server does without a request.
//!
//! `backups` follows a schedule, and `following` a PostgreSQL database. Three jobs ask outsiders to attest the logs: `cosigning` (witnesses), `publishing` (a
//! place for copies of checkpoints) and `timestamping` (an authority). `driver` runs each of the three, `standing`
//! records how an outsider answers, and `attesting` combines them for one group. `unusual` learns the usual activity.
//! `protections` gives each node the settings of the jobs that its database requires.

pub(crate) mod attesting;
pub mod backups;
pub(crate) mod cosigning;
mod driver;
pub(crate) mod following;
pub(crate) mod protections;
pub(crate) mod publishing;
pub(crate) mod standing;
pub(crate) mod timestamping;
pub(crate) mod unusual;
