//! The suites about crashes, backups and stored formats. `tests/lib.rs` lists their claims.

mod answers;
mod archive;
mod backup;
mod crash;
mod determinism;
mod full_disk;
mod golden;
mod indexes;
mod log_positions;
mod model;
