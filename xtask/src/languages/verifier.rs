//! `verifier`: builds and tests the npm package `@blockdb/verifier`, the page of evidence files, and the checker. Their
//! native part is `bindings/web`, compiled to WebAssembly.
//!
//! That part and the pages are committed in `libs/evidence/pages`. `cargo xtask pages` writes them, and all other tasks
//! use the committed files. The part `wasm` compiles them again, and fails if a byte differs.

use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::checks::needs::Need;
use crate::checks::summary::skipped::Skipped;
use crate::languages::{node, webassembly};
use crate::step::Step;
use crate::workspace::word;
use crate::{folders, packages, products, workspace};

/// The name of the checker in a release.
const CHECKER: &str = concat!("blockdb-checker-", env!("CARGO_PKG_VERSION"), ".html");

fn source() -> PathBuf {
    workspace::root().join("node").join("verifier")
}

/// Compiles the native part again, and fails if the committed one differs.
pub fn compare_with_sources() -> anyhow::Result<()> {
    let built = webassembly::build()?;
    if !webassembly::is_reproducible_here() {
        return Err(Skipped("the comparison needs Linux on x86-64".to_owned()).into());
    }
    pages("verifier rebuilt")?.arg("--wasm").arg(word(&built)).run()
}

/// Builds, tests and packs the package, and tests the pages in Chromium.
pub fn run() -> anyhow::Result<()> {
    make(&workspace::target().join("verifier"))?;
    let types = Step::cargo("verifier page types", ["-p"]).program(node::tool("tsc"));
    types.arg(word(&source().join("page"))).run()?;
    let Some(chromium) = chromium() else {
        return Need::Chromium.lacking();
    };
    products::build()?;
    let test = tests("verifier pages", &source().join("page"))?.env("CHROMIUM", word(&chromium));
    test.env("BLOCKDB_COMMAND", word(&products::command())).run()
}

/// Builds and tests the release package in `dist/verifier` below the build folder, and adds the checker.
pub fn package() -> anyhow::Result<()> {
    let out = workspace::target().join("dist").join("verifier");
    make(&out)?;
    checker(&out)
}

/// Writes the checker into the folder `out`.
pub fn checker(out: &Path) -> anyhow::Result<()> {
    pages("verifier checker")?.arg("--checker").arg(word(&out.join(CHECKER))).run()
}

/// Compiles the native part and the pages, and writes them to `libs/evidence/pages`.
pub fn write_pages() -> anyhow::Result<()> {
    anyhow::ensure!(
        webassembly::is_reproducible_here(),
        "CI could not reproduce a verifier from this system; run this on Linux on x86-64"
    );
    let built = webassembly::build()?;
    pages("verifier pages")?.arg("--write").arg("--wasm").arg(word(&built)).run()
}

/// Runs the script that builds the pages. Without `--write`, it fails if a committed file is out of date.
fn pages(name: &str) -> anyhow::Result<Step> {
    node::tools()?;
    Ok(Step::cargo(name, []).program("node").arg(word(&source().join("page").join("build.mjs"))))
}

/// The browser of the tests, if this machine has one.
pub fn chromium() -> Option<PathBuf> {
    if let Some(given) = std::env::var_os("CHROMIUM") {
        return Some(given.into());
    }
    let names = |folder: PathBuf| ["chromium", "chromium-browser"].map(|name| folder.join(name));
    std::env::split_paths(&std::env::var_os("PATH")?).flat_map(names).find(|path| path.is_file())
}

/// Runs the tests in the subfolder `test` of `folder`.
pub fn tests(name: &str, folder: &Path) -> anyhow::Result<Step> {
    let options = ["--test", "--test-reporter=spec", "--test-timeout=600000"];
    Ok(Step::cargo(name, options).program("node").args(node::test_files(folder)?))
}

fn make(out: &Path) -> anyhow::Result<()> {
    build()?;
    tests("verifier tests", &source())?.run()?;
    pack(out)
}

/// Builds the package in the source tree.
fn build() -> anyhow::Result<()> {
    let dist = source().join("dist");
    folders::fresh(&dist)?;
    pages("verifier native")?.arg("--wasm-to").arg(word(&dist.join("verifier.wasm"))).run()?;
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
