//! `sql`: builds and tests the workspace `add-ons/sql/`. Its tests use the unoptimised command as the server, and clients that
//! others made (`add-ons/sql/tests/clients`). These are pinned, and installed once below the build folder.
//!
//! PostgreSQL 15 with its server, Maven with JDK 25, Go and Python 3.14 are required.

use std::path::PathBuf;

use crate::checks::compiler;
use crate::step::TaskStep;
use crate::workspace::path_arg;
use crate::{artifacts, packages, tools, workspace};

pub const MANIFEST: &str = "add-ons/sql/Cargo.toml";

/// Checks the formatting, which compiles nothing.
pub fn format_check_step() -> TaskStep {
    TaskStep::new("fmt sql", ["fmt", "--check", "--manifest-path", MANIFEST])
}

/// Checks formatting, licences and lints, and runs all tests.
pub fn run() -> anyhow::Result<()> {
    format_check_step().run()?;
    TaskStep::new("deny sql", ["--locked", "--manifest-path", MANIFEST, "--config", "deny.toml"])
        .args(["check", "licenses", "sources"].map(str::to_owned))
        .override_program(tools::ensure_tool("cargo-deny")?)
        .run()?;
    artifacts::build_cli_and_libraries()?;
    // connectorx has no build for Python 3.15.
    let pins = clients_folder().join("requirements.txt");
    let python = packages::venv_of("python3.14", "sql/python", &pins)?;
    // `cargo clippy` would compile all dependencies once more.
    TaskStep::new(
        "sql",
        ["test", "--locked", "--manifest-path", MANIFEST, "--", "--include-ignored"],
    )
    .env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver")
    .env("CLIPPY_ARGS", compiler::CLIPPY_ARGS)
    .env("BLOCKDB_TEST_COMMAND", path_arg(&artifacts::cli_path()))
    .env("BLOCKDB_TEST_PYTHON", path_arg(&python))
    .env("BLOCKDB_TEST_JDBC", path_arg(&fetch_jdbc_driver()?))
    .env("BLOCKDB_TEST_GRAFANA", path_arg(&build_grafana_client()?))
    .run()
}

fn clients_folder() -> PathBuf {
    workspace::root().join("add-ons/sql/tests/clients")
}

fn build_folder() -> PathBuf {
    workspace::target_dir().join("sql")
}

/// Fetches the JDBC driver of PostgreSQL, and returns its path.
fn fetch_jdbc_driver() -> anyhow::Result<PathBuf> {
    let group = "org.postgresql";
    let version = "42.7.15";
    let jar = build_folder().join(format!("postgresql-{version}.jar"));
    if !jar.exists() {
        let goal = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy";
        TaskStep::new("jdbc driver", ["--batch-mode", "--quiet", "--no-transfer-progress", goal])
            .override_program("mvn")
            .arg(format!("-Dartifact={group}:postgresql:{version}"))
            .arg(format!("-DoutputDirectory={}", path_arg(&build_folder())))
            .arg(format!("-Dmaven.repo.local={}", path_arg(&build_folder().join("repository"))))
            .run()?;
    }
    Ok(jar)
}

/// Builds the program that sends Grafana's statements with its drivers, and returns its path.
fn build_grafana_client() -> anyhow::Result<PathBuf> {
    let program = build_folder().join(format!("grafana{}", std::env::consts::EXE_SUFFIX));
    TaskStep::new("go grafana", ["build", "-o"])
        .override_program("go")
        .arg(path_arg(&program))
        .current_dir(&clients_folder().join("grafana"))
        .env("GOMODCACHE", path_arg(&build_folder().join("go")))
        .env("GOFLAGS", "-modcacherw -mod=readonly -buildvcs=false")
        .env("GOTOOLCHAIN", "local")
        .run()?;
    Ok(program)
}
