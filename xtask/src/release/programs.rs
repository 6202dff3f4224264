//! The nightly part `programs`: builds `blockdb-server` and `blockdb` as users do, reports their sizes and build times, and
//! runs the tests of the small server with its optimised build.

use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::ensure;

use crate::step::TaskStep;
use crate::workspace::path_arg;
use crate::{artifacts, folders, terminal, workspace};

/// Runs the part.
pub fn run() -> anyhow::Result<()> {
    let small_program = build_and_report(
        "blockdb-server-program",
        "blockdb-server",
        workspace::SMALL_SERVER_PROFILE,
    )?;
    ensure_no_symbols(&small_program)?;
    build_and_report("blockdb-cli", "blockdb", "release")?;
    let tests = ["--test", "cluster", "--", "--ignored", "small_server::"];
    TaskStep::cargo_workspace("small server", ["test"], tests)
        .env("BLOCKDB_SMALL_PROGRAM", path_arg(&small_program))
        .run()
}

/// Builds a program in an empty folder, so that its time includes all dependencies. Returns the path of the program.
fn build_and_report(package: &str, program: &str, profile: &str) -> anyhow::Result<PathBuf> {
    let folder = workspace::target_dir().join("programs").join(program);
    folders::recreate_empty(&folder)?;
    let build = ["build", "--profile", profile, "--locked", "-p", package, "--target-dir"];
    let started = Instant::now();
    TaskStep::new(program, build).arg(path_arg(&folder)).run()?;
    let minutes = started.elapsed().as_secs_f64() / 60.0;

    let file_name = format!("{program}{}", std::env::consts::EXE_SUFFIX);
    let built = folder.join(profile).join(&file_name);
    let stripped = folder.join(file_name);
    artifacts::copy_stripped(&built, &stripped)?;
    let megabytes = stripped.metadata()?.len() as f64 / 1e6;
    let processors = std::thread::available_parallelism()?;
    let row = format!(
        "{program}: {megabytes:.1} MB without symbols, built in {minutes:.1} minutes on {processors} processors"
    );
    terminal::print_result_row(true, &row);
    Ok(built)
}

/// Releases and images contain the program as Cargo has built it, so the profile must remove the symbols.
fn ensure_no_symbols(program: &Path) -> anyhow::Result<()> {
    if cfg!(target_os = "linux") {
        let readelf = TaskStep::new("sections", ["--sections"]).override_program("readelf");
        let sections = readelf.arg(path_arg(program)).output()?;
        ensure!(!sections.contains(".symtab"), "{} still has symbols", program.display());
    }
    Ok(())
}
