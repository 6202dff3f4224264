//! `test --bundlers`: builds programs that use the npm package with esbuild, webpack, ncc, `@vercel/nft` and Next.js,
//! and runs the results (`node/bundlers`). The bundlers need 500 MB, so a full run does not include this.

use crate::languages::node;
use crate::step::Step;
use crate::workspace::word;
use crate::{folders, packages, workspace};

/// Builds the packages of BlockDB, installs them next to the bundlers, and runs the tests there.
pub fn run() -> anyhow::Result<()> {
    let source = workspace::root().join("node/bundlers");
    let project = packages::node_with("bundlers", &source)?;
    let built = node::packages()?;
    folders::copy(&source, &project)?;
    let install = ["install", "--offline", "--no-save", "--silent", "--no-audit", "--no-fund"];
    let install = Step::cargo("bundlers install", install).program(packages::npm_program("npm"));
    install.args(built.iter().map(|package| word(package))).within(&project).run()?;
    let tests = Step::cargo("bundlers", ["--test", "--test-reporter=spec"]).program("node");
    tests.arg(word(&project.join("bundlers.test.mjs"))).within(&project).run()
}
