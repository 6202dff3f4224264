//! `test --bundlers`: builds programs that use the npm package with esbuild, webpack, ncc, `@vercel/nft` and Next.js,
//! and runs the results (`node/bundlers`). The bundlers need 500 MB, so a full run does not include this.

use crate::languages::node;
use crate::step::TaskStep;
use crate::workspace::path_arg;
use crate::{folders, packages, workspace};

/// Builds the packages of BlockDB, installs them next to the bundlers, and runs the tests there.
pub fn run() -> anyhow::Result<()> {
    let source = workspace::root().join("node/bundlers");
    let project = packages::install_npm_packages("bundlers", &source)?;
    let package_files = node::build_packages()?;
    folders::copy(&source, &project)?;
    let install = ["install", "--offline", "--no-save", "--silent", "--no-audit", "--no-fund"];
    let install =
        TaskStep::new("bundlers install", install).override_program(packages::npm_program("npm"));
    install
        .args(package_files.iter().map(|package| path_arg(package)))
        .current_dir(&project)
        .run()?;
    let tests =
        TaskStep::new("bundlers", ["--test", "--test-reporter=spec"]).override_program("node");
    tests.arg(path_arg(&project.join("bundlers.test.mjs"))).current_dir(&project).run()
}
