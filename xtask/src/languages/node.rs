//! `node`: compiles, tests and packs the npm package in `node/`, and uses it in an empty project. `package node`
//! builds the release packages: one with the native code of each available platform, and `blockdb` itself, which
//! lists them as optional dependencies.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, ensure};
use serde_json::{Map, Value, json};

use crate::packages::npm_program;
use crate::release::notices;
use crate::release::target::ReleaseTarget;
use crate::step::TaskStep;
use crate::workspace::path_arg;
use crate::{artifacts, folders, release, terminal, workspace};

fn source_folder() -> PathBuf {
    workspace::root().join("node")
}

/// Builds, tests and packs the package, and tests the result in an empty project.
pub fn run() -> anyhow::Result<()> {
    build()?;
    let ignore_file = path_arg(&source_folder().join(".prettierignore"));
    let format_step =
        TaskStep::new("node format", ["--log-level", "warn", "--check", "--ignore-path"]);
    let format_step = format_step
        .override_program(tool_path("prettier"))
        .arg(ignore_file)
        .arg(path_arg(&source_folder()));
    format_step.arg(path_arg(&workspace::root().join("examples/express/src"))).run()?;
    let options = ["--test", "--test-reporter=spec", "--test-timeout=600000"];
    let test = TaskStep::new("node tests", options).override_program("node");
    let test =
        test.env("BLOCKDB_MOTO_PYTHON", path_arg(&crate::checks::storage::install_moto_s3_mock()?));
    test.args(test_files(&source_folder())?)
        .env("BLOCKDB_COMMAND", path_arg(&artifacts::cli_path()))
        .run()?;
    pack_unoptimised().map(drop)
}

/// Builds the package incrementally, and runs Node's test runner with `arguments`.
pub fn run_tests(arguments: Vec<String>) -> anyhow::Result<()> {
    install_tools()?;
    artifacts::build_incrementally()?;
    copy_host_binaries(&artifacts::library_path("debug", "blockdb-node"), &artifacts::cli_path())?;
    compile_typescript()?;
    test_runner_step("node tests", &source_folder(), arguments)?.run()
}

/// Runs Node's test runner with `arguments`. If they name no file, it runs all test programs of the package in `folder`.
pub fn test_runner_step(
    name: &str,
    folder: &Path,
    mut arguments: Vec<String>,
) -> anyhow::Result<TaskStep> {
    if !arguments.iter().any(|argument| argument.ends_with(".mjs")) {
        arguments.extend(test_files(folder)?);
    }
    let step = TaskStep::new(name, ["--test", "--test-reporter=spec"]).override_program("node");
    Ok(step.args(arguments).env("BLOCKDB_COMMAND", path_arg(&artifacts::cli_path())))
}

/// The test programs of the package in `folder`.
pub fn test_files(folder: &Path) -> anyhow::Result<Vec<String>> {
    let files = sorted_files(&folder.join("test"))?.into_iter().map(|file| path_arg(&file));
    Ok(files.filter(|file| file.ends_with(".test.mjs")).collect())
}

/// Builds the packages without testing them. Returns their files.
pub fn build_packages() -> anyhow::Result<Vec<PathBuf>> {
    build()?;
    pack_unoptimised()
}

/// Builds the package in the source tree.
fn build() -> anyhow::Result<()> {
    install_tools()?;
    artifacts::build_cli_and_libraries()?;
    copy_host_binaries(&artifacts::library_path("debug", "blockdb-node"), &artifacts::cli_path())?;
    compile_typescript()
}

/// Packs what [`build`] has built. The command is left out, because it is large without optimisation.
fn pack_unoptimised() -> anyhow::Result<Vec<PathBuf>> {
    pack(&workspace::target_dir().join("node"), false, &[])
}

/// Builds the release packages in `dist/node` below the build folder. Native code built on other machines is included
/// if it is in `node/native`.
pub fn package() -> anyhow::Result<()> {
    install_tools()?;
    let (command, library) = artifacts::build_release("blockdb-node")?;
    copy_host_binaries(&library, &command)?;
    compile_typescript()?;
    pack(&output_folder(), true, &[])?;
    release::write_release_metadata(&output_folder(), &PACKAGED_CRATES, &[])
}

/// The crates that the packages contain.
const PACKAGED_CRATES: [&str; 2] = ["blockdb-node", "blockdb-cli"];

/// The folder for release packages.
pub fn output_folder() -> PathBuf {
    workspace::target_dir().join("dist").join("node")
}

/// Like [`package`], but with the native code of `platforms`.
pub fn package_for(platforms: &[ReleaseTarget]) -> anyhow::Result<()> {
    ensure!(
        cfg!(windows) || !platforms.contains(&ReleaseTarget::WindowsX64),
        "the Node package for Windows needs Microsoft's linker; build it on Windows or with .github/workflows/packages.yml"
    );
    install_tools()?;
    let mut names = Vec::new();
    for target in platforms {
        let platform = target_name(*target);
        copy_library(&target.build_node_library()?, &platform)?;
        copy_cli(&target.build_cli()?, &platform)?;
        names.push(platform);
    }
    compile_typescript()?;
    pack(&output_folder(), true, &names)?;
    let triples: Vec<&str> = platforms.iter().map(|platform| platform.triple()).collect();
    release::write_release_metadata(&output_folder(), &PACKAGED_CRATES, &triples)
}

/// Adds the package `blockdb` to a folder with the packages of the platforms, which it lists as optional dependencies.
pub fn add_main_package(folder: &Path) -> anyhow::Result<()> {
    install_tools()?;
    compile_typescript()?;
    let packages = sorted_files(folder)?;
    let names: Vec<&str> = packages
        .iter()
        .filter_map(|path| path.file_name().and_then(|name| name.to_str()))
        .collect();
    let platforms = platforms_of(&names, &loader_source()?);
    ensure!(!platforms.is_empty(), "{} has no Node package of a platform", folder.display());
    let staged = tempfile::tempdir()?;
    stage_main_package(staged.path(), &platforms)?;
    npm_pack(folder, &[staged.path().to_owned()])?;
    smoke_test(&sorted_files(folder)?, true)
}

/// The platforms whose packages are among the files `names`, and that the package can load.
fn platforms_of(names: &[&str], loader_source_text: &str) -> Vec<String> {
    let suffix = format!("-{}.tgz", env!("CARGO_PKG_VERSION"));
    let platforms = names.iter().filter_map(|name| {
        name.strip_prefix("blockdb-").and_then(|name| name.strip_suffix(suffix.as_str()))
    });
    platforms
        .filter(|platform| supports_platform(loader_source_text, platform))
        .map(str::to_owned)
        .collect()
}

/// The compiled `src/native.ts`.
fn loader_source() -> anyhow::Result<String> {
    Ok(std::fs::read_to_string(source_folder().join("dist").join("native.js"))?)
}

/// Whether [`loader_source`] knows the package of a platform.
fn supports_platform(loader_source_text: &str, platform: &str) -> bool {
    loader_source_text.contains(&format!("require('@blockdb/{platform}')"))
}

/// Installs compiler, type definitions and formatter, unless the versions of the lock file are already installed.
pub fn install_tools() -> anyhow::Result<()> {
    let lock_file = std::fs::read_to_string(source_folder().join("package-lock.json"))?;
    let stamp_file = source_folder().join("node_modules").join("installed");
    if std::fs::read_to_string(&stamp_file)
        .is_ok_and(|installed_lock_file| installed_lock_file == lock_file)
    {
        return Ok(());
    }
    let install = ["ci", "--ignore-scripts", "--no-audit", "--no-fund", "--prefix"];
    TaskStep::new("node tools", install)
        .override_program(npm_program("npm"))
        .arg(path_arg(&source_folder()))
        .run()?;
    Ok(std::fs::write(stamp_file, lock_file)?)
}

/// Copies what was built for this machine, without symbols, because they are a large part of the files.
fn copy_host_binaries(library: &Path, command: &Path) -> anyhow::Result<()> {
    let library_copy = copy_library(library, &host_platform())?;
    let command = copy_cli(command, &host_platform())?;
    // On Windows, debug information is in a separate file.
    if cfg!(unix) {
        TaskStep::new("node strip", ["-x"])
            .override_program("strip")
            .arg(path_arg(&library_copy))
            .run_without_status_lines()?;
        TaskStep::new("node strip", ["-s"])
            .override_program("strip")
            .arg(path_arg(&command))
            .run_without_status_lines()?;
    }
    Ok(())
}

/// Copies a native library to the folder where the package looks for it. Returns the path of the copy.
fn copy_library(built: &Path, platform: &str) -> anyhow::Result<PathBuf> {
    let folder = source_folder().join("native");
    std::fs::create_dir_all(&folder)?;
    let destination = folder.join(format!("blockdb.{platform}.node"));
    // A running program may use the old file, so delete it instead of overwriting it.
    if destination.exists() {
        std::fs::remove_file(&destination)?;
    }
    std::fs::copy(built, &destination).with_context(|| path_arg(built))?;
    Ok(destination)
}

/// Copies a command to the folder where the package looks for it. Returns the path of the copy.
fn copy_cli(command: &Path, platform: &str) -> anyhow::Result<PathBuf> {
    let folder = source_folder().join("native").join(platform).join("bin");
    folders::recreate_empty(&folder)?;
    let destination = folder.join(command.file_name().context("the command has a name")?);
    std::fs::copy(command, &destination).with_context(|| path_arg(command))?;
    Ok(destination)
}

/// The name of this machine's platform in Node's terms.
fn host_platform() -> String {
    let musl = if cfg!(target_env = "musl") { "-musl" } else { "" };
    platform_name(std::env::consts::OS, std::env::consts::ARCH) + musl
}

/// The name of a platform with release packages in Node's terms.
fn target_name(target: ReleaseTarget) -> String {
    let (system, processor) = target.os_and_arch();
    platform_name(system, processor)
}

/// The name that `npm pack` gives the package of a platform.
pub fn package_file_name(target: ReleaseTarget) -> String {
    format!("blockdb-{}-{}.tgz", target_name(target), env!("CARGO_PKG_VERSION"))
}

/// The name of a platform in Node's terms. The arguments are names of `std::env::consts`.
fn platform_name(system: &str, processor: &str) -> String {
    let system = match system {
        "macos" => "darwin",
        "windows" => "win32",
        other => other,
    };
    let processor = match processor {
        "x86_64" => "x64",
        "aarch64" => "arm64",
        other => other,
    };
    format!("{system}-{processor}")
}

/// The program of an installed tool.
pub fn tool_path(name: &str) -> PathBuf {
    source_folder().join("node_modules").join(".bin").join(npm_program(name))
}

/// Compiles the package. Later calls do nothing, so that no part of CI changes the files that another part runs.
fn compile_typescript() -> anyhow::Result<()> {
    static IS_COMPILED: Mutex<bool> = Mutex::new(false);
    let mut is_compiled = IS_COMPILED.lock().unwrap_or_else(PoisonError::into_inner);
    if !*is_compiled {
        TaskStep::new("node compile", ["-p"])
            .override_program(tool_path("tsc"))
            .arg(path_arg(&source_folder()))
            .run()?;
        *is_compiled = true;
    }
    Ok(())
}

/// Builds the packages in `out` and tests them: those for the platforms in `only_platforms`, by default for all whose native code is
/// available. Returns the files of those for this machine.
fn pack(
    out: &Path,
    should_include_cli: bool,
    only_platforms: &[String],
) -> anyhow::Result<Vec<PathBuf>> {
    let staged = out.join("staged");
    if out.exists() {
        std::fs::remove_dir_all(out)?;
    }
    std::fs::create_dir_all(&staged)?;
    let mut folders = Vec::new();
    let mut platforms = Vec::new();
    let loader = loader_source()?;
    for library_file in sorted_files(&source_folder().join("native"))? {
        let name =
            library_file.file_name().context("a file has a name")?.to_string_lossy().into_owned();
        let platform = name.trim_start_matches("blockdb.").trim_end_matches(".node").to_owned();
        if !only_platforms.is_empty() && !only_platforms.contains(&platform) {
            continue;
        }
        ensure!(
            supports_platform(&loader, &platform),
            "node/src/native.ts does not load @blockdb/{platform}"
        );
        let folder = staged.join(&platform);
        stage_platform_package(&folder, &platform, &library_file)?;
        let cli_folder = source_folder().join("native").join(&platform).join("bin");
        if should_include_cli && cli_folder.exists() {
            folders::copy(&cli_folder, &folder.join("bin"))?;
        }
        platforms.push(platform);
        folders.push(folder);
    }
    let folder = staged.join("blockdb");
    stage_main_package(&folder, &platforms)?;
    folders.push(folder);
    npm_pack(out, &folders)?;
    std::fs::remove_dir_all(staged)?;
    let packages = sorted_files(out)?;
    smoke_test(&packages, should_include_cli)?;
    Ok(host_packages(&packages))
}

/// Packs the native library and the command of a platform in the folder `out`.
pub fn pack_platform(
    target: ReleaseTarget,
    library: &Path,
    command: &Path,
    out: &Path,
) -> anyhow::Result<()> {
    let staged = tempfile::tempdir()?;
    stage_platform_package(staged.path(), &target_name(target), library)?;
    let cli_folder = staged.path().join("bin");
    std::fs::create_dir(&cli_folder)?;
    std::fs::copy(command, cli_folder.join(target.cli_file_name()))?;
    npm_pack(out, &[staged.path().to_owned()])
}

/// Collects the files of the package for `platform` in `folder`, except for the command.
fn stage_platform_package(folder: &Path, platform: &str, library: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(folder)?;
    let library_name = format!("blockdb.{platform}.node");
    std::fs::copy(library, folder.join(&library_name))?;
    notices::copy_with_licence(notices::MAIN, folder)?;
    let manifest = platform_manifest(platform, &library_name, &source_manifest()?["license"]);
    write_package_json(folder, &manifest)
}

/// Collects the files of the package `blockdb` in `folder`. It depends on the packages of `platforms`.
fn stage_main_package(folder: &Path, platforms: &[String]) -> anyhow::Result<()> {
    std::fs::create_dir_all(folder.join("dist"))?;
    for file in sorted_files(&source_folder().join("dist"))? {
        let name = file.file_name().context("a file has a name")?;
        std::fs::copy(&file, folder.join("dist").join(name))?;
    }
    std::fs::copy(source_folder().join("README.md"), folder.join("README.md"))?;
    std::fs::copy(workspace::root().join("LICENSE"), folder.join("LICENSE"))?;
    let dependency = |platform: &String| {
        (format!("@blockdb/{platform}"), Value::from(env!("CARGO_PKG_VERSION")))
    };
    write_package_json(
        folder,
        &published_manifest(source_manifest()?, platforms.iter().map(dependency).collect()),
    )
}

/// Packs each folder, and writes the packages to `out`.
fn npm_pack(out: &Path, folders: &[PathBuf]) -> anyhow::Result<()> {
    let pack = TaskStep::new("node pack", ["pack", "--silent", "--pack-destination"]);
    let pack = pack.override_program(npm_program("npm")).arg(path_arg(out));
    pack.args(folders.iter().map(|folder| path_arg(folder))).run()
}

/// The packages that npm installs on this machine: `blockdb`, and the one with the native code. npm refuses a file for
/// another platform.
pub fn host_packages(packages: &[PathBuf]) -> Vec<PathBuf> {
    let version = env!("CARGO_PKG_VERSION");
    let names =
        [format!("blockdb-{version}.tgz"), format!("blockdb-{}-{version}.tgz", host_platform())];
    let is_for_host = |path: &&PathBuf| names.iter().any(|name| path.ends_with(name));
    packages.iter().filter(is_for_host).cloned().collect()
}

/// The `package.json` of the source folder.
fn source_manifest() -> anyhow::Result<Value> {
    Ok(serde_json::from_str(&std::fs::read_to_string(source_folder().join("package.json"))?)?)
}

/// The description of the published package, which depends on those for `platform_dependencies`.
fn published_manifest(mut package: Value, platform_dependencies: Map<String, Value>) -> Value {
    if let Some(fields) = package.as_object_mut() {
        fields.retain(|name, _| {
            !["private", "scripts", "devDependencies", "prettier"].contains(&name.as_str())
        });
        fields.insert("version".to_owned(), env!("CARGO_PKG_VERSION").into());
        fields.insert("optionalDependencies".to_owned(), platform_dependencies.into());
    }
    package
}

fn platform_manifest(platform: &str, library_file_name: &str, license: &Value) -> Value {
    let mut parts = platform.split('-');
    let system = parts.next();
    let processor = parts.next();
    let mut package = json!({
        "name": format!("@blockdb/{platform}"),
        "version": env!("CARGO_PKG_VERSION"),
        "description": format!("The native code of blockdb for {platform}"),
        "license": license,
        "main": library_file_name,
        "os": [system],
        "cpu": [processor],
    });
    if system == Some("linux") {
        package["libc"] = json!([parts.next().unwrap_or("glibc")]);
    }
    package
}

/// Writes the `package.json` of a package.
pub fn write_package_json(folder: &Path, package: &Value) -> anyhow::Result<()> {
    Ok(std::fs::write(folder.join("package.json"), serde_json::to_string_pretty(package)?)?)
}

/// The files in a folder, sorted by name.
fn sorted_files(folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let entries = std::fs::read_dir(folder)?.map(|entry| Ok(entry?.path()));
    let mut files = entries.collect::<anyhow::Result<Vec<_>>>()?;
    files.retain(|path| path.is_file());
    files.sort();
    Ok(files)
}

/// A program that tests the installed package.
const SMOKE_SCRIPT: &str = "\
import { check, open } from 'blockdb'
import { createRequire } from 'node:module'
const db = await open(process.argv[2])
const events = await db.createCollection('events')
await events.insert({ hello: 'world' }, { key: 'e-1' })
const receipt = await events.prove('e-1')
const { record } = check(receipt, { verifierKey: await db.verifierKey() })
await db.close()
const again = createRequire(import.meta.url)('blockdb/sync').open(process.argv[2])
if (again.collection('events').get('e-1').document.hello !== record.document.hello) process.exit(1)
console.log('the installed package works')
";

/// Creates a project in `folder`, and returns the path of its program. The argument of the program is a new database.
pub fn create_smoke_project(folder: &Path) -> anyhow::Result<PathBuf> {
    std::fs::create_dir_all(folder)?;
    write_package_json(folder, &json!({ "private": true }))?;
    let program = folder.join("smoke.mjs");
    std::fs::write(&program, SMOKE_SCRIPT)?;
    Ok(program)
}

/// Installs the packages for this machine into an empty project, without access to a registry, and runs a program there.
fn smoke_test(packages: &[PathBuf], should_test_cli: bool) -> anyhow::Result<()> {
    let packages = host_packages(packages);
    if packages.len() < 2 {
        terminal::print_result_row(
            true,
            &format!("not tried: the packages have no code for {}", host_platform()),
        );
        return Ok(());
    }
    let project = tempfile::tempdir()?;
    let program = create_smoke_project(project.path())?;
    let install = ["install", "--offline", "--silent", "--no-audit", "--no-fund", "--prefix"];
    let install = TaskStep::new("node install", install).override_program(npm_program("npm"));
    let install = install.arg(path_arg(project.path()));
    let smoke = TaskStep::new("node smoke", []).override_program("node").arg(path_arg(&program));
    install.args(packages.iter().map(|package| path_arg(package))).run()?;
    smoke.arg(path_arg(&project.path().join("data"))).run()?;
    if should_test_cli {
        let command = project.path().join("node_modules/.bin").join(npm_program("blockdb"));
        TaskStep::new("node command", ["--version"]).override_program(command).run()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;

    /// The entries of a `package.json` with paths from the root of the source tree.
    fn with_root_relative_paths(value: &Value) -> Value {
        match value {
            Value::String(text) if text == "native" || text.starts_with("dist") => {
                format!("node/{text}").into()
            }
            Value::String(text) => text.replace("./dist/", "./node/dist/").into(),
            Value::Array(values) => values.iter().map(with_root_relative_paths).collect(),
            Value::Object(fields) => Value::Object(
                fields
                    .iter()
                    .map(|(name, it)| (name.clone(), with_root_relative_paths(it)))
                    .collect(),
            ),
            other => other.clone(),
        }
    }

    #[test]
    fn a_package_from_a_git_address_exports_what_the_published_one_does() {
        let root = std::fs::read_to_string(workspace::root().join("package.json")).unwrap();
        let mut root: Value = serde_json::from_str(&root).unwrap();
        assert_eq!(root["scripts"], json!({ "prepare": "node node/prepare.mjs" }));
        root["scripts"] = Value::Null;
        let mut expected = with_root_relative_paths(&published_manifest(
            source_manifest().unwrap(),
            Default::default(),
        ));
        expected["scripts"] = Value::Null;
        expected["optionalDependencies"] = Value::Null;
        root["optionalDependencies"] = Value::Null;
        assert_eq!(root, expected);
    }

    #[test]
    fn a_release_depends_on_the_packages_of_the_platforms_that_it_contains() {
        let version = env!("CARGO_PKG_VERSION");
        let loader = "require('@blockdb/linux-x64') require('@blockdb/win32-x64')";
        let names =
            ["linux-x64", "verifier", "win32-x64"].map(|it| format!("blockdb-{it}-{version}.tgz"));
        let others = [format!("blockdb-{version}.tgz"), "blockdb-linux-x64-0.0.0.tgz".to_owned()];
        let names: Vec<&str> = names.iter().chain(&others).map(String::as_str).collect();
        assert_eq!(platforms_of(&names, loader), ["linux-x64", "win32-x64"]);
    }

    #[test]
    fn only_packages_for_this_machine_are_installed() {
        let version = env!("CARGO_PKG_VERSION");
        let names = [
            format!("blockdb-{version}.tgz"),
            format!("blockdb-{}-{version}.tgz", host_platform()),
        ];
        let for_host = names.map(|name| Path::new("out").join(name));
        let mut packages = for_host.to_vec();
        packages.push(format!("out/blockdb-other-{version}.tgz").into());
        assert_eq!(host_packages(&packages), for_host);
    }

    #[test]
    fn platforms_have_the_names_that_node_gives_them() {
        let names = ReleaseTarget::value_variants().iter().copied().map(target_name);
        let expected = ["linux-x64", "linux-arm64", "win32-x64", "darwin-x64", "darwin-arm64"];
        assert_eq!(names.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn types_come_first_in_the_conditions_of_the_published_package() {
        let published = published_manifest(source_manifest().unwrap(), Default::default());
        for entry in [".", "./sync"] {
            for condition in ["import", "require"] {
                let conditions = published["exports"][entry][condition].as_object().unwrap();
                assert_eq!(conditions.keys().collect::<Vec<_>>(), ["types", "default"]);
            }
        }
    }
}
