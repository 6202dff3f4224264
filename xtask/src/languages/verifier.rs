//! `verifier`: builds the npm package `@blockdb/verifier`, which checks receipts in browsers and edge functions, and tests
//! it with the test vectors. Its native part is `bindings/web`, compiled to WebAssembly.

use std::path::{Path, PathBuf};

use anyhow::Context;
use serde_json::Value;

use crate::checks::skipped::Skipped;
use crate::languages::node;
use crate::step::Step;
use crate::workspace::word;
use crate::{folders, packages, tools, workspace};

const TARGET: &str = "wasm32-unknown-unknown";

fn source() -> PathBuf {
    workspace::root().join("node").join("verifier")
}

/// Builds, tests and packs the package. Machines that cannot install the standard library for WebAssembly skip this,
/// because all other checks are possible there.
pub fn run() -> anyhow::Result<()> {
    library().map_err(|error| Skipped(format!("{error:#}")))?;
    make(&workspace::target().join("verifier"))
}

/// Builds and tests the release package in `dist/verifier` below the build folder.
pub fn package() -> anyhow::Result<()> {
    make(&workspace::target().join("dist").join("verifier"))
}

fn make(out: &Path) -> anyhow::Result<()> {
    build()?;
    let test = Step::cargo("verifier tests", ["--test", "--test-reporter=spec"]).program("node");
    test.args(node::test_files(&source())?).run()?;
    pack(out)
}

/// Installs the standard library for WebAssembly, unless it is installed.
pub fn library() -> anyhow::Result<()> {
    tools::add_library(TARGET)
}

/// Builds the package in the source tree.
fn build() -> anyhow::Result<()> {
    node::tools()?;
    library()?;
    // Small code matters more than speed here, as in apps.
    let native = ["build", "--locked", "--profile", "mobile", "-p", "blockdb-web", "--target"];
    Step::cargo("verifier native", native).arg(TARGET).compiles().run()?;
    let built = workspace::target().join(TARGET).join("mobile").join("blockdb_web.wasm");
    let dist = source().join("dist");
    folders::fresh(&dist)?;
    std::fs::copy(&built, dist.join("verifier.wasm")).with_context(|| word(&built))?;
    bundle("index.ts", "verifier.js", "--loader:.wasm=binary")?;
    bundle("worker.ts", "worker.js", "--external:*.wasm?module")?;
    Step::cargo("verifier types", ["-p"]).program(node::tool("tsc")).arg(word(&source())).run()
}

/// Joins a module of the package and all that it imports into one file.
fn bundle(entry: &str, file: &str, native: &str) -> anyhow::Result<()> {
    let options = ["--bundle", "--format=esm", "--target=es2022", "--log-level=warning", native];
    Step::cargo(&format!("verifier {file}"), options)
        .program(node::tool("esbuild"))
        .arg(word(&source().join("src").join(entry)))
        .arg(format!("--outfile={}", word(&source().join("dist").join(file))))
        .run()
}

/// Packs the built package in the folder `out`.
fn pack(out: &Path) -> anyhow::Result<()> {
    let staged = out.join("staged");
    folders::fresh(out)?;
    folders::copy(&source().join("dist"), &staged.join("dist"))?;
    std::fs::copy(source().join("README.md"), staged.join("README.md"))?;
    std::fs::copy(workspace::root().join("LICENSE"), staged.join("LICENSE"))?;
    let package = std::fs::read_to_string(source().join("package.json"))?;
    let mut package: Value = serde_json::from_str(&package)?;
    package["version"] = env!("CARGO_PKG_VERSION").into();
    node::write(&staged, &package)?;
    let pack = Step::cargo("verifier pack", ["pack", "--silent", "--pack-destination"]);
    pack.program(packages::npm_program("npm")).arg(word(out)).arg(word(&staged)).run()?;
    Ok(std::fs::remove_dir_all(staged)?)
}
