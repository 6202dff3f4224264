//! `python`: builds the package in `python/`, installs it into a virtual environment below the build folder, and
//! tests the installed package, as users get it. `package python` builds the release files and tests them in a fresh
//! environment. Wheels for other platforms are only built.

use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::release::target::Target;
use crate::step::Step;
use crate::workspace::word;
use crate::{folders, packages, products, release, workspace};

/// The name of the native library in the package.
const NATIVE: &str = "_native.abi3.so";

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

/// The interpreter of an environment with only the tools that pack a wheel.
fn packer() -> anyhow::Result<PathBuf> {
    std::fs::create_dir_all(folder())?;
    packages::python_with_tools("tools/wheels", &source().join("requirements-packing.txt"))
}

/// Runs a module with `python`, outside the source tree.
fn module(name: &str, python: &Path, module: &str) -> Step {
    Step::cargo(name, ["-m", module]).program(python).within(&folder())
}

/// Copies the sources, the native library and the command to one folder, as an installation has them. Returns this folder.
fn stage(library: &Path, command: &Path) -> anyhow::Result<PathBuf> {
    let staged = stage_sources()?;
    let package = staged.join("blockdb");
    strip(library, &package.join(NATIVE))?;
    strip(command, &command_in(&package, command)?)?;
    Ok(staged)
}

/// The first half of [`stage`], which copies only the sources.
fn stage_sources() -> anyhow::Result<PathBuf> {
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
    Ok(staged)
}

/// Packs a folder of [`stage`] as a wheel in `out`, with metadata from maturin. Maturin alone would compile the server
/// again: it builds a single crate, for which cargo selects other features.
fn wheel(python: &Path, staged: &Path, out: &Path) -> anyhow::Result<()> {
    add_metadata(python, staged, &source())?;
    close_wheel(python, staged, out)
}

/// Writes the metadata of the `pyproject.toml` in the folder `project` to `staged`.
fn add_metadata(python: &Path, staged: &Path, project: &Path) -> anyhow::Result<()> {
    module("python metadata", python, "maturin")
        .args(words(["pep517", "write-dist-info", "--interpreter"]))
        .args([word(python), "--metadata-directory".to_owned(), word(staged)])
        .within(project)
        .quietly()
}

/// The path of the command in the package, where `python -m blockdb` finds it. Creates its folder.
fn command_in(package: &Path, command: &Path) -> anyhow::Result<PathBuf> {
    let folder = package.join("command");
    std::fs::create_dir(&folder)?;
    Ok(folder.join(command.file_name().context("the command has a name")?))
}

/// Copies a program or a library without the symbols that only debuggers need.
fn strip(built: &Path, own: &Path) -> anyhow::Result<()> {
    let options = if cfg!(target_os = "linux") { "-s" } else { "-x" };
    let strip = Step::cargo("python strip", [options, "-o"]).program("strip");
    strip.args([word(own), word(built)]).quietly()
}

/// Builds the wheel for free-threaded Python, which needs its own native library. Returns its folder.
fn free_threaded_wheel(python: &Path, profile: &str) -> anyhow::Result<PathBuf> {
    let built = folder().join("built");
    folders::fresh(&built)?;
    module("python wheel", python, "maturin")
        .args(words(["build", "--quiet", "--locked", "--profile", profile, "--interpreter"]))
        .args([word(python), "--out".to_owned(), word(&built)])
        .within(&source())
        .run()?;
    Ok(built)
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
    pytest(python).arg(word(&source().join("tests")))
}

fn pytest(python: &Path) -> Step {
    module("python tests", python, "pytest")
        .args(words(["-q", "-rfEs", "-p", "no:cacheprovider", "-c"]))
        .arg(word(&source().join("pyproject.toml")))
        .env("BLOCKDB_COMMAND", word(&products::command()))
}

/// `test --free-threaded`: builds and tests the package in free-threaded Python. Few machines have it, so it is not
/// part of a full run.
pub fn free_threaded() -> anyhow::Result<()> {
    let python = free_threaded_python()?;
    let python =
        python.context("python3.14t or python3.15t is required, but neither is in PATH")?;
    products::build()?;
    install(&python, &only_file(&free_threaded_wheel(&python, "dev")?)?)?;
    tests(&python).run()
}

fn free_threaded_python() -> anyhow::Result<Option<PathBuf>> {
    let pins = source().join("requirements-free-threaded.txt");
    packages::free_threaded_python_with("python-free-threaded", &pins)
}

/// Installs the package with the results of the last unoptimised build. Returns the interpreter.
fn install_unoptimised() -> anyhow::Result<PathBuf> {
    let python = python()?;
    let wheels = folder().join("wheels");
    let staged = stage(&products::library("debug", "blockdb-python"), &products::command())?;
    folders::fresh(&wheels)?;
    wheel(&python, &staged, &wheels)?;
    install(&python, &only_file(&wheels)?)?;
    Ok(python)
}

/// Builds the package incrementally, and runs pytest with `arguments`. It packs no wheel, because that would take
/// longer than most tests.
pub fn test(arguments: Vec<String>) -> anyhow::Result<()> {
    let python = python()?;
    products::build_for_loop()?;
    let staged = stage(&products::library("debug", "blockdb-python"), &products::command())?;
    let names_files = arguments.iter().any(|argument| argument.contains(".py"));
    let all = (!names_files).then(|| word(&source().join("tests")));
    let pytest = pytest(&python).within(&workspace::root()).env("PYTHONPATH", word(&staged));
    pytest.args(arguments).args(all).run()
}

/// Builds and installs the package. Returns the steps that test and check it.
pub fn steps() -> anyhow::Result<Vec<Step>> {
    products::build()?;
    let python = install_unoptimised()?;
    let settings = word(&source().join("pyproject.toml"));
    let parts = ["src/blockdb", "tests", "examples", "../examples/fastapi"]
        .map(|part| word(&source().join(part)));
    let verifier = word(&source().join("../tests/foreign/python/answers"));
    let [archive, clients, ledger] =
        ["../tests/archive", "../tests/clients", "../examples/fastapi"]
            .map(|part| word(&source().join(part)));
    let scripts = [settings.clone(), archive, clients, ledger, verifier.clone()];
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

/// Builds the wheel for this machine in `dist/python` below the build folder, and tests it in a fresh environment. If
/// free-threaded Python is installed, it gets a wheel too.
pub fn package() -> anyhow::Result<()> {
    let python = packer()?;
    let out = out();
    let (command, library) = products::release("blockdb-python")?;
    folders::fresh(&out)?;
    wheel(&python, &stage(&library, &command)?, &out)?;
    if let Some(python) = free_threaded_python()? {
        let staged = open_wheel(&python, &free_threaded_wheel(&python, "release")?)?;
        strip(&command, &command_in(&staged.join("blockdb"), &command)?)?;
        close_wheel(&python, &staged, &out)?;
    }
    try_out(&python, &out)?;
    release::describe(&out, &CRATES, &[])
}

/// Writes the source distribution to the folder `out`.
pub fn source_distribution(out: &Path) -> anyhow::Result<()> {
    module("python sdist", &packer()?, "maturin")
        .args(words(["sdist", "--out"]))
        .arg(word(out))
        .within(&source())
        .run()
}

/// Builds a wheel for each platform in `dist/python` below the build folder, and tests the one for this machine.
pub fn package_for(platforms: &[Target]) -> anyhow::Result<()> {
    let python = packer()?;
    let out = out();
    folders::fresh(&out)?;
    for platform in platforms {
        let build = if platform.is_linux() { linux_wheel } else { platform_wheel };
        build(&python, *platform, &out)?;
    }
    if platforms.iter().any(|platform| platform.runs_here()) {
        try_out(&python, &out)?;
    }
    let triples: Vec<&str> = platforms.iter().map(|platform| platform.triple()).collect();
    release::describe(&out, &CRATES, &triples)
}

/// Builds the wheel for Linux from the build of the command. The linker has removed the symbols.
fn linux_wheel(python: &Path, platform: Target, out: &Path) -> anyhow::Result<()> {
    let command = platform.command()?;
    let library = platform.python_library()?;
    let staged = stage_sources()?;
    let package = staged.join("blockdb");
    std::fs::copy(library, package.join(NATIVE))?;
    std::fs::copy(&command, command_in(&package, &command)?)?;
    add_metadata(python, &staged, &workspace::root())?;
    // Maturin has described a wheel for this machine.
    let tag = format!("cp310-abi3-{}", platform.wheel_tag());
    let text =
        format!("Wheel-Version: 1.0\nGenerator: xtask\nRoot-Is-Purelib: false\nTag: {tag}\n");
    let file = staged.join(concat!("blockdb-", env!("CARGO_PKG_VERSION"), ".dist-info/WHEEL"));
    std::fs::write(file, text)?;
    close_wheel(python, &staged, out)
}

/// Builds the wheel for Windows or macOS with maturin, which knows how to link with their Python, and adds the command.
fn platform_wheel(python: &Path, platform: Target, out: &Path) -> anyhow::Result<()> {
    let built = folder().join("built");
    folders::fresh(&built)?;
    let build = module(&format!("{} wheel", platform.name()), python, "maturin")
        .args(words(["build", "--profile", workspace::PACKAGES, "--locked", "--out"]))
        .arg(word(&built))
        .args(words(["--target", platform.triple()]))
        .env("CARGO_TARGET_DIR", word(&workspace::target()))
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

/// Unpacks the only wheel in the folder `built`, and returns the folder with its content.
fn open_wheel(python: &Path, built: &Path) -> anyhow::Result<PathBuf> {
    let wheel = only_file(built)?;
    let opened = folder().join("opened");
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
