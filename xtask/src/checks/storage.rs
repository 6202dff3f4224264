//! `storage`: tests buckets with a real S3-compatible server (`server/storage/tests/s3.rs`), and a server that keeps its backups and
//! checkpoints there (`cli/tests/servers/storage_faults.rs`). The S3-compatible server is moto, with pinned versions. Each test starts
//! its own one on a free loopback port.

use std::path::PathBuf;

use crate::packages::python_venv;
use crate::step::TaskStep;
use crate::workspace;
use crate::workspace::path_arg;

/// Installs moto, and returns its Python interpreter.
pub fn install_moto_s3_mock() -> anyhow::Result<PathBuf> {
    python_venv("storage", &workspace::root().join("server/storage/tests/moto/requirements.txt"))
}

/// Runs the tests.
pub fn run() -> anyhow::Result<()> {
    let test_args = ["--test", "s3", "--test", "servers", "--", "--ignored"];
    // Other CI parts run these ignored tests. That of the suite `liar` (a lying server) writes a committed file, and
    // that of `forwarding` builds a Collector.
    let skip_args =
        ["forwarding::", "witness::", "follow::", "follow_config::", "liar::", "other_user::"];
    let skip_args = skip_args.map(|module| format!("--skip={module}"));
    TaskStep::cargo_workspace("storage", ["test"], test_args)
        .args(skip_args)
        .env("BLOCKDB_MOTO_PYTHON", path_arg(&install_moto_s3_mock()?))
        .run()
}
