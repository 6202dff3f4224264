//! `otlp`: sends logs and spans with the SDKs of OpenTelemetry, and kills the server meanwhile (`tests/otlp`). Their versions
//! are pinned, and they are installed once below the build folder.
//!
//! With `BLOCKDB_OTLP_RECORDS=100000`, each SDK sends this many records. Only then the SDK for Go is built, which is slow.

use std::path::PathBuf;

use super::summary::skipped;
use crate::step::TaskStep;
use crate::workspace::path_arg;
use crate::{artifacts, packages, workspace};

/// The environment variable with the number of records.
const RECORDS_ENV_VAR: &str = "BLOCKDB_OTLP_RECORDS";

fn source_folder() -> PathBuf {
    workspace::root().join("tests/otlp")
}

fn install_python_sdk() -> anyhow::Result<PathBuf> {
    packages::python_venv("otlp/python", &source_folder().join("requirements.txt"))
}

fn install_node_sdk() -> anyhow::Result<PathBuf> {
    packages::install_npm_packages("otlp/node", &source_folder().join("node"))
}

/// Builds the program with the SDK for Go, and returns its path.
fn build_go_sender() -> anyhow::Result<PathBuf> {
    let folder = workspace::target_dir().join("otlp");
    let program = folder.join(format!("send{}", std::env::consts::EXE_SUFFIX));
    TaskStep::new("go otlp", ["build", "-gcflags=all=-N -l", "-o"])
        .override_program("go")
        .arg(path_arg(&program))
        .current_dir(&source_folder().join("go"))
        .env("GOMODCACHE", path_arg(&folder.join("go")))
        .env("GOFLAGS", "-modcacherw -mod=readonly -buildvcs=false")
        .env("GOTOOLCHAIN", "local")
        .run()?;
    Ok(program)
}

/// Installs the SDKs for Python and Node.
pub fn install_packages() -> anyhow::Result<()> {
    install_python_sdk()?;
    install_node_sdk().map(drop)
}

/// Builds the command and runs the tests, which start their own servers.
pub fn run() -> anyhow::Result<()> {
    artifacts::build_cli_and_libraries()?;
    let tests_step =
        TaskStep::new("otlp", ["-m", "pytest", "-q", "-rfE", "-p", "no:cacheprovider"])
            .override_program(install_python_sdk()?)
            .arg(path_arg(&source_folder()))
            .env("BLOCKDB_COMMAND", path_arg(&artifacts::cli_path()))
            .env("NODE_PATH", path_arg(&install_node_sdk()?.join("node_modules")));
    if std::env::var_os(RECORDS_ENV_VAR).is_some() {
        return tests_step.env("BLOCKDB_OTLP_GO", path_arg(&build_go_sender()?)).run();
    }
    skipped::record_skipped_check(
        "in otlp",
        &format!("the SDK for Go is slow to build; set {RECORDS_ENV_VAR}=100000"),
    );
    tests_step.run()
}
