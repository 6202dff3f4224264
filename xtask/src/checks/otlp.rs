//! `otlp`: sends logs and spans with the SDKs of OpenTelemetry, and kills the server meanwhile (`tests/otlp`). Their versions
//! are pinned, and they are installed once below the build folder.
//!
//! With `BLOCKDB_OTLP_RECORDS=100000`, each SDK sends this many records. Only then the SDK for Go is built, which is slow.

use std::path::PathBuf;

use super::summary::skipped;
use crate::step::Step;
use crate::workspace::word;
use crate::{packages, products, workspace};

/// The environment variable with the number of records.
const RECORDS: &str = "BLOCKDB_OTLP_RECORDS";

fn source() -> PathBuf {
    workspace::root().join("tests/otlp")
}

fn python() -> anyhow::Result<PathBuf> {
    packages::python_with("otlp/python", &source().join("requirements.txt"))
}

fn node() -> anyhow::Result<PathBuf> {
    packages::node_with("otlp/node", &source().join("node"))
}

/// Builds the program with the SDK for Go, and returns its path.
fn go() -> anyhow::Result<PathBuf> {
    let folder = workspace::target().join("otlp");
    let program = folder.join(format!("send{}", std::env::consts::EXE_SUFFIX));
    Step::cargo("go otlp", ["build", "-gcflags=all=-N -l", "-o"])
        .program("go")
        .arg(word(&program))
        .within(&source().join("go"))
        .env("GOMODCACHE", word(&folder.join("go")))
        .env("GOFLAGS", "-modcacherw -mod=readonly -buildvcs=false")
        .env("GOTOOLCHAIN", "local")
        .run()?;
    Ok(program)
}

/// Installs the SDKs for Python and Node.
pub fn packages() -> anyhow::Result<()> {
    python()?;
    node().map(drop)
}

/// Builds the command and runs the tests, which start their own servers.
pub fn run() -> anyhow::Result<()> {
    products::build()?;
    let tests = Step::cargo("otlp", ["-m", "pytest", "-q", "-rfE", "-p", "no:cacheprovider"])
        .program(python()?)
        .arg(word(&source()))
        .env("BLOCKDB_COMMAND", word(&products::command()))
        .env("NODE_PATH", word(&node()?.join("node_modules")));
    if std::env::var_os(RECORDS).is_some() {
        return tests.env("BLOCKDB_OTLP_GO", word(&go()?)).run();
    }
    skipped::note("in otlp", &format!("the SDK for Go is slow to build; set {RECORDS}=100000"));
    tests.run()
}
