//! The prerequisites of `cargo xtask test --rest` and `--compatibility`. Both commands list all missing ones before
//! they compile anything.
//!
//! A Rust test with a [`Prerequisite`] has an attribute such as `#[ignore = "needs PostgreSQL"]`, and fails if it runs
//! without the prerequisite. So no runner counts it as passed by mistake. The part `machine` runs the tests whose
//! prerequisite is met.

use std::path::Path;
use std::process::Command;

use anyhow::{bail, ensure};

use super::summary::skipped;
use super::{Part, is_ci, network};
use crate::languages::verifier;
use crate::{packages, terminal, tools, workspace};

/// The programs without which the run cannot end, and how to get each on Debian.
const PROGRAMS: [(&str, &str); 6] = [
    ("cargo-clippy", "rustup component add clippy"),
    ("rustfmt", "rustup component add rustfmt"),
    ("git", "apt-get install git"),
    ("strip", "apt-get install binutils"),
    ("node", "install Node 20 or later"),
    ("npm", "install Node 20 or later"),
];

/// The same for the part `kotlin`.
const PROGRAMS_FOR_KOTLIN: [(&str, &str); 2] =
    [("javac", "apt-get install default-jdk-headless"), ("mvn", "apt-get install maven")];

/// The folders with Rust tests that have a prerequisite.
const FOLDERS: [&str; 3] = ["cli/tests", "libs", "server/tests"];

/// A program or a privilege that only some tests need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    Postgres,
    Chromium,
    Faketime,
    Mounts,
    Namespaces,
    Root,
}

/// The texts that describe a prerequisite.
struct PrerequisiteInfo {
    /// Its name in `#[ignore]`.
    name: &'static str,
    /// What cannot be tested without it.
    tests: &'static str,
    /// How to get it.
    remedy: &'static str,
}

impl Need {
    const ALL: [Need; 6] = [
        Need::Postgres,
        Need::Chromium,
        Need::Faketime,
        Need::Mounts,
        Need::Namespaces,
        Need::Root,
    ];

    /// Returns the texts for messages about this prerequisite.
    fn words(self) -> PrerequisiteInfo {
        let (name, tests, remedy) = match self {
            Need::Postgres => {
                ("PostgreSQL", "`follow` and `compare`", "apt-get install postgresql")
            }
            Need::Chromium => ("Chromium", "the console and the pages", "apt-get install chromium"),
            Need::Faketime => ("libfaketime", "wrong clocks", "apt-get install libfaketime"),
            Need::Mounts => ("private mounts", "full disks", "allow `unshare --user --mount`"),
            Need::Namespaces => ("network namespaces", "cut links", "run as root, with iproute2"),
            Need::Root => ("root", "folders of other users", "run as root"),
        };
        PrerequisiteInfo { name, tests, remedy }
    }

    fn is_met(self) -> bool {
        match self {
            Need::Postgres => has_postgres(),
            Need::Chromium => verifier::chromium().is_some(),
            Need::Faketime => subfolders("/usr/lib")
                .any(|folder| folder.join("faketime/libfaketimeMT.so.1").exists()),
            Need::Mounts => {
                let options = ["--user", "--map-root-user", "--mount", "true"];
                Command::new("unshare").args(options).output().is_ok_and(|ran| ran.status.success())
            }
            Need::Namespaces => network::has_namespaces(),
            Need::Root => {
                Command::new("id").arg("-u").output().is_ok_and(|ran| ran.stdout == b"0\n")
            }
        }
    }

    /// Records that the tests with this prerequisite are skipped. In CI, returns an error if a package provides it.
    pub fn lacking(self) -> anyhow::Result<()> {
        self.lacking_in(is_ci())
    }

    fn lacking_in(self, is_ci: bool) -> anyhow::Result<()> {
        let PrerequisiteInfo { name, tests, remedy } = self.words();
        let is_package = matches!(self, Need::Postgres | Need::Chromium | Need::Faketime);
        ensure!(!(is_ci && is_package), "{name} is missing, and CI must test {tests}; {remedy}");
        skipped::note(name, &format!("it is missing, so {tests} are not tested; {remedy}"));
        Ok(())
    }
}

/// Returns an error that lists each program that `parts` need and the machine lacks. Otherwise says what will be skipped and
/// installed.
pub fn check(parts: &[Part]) -> anyhow::Result<()> {
    let for_kotlin = PROGRAMS_FOR_KOTLIN.iter().filter(|_| parts.contains(&Part::Kotlin));
    let missing = PROGRAMS.iter().chain(for_kotlin).filter(|(name, _)| !tools::is_installed(name));
    let mut missing: Vec<String> =
        missing.map(|(name, remedy)| format!("{name} is missing; {remedy}")).collect();
    if let Err(error) = packages::python_step("python", []) {
        missing.push(format!("{error}; apt-get install python3-venv"));
    }
    if parts.contains(&Part::Machine) {
        let lacking = Need::ALL.into_iter().filter(|need| !need.is_met());
        missing.extend(lacking.filter_map(|need| Some(need.lacking().err()?.to_string())));
    }
    if !missing.is_empty() {
        bail!("nothing was run, because this machine lacks programs:\n  {}", missing.join("\n  "));
    }
    terminal::text(&format!(
        "The run installs pinned tools and packages below {} and in the folders node_modules.",
        workspace::target().display()
    ));
    for (part, target) in [(Part::Wasm, "WebAssembly"), (Part::Cross, "Windows on ARM")] {
        if parts.contains(&part) {
            terminal::text(&format!("It adds the standard library for {target} with rustup."));
        }
    }
    Ok(())
}

/// The names of the Rust tests whose prerequisite is met. The others are recorded as skipped.
pub fn tests() -> anyhow::Result<Vec<String>> {
    let mut found = Vec::new();
    for folder in FOLDERS {
        collect(&workspace::root().join(folder), &mut found)?;
    }
    let mut names = Vec::new();
    for need in Need::ALL.into_iter().filter(|need| found.iter().any(|(own, _)| own == need)) {
        match need.is_met() {
            true => names.extend(found.iter().filter(|it| it.0 == need).map(|it| it.1.clone())),
            false => need.lacking()?,
        }
    }
    Ok(names)
}

fn collect(folder: &Path, found: &mut Vec<(Need, String)>) -> anyhow::Result<()> {
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            collect(&path, found)?;
        } else if path.extension().is_some_and(|ending| ending == "rs") {
            found.extend(tests_in(&std::fs::read_to_string(&path)?));
        }
    }
    Ok(())
}

fn tests_in(source: &str) -> impl Iterator<Item = (Need, String)> {
    source.split("#[ignore = \"needs ").skip(1).filter_map(|rest| {
        let (name, rest) = rest.split_once("\"]")?;
        let need = Need::ALL.into_iter().find(|need| need.words().name == name)?;
        Some((need, rest.split_once("fn ")?.1.split_once('(')?.0.to_owned()))
    })
}

#[cfg(unix)]
fn has_postgres() -> bool {
    blockdb_test_support::postgres::programs().is_some()
}

/// The tests start PostgreSQL only on Unix.
#[cfg(not(unix))]
fn has_postgres() -> bool {
    false
}

fn subfolders(folder: &str) -> impl Iterator<Item = std::path::PathBuf> {
    std::fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path())
}

#[cfg(test)]
mod own_tests {
    use super::*;

    #[test]
    fn only_ci_fails_without_a_package() {
        let error = Need::Postgres.lacking_in(true).unwrap_err().to_string();
        assert!(error.starts_with("PostgreSQL is missing, and CI must test"), "{error}");
        assert!(Need::Chromium.lacking_in(true).is_err());
        Need::Postgres.lacking_in(false).unwrap();
        assert!(skipped::take().iter().any(|(check, _)| check == "PostgreSQL"));
    }

    #[test]
    fn the_tests_with_a_need_are_found_by_their_attribute() {
        let source = "#[test]\n#[ignore = \"needs PostgreSQL\"]\nfn a() {}\n\
            #[ignore = \"needs moto\"]\nfn b() {}\n#[test]\nfn c() {}";
        assert_eq!(tests_in(source).collect::<Vec<_>>(), [(Need::Postgres, "a".to_owned())]);
        let mut found = Vec::new();
        collect(&workspace::root().join("libs/postgres"), &mut found).unwrap();
        assert!(found.len() >= 20, "{found:?}");
    }
}
