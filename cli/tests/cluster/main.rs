//! Tests clusters of real processes: loss of the leader, drained nodes, joining and leaving, recovery, backups and groups.
//! `BLOCKDB_FULL=1` repeats more reads, kills and drains, and plays all scenarios. A scenario is a
//! conformance test in a text file: `play` executes its commands, and `answer` formats their results.
#![allow(clippy::disallowed_methods, clippy::unwrap_used)] // This test uses real processes and clocks.

#[path = "../../../server/tests/conformance/answer.rs"]
mod answer;
#[path = "../../../server/tests/conformance/arguments.rs"]
mod arguments;
#[path = "../../../server/tests/conformance/models.rs"]
mod models;
#[path = "../../../server/tests/conformance/play.rs"]
mod play;
#[path = "../../../server/tests/conformance/scenario.rs"]
#[allow(dead_code, reason = "only the runner of the server writes scenarios")]
mod scenario;
#[path = "../shell/mod.rs"]
mod shell;

mod alerts;
mod backups;
mod conformance;
mod copying;
mod dev;
mod erasing;
mod faults;
#[cfg(target_os = "linux")]
mod full_disks;
mod groups;
mod invitations;
mod leader;
mod members;
mod pauses;
mod reads;
mod recovery;
mod regions;
mod small_server;
mod upgrade;

/// Whether the tests use large counts.
fn is_full_run() -> bool {
    std::env::var_os("BLOCKDB_FULL").is_some()
}
