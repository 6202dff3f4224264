//! Tests clusters of real processes: loss of the leader, drained nodes, joining and leaving, recovery, backups and groups.
//! `BLOCKDB_FULL=1` repeats more reads, kills and drains.
#![allow(clippy::disallowed_methods, clippy::unwrap_used)] // This test uses real processes and clocks.

#[path = "../../server/tests/conformance/answer.rs"]
mod answer;
#[path = "../../server/tests/conformance/arguments.rs"]
mod arguments;
#[path = "../../server/tests/conformance/play.rs"]
mod play;
#[path = "../../server/tests/conformance/scenario.rs"]
#[allow(dead_code, reason = "only the runner of the server writes scenarios")]
mod scenario;
mod shell;

#[path = "cluster/backups.rs"]
mod backups;
#[path = "cluster/conformance.rs"]
mod conformance;
#[path = "cluster/copying.rs"]
mod copying;
#[path = "cluster/dev.rs"]
mod dev;
#[path = "cluster/erasing.rs"]
mod erasing;
#[path = "cluster/groups/mod.rs"]
mod groups;
#[path = "cluster/leader.rs"]
mod leader;
#[path = "cluster/members.rs"]
mod members;
#[path = "cluster/reads.rs"]
mod reads;
#[path = "cluster/recovery.rs"]
mod recovery;

/// Whether the tests use large counts.
fn is_full() -> bool {
    std::env::var_os("BLOCKDB_FULL").is_some()
}
