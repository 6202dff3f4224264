//! `kotlin`: builds the Kotlin SDK in bindings/mobile/kotlin, and uses it in a separate application.
//!
//! ```text
//!   cargo ─▶ library, command ─▶ uniffi-bindgen ─▶ sources ─▶ mvn install ─▶ repository ─▶ example
//!                                                             (all tests)    (below the    (outside of
//!                                                                            build folder)  the checkout)
//! ```
//!
//! Maven 3.10 and JDK 25 or later are required. Maven's downloads are also stored below the build folder.

use std::path::{Path, PathBuf};

use anyhow::{bail, ensure};

use crate::release::notices;
use crate::step::TaskStep;
use crate::workspace::path_arg;
use crate::{artifacts, folders, workspace};

/// The folder for the SDK, its sources and Maven's downloads.
fn sdk_folder() -> PathBuf {
    workspace::target_dir().join("sdk")
}

fn pom() -> PathBuf {
    workspace::root().join("bindings/mobile/kotlin/pom.xml")
}

/// Downloads the packages before the first build. Later builds only download new versions, and need no preparation.
pub fn download_packages() -> anyhow::Result<()> {
    if sdk_folder().join("repository").exists() {
        return Ok(());
    }
    maven_step("kotlin packages", &pom(), &sdk_folder()).arg("dependency:go-offline").run()
}

/// Builds, tests and installs the SDK, then runs the example with the installed version.
pub fn run() -> anyhow::Result<()> {
    artifacts::build_cli_and_libraries()?;
    let library = library_path();
    let folder = sdk_folder();

    let sources = folder.join("generated/kotlin");
    folders::recreate_empty(&sources)?;
    bindgen_step("kotlin", &library, &sources)?.run()?;
    let resources = folder.join("resources").join(jna_platform()?);
    folders::recreate_empty(&resources)?;
    // Debug information is more than half of the file, which JNA unpacks at every start.
    let licences = folder.join("resources/META-INF/blockdb");
    folders::recreate_empty(&licences)?;
    notices::copy_with_licence(notices::MAIN, &licences)?;
    let packaged_library = resources.join(library_name());
    std::fs::copy(&library, &packaged_library)?;
    TaskStep::new("kotlin strip", ["-S"])
        .override_program("strip")
        .arg(path_arg(&packaged_library))
        .run_without_status_lines()?;

    let install = maven_step("kotlin", &pom(), &folder).arg("install");
    let build_folder_arg = format!("-Dblockdb.build={}", path_arg(&folder));
    install.arg(build_folder_arg).env("BLOCKDB_COMMAND", path_arg(&artifacts::cli_path())).run()?;
    run_example(&folder)
}

/// The path of the native library after the build.
pub fn library_path() -> PathBuf {
    workspace::target_dir().join("debug").join(library_name())
}

/// Builds the example as a separate project in an empty folder, which has no reference to the source tree.
fn run_example(sdk_build_folder: &Path) -> anyhow::Result<()> {
    let project = std::env::temp_dir().join(format!("blockdb-kotlin-{}", std::process::id()));
    folders::recreate_empty(&project)?;
    let source = workspace::root().join("bindings/mobile/kotlin/example");
    folders::copy(&source, &project)?;
    let pom = project.join("pom.xml");
    let result =
        maven_step("kotlin example", &pom, sdk_build_folder).arg("compile").arg("exec:java").run();
    let proof_result = result.and_then(|()| run_example_proof(&project, sdk_build_folder));
    std::fs::remove_dir_all(&project)?;
    proof_result
}

/// Lets the example store a note, prove it and check the proof. It prints the key of the proven record, or the code of an error.
fn run_example_proof(example: &Path, sdk_build_folder: &Path) -> anyhow::Result<()> {
    let app =
        maven_step("kotlin proof", &example.join("pom.xml"), sdk_build_folder).current_dir(example);
    let example_args = "-Dexec.args=data write=milk pack=backup prove=backup";
    let printed = app.arg("exec:java").arg(example_args).output()?;
    ensure!(printed.contains("milk"), "the example has printed {printed:?} instead of \"milk\"");
    Ok(())
}

/// Builds the generator, and returns the step that generates the sources for a language.
pub fn bindgen_step(language: &str, library: &Path, out: &Path) -> anyhow::Result<TaskStep> {
    let generator = ["--features", "blockdb-mobile/bindgen", "--bin", "uniffi-bindgen"];
    TaskStep::cargo_workspace("uniffi-bindgen", ["build"], generator)
        .counted_as_compile_time()
        .run()?;
    let program = workspace::target_dir().join("debug").join("uniffi-bindgen");
    let name = format!("{language} sources");
    let step =
        TaskStep::new(&name, ["generate", "--no-format", "--language"]).override_program(program);
    Ok(step.args([language.to_owned(), "--out-dir".to_owned(), path_arg(out), path_arg(library)]))
}

fn maven_step(name: &str, pom: &Path, sdk_build_folder: &Path) -> TaskStep {
    let repository =
        format!("-Dmaven.repo.local={}", path_arg(&sdk_build_folder.join("repository")));
    let maven_args = ["--batch-mode", "--quiet", "--no-transfer-progress", "--file"];
    // Without this option, the compiler daemon would keep running.
    let no_daemon = "-Dkotlin.compiler.daemon=false";
    // These runs are too short for the optimising compiler of the JVM to pay off.
    let user_options = std::env::var("MAVEN_OPTS").unwrap_or_default();
    let options = format!("{user_options} -XX:TieredStopAtLevel=1 -XX:ReservedCodeCacheSize=240m");
    let maven =
        TaskStep::new(name, maven_args).override_program("mvn").env("MAVEN_OPTS", options.trim());
    maven.arg(path_arg(pom)).arg(repository).arg(no_daemon)
}

/// The folder in which JNA expects a native library within a jar.
fn jna_platform() -> anyhow::Result<&'static str> {
    Ok(match (std::env::consts::OS, std::env::consts::ARCH) {
        ("linux", "x86_64") => "linux-x86-64",
        ("linux", "aarch64") => "linux-aarch64",
        ("macos", "x86_64") => "darwin-x86-64",
        ("macos", "aarch64") => "darwin-aarch64",
        (os, arch) => bail!("the Kotlin SDK is not built on {os} {arch}"),
    })
}

/// The file name of the native library on this system.
fn library_name() -> String {
    format!("{}blockdb_mobile{}", std::env::consts::DLL_PREFIX, std::env::consts::DLL_SUFFIX)
}
