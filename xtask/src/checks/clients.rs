//! `clients`: uses a running server with clients that others made (`tests/clients`). Their versions are pinned, and
//! they are installed once below the build folder. Node 20.18 or later is required for its EventSource. Some tests also
//! need nginx, Maven or Go.

use std::path::PathBuf;

use crate::server::Server;
use crate::step::Step;
use crate::workspace::word;
use crate::{packages, products, workspace};

fn source() -> PathBuf {
    workspace::root().join("tests/clients")
}

/// The interpreter of the environment with the clients pinned in `requirements.txt`.
pub fn python() -> anyhow::Result<PathBuf> {
    packages::python_with("clients", &source().join("requirements.txt"))
}

/// Builds the command, starts the server and runs the tests.
pub fn run() -> anyhow::Result<()> {
    let python = python()?;
    let server = Server::start("clients-data")?;
    Step::cargo("clients", ["-m", "pytest", "-q", "-rfExs", "-p", "no:cacheprovider", "--url"])
        .program(python)
        .arg(&server.url)
        .arg(format!("--command={}", word(&products::command())))
        .arg(word(&source()))
        .run()
}
