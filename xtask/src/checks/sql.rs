//! `sql`: builds and tests the workspace `sql/`. Its tests use the unoptimised command as the server, and clients that
//! others made (`sql/tests/clients`). These are pinned, and installed once below the build folder.
//!
//! PostgreSQL 15 with its server, Maven with JDK 17, Go and Python are required.

use std::path::PathBuf;

use crate::checks::compiler;
use crate::step::Step;
use crate::workspace::word;
use crate::{packages, products, tools, workspace};

pub const MANIFEST: &str = "sql/Cargo.toml";

/// Checks the formatting, which compiles nothing.
pub fn format() -> Step {
    Step::cargo("fmt sql", ["fmt", "--check", "--manifest-path", MANIFEST])
}

/// Checks formatting, licences and lints, and runs all tests.
pub fn run() -> anyhow::Result<()> {
    format().run()?;
    Step::cargo("deny sql", ["--locked", "--manifest-path", MANIFEST, "--config", "deny.toml"])
        .args(["check", "licenses", "sources"].map(str::to_owned))
        .program(tools::tool("cargo-deny")?)
        .run()?;
    products::build()?;
    let python = packages::python_with("sql/python", &clients().join("requirements.txt"))?;
    // `cargo clippy` would compile all dependencies once more.
    Step::cargo("sql", ["test", "--locked", "--manifest-path", MANIFEST, "--", "--include-ignored"])
        .env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver")
        .env("CLIPPY_ARGS", compiler::CLIPPY_ARGS)
        .env("BLOCKDB_TEST_COMMAND", word(&products::command()))
        .env("BLOCKDB_TEST_PYTHON", word(&python))
        .env("BLOCKDB_TEST_JDBC", word(&jdbc()?))
        .env("BLOCKDB_TEST_GRAFANA", word(&grafana()?))
        .run()
}

fn clients() -> PathBuf {
    workspace::root().join("sql/tests/clients")
}

fn folder() -> PathBuf {
    workspace::target().join("sql")
}

/// Fetches the JDBC driver of PostgreSQL, and returns its path.
fn jdbc() -> anyhow::Result<PathBuf> {
    let group = "org.postgresql";
    let version = "42.7.15";
    let jar = folder().join(format!("postgresql-{version}.jar"));
    if !jar.exists() {
        let goal = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy";
        Step::cargo("jdbc driver", ["--batch-mode", "--quiet", "--no-transfer-progress", goal])
            .program("mvn")
            .arg(format!("-Dartifact={group}:postgresql:{version}"))
            .arg(format!("-DoutputDirectory={}", word(&folder())))
            .arg(format!("-Dmaven.repo.local={}", word(&folder().join("repository"))))
            .run()?;
    }
    Ok(jar)
}

/// Builds the program that sends Grafana's statements with its drivers, and returns its path.
fn grafana() -> anyhow::Result<PathBuf> {
    let program = folder().join(format!("grafana{}", std::env::consts::EXE_SUFFIX));
    Step::cargo("go grafana", ["build", "-o"])
        .program("go")
        .arg(word(&program))
        .within(&clients().join("grafana"))
        .env("GOMODCACHE", word(&folder().join("go")))
        .env("GOFLAGS", "-modcacherw -mod=readonly -buildvcs=false")
        .env("GOTOOLCHAIN", "local")
        .run()?;
    Ok(program)
}
