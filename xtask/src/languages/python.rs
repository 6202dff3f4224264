//! `python`: builds the package in `python/`, installs it into a virtual environment below the build folder, and
//! tests the installed package, as users get it. `package python` builds the release files and tests them in a fresh
//! environment. Wheels for other platforms are only built.

use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::release::target::Target;
use crate::step::Step;
use crate::workspace::word;
use crate::{folders, packages, products, release, terminal, workspace};

fn words<const N: usize>(words: [&str; N]) -> impl Iterator<Item = String> {
    words.into_iter().map(str::to_owned)
}

/// The source folder of the package.
fn source() -> PathBuf {
    workspace::root().join("python")
}

/// The folder for the virtual environment, wheels and test runs.
fn folder() -> PathBuf {
    workspace::target().join("python")
}

/// The interpreter of the environment with the tools pinned in `requirements.txt`.
pub fn python() -> anyhow::Result<PathBuf> {
    packages::python_with("python", &source().join("requirements.txt"))
}

/// Runs a module in that environment, outside the source tree.
fn module(name: &str, python: &Path, module: &str) -> Step {
    Step::cargo(name, ["-m", module]).program(python).within(&folder())
}

/// Builds a wheel from the existing native library, with metadata from maturin. Maturin alone would build the engine
/// again: it builds a single crate, for which cargo selects other features of the dependencies.
fn wheel(python: &Path) -> anyhow::Result<PathBuf> {
    products::build()?;
    let staged = folder().join("staged");
    folders::fresh(&staged)?;
    folders::copy(&source().join("src"), &staged)?;
    let package = staged.join("blockdb");
    for entry in std::fs::read_dir(&package)? {
        let path = entry?.path();
        let name =
            path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        // Skip files in the source tree that do not belong to the package.
        match name.as_str() {
            "__pycache__" => std::fs::remove_dir_all(&path)?,
            name if name.starts_with("_native") && !name.ends_with(".pyi") => {
                std::fs::remove_file(&path)?
            }
            _ => {}
        }
    }
    let (prefix, suffix) = (std::env::consts::DLL_PREFIX, std::env::consts::DLL_SUFFIX);
    let built = workspace::target().join("debug").join(format!("{prefix}blockdb_python{suffix}"));
    let native = package.join("_native.abi3.so");
    std::fs::copy(&built, &native).with_context(|| word(&built))?;
    Step::cargo("python strip", ["-S"]).program("strip").arg(word(&native)).quietly()?;
    strip_command(&products::command(), &command_in(&package, &products::command())?)?;
    module("python metadata", python, "maturin")
        .args(words(["pep517", "write-dist-info", "--interpreter"]))
        .args([word(python), "--metadata-directory".to_owned(), word(&staged)])
        .within(&source())
        .quietly()?;
    let wheels = folder().join("wheels");
    folders::fresh(&wheels)?;
    module("python wheel", python, "wheel")
        .args(["pack".to_owned(), "--dest-dir".to_owned(), word(&wheels), word(&staged)])
        .run()?;
    only_file(&wheels)
}

/// The path of the command in the package, where `python -m blockdb` finds it. Creates its folder.
fn command_in(package: &Path, command: &Path) -> anyhow::Result<PathBuf> {
    let folder = package.join("command");
    std::fs::create_dir(&folder)?;
    Ok(folder.join(command.file_name().context("the command has a name")?))
}

/// Copies the command without its symbols.
fn strip_command(command: &Path, own: &Path) -> anyhow::Result<()> {
    Step::cargo("python strip", ["-s", "-o"])
        .program("strip")
        .args([word(own), word(command)])
        .quietly()
}

/// Builds the wheel for free-threaded Python, which needs its own native library.
fn free_threaded_wheel(python: &Path) -> anyhow::Result<PathBuf> {
    let wheels = folder().join("wheels");
    if wheels.exists() {
        std::fs::remove_dir_all(&wheels)?;
    }
    module("python wheel", python, "maturin")
        .args(words(["build", "--quiet", "--locked", "--profile", "dev", "--interpreter"]))
        .args([word(python), "--out".to_owned(), word(&wheels)])
        .within(&source())
        .run()?;
    only_file(&wheels)
}

fn only_file(folder: &Path) -> anyhow::Result<PathBuf> {
    let first = std::fs::read_dir(folder)?.next().context("nothing was built")??;
    Ok(first.path())
}

/// Installs a wheel into the environment of `python`.
fn install(python: &Path, wheel: &Path) -> anyhow::Result<()> {
    let install = ["install", "--quiet", "--disable-pip-version-check", "--no-deps"];
    module("python install", python, "pip")
        .args(words(install))
        .args(["--force-reinstall".to_owned(), word(wheel)])
        .run()
}

/// The tests, run with the installed package.
fn tests(python: &Path) -> Step {
    module("python tests", python, "pytest")
        .args(words(["-q", "-rfEs", "-p", "no:cacheprovider", "-c"]))
        .args(["pyproject.toml", "tests"].map(|part| word(&source().join(part))))
        .env("BLOCKDB_COMMAND", word(&products::command()))
}

/// `test --free-threaded`: builds and tests the package in free-threaded Python. Few machines have it, so it is not
/// part of a full run.
pub fn free_threaded() -> anyhow::Result<()> {
    let python = free_threaded_python()?;
    let python =
        python.context("python3.14t or python3.15t is required, but neither is in PATH")?;
    products::build()?;
    install(&python, &free_threaded_wheel(&python)?)?;
    tests(&python).run()
}

fn free_threaded_python() -> anyhow::Result<Option<PathBuf>> {
    let pins = source().join("requirements-free-threaded.txt");
    packages::free_threaded_python_with("python-free-threaded", &pins)
}

/// Builds and installs the package. Returns the steps that test and check it.
pub fn steps() -> anyhow::Result<Vec<Step>> {
    let python = python()?;
    install(&python, &wheel(&python)?)?;
    let settings = word(&source().join("pyproject.toml"));
    let parts = ["src/blockdb", "tests", "examples"].map(|part| word(&source().join(part)));
    let verifier = word(&source().join("../tests/foreign/python/answers"));
    let scripts = [settings.clone(), word(&source().join("../tests/archive")), verifier.clone()];
    Ok(vec![
        module("python ruff", &python, "ruff").arg("check").arg(word(&source())),
        module("python format", &python, "ruff")
            .args(words(["format", "--check"]))
            .arg(word(&source())),
        module("scripts ruff", &python, "ruff")
            .args(words(["check", "--config"]))
            .args(scripts.clone()),
        module("scripts format", &python, "ruff")
            .args(words(["format", "--check", "--config"]))
            .args(scripts),
        // Its libraries are in the environment of the part `foreign`.
        module("scripts mypy", &python, "mypy")
            .args(words(["--strict", "--ignore-missing-imports"]))
            .arg(verifier),
        module("python mypy", &python, "mypy")
            .args(["--config-file".to_owned(), settings.clone()])
            .args(parts),
        module("python stubs", &python, "mypy.stubtest").arg("blockdb._native"),
        module("python types", &python, "basedpyright").args([
            "--project".to_owned(),
            settings,
            "--pythonpath".to_owned(),
            word(&python),
        ]),
        tests(&python).env("BLOCKDB_MOTO_PYTHON", word(&crate::checks::storage::python()?)),
    ])
}

/// A program that tests the installed package.
pub const SMOKE: &str = "\
import blockdb, sys
with blockdb.open(sys.argv[1]) as db:
    db['default'].insert({'hello': 'world'}, key='a')
    receipt, key = db['default'].prove('a'), db.verifier_key()
checked = blockdb.check(receipt, verifier_key=key)
assert checked.record.document == {'hello': 'world'}
print('blockdb', blockdb.__version__, 'works')";

/// The crates that the packages contain.
const CRATES: [&str; 2] = ["blockdb-python", "blockdb-cli"];

/// The folder for release packages.
pub fn out() -> PathBuf {
    workspace::target().join("dist").join("python")
}

/// Builds wheel and source distribution in `dist/python` below the build folder. The wheel is built only from the
/// source distribution, as on users' machines, and tested in a fresh environment.
pub fn package() -> anyhow::Result<()> {
    let (python, out) = (python()?, out());
    folders::fresh(&out)?;
    source_distribution(&out)?;
    let sdist = only_file(&out)?;
    release_wheel(&python, &sdist, &out)?;
    match free_threaded_python()? {
        Some(python) => release_wheel(&python, &sdist, &out)?,
        None => terminal::row(
            false,
            "no wheel for free-threaded Python: python3.14t and python3.15t are missing",
        ),
    }
    try_out(&python, &out)?;
    release::describe(&out, &CRATES, &[])
}

/// Writes the source distribution to the folder `out`.
pub fn source_distribution(out: &Path) -> anyhow::Result<()> {
    module("python sdist", &python()?, "maturin")
        .args(words(["sdist", "--out"]))
        .arg(word(out))
        .within(&source())
        .run()
}

/// Builds a wheel for each platform in `dist/python` below the build folder, and tests the one for this machine.
pub fn package_for(platforms: &[Target]) -> anyhow::Result<()> {
    let (python, out) = (python()?, out());
    folders::fresh(&out)?;
    for platform in platforms {
        platform_wheel(&python, *platform, &out)?;
    }
    if platforms.iter().any(|platform| platform.runs_here()) {
        try_out(&python, &out)?;
    }
    let triples: Vec<&str> = platforms.iter().map(|platform| platform.triple()).collect();
    release::describe(&out, &CRATES, &triples)
}

/// Builds the wheel for a platform, and adds the command.
fn platform_wheel(python: &Path, platform: Target, out: &Path) -> anyhow::Result<()> {
    let built = folder().join("built");
    folders::fresh(&built)?;
    let build = module(&format!("{} wheel", platform.name()), python, "maturin")
        .args(words(["build", "--profile", workspace::PACKAGES, "--locked", "--out"]))
        .arg(word(&built))
        .args(platform.wheel_options())
        .env("CARGO_TARGET_DIR", word(&platform.wheel_folder()))
        // In the folder `python`, LICENSE is a symbolic link, which Git for Windows may replace by a text file.
        .within(&workspace::root());
    platform.prepare(build)?.run()?;
    let command = platform.command()?;
    let staged = open_wheel(python, &built)?;
    std::fs::copy(&command, command_in(&staged.join("blockdb"), &command)?)?;
    close_wheel(python, &staged, out)
}

/// Installs the package from the folder `out` into a fresh environment, and runs a program there.
fn try_out(python: &Path, out: &Path) -> anyhow::Result<()> {
    let fresh = tempfile::tempdir()?;
    let own = fresh.path().join("venv");
    module("python fresh environment", python, "venv").arg(word(&own)).run()?;
    let own = packages::interpreter(&own);
    module("python smoke install", &own, "pip")
        .args(words(["install", "--quiet", "--disable-pip-version-check", "--no-index"]))
        .args(["--find-links".to_owned(), word(out), "blockdb".to_owned()])
        .within(fresh.path())
        .run()?;
    Step::cargo("python smoke", ["-c", SMOKE])
        .program(&own)
        .arg(word(&fresh.path().join("data")))
        .within(fresh.path())
        .run()?;
    module("python command", &own, "blockdb").arg("--version".to_owned()).run()
}

/// Builds the wheel for `python` from a source distribution, and adds the command.
fn release_wheel(python: &Path, sdist: &Path, out: &Path) -> anyhow::Result<()> {
    let built = folder().join("built");
    folders::fresh(&built)?;
    module("python release wheel", python, "pip")
        .args(words([
            "wheel",
            "--quiet",
            "--disable-pip-version-check",
            "--no-deps",
            "--wheel-dir",
        ]))
        .args([word(&built), word(sdist)])
        .env("MATURIN_PEP517_ARGS", format!("--profile {}", workspace::PACKAGES))
        .env("CARGO_TARGET_DIR", word(&workspace::target()))
        .run()?;
    let (staged, command) = (open_wheel(python, &built)?, products::release_command()?);
    strip_command(&command, &command_in(&staged.join("blockdb"), &command)?)?;
    close_wheel(python, &staged, out)
}

/// Unpacks the only wheel in the folder `built`, and returns the folder with its content.
fn open_wheel(python: &Path, built: &Path) -> anyhow::Result<PathBuf> {
    let (wheel, opened) = (only_file(built)?, folder().join("opened"));
    folders::fresh(&opened)?;
    module("python open wheel", python, "wheel")
        .args(["unpack".to_owned(), "--dest".to_owned(), word(&opened), word(&wheel)])
        .quietly()?;
    only_file(&opened)
}

/// Packs the content of a wheel again, and writes the wheel to the folder `out`.
fn close_wheel(python: &Path, staged: &Path, out: &Path) -> anyhow::Result<()> {
    module("python pack wheel", python, "wheel")
        .args(["pack".to_owned(), "--dest-dir".to_owned(), word(out), word(staged)])
        .run()
}
