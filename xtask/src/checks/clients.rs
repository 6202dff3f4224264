//! `clients`: uses a running server with clients that others made (`tests/clients`). Their versions are
//! pinned, and they are installed once below the build folder. Node is required. Some tests also need
//! nginx, syslog-ng, Maven or Go. "The command" is the program `blockdb`.

use std::path::PathBuf;

use crate::server::TestServer;
use crate::step::TaskStep;
use crate::workspace::path_arg;
use crate::{artifacts, packages, workspace};

fn source_folder() -> PathBuf {
    workspace::root().join("tests/clients")
}

/// The interpreter of the environment with the clients pinned in `requirements.txt`.
pub fn ensure_python_venv() -> anyhow::Result<PathBuf> {
    packages::python_venv("clients", &source_folder().join("requirements.txt"))
}

/// Installs the generator for TypeScript, and returns the folder of its packages.
fn install_typescript_generator() -> anyhow::Result<PathBuf> {
    let source = source_folder().join("typescript");
    Ok(packages::install_npm_packages("clients-typescript", &source)?.join("node_modules"))
}

/// Builds the command, starts the server and runs the tests.
pub fn run() -> anyhow::Result<()> {
    let python = ensure_python_venv()?;
    let server = TestServer::start("clients-data")?;
    TaskStep::new("clients", ["-m", "pytest", "-q", "-rfExs", "-p", "no:cacheprovider", "--url"])
        .override_program(python)
        .arg(&server.url)
        .arg(format!("--command={}", path_arg(&artifacts::cli_path())))
        .arg(path_arg(&source_folder()))
        .env("BLOCKDB_NODE_MODULES", path_arg(&install_typescript_generator()?))
        .run()
}
