//! Compiler wrapper for `test --rest`: compiles each crate of the workspace, runs clippy on it and checks its documentation
//! in one pass. It also checks the engine and the command without the server, and the library for phones
//! ([`reduced_builds`]).
//!
//! `cargo clippy` and `cargo doc` would analyse some 400 dependencies again, because cargo stores the results of
//! `check` and `build` separately. That takes longer than all lints. `clippy-driver` is the compiler with additional
//! lints and also generates code, and `rustdoc` can read the compiled dependencies. So cargo runs this program
//! instead of the compiler (RUSTC_WORKSPACE_WRAPPER), and it starts both.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::Context;

use crate::checks::reduced_builds;
use crate::workspace;

/// Set when cargo runs this program as the compiler. The value is the build folder.
const TARGET_DIR_ENV_VAR: &str = "BLOCKDB_XTASK_TARGET";
/// The engine's library is optimised a little, which speeds up all tests except its own unit tests. A profile cannot do
/// this: it would also apply to these unit tests, which then take minutes longer to compile. Optimisation switches assertions
/// off by default. All suites wait for this crate, so it has several units. Optimising across them would take half as long again.
const OPTIMISATION_FLAGS: [&str; 5] = [
    "-Copt-level=1",
    "-Ccodegen-units=4",
    "-Clto=off",
    "-Cdebug-assertions=on",
    "-Coverflow-checks=on",
];
/// Links a program for a fixed address. Otherwise the unoptimised command relocates some 350,000 pointers at each start, and the
/// tests start it thousands of times.
const FIXED_ADDRESS_FLAG: &str = "-Crelocation-model=static";
/// The package in `tests/benchmarks/compiled`.
const BENCHMARKS_PACKAGE: &str = "blockdb-benchmarks-compiled";
/// The argument that `cargo clippy -- -D warnings` passes to its driver.
pub const CLIPPY_ARGS: &str = "-D__CLIPPY_HACKERY__warnings__CLIPPY_HACKERY__";

/// The environment variables that make cargo compile through this program.
pub fn wrapper_env_vars() -> anyhow::Result<[(&'static str, OsString); 4]> {
    // Use a copy, because a build of the workspace briefly removes the program itself.
    let executable = std::env::current_exe()?;
    let tools = workspace::target_dir().join("tools");
    let wrapper_copy = tools.join(format!("compiler{}", std::env::consts::EXE_SUFFIX));
    if !is_up_to_date(&executable, &wrapper_copy) {
        std::fs::create_dir_all(tools)?;
        let temporary = wrapper_copy.with_extension(std::process::id().to_string());
        std::fs::copy(&executable, &temporary)
            .with_context(|| workspace::path_arg(&wrapper_copy))?;
        std::fs::rename(&temporary, &wrapper_copy)?;
    }
    Ok([
        ("RUSTC_WORKSPACE_WRAPPER", wrapper_copy.into()),
        ("CLIPPY_ARGS", CLIPPY_ARGS.into()),
        // These builds are rarely repeated, and incremental compilation slows down the first one.
        ("CARGO_INCREMENTAL", "0".into()),
        (TARGET_DIR_ENV_VAR, workspace::target_dir().into()),
    ])
}

/// Whether `copy` is at least as new as `executable`.
fn is_up_to_date(executable: &Path, copy: &Path) -> bool {
    let modified = |path: &Path| std::fs::metadata(path).and_then(|file| file.modified()).ok();
    modified(copy).is_some_and(|copied| Some(copied) >= modified(executable))
}

/// Runs the compiler if cargo started this program as the wrapper. The first argument is then the path of rustc.
pub fn run_if_compiler_wrapper() -> Option<ExitCode> {
    let target_dir = PathBuf::from(std::env::var_os(TARGET_DIR_ENV_VAR)?);
    let mut args = std::env::args_os().skip(1);
    let rustc = args
        .next()
        .map(PathBuf::from)
        .filter(|path| path.file_stem() == Some(OsStr::new("rustc")))?;
    Some(compile(&target_dir, &rustc, args.collect()).unwrap_or_else(|error| {
        eprintln!("{error:#}");
        ExitCode::FAILURE
    }))
}

fn compile(target_dir: &Path, rustc: &Path, mut args: Vec<OsString>) -> anyhow::Result<ExitCode> {
    if is_engine(&args) {
        args.extend(OPTIMISATION_FLAGS.map(OsString::from));
    }
    if cfg!(all(target_os = "linux", target_arch = "x86_64")) && is_program(&args) {
        args.push(FIXED_ADDRESS_FLAG.into());
    }
    // No test runs a benchmark, so its code is not generated.
    if is_benchmark() {
        let emit = args.iter_mut().filter(|arg| *arg == "--emit=dep-info,link");
        emit.for_each(|arg| *arg = "--emit=dep-info,metadata".into());
    }
    for mut command in commands_with_lints(target_dir, rustc, &args)? {
        let status =
            command.status().with_context(|| command.get_program().display().to_string())?;
        if !status.success() {
            return Ok(ExitCode::from(status.code().map_or(1, |code| code as u8)));
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// The commands that do what `rustc` would do with `args`, and run all checks of this crate.
fn commands_with_lints(
    target_dir: &Path,
    rustc: &Path,
    args: &[OsString],
) -> anyhow::Result<Vec<Command>> {
    let mut clippy = Command::new(rustc.with_file_name("clippy-driver"));
    clippy.arg(rustc).args(args);
    let rustdoc = rustdoc_args(args).filter(|_| !is_benchmark()).map(|args| {
        let mut rustdoc = command_with_args(&rustc.with_file_name("rustdoc"), &args);
        rustdoc.arg("-Dwarnings").arg("--out-dir").arg(target_dir.join("doc"));
        rustdoc
    });
    let reduced_builds_folder = target_dir.join("embedded");
    let reduced_check_args = reduced_builds::reduced_check_args(args, &reduced_builds_folder)
        .with_context(|| workspace::path_arg(&reduced_builds_folder))?;
    let reduced_check_commands =
        reduced_check_args.iter().map(|args| command_with_args(rustc, args));
    Ok(std::iter::once(clippy).chain(rustdoc).chain(reduced_check_commands).collect())
}

fn is_benchmark() -> bool {
    std::env::var_os("CARGO_PKG_NAME").is_some_and(|name| name == BENCHMARKS_PACKAGE)
}

fn command_with_args(program: &Path, args: &[OsString]) -> Command {
    let mut command = Command::new(program);
    command.args(args);
    command
}

/// Whether these arguments compile the library of the engine or of its verifier. The command has the engine's name.
fn is_engine(args: &[OsString]) -> bool {
    let is_named = |name| has_option(args, "--crate-name", name);
    (is_named("blockdb") || is_named("blockdb_verifier")) && has_option(args, "--crate-type", "lib")
}

/// Whether these arguments compile a program or tests. Cargo also asks the compiler about all types of crates, without a folder
/// for results.
fn is_program(args: &[OsString]) -> bool {
    let has = |flag: &str| args.iter().any(|arg| arg == flag);
    has("--out-dir") && (has("--test") || has_option(args, "--crate-type", "bin"))
}

fn has_option(args: &[OsString], option: &str, value: &str) -> bool {
    args.windows(2).any(|pair| pair[0] == option && pair[1] == value)
}

/// Returns the arguments of `rustdoc` if `cargo doc` would document this crate: libraries and programs, but no tests,
/// examples or build scripts.
fn rustdoc_args(args: &[OsString]) -> Option<Vec<OsString>> {
    let option_value = |name: &str| {
        let index = args.iter().position(|arg| arg == name)?;
        args.get(index + 1)?.to_str()
    };
    let name = option_value("--crate-name")?;
    let crate_type = option_value("--crate-type")?;
    let is_test = args.iter().any(|arg| arg == "--test");
    let is_example = args.iter().map(Path::new).any(|path| {
        let is_in_examples = path.parent().is_some_and(|folder| folder.ends_with("examples"));
        is_in_examples && path.extension().is_some_and(|extension| extension == "rs")
    });
    // Cargo uses the crate name "___" when it only asks the compiler for information.
    if is_test || is_example || name == "build_script_build" || name == "___" {
        return None;
    }
    let mut doc_args = Vec::new();
    let mut rest = args.iter();
    while let Some(arg) = rest.next() {
        match arg.to_str().unwrap_or_default() {
            // These options apply to the compiler's output.
            "--out-dir" | "-C" => drop(rest.next()),
            text if text.starts_with("--emit") || text.starts_with("-C") => {}
            // Cargo looks for unused dependencies in this way. `rustdoc` does not read the bodies of functions.
            text if text.starts_with("--force-warn=") => {}
            text if text.starts_with("--json") => {
                doc_args.push("--json=diagnostic-rendered-ansi".into())
            }
            _ => doc_args.push(arg.clone()),
        }
    }
    // Programs have no public items, so document private ones, as cargo does.
    if crate_type == "bin" {
        doc_args.push("--document-private-items".into());
    }
    Some(doc_args)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split_args(line: &str) -> Vec<OsString> {
        line.split(' ').map(OsString::from).collect()
    }

    #[test]
    fn only_the_library_of_the_engine_is_optimised() {
        assert!(is_engine(&split_args("--crate-name blockdb core/src/lib.rs --crate-type lib")));
        assert!(is_engine(&split_args(
            "--crate-name blockdb_verifier src/lib.rs --crate-type lib"
        )));
        assert!(!is_engine(&split_args("--crate-name blockdb core/src/lib.rs --test")));
        assert!(!is_engine(&split_args("--crate-name blockdb cli/src/main.rs --crate-type bin")));
        assert!(!is_engine(&split_args("--crate-name blockdb_server src/lib.rs --crate-type lib")));
    }

    #[test]
    fn only_programs_and_tests_get_a_fixed_address() {
        assert!(is_program(&split_args("src/main.rs --crate-type bin --out-dir deps")));
        assert!(is_program(&split_args("src/lib.rs --test --out-dir deps")));
        assert!(!is_program(&split_args("src/lib.rs --crate-type cdylib --out-dir deps")));
        assert!(!is_program(&split_args("- --crate-type bin --crate-type cdylib --print=cfg")));
    }

    #[test]
    fn libraries_and_programs_are_documented_and_tests_are_not() {
        let line = "--crate-name a --edition=2024 src/lib.rs --json=artifacts --crate-type lib --emit=link -C metadata=1 --out-dir x -L y";
        let doc_args = "--crate-name a --edition=2024 src/lib.rs --json=diagnostic-rendered-ansi --crate-type lib -L y";
        assert_eq!(rustdoc_args(&split_args(line)), Some(split_args(doc_args)));
        assert_eq!(
            rustdoc_args(&split_args(&line.replace("lib ", "bin "))).map(|args| args.len()),
            Some(10)
        );
        assert_eq!(rustdoc_args(&split_args(&format!("{line} --test"))), None);
        assert_eq!(rustdoc_args(&split_args(&line.replace("src/lib.rs", "examples/a.rs"))), None);
        assert_eq!(
            rustdoc_args(&split_args(&line.replace("-name a", "-name build_script_build"))),
            None
        );
    }
}
