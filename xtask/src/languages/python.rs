//! `python`: builds the package in `python/`, installs it into a virtual environment below the build folder, and
//! tests the installed package, as users get it. `package python` builds the release files and tests them in a fresh
//! environment. Wheels for other platforms are only built.

use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::artifacts::copy_stripped;
use crate::release::target::ReleaseTarget;
use crate::step::TaskStep;
use crate::workspace::path_arg;
use crate::{artifacts, folders, packages, release, workspace};

/// The name of the native library in the package.
const NATIVE_LIBRARY: &str = "_native.abi3.so";

fn owned_args<const N: usize>(args: [&str; N]) -> impl Iterator<Item = String> {
    args.into_iter().map(str::to_owned)
}

/// The source folder of the package.
fn source_folder() -> PathBuf {
    workspace::root().join("python")
}

/// The folder for the virtual environment, wheels and test runs.
fn build_folder() -> PathBuf {
    workspace::target_dir().join("python")
}

/// The interpreter of the environment with the tools pinned in `requirements.txt`.
pub fn ensure_python_venv() -> anyhow::Result<PathBuf> {
    packages::python_venv("python", &source_folder().join("requirements.txt"))
}

/// The interpreter of an environment with only the tools that pack a wheel.
pub fn ensure_packing_venv() -> anyhow::Result<PathBuf> {
    std::fs::create_dir_all(build_folder())?;
    packages::tools_venv("tools/wheels", &source_folder().join("requirements-packing.txt"))
}

/// Runs a module with `python`, outside the source tree.
fn python_module_step(name: &str, python: &Path, module: &str) -> TaskStep {
    TaskStep::new(name, ["-m", module]).override_program(python).current_dir(&build_folder())
}

/// Copies the sources, the native library and the command to one folder, as an installation has them. Returns this folder.
fn stage_package(library: &Path, cli_binary: &Path) -> anyhow::Result<PathBuf> {
    let staged = build_folder().join("staged");
    stage_sources(&staged)?;
    let package = staged.join("blockdb");
    copy_stripped(library, &package.join(NATIVE_LIBRARY))?;
    copy_stripped(cli_binary, &prepare_packaged_cli_path(&package, cli_binary)?)?;
    Ok(staged)
}

/// The first half of [`stage_package`], which copies only the sources.
fn stage_sources(staged: &Path) -> anyhow::Result<()> {
    folders::recreate_empty(staged)?;
    folders::copy(&source_folder().join("src"), staged)?;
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
    Ok(())
}

/// Packs a folder of [`stage_package`] as a wheel in `out`, with metadata from maturin. Maturin alone would compile the server
/// again: it builds a single crate, for which cargo selects other features.
fn build_wheel(python: &Path, staged: &Path, out: &Path) -> anyhow::Result<()> {
    add_metadata(python, staged, &source_folder())?;
    pack_wheel(python, staged, out)
}

/// Writes the metadata of the `pyproject.toml` in the folder `project` to `staged`.
fn add_metadata(python: &Path, staged: &Path, project: &Path) -> anyhow::Result<()> {
    python_module_step("python metadata", python, "maturin")
        .args(owned_args(["pep517", "write-dist-info", "--interpreter"]))
        .args([path_arg(python), "--metadata-directory".to_owned(), path_arg(staged)])
        .current_dir(project)
        .run_without_status_lines()
}

/// The path of the command in the package, where `python -m blockdb` finds it. Creates its folder.
fn prepare_packaged_cli_path(package: &Path, cli_binary: &Path) -> anyhow::Result<PathBuf> {
    let folder = package.join("command");
    std::fs::create_dir(&folder)?;
    Ok(folder.join(cli_binary.file_name().context("the command has a name")?))
}

/// Builds the wheel for free-threaded Python, which needs its own native library. Returns its folder.
fn build_free_threaded_wheel(python: &Path, profile: &str) -> anyhow::Result<PathBuf> {
    let built = build_folder().join("built");
    folders::recreate_empty(&built)?;
    python_module_step("python wheel", python, "maturin")
        .args(owned_args(["build", "--quiet", "--locked", "--profile", profile, "--interpreter"]))
        .args([path_arg(python), "--out".to_owned(), path_arg(&built)])
        .current_dir(&source_folder())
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
    python_module_step("python install", python, "pip")
        .args(owned_args(install))
        .args(["--force-reinstall".to_owned(), path_arg(wheel)])
        .run()
}

/// The tests, run with the installed package.
fn tests_step(python: &Path) -> TaskStep {
    pytest_step(python).arg(path_arg(&source_folder().join("tests")))
}

fn pytest_step(python: &Path) -> TaskStep {
    python_module_step("python tests", python, "pytest")
        .args(owned_args(["-q", "-rfEs", "-p", "no:cacheprovider", "-c"]))
        .arg(path_arg(&source_folder().join("pyproject.toml")))
        .env("BLOCKDB_COMMAND", path_arg(&artifacts::cli_path()))
}

/// `test --free-threaded`: builds and tests the package in free-threaded Python. Few machines have it, so it is not
/// part of a full run.
pub fn test_free_threaded() -> anyhow::Result<()> {
    let python = free_threaded_python()?;
    let python = python.context("python3.15t is required, but it is not in PATH")?;
    artifacts::build_cli_and_libraries()?;
    install(&python, &only_file(&build_free_threaded_wheel(&python, "dev")?)?)?;
    tests_step(&python).run()
}

fn free_threaded_python() -> anyhow::Result<Option<PathBuf>> {
    let pins = source_folder().join("requirements-free-threaded.txt");
    packages::free_threaded_venv("python-free-threaded", &pins)
}

/// Installs the package with the results of the last unoptimised build. Returns the interpreter.
fn install_unoptimised() -> anyhow::Result<PathBuf> {
    let python = ensure_python_venv()?;
    let wheels = build_folder().join("wheels");
    let staged =
        stage_package(&artifacts::library_path("debug", "blockdb-python"), &artifacts::cli_path())?;
    folders::recreate_empty(&wheels)?;
    build_wheel(&python, &staged, &wheels)?;
    install(&python, &only_file(&wheels)?)?;
    Ok(python)
}

/// Builds the package incrementally, and runs pytest with `arguments`. It packs no wheel, because that would take
/// longer than most tests.
pub fn run_tests(arguments: Vec<String>) -> anyhow::Result<()> {
    let python = ensure_python_venv()?;
    artifacts::build_incrementally()?;
    let staged =
        stage_package(&artifacts::library_path("debug", "blockdb-python"), &artifacts::cli_path())?;
    let has_file_argument = arguments.iter().any(|argument| argument.contains(".py"));
    let all_tests = (!has_file_argument).then(|| path_arg(&source_folder().join("tests")));
    let pytest =
        pytest_step(&python).current_dir(&workspace::root()).env("PYTHONPATH", path_arg(&staged));
    pytest.args(arguments).args(all_tests).run()
}

/// Builds and installs the package. Returns the steps that test and check it.
pub fn install_and_plan_steps() -> anyhow::Result<Vec<TaskStep>> {
    artifacts::build_cli_and_libraries()?;
    let python = install_unoptimised()?;
    let pyproject_path = path_arg(&source_folder().join("pyproject.toml"));
    let type_checked_paths = ["src/blockdb", "tests", "examples", "../examples/fastapi"]
        .map(|part| path_arg(&source_folder().join(part)));
    let python_verifier_path = path_arg(&source_folder().join("../tests/foreign/python/answers"));
    let [archive, clients, queues, fastapi] =
        ["../tests/archive", "../tests/clients", "../tests/queues", "../examples/fastapi"]
            .map(|part| path_arg(&source_folder().join(part)));
    let config_and_script_paths =
        [pyproject_path.clone(), archive, clients, queues, fastapi, python_verifier_path.clone()];
    Ok(vec![
        python_module_step("python ruff", &python, "ruff")
            .arg("check")
            .arg(path_arg(&source_folder())),
        python_module_step("python format", &python, "ruff")
            .args(owned_args(["format", "--check"]))
            .arg(path_arg(&source_folder())),
        python_module_step("scripts ruff", &python, "ruff")
            .args(owned_args(["check", "--config"]))
            .args(config_and_script_paths.clone()),
        python_module_step("scripts format", &python, "ruff")
            .args(owned_args(["format", "--check", "--config"]))
            .args(config_and_script_paths),
        // The libraries of this verifier are in the environment of the CI check `foreign`.
        python_module_step("scripts mypy", &python, "mypy")
            .args(owned_args(["--strict", "--ignore-missing-imports"]))
            .arg(python_verifier_path),
        python_module_step("python mypy", &python, "mypy")
            .args(["--config-file".to_owned(), pyproject_path.clone()])
            .args(type_checked_paths),
        python_module_step("python stubs", &python, "mypy.stubtest").arg("blockdb._native"),
        python_module_step("python types", &python, "basedpyright").args([
            "--project".to_owned(),
            pyproject_path,
            "--pythonpath".to_owned(),
            path_arg(&python),
        ]),
        tests_step(&python)
            .env("BLOCKDB_MOTO_PYTHON", path_arg(&crate::checks::storage::install_moto_s3_mock()?)),
    ])
}

/// A program that tests the installed package.
pub const SMOKE_SCRIPT: &str = "\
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
pub fn package_output_folder() -> PathBuf {
    workspace::target_dir().join("dist").join("python")
}

/// Builds the wheel for this machine in `dist/python` below the build folder, and tests it in a fresh environment. If
/// free-threaded Python is installed, it gets a wheel too.
pub fn package() -> anyhow::Result<()> {
    let python = ensure_packing_venv()?;
    let out = package_output_folder();
    let (cli_binary, library) = artifacts::build_release("blockdb-python")?;
    folders::recreate_empty(&out)?;
    build_wheel(&python, &stage_package(&library, &cli_binary)?, &out)?;
    if let Some(python) = free_threaded_python()? {
        let staged = unpack_wheel(&python, &build_free_threaded_wheel(&python, "release")?)?;
        copy_stripped(
            &cli_binary,
            &prepare_packaged_cli_path(&staged.join("blockdb"), &cli_binary)?,
        )?;
        pack_wheel(&python, &staged, &out)?;
    }
    smoke_test(&out)?;
    release::write_release_metadata(&out, &CRATES, &[])
}

/// Builds a wheel for each platform in `dist/python` below the build folder, and tests the one for this machine.
pub fn package_for(platforms: &[ReleaseTarget]) -> anyhow::Result<()> {
    let python = ensure_packing_venv()?;
    let out = package_output_folder();
    folders::recreate_empty(&out)?;
    for platform in platforms {
        if platform.is_linux() {
            let cli_binary = platform.build_cli()?;
            let library = platform.build_python_library()?;
            pack_linux_wheel(platform.wheel_tag(), &library, &cli_binary, &out)?;
        } else {
            build_wheel_with_maturin(&python, *platform, &out)?;
        }
    }
    if platforms.iter().any(|platform| platform.is_host()) {
        smoke_test(&out)?;
    }
    let triples: Vec<&str> = platforms.iter().map(|platform| platform.triple()).collect();
    release::write_release_metadata(&out, &CRATES, &triples)
}

/// Packs the wheel for Linux in the folder `out`. `library` and `cli_binary` must be without symbols.
pub fn pack_linux_wheel(
    platform_tag: &str,
    library: &Path,
    cli_binary: &Path,
    out: &Path,
) -> anyhow::Result<()> {
    let python = &ensure_packing_venv()?;
    let staged = build_folder().join("staged-for-linux");
    stage_sources(&staged)?;
    let package = staged.join("blockdb");
    std::fs::copy(library, package.join(NATIVE_LIBRARY))?;
    std::fs::copy(cli_binary, prepare_packaged_cli_path(&package, cli_binary)?)?;
    add_metadata(python, &staged, &workspace::root())?;
    // Maturin has described a wheel for this machine.
    let info = staged.join(concat!("blockdb-", env!("CARGO_PKG_VERSION"), ".dist-info"));
    write_wheel_tag(&info, &format!("cp315-abi3-{platform_tag}"))?;
    pack_wheel(python, &staged, out)
}

/// Writes the file that names the platform of a wheel to its folder `dist_info`.
pub fn write_wheel_tag(dist_info: &Path, tag: &str) -> anyhow::Result<()> {
    let text =
        format!("Wheel-Version: 1.0\nGenerator: xtask\nRoot-Is-Purelib: false\nTag: {tag}\n");
    Ok(std::fs::write(dist_info.join("WHEEL"), text)?)
}

/// Builds the wheel for Windows or macOS with maturin, which knows how to link with their Python, and adds the command.
fn build_wheel_with_maturin(
    python: &Path,
    platform: ReleaseTarget,
    out: &Path,
) -> anyhow::Result<()> {
    let built = build_folder().join("built");
    folders::recreate_empty(&built)?;
    let build = python_module_step(&format!("{} wheel", platform.name()), python, "maturin")
        .args(owned_args(["build", "--profile", workspace::PACKAGES_PROFILE, "--locked", "--out"]))
        .arg(path_arg(&built))
        .args(owned_args(["--target", platform.triple()]))
        .env("CARGO_TARGET_DIR", path_arg(&workspace::target_dir()))
        // In the folder `python`, LICENSE is a symbolic link, which Git for Windows may replace by a text file.
        .current_dir(&workspace::root());
    platform.with_build_env(build)?.run()?;
    let cli_binary = platform.build_cli()?;
    let staged = unpack_wheel(python, &built)?;
    std::fs::copy(&cli_binary, prepare_packaged_cli_path(&staged.join("blockdb"), &cli_binary)?)?;
    pack_wheel(python, &staged, out)
}

/// Installs the package from the folder `out` into a fresh environment, and runs a program there.
pub fn smoke_test(out: &Path) -> anyhow::Result<()> {
    let python = &ensure_packing_venv()?;
    let temp_folder = tempfile::tempdir()?;
    let venv = temp_folder.path().join("venv");
    python_module_step("python fresh environment", python, "venv").arg(path_arg(&venv)).run()?;
    let venv = packages::venv_interpreter(&venv);
    python_module_step("python smoke install", &venv, "pip")
        .args(owned_args(["install", "--quiet", "--disable-pip-version-check", "--no-index"]))
        // pip would take the npm package in a release for a source distribution.
        .arg("--only-binary=:all:")
        .args(["--find-links".to_owned(), path_arg(out), "blockdb".to_owned()])
        .current_dir(temp_folder.path())
        .run()?;
    TaskStep::new("python smoke", ["-c", SMOKE_SCRIPT])
        .override_program(&venv)
        .arg(path_arg(&temp_folder.path().join("data")))
        .current_dir(temp_folder.path())
        .run()?;
    python_module_step("python command", &venv, "blockdb").arg("--version".to_owned()).run()
}

/// Unpacks the only wheel in the folder `built`, and returns the folder with its content.
fn unpack_wheel(python: &Path, built: &Path) -> anyhow::Result<PathBuf> {
    let wheel = only_file(built)?;
    let unpacked = build_folder().join("opened");
    folders::recreate_empty(&unpacked)?;
    python_module_step("python open wheel", python, "wheel")
        .args(["unpack".to_owned(), "--dest".to_owned(), path_arg(&unpacked), path_arg(&wheel)])
        .run_without_status_lines()?;
    only_file(&unpacked)
}

/// Packs the content of a wheel, and writes the wheel to the folder `out`.
pub fn pack_wheel(python: &Path, staged: &Path, out: &Path) -> anyhow::Result<()> {
    python_module_step("python pack wheel", python, "wheel")
        .args(["pack".to_owned(), "--dest-dir".to_owned(), path_arg(out), path_arg(staged)])
        .run()
}
