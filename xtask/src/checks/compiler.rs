//! Compiler wrapper for `test`: compiles each crate of the workspace, runs clippy on it and checks its documentation
//! in one pass. It also checks the engine and the command without the server, and the library for phones
//! ([`embedded`]).
//!
//! `cargo clippy` and `cargo doc` would analyse some 400 dependencies again, because cargo stores the results of
//! `check` and `build` separately. That takes longer than all lints. `clippy-driver` is the compiler with additional
//! lints and also generates code, and `rustdoc` can read the compiled dependencies. So cargo runs this program
//! instead of the compiler (RUSTC_WORKSPACE_WRAPPER), and it starts both.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use anyhow::Context;

use crate::checks::embedded;
use crate::workspace;

/// Set when cargo runs this program as the compiler. The value is the output folder for the documentation.
const VARIABLE: &str = "BLOCKDB_XTASK_DOC";
/// With the value 1, the engine's library is optimised a little, which speeds up all tests except its own unit tests. A profile
/// cannot do this: it would also apply to these unit tests, which then take minutes longer to compile.
const OPTIMISE: &str = "BLOCKDB_OPTIMISE_ENGINE";
/// Optimisation switches assertions off by default. One unit takes the least processor time.
const OPTIMISED: [&str; 4] =
    ["-Copt-level=1", "-Ccodegen-units=1", "-Cdebug-assertions=on", "-Coverflow-checks=on"];
/// The argument that `cargo clippy -- -D warnings` passes to its driver.
pub const CLIPPY_ARGS: &str = "-D__CLIPPY_HACKERY__warnings__CLIPPY_HACKERY__";

/// The environment variables that make cargo compile through this program.
pub fn environment() -> anyhow::Result<[(&'static str, PathBuf); 3]> {
    // Use a copy, because a build of the workspace briefly removes the program itself.
    let own = std::env::current_exe()?;
    let copy = workspace::target().join("tools").join("compiler");
    if !is_copy(&own, &copy) {
        std::fs::create_dir_all(workspace::target().join("tools"))?;
        let fresh = copy.with_extension(std::process::id().to_string());
        std::fs::copy(&own, &fresh).with_context(|| workspace::word(&copy))?;
        std::fs::rename(&fresh, &copy)?;
    }
    Ok([
        ("RUSTC_WORKSPACE_WRAPPER", copy),
        ("CLIPPY_ARGS", CLIPPY_ARGS.into()),
        (VARIABLE, workspace::target().join("doc")),
    ])
}

/// Whether `copy` is at least as new as `own`.
fn is_copy(own: &Path, copy: &Path) -> bool {
    let modified = |path: &Path| std::fs::metadata(path).and_then(|file| file.modified()).ok();
    modified(copy).is_some_and(|copied| Some(copied) >= modified(own))
}

/// Runs the compiler if cargo started this program as the wrapper. The first argument is then the path of rustc.
pub fn run_as_compiler() -> Option<ExitCode> {
    let folder = std::env::var_os(VARIABLE)?;
    let mut words = std::env::args_os().skip(1);
    let rustc = words
        .next()
        .map(PathBuf::from)
        .filter(|path| path.file_stem() == Some(OsStr::new("rustc")))?;
    let words: Vec<OsString> = words.collect();
    let mut clippy = Command::new(rustc.with_file_name("clippy-driver"));
    clippy.arg(&rustc).args(&words);
    if std::env::var_os(OPTIMISE).is_some_and(|value| value == "1") && is_engine(&words) {
        clippy.args(OPTIMISED);
    }
    let mut rustdoc = documented(&words).map(|words| {
        let mut rustdoc = Command::new(rustc.with_file_name("rustdoc"));
        rustdoc.args(words).arg("-Dwarnings").arg("--out-dir").arg(&folder);
        rustdoc
    });
    let small = PathBuf::from(&folder).with_file_name("embedded");
    let checks = match embedded::checks(&words, &small) {
        Ok(checks) => checks,
        Err(error) => {
            eprintln!("{}: {error}", small.display());
            return Some(ExitCode::FAILURE);
        }
    };
    let check = |words| {
        let mut command = Command::new(&rustc);
        command.args(words);
        command
    };
    let mut embedded: Vec<Command> = checks.into_iter().map(check).collect();
    let others = rustdoc.as_mut().into_iter().chain(&mut embedded);
    for command in std::iter::once(&mut clippy).chain(others) {
        match command.status() {
            Ok(status) if status.success() => {}
            Ok(status) => return Some(ExitCode::from(status.code().map_or(1, |code| code as u8))),
            Err(error) => {
                eprintln!("{}: {error}", command.get_program().to_string_lossy());
                return Some(ExitCode::FAILURE);
            }
        }
    }
    Some(ExitCode::SUCCESS)
}

/// Whether these arguments compile the library of the engine. The command has the same name.
fn is_engine(words: &[OsString]) -> bool {
    let has =
        |option: &str, value: &str| words.windows(2).any(|it| it[0] == option && it[1] == value);
    has("--crate-name", "blockdb") && has("--crate-type", "lib")
}

/// Returns the arguments of `rustdoc` if `cargo doc` would document this crate: libraries and programs, but no tests,
/// examples or build scripts.
fn documented(words: &[OsString]) -> Option<Vec<OsString>> {
    let value = |name: &str| {
        let place = words.iter().position(|word| word == name)?;
        words.get(place + 1)?.to_str()
    };
    let (name, kind) = (value("--crate-name")?, value("--crate-type")?);
    let is_test = words.iter().any(|word| word == "--test");
    let is_example = value("--out-dir").is_some_and(|folder| folder.ends_with("examples"));
    if is_test || is_example || name == "build_script_build" || name == "___" {
        return None;
    }
    let mut kept = Vec::new();
    let mut rest = words.iter();
    while let Some(word) = rest.next() {
        match word.to_str().unwrap_or_default() {
            // These options apply to the compiler's output.
            "--out-dir" | "-C" => drop(rest.next()),
            text if text.starts_with("--emit") => {}
            text if text.starts_with("--json") => {
                kept.push("--json=diagnostic-rendered-ansi".into())
            }
            _ => kept.push(word.clone()),
        }
    }
    // Programs have no public items, so document private ones, as cargo does.
    if kind == "bin" {
        kept.push("--document-private-items".into());
    }
    Some(kept)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<OsString> {
        line.split(' ').map(OsString::from).collect()
    }

    #[test]
    fn only_the_library_of_the_engine_is_optimised() {
        assert!(is_engine(&words("--crate-name blockdb core/src/lib.rs --crate-type lib")));
        assert!(!is_engine(&words("--crate-name blockdb core/src/lib.rs --test")));
        assert!(!is_engine(&words("--crate-name blockdb cli/src/main.rs --crate-type bin")));
        assert!(!is_engine(&words("--crate-name blockdb_server src/lib.rs --crate-type lib")));
    }

    #[test]
    fn libraries_and_programs_are_documented_and_tests_are_not() {
        let line = "--crate-name a --edition=2024 src/lib.rs --json=artifacts --crate-type lib --emit=link -C metadata=1 --out-dir x -L y";
        let kept = "--crate-name a --edition=2024 src/lib.rs --json=diagnostic-rendered-ansi --crate-type lib -L y";
        assert_eq!(documented(&words(line)), Some(words(kept)));
        assert_eq!(
            documented(&words(&line.replace("lib ", "bin "))).map(|words| words.len()),
            Some(10)
        );
        assert_eq!(documented(&words(&format!("{line} --test"))), None);
        assert_eq!(documented(&words(&line.replace("dir x", "dir x/examples"))), None);
        assert_eq!(documented(&words(&line.replace("-name a", "-name build_script_build"))), None);
    }
}
