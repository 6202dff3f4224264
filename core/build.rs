//! Sets `cfg(bug)` if `BLOCKDB_BUG` is set. The engine then contains all seeded defects of `bugs.txt`,
//! so that the tests can be tested (`cargo xtask soak bugs`). The running program chooses one of them
//! with the same variable (`src/host/bugs.rs`). An environment variable and not RUSTFLAGS, because a
//! changed variable rebuilds this crate and its users only, and RUSTFLAGS everything.
//!
//! The package `blockdb-schedules` uses this program too. It gets `cfg(schedule_exploration)`: its tests are built over primitives
//! that try thread schedules (`src/host/sync`).
//!
//! Otherwise it does nothing. It refuses a value that is neither `any` nor a defect of
//! `bugs.txt`, and every value outside the project's own repository: a packaged engine can never be
//! built broken.

use std::path::Path;
use std::process::ExitCode;

const BUG_VARIABLE: &str = "BLOCKDB_BUG";
const SCHEDULES_PACKAGE: &str = "blockdb-schedules";
const BUG_LIST: &str = include_str!("bugs.txt");

fn main() -> ExitCode {
    println!("cargo:rerun-if-env-changed={BUG_VARIABLE}");
    println!("cargo:rustc-check-cfg=cfg(bug)");
    println!("cargo:rustc-check-cfg=cfg(schedule_exploration)");
    if std::env::var_os("CARGO_PKG_NAME").is_some_and(|name| name == SCHEDULES_PACKAGE) {
        println!("cargo:rustc-cfg=schedule_exploration");
    }
    let bug = match std::env::var(BUG_VARIABLE) {
        Ok(bug) if !bug.is_empty() => bug,
        _ => return ExitCode::SUCCESS,
    };
    if let Err(refusal) = check_bug_allowed(&bug) {
        eprintln!("{BUG_VARIABLE}={bug}: {refusal}");
        return ExitCode::FAILURE;
    }
    println!("cargo:rustc-cfg=bug");
    println!(
        "cargo:warning=this engine contains defects on purpose, because {BUG_VARIABLE} is set"
    );
    ExitCode::SUCCESS
}

fn check_bug_allowed(bug: &str) -> Result<(), &'static str> {
    let lines = BUG_LIST.lines().filter(|line| !line.starts_with('#'));
    let mut names = lines.filter_map(|line| line.split_whitespace().next());
    if bug != "any" && !names.any(|name| name == bug) {
        return Err("core/bugs.txt lists no such defect");
    }
    // Packages unpack into folders of their own, without the repository around them.
    let manifest_dir = std::env::var("CARGO_MANIFEST_DIR").unwrap_or_default();
    let is_repository_root = |folder: &Path| folder.join("xtask/Cargo.toml").exists();
    if !Path::new(&manifest_dir).ancestors().skip(1).any(is_repository_root) {
        return Err("seeded defects are built inside the repository of BlockDB only");
    }
    Ok(())
}
