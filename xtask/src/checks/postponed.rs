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

use super::{compiler, quick};
use crate::parallel::each;
use crate::{terminal, workspace};

/// Beginnings of the names of the variables that cargo sets for `env!`.
const VARIABLES: [&str; 6] =
    ["CARGO_BIN_", "CARGO_CRATE_", "CARGO_MANIFEST_", "CARGO_PKG_", "CARGO_TARGET_TMP", "OUT_DIR"];

/// The path of the compiler, its arguments, and its variables.
type Stored = (String, Vec<String>, BTreeMap<String, String>);

/// Whether [`run`] has succeeded.
static IS_DONE: Mutex<bool> = Mutex::new(false);

/// Stores a call of the compiler. `target` is the build folder.
pub fn store(target: &Path, rustc: &Path, words: &[OsString]) -> anyhow::Result<()> {
    let Some(file) = file_of(target, words) else { return Ok(()) };
    let text = |word: &OsString| word.to_string_lossy().into_owned();
    let variables = std::env::vars_os().map(|(name, value)| (text(&name), text(&value)));
    let variables = variables.filter(|(name, _)| VARIABLES.iter().any(|it| name.starts_with(it)));
    let stored: Stored =
        (workspace::word(rustc), words.iter().map(text).collect(), variables.collect());
    std::fs::create_dir_all(folder(target))?;
    Ok(std::fs::write(file, serde_json::to_vec(&stored)?)?)
}

/// Runs all postponed lints. Later calls do nothing.
pub fn run() -> anyhow::Result<()> {
    let mut is_done = IS_DONE.lock().unwrap_or_else(PoisonError::into_inner);
    if !*is_done && !files()?.is_empty() {
        // The sources may have changed, and each crate needs the current results of its dependencies.
        quick::build().linted(compiler::Lints::Later).run()?;
        terminal::begin("lints", "clippy and rustdoc for the crates of `cargo xtask test`");
        each(&files()?, |file| check(file))?;
    }
    *is_done = true;
    Ok(())
}

fn check(file: &Path) -> anyhow::Result<()> {
    let (rustc, words, variables): Stored = serde_json::from_slice(&std::fs::read(file)?)?;
    let source = source(&words).context("a call of the compiler names a source")?;
    // A crate can have been removed since.
    if workspace::root().join(source).exists() {
        let target = workspace::target();
        let results = file.with_extension("results");
        let words = without_code(&words, &results);
        for mut command in compiler::with_lints(&target, Path::new(&rustc), &words)? {
            command.envs(&variables).env("CLIPPY_ARGS", compiler::CLIPPY_ARGS);
            let status = command.current_dir(workspace::root()).status();
            let status = status.with_context(|| command.get_program().display().to_string())?;
            ensure!(status.success(), "the lints of {source} have failed");
        }
    }
    Ok(std::fs::remove_file(file)?)
}

/// Changes the arguments of a build, so that it writes only metadata to `results`, and its messages are for people.
fn without_code(words: &[String], results: &Path) -> Vec<OsString> {
    let mut kept: Vec<OsString> = Vec::new();
    let mut rest = words.iter();
    while let Some(word) = rest.next() {
        if word == "--out-dir" {
            rest.next();
        } else if !["--emit", "--json", "--error-format"].iter().any(|it| word.starts_with(it)) {
            kept.push(word.into());
        }
    }
    kept.extend(["--emit=metadata".into(), "--out-dir".into(), results.into()]);
    kept
}

fn source(words: &[String]) -> Option<&str> {
    words.iter().map(String::as_str).find(|word| word.ends_with(".rs"))
}

/// The file for a call. It is the same for each build of a crate. Cargo also calls the compiler without a source.
fn file_of(target: &Path, words: &[OsString]) -> Option<PathBuf> {
    let words: Vec<String> = words.iter().map(|word| word.to_string_lossy().into_owned()).collect();
    let hash = Sha256::digest(source(&words)?);
    let name: String = hash[..8].iter().map(|byte| format!("{byte:02x}")).collect();
    let kind = if words.iter().any(|word| word == "--test") { "test" } else { "crate" };
    Some(folder(target).join(format!("{name}-{kind}.json")))
}

fn folder(target: &Path) -> PathBuf {
    target.join("postponed")
}

fn files() -> anyhow::Result<Vec<PathBuf>> {
    let entries = match std::fs::read_dir(folder(&workspace::target())) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut files = entries.map(|entry| Ok(entry?.path())).collect::<anyhow::Result<Vec<_>>>()?;
    files.retain(|path| path.extension().is_some_and(|ending| ending == "json"));
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_postponed_check_leaves_the_results_of_the_build_alone() {
        let line = "src/lib.rs --error-format=json --json=artifacts --emit=dep-info,link --out-dir deps -L deps";
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let kept = without_code(&words, Path::new("out")).join(" ".as_ref());
        assert_eq!(kept, "src/lib.rs -L deps --emit=metadata --out-dir out");
    }

    #[test]
    fn a_library_and_its_tests_are_stored_apart_and_a_probe_is_not_stored() {
        let target = tempfile::tempdir().unwrap();
        for line in ["a/lib.rs -C metadata=1", "a/lib.rs -C metadata=2", "a/lib.rs --test", "-vV"] {
            let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            store(target.path(), Path::new("rustc"), &words).unwrap();
        }
        assert_eq!(std::fs::read_dir(folder(target.path())).unwrap().count(), 2);
    }
}
