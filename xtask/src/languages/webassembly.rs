//! Compiles the verifier for browsers, so that the same sources always give the same bytes.

use std::path::PathBuf;

use anyhow::Context;

use crate::step::TaskStep;
use crate::workspace::path_arg;
use crate::{tools, workspace};

const TARGET: &str = "wasm32-unknown-unknown";
/// Another version of Rust gives other bytes. After a change, run `cargo xtask pages`.
const RUST_VERSION: &str = "1.95.0";

/// The names of symbols, and so their order, depend on the system on which the compiler runs.
pub fn is_reproducible_here() -> bool {
    cfg!(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"))
}

/// Compiles `bindings/web` with the pinned compiler, and returns the file.
pub fn build() -> anyhow::Result<PathBuf> {
    let is_default_toolchain = rustc(&["--version"], true)?.split(' ').nth(1) == Some(RUST_VERSION);
    if is_default_toolchain {
        tools::install_std(TARGET)?;
    } else {
        let install =
            ["toolchain", "install", RUST_VERSION, "--profile=minimal", "--no-self-update"];
        let install = TaskStep::cargo("verifier compiler", install).program("rustup");
        install.arg(format!("--target={TARGET}")).run()?;
    }
    // The folders of the dependencies must exist before they are listed.
    TaskStep::cargo("verifier dependencies", ["fetch", "--locked", "--target", TARGET])
        .run_quietly()?;
    // Small code matters more than speed here, as in apps.
    let build_args = ["--locked", "--profile", "mobile", "-p", "blockdb-web", "--target", TARGET];
    pinned_toolchain_step("cargo", is_default_toolchain)
        .arg("build")
        .args(build_args.map(str::to_owned))
        .env("CARGO_ENCODED_RUSTFLAGS", remap_path_flags(is_default_toolchain)?.join("\x1f"))
        .compiles()
        .run()?;
    Ok(workspace::target().join(TARGET).join("mobile").join("blockdb_web.wasm"))
}

/// Runs a program of the pinned toolchain. Rust may be installed without `rustup` if it has this version.
fn pinned_toolchain_step(program: &str, is_default_toolchain: bool) -> TaskStep {
    match is_default_toolchain {
        true => TaskStep::cargo("verifier native", []).program(program),
        false => {
            TaskStep::cargo("verifier native", ["run", RUST_VERSION, program]).program("rustup")
        }
    }
}

fn rustc(arguments: &[&str], is_default_toolchain: bool) -> anyhow::Result<String> {
    pinned_toolchain_step("rustc", is_default_toolchain)
        .args(arguments.iter().map(|&arg| arg.to_owned()))
        .output()
}

/// Messages of panics contain the paths of sources. These options give them the same paths on each machine.
fn remap_path_flags(is_default_toolchain: bool) -> anyhow::Result<Vec<String>> {
    let home = std::env::var_os("CARGO_HOME").map(PathBuf::from);
    let home = home.or_else(|| Some(std::env::home_dir()?.join(".cargo")));
    let sources =
        home.context("the folder of cargo is unknown; set CARGO_HOME")?.join("registry/src");
    let mut options = Vec::new();
    for registry in std::fs::read_dir(&sources).with_context(|| path_arg(&sources))? {
        options.push(format!("--remap-path-prefix={}=crates", registry?.path().display()));
    }
    // With the component `rust-src`, the compiler names the local copy of the standard library.
    let version = rustc(&["--version", "--verbose"], is_default_toolchain)?;
    let commit = version.lines().find_map(|line| line.strip_prefix("commit-hash: "));
    let commit = commit.context("rustc does not name its commit")?;
    let root = rustc(&["--print", "sysroot"], is_default_toolchain)?;
    options
        .push(format!("--remap-path-prefix={}/lib/rustlib/src/rust=/rustc/{commit}", root.trim()));
    Ok(options)
}
