//! `test --schema FOLDER`: runs the public JSON Schema Test Suite against a server (`tests/schema`). FOLDER is a copy
//! of the suite, which is not part of this repository. So a full run does not include this.

use std::path::Path;

use crate::server::TestServer;
use crate::step::TaskStep;
use crate::workspace;
use crate::workspace::path_arg;

/// Runs the cases for draft 2020-12 in `suite`.
pub fn run(suite: &Path) -> anyhow::Result<()> {
    // The step runs in the root of the source tree, so it needs an absolute path.
    let cases = std::path::absolute(suite)?.join("tests/draft2020-12");
    anyhow::ensure!(
        cases.is_dir(),
        "{} is missing; name a copy of github.com/json-schema-org/JSON-Schema-Test-Suite",
        cases.display()
    );
    let server = TestServer::start("schema-data")?;
    TaskStep::new("schema", [])
        .override_program("python3")
        .arg(path_arg(&workspace::root().join("tests/schema/run.py")))
        .arg(&server.url)
        .arg(path_arg(&cases))
        .run()
}
