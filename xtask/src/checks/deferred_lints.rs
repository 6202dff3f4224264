//! The lints that `cargo xtask test` postpones, except in CI. That command must work without clippy, and with later versions of it. So the
//! compiler wrapper only stores its arguments for each crate. The next build with lints checks these crates first, without
//! generating their code again.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, ensure};
use sha2::{Digest, Sha256};

use super::{compiler, quick_tests};
use crate::parallel::parallel_map;
use crate::{terminal, workspace};

/// Beginnings of the names of the variables that cargo sets for `env!`.
const ENV_PREFIXES: [&str; 6] =
    ["CARGO_BIN_", "CARGO_CRATE_", "CARGO_MANIFEST_", "CARGO_PKG_", "CARGO_TARGET_TMP", "OUT_DIR"];

/// The path of the compiler, its arguments, and its variables.
type CompilerCall = (String, Vec<String>, BTreeMap<String, String>);

/// Whether [`run`] has succeeded.
static IS_DONE: Mutex<bool> = Mutex::new(false);

/// Stores a call of the compiler. `target_dir` is the build folder.
pub fn store_compiler_call(
    target_dir: &Path,
    rustc: &Path,
    args: &[OsString],
) -> anyhow::Result<()> {
    let Some(file) = compiler_call_file(target_dir, args) else { return Ok(()) };
    let to_text = |arg: &OsString| arg.to_string_lossy().into_owned();
    let variables = std::env::vars_os().map(|(name, value)| (to_text(&name), to_text(&value)));
    let variables =
        variables.filter(|(name, _)| ENV_PREFIXES.iter().any(|it| name.starts_with(it)));
    let call: CompilerCall =
        (workspace::path_arg(rustc), args.iter().map(to_text).collect(), variables.collect());
    std::fs::create_dir_all(deferred_calls_folder(target_dir))?;
    Ok(std::fs::write(file, serde_json::to_vec(&call)?)?)
}

/// Runs all postponed lints. Later calls do nothing.
pub fn run() -> anyhow::Result<()> {
    let mut is_done = IS_DONE.lock().unwrap_or_else(PoisonError::into_inner);
    if !*is_done && !pending_files()?.is_empty() {
        // The sources may have changed, and each crate needs the current results of its dependencies.
        quick_tests::build_step().with_lints(compiler::LintTiming::Deferred).run()?;
        terminal::print_step_start(
            "lints",
            "clippy and rustdoc for the crates of `cargo xtask test`",
        );
        parallel_map(&pending_files()?, |file| run_stored_lints(file))?;
    }
    *is_done = true;
    Ok(())
}

fn run_stored_lints(file: &Path) -> anyhow::Result<()> {
    let (rustc, args, variables): CompilerCall = serde_json::from_slice(&std::fs::read(file)?)?;
    let source = source_file(&args).context("a call of the compiler names a source")?;
    // A crate can have been removed since.
    if workspace::root().join(source).exists() {
        let target_dir = workspace::target_dir();
        let results_folder = file.with_extension("results");
        let args = metadata_only_args(&args, &results_folder);
        for mut command in compiler::commands_with_lints(&target_dir, Path::new(&rustc), &args)? {
            command.envs(&variables).env("CLIPPY_ARGS", compiler::CLIPPY_ARGS);
            let status = command.current_dir(workspace::root()).status();
            let status = status.with_context(|| command.get_program().display().to_string())?;
            ensure!(status.success(), "the lints of {source} have failed");
        }
    }
    Ok(std::fs::remove_file(file)?)
}

/// Changes the arguments of a build, so that it writes only metadata to `results_folder`, and its messages are for people.
fn metadata_only_args(args: &[String], results_folder: &Path) -> Vec<OsString> {
    let mut new_args: Vec<OsString> = Vec::new();
    let mut rest = args.iter();
    while let Some(arg) = rest.next() {
        if arg == "--out-dir" {
            rest.next();
        } else if !["--emit", "--json", "--error-format"].iter().any(|it| arg.starts_with(it)) {
            new_args.push(arg.into());
        }
    }
    new_args.extend(["--emit=metadata".into(), "--out-dir".into(), results_folder.into()]);
    new_args
}

fn source_file(args: &[String]) -> Option<&str> {
    args.iter().map(String::as_str).find(|arg| arg.ends_with(".rs"))
}

/// The file for a call. It is the same for each build of a crate. Cargo also calls the compiler without a source.
fn compiler_call_file(target_dir: &Path, args: &[OsString]) -> Option<PathBuf> {
    let args: Vec<String> = args.iter().map(|arg| arg.to_string_lossy().into_owned()).collect();
    let hash = Sha256::digest(source_file(&args)?);
    let name: String = hash[..8].iter().map(|byte| format!("{byte:02x}")).collect();
    let kind = if args.iter().any(|arg| arg == "--test") { "test" } else { "crate" };
    Some(deferred_calls_folder(target_dir).join(format!("{name}-{kind}.json")))
}

fn deferred_calls_folder(target_dir: &Path) -> PathBuf {
    target_dir.join("postponed")
}

fn pending_files() -> anyhow::Result<Vec<PathBuf>> {
    let entries = match std::fs::read_dir(deferred_calls_folder(&workspace::target_dir())) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut files = entries.map(|entry| Ok(entry?.path())).collect::<anyhow::Result<Vec<_>>>()?;
    files.retain(|path| path.extension().is_some_and(|extension| extension == "json"));
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_postponed_check_leaves_the_results_of_the_build_alone() {
        let line = "src/lib.rs --error-format=json --json=artifacts --emit=dep-info,link --out-dir deps -L deps";
        let args: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let new_args = metadata_only_args(&args, Path::new("out")).join(" ".as_ref());
        assert_eq!(new_args, "src/lib.rs -L deps --emit=metadata --out-dir out");
    }

    #[test]
    fn a_library_and_its_tests_are_stored_apart_and_a_probe_is_not_stored() {
        let target = tempfile::tempdir().unwrap();
        for line in ["a/lib.rs -C metadata=1", "a/lib.rs -C metadata=2", "a/lib.rs --test", "-vV"] {
            let args: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            store_compiler_call(target.path(), Path::new("rustc"), &args).unwrap();
        }
        assert_eq!(std::fs::read_dir(deferred_calls_folder(target.path())).unwrap().count(), 2);
    }
}
