//! `verifier`: builds and tests the npm package `@blockdb/verifier`, the page of evidence files, and the
//! checker (an HTML file that checks an evidence file). Their native part is `bindings/web`, compiled to
//! WebAssembly.
//!
//! That part and the pages are committed in `add-ons/evidence/pages`. `cargo xtask pages` writes them, and all other tasks
//! use the committed files. The part `wasm` compiles them again, and fails if a byte differs.

use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::checks::prerequisites::Prerequisite;
use crate::checks::summary::skipped::CheckSkipped;
use crate::languages::{node, webassembly};
use crate::release::notices;
use crate::step::TaskStep;
use crate::workspace::path_arg;
use crate::{artifacts, folders, packages, workspace};

/// The name of the checker in a release.
const CHECKER_FILE: &str = concat!("blockdb-checker-", env!("CARGO_PKG_VERSION"), ".html");

fn source_folder() -> PathBuf {
    workspace::root().join("node").join("verifier")
}

/// Compiles the native part again, and fails if the committed one differs.
pub fn check_committed_wasm() -> anyhow::Result<()> {
    let built = webassembly::build()?;
    if !webassembly::is_reproducible_here() {
        return Err(CheckSkipped("the comparison needs Linux on x86-64".to_owned()).into());
    }
    pages_step("verifier rebuilt")?.arg("--wasm").arg(path_arg(&built)).run()
}

/// Builds, tests and packs the package, and tests the pages in Chromium.
pub fn run() -> anyhow::Result<()> {
    build_and_pack(&workspace::target_dir().join("verifier"))?;
    let types =
        TaskStep::new("verifier page types", ["-p"]).override_program(node::tool_path("tsc"));
    types.arg(path_arg(&source_folder().join("page"))).run()?;
    let Some(chromium) = find_chromium() else {
        return Prerequisite::Chromium.report_missing();
    };
    artifacts::build_cli_and_libraries()?;
    let test = node_tests_step("verifier pages", &source_folder().join("page"))?
        .env("CHROMIUM", path_arg(&chromium));
    test.env("BLOCKDB_COMMAND", path_arg(&artifacts::cli_path())).run()
}

/// Builds and tests the release package in `dist/verifier` below the build folder, and adds the checker.
pub fn package() -> anyhow::Result<()> {
    let out = workspace::target_dir().join("dist").join("verifier");
    build_and_pack(&out)?;
    write_checker(&out)
}

/// Writes the checker into the folder `out`.
pub fn write_checker(out: &Path) -> anyhow::Result<()> {
    pages_step("verifier checker")?.arg("--checker").arg(path_arg(&out.join(CHECKER_FILE))).run()
}

/// Compiles the native part and the pages, and writes them to `add-ons/evidence/pages`.
pub fn write_pages() -> anyhow::Result<()> {
    anyhow::ensure!(
        webassembly::is_reproducible_here(),
        "CI could not reproduce a verifier from this system; run this on Linux on x86-64"
    );
    let built = webassembly::build()?;
    pages_step("verifier pages")?.arg("--write").arg("--wasm").arg(path_arg(&built)).run()
}

/// Runs the script that builds the pages. Without `--write`, it fails if a committed file is out of date.
fn pages_step(name: &str) -> anyhow::Result<TaskStep> {
    node::install_tools()?;
    Ok(TaskStep::new(name, [])
        .override_program("node")
        .arg(path_arg(&source_folder().join("page").join("build.mjs"))))
}

/// The browser of the tests, if this machine has one.
pub fn find_chromium() -> Option<PathBuf> {
    if let Some(configured_path) = std::env::var_os("CHROMIUM") {
        return Some(configured_path.into());
    }
    let names = |folder: PathBuf| ["chromium", "chromium-browser"].map(|name| folder.join(name));
    std::env::split_paths(&std::env::var_os("PATH")?).flat_map(names).find(|path| path.is_file())
}

/// Runs the tests in the subfolder `test` of `folder`.
pub fn node_tests_step(name: &str, folder: &Path) -> anyhow::Result<TaskStep> {
    let options = ["--test", "--test-reporter=spec", "--test-timeout=600000"];
    Ok(TaskStep::new(name, options).override_program("node").args(node::test_files(folder)?))
}

fn build_and_pack(out: &Path) -> anyhow::Result<()> {
    build()?;
    node_tests_step("verifier tests", &source_folder())?.run()?;
    pack(out)
}

/// Builds the package in the source tree.
fn build() -> anyhow::Result<()> {
    let dist = source_folder().join("dist");
    folders::recreate_empty(&dist)?;
    pages_step("verifier native")?
        .arg("--wasm-to")
        .arg(path_arg(&dist.join("verifier.wasm")))
        .run()?;
    bundle("index.ts", "verifier.js", "--loader:.wasm=binary")?;
    bundle("worker.ts", "worker.js", "--external:*.wasm?module")?;
    TaskStep::new("verifier types", ["-p"])
        .override_program(node::tool_path("tsc"))
        .arg(path_arg(&source_folder()))
        .run()
}

/// Joins a module of the package and all that it imports into one file.
fn bundle(entry: &str, file: &str, wasm_option: &str) -> anyhow::Result<()> {
    let options =
        ["--bundle", "--format=esm", "--target=es2022", "--log-level=warning", wasm_option];
    TaskStep::new(&format!("verifier {file}"), options)
        .override_program(node::tool_path("esbuild"))
        .arg(path_arg(&source_folder().join("src").join(entry)))
        .arg(format!("--outfile={}", path_arg(&source_folder().join("dist").join(file))))
        .run()
}

/// Packs the built package in the folder `out`.
fn pack(out: &Path) -> anyhow::Result<()> {
    let staged = out.join("staged");
    folders::recreate_empty(out)?;
    folders::copy(&source_folder().join("dist"), &staged.join("dist"))?;
    std::fs::copy(source_folder().join("README.md"), staged.join("README.md"))?;
    notices::copy_with_licence(notices::MAIN, &staged)?;
    let package = std::fs::read_to_string(source_folder().join("package.json"))?;
    let mut package: Value = serde_json::from_str(&package)?;
    package["version"] = env!("CARGO_PKG_VERSION").into();
    node::write_package_json(&staged, &package)?;
    let pack = TaskStep::new("verifier pack", ["pack", "--silent", "--pack-destination"]);
    pack.override_program(packages::npm_program("npm"))
        .arg(path_arg(out))
        .arg(path_arg(&staged))
        .run()?;
    Ok(std::fs::remove_dir_all(staged)?)
}
