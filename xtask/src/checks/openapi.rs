//! `openapi`: sends valid and invalid requests, generated from the server's OpenAPI document, to the server
//! (`tests/openapi`). The server uses a temporary database and is stopped after the step.

use crate::server::TestServer;
use crate::step::TaskStep;
use crate::workspace;

/// A fixed seed and number of examples, so that neither chance nor the machine's speed chooses the requests.
/// Without these options, the script draws a new seed.
const REPEATABLE_ARGS: [&str; 3] = ["--seed=1", "--max-examples=10", "--generation-database=none"];

fn script_step(name: &str) -> TaskStep {
    let script = workspace::root().join("tests/openapi/run.sh");
    // The first argument is the label of the step. Its program is `sh`, not the default one, cargo.
    TaskStep::new(name, []).override_program("sh").arg(script.to_string_lossy())
}

/// Installs the packages of the tests.
pub fn install_packages() -> anyhow::Result<()> {
    script_step("openapi packages").arg("install").run()
}

/// Builds the command, starts the server and runs the tests.
pub fn run() -> anyhow::Result<()> {
    let server = TestServer::start("openapi-data")?;
    script_step("openapi").arg(&server.url).args(REPEATABLE_ARGS.map(str::to_owned)).run()
}
