//! `storage`: tests buckets (`server/storage/tests/s3.rs`), and a server that keeps its backups and checkpoints there
//! (`cli/tests/servers`). The main path runs against MinIO, and the faults against moto, a mock of S3. Both have pinned versions.
//! Each test starts its own one on a free loopback port.

use std::path::PathBuf;

use crate::packages::python_venv;
use crate::step::TaskStep;
use crate::workspace;
use crate::workspace::path_arg;

const MINIO_VERSION: &str = "2025.01.20.14.49.07";

/// Installs moto, and returns its Python interpreter.
pub fn install_moto_s3_mock() -> anyhow::Result<PathBuf> {
    python_venv("storage", &workspace::root().join("server/storage/tests/moto/requirements.txt"))
}

/// Installs MinIO from conda-forge, and returns the program.
pub fn install_minio() -> anyhow::Result<PathBuf> {
    let prefix = workspace::target_dir().join("storage").join(format!("minio-{MINIO_VERSION}"));
    let program = prefix.join("bin/minio");
    if program.exists() {
        return Ok(program);
    }
    // micromamba refuses the folder of an installation that has failed.
    if prefix.exists() {
        std::fs::remove_dir_all(&prefix)?;
    }
    let options = ["create", "--quiet", "--yes", "--override-channels", "--channel", "conda-forge"];
    TaskStep::new("storage: MinIO", options)
        .override_program("micromamba")
        .args(["--prefix".to_owned(), path_arg(&prefix), format!("minio-server={MINIO_VERSION}")])
        .run()?;
    Ok(program)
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
        .env("BLOCKDB_MINIO", path_arg(&install_minio()?))
        .run()
}
