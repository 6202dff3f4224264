//! `openapi`: sends valid and invalid requests, generated from the server's OpenAPI document, to the server
//! (`tests/openapi`). The server uses a temporary database and is stopped after the step.

use crate::server::Server;
use crate::step::Step;
use crate::workspace;

/// Limits in CI: examples per operation and phase, and the total time in seconds.
const BOUNDS: [&str; 4] = ["--max-examples", "30", "--max-time", "45"];

fn script(name: &str) -> Step {
    let script = workspace::root().join("tests/openapi/run.sh");
    Step::cargo(name, []).program("sh").arg(script.to_string_lossy())
}

/// Installs the packages of the tests.
pub fn packages() -> anyhow::Result<()> {
    script("openapi packages").arg("install").run()
}

/// Builds the command, starts the server and runs the tests.
pub fn run() -> anyhow::Result<()> {
    let server = Server::start("openapi-data")?;
    script("openapi").arg(&server.url).args(BOUNDS.map(str::to_owned)).run()
}
