//! Compiles the verifier for browsers, so that the same sources always give the same bytes.

use std::path::PathBuf;

use anyhow::Context;

use crate::step::TaskStep;
use crate::workspace::path_arg;
use crate::{tools, workspace};

const TARGET_TRIPLE: &str = "wasm32-unknown-unknown";
/// Another version of Rust gives other bytes. After a change, run `cargo xtask pages`.
const RUST_VERSION: &str = "1.100.1";

/// The names of symbols, and so their order, depend on the system on which the compiler runs.
pub fn is_reproducible_here() -> bool {
    cfg!(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"))
}

/// Compiles `bindings/web` with the pinned compiler, and returns the file.
pub fn build() -> anyhow::Result<PathBuf> {
    let is_default_toolchain =
        rustc_output(&["--version"], true)?.split(' ').nth(1) == Some(RUST_VERSION);
    if is_default_toolchain {
        tools::install_std(TARGET_TRIPLE)?;
    } else {
        let install =
            ["toolchain", "install", RUST_VERSION, "--profile=minimal", "--no-self-update"];
        let install = TaskStep::new("verifier compiler", install).override_program("rustup");
        install.arg(format!("--target={TARGET_TRIPLE}")).run()?;
    }
    // The folders of the dependencies must exist before they are listed.
    TaskStep::new("verifier dependencies", ["fetch", "--locked", "--target", TARGET_TRIPLE])
        .run_without_status_lines()?;
    // Small code matters more than speed here, as in apps.
    let build_args =
        ["--locked", "--profile", "mobile", "-p", "blockdb-web", "--target", TARGET_TRIPLE];
    pinned_toolchain_step("cargo", is_default_toolchain)
        .arg("build")
        .args(build_args.map(str::to_owned))
        .env("CARGO_ENCODED_RUSTFLAGS", remap_path_flags(is_default_toolchain)?.join("\x1f"))
        .counted_as_compile_time()
        .run()?;
    Ok(workspace::target_dir().join(TARGET_TRIPLE).join("mobile").join("blockdb_web.wasm"))
}

/// Runs a program of the pinned toolchain. Rust may be installed without `rustup` if it has this version.
fn pinned_toolchain_step(program: &str, is_default_toolchain: bool) -> TaskStep {
    match is_default_toolchain {
        true => TaskStep::new("verifier native", []).override_program(program),
        false => TaskStep::new("verifier native", ["run", RUST_VERSION, program])
            .override_program("rustup"),
    }
}

fn rustc_output(arguments: &[&str], is_default_toolchain: bool) -> anyhow::Result<String> {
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
    let version = rustc_output(&["--version", "--verbose"], is_default_toolchain)?;
    let commit = version.lines().find_map(|line| line.strip_prefix("commit-hash: "));
    let commit = commit.context("rustc does not name its commit")?;
    let root = rustc_output(&["--print", "sysroot"], is_default_toolchain)?;
    options
        .push(format!("--remap-path-prefix={}/lib/rustlib/src/rust=/rustc/{commit}", root.trim()));
    Ok(options)
}
