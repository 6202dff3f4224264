//! After a failed write, a program can tell "not stored" from "unknown", and can repeat a named write safely.
//!
//! Each document has a *mark*, a number that no other document of its case has. Keys are generated or have revisions, so a write
//! that takes effect twice leaves its mark twice. `writes` makes each kind of write, and `claims` compares the result of its caller
//! with the stored marks. `network_faults`, `disk_faults`, `twins` and `years` have the tests.
//!
//! `BLOCKDB_SEED` is the first seed of `network_faults` and `years`, and `BLOCKDB_SEEDS` the number of seeds.

mod claims;
mod disk_faults;
mod machine;
mod network_faults;
mod relay;
mod twins;
mod writes;
mod years;
