//! The prerequisites of `cargo xtask test --rest` and `--nightly`. Both commands list all missing ones
//! before they compile anything. Each runs a list of checks, which are called parts.
//!
//! A Rust test with a [`Prerequisite`] has an attribute such as `#[ignore = "needs PostgreSQL"]`, and fails if it runs
//! without the prerequisite. So no runner counts it as passed by mistake. The part `machine` runs the tests whose
//! prerequisite is met.

use std::path::Path;
use std::process::Command;

use anyhow::{bail, ensure};

use super::summary::skipped;
use super::{CiPart, is_ci, network};
use crate::languages::verifier;
use crate::{packages, terminal, tools, workspace};

/// The programs without which the run cannot end, and how to get each on Debian.
const REQUIRED_PROGRAMS: [(&str, &str); 7] = [
    ("cargo-clippy", "rustup component add clippy"),
    ("rustfmt", "rustup component add rustfmt"),
    ("git", "apt-get install git"),
    ("strip", "apt-get install binutils"),
    ("micromamba", "install it from conda-forge"),
    ("node", "install Node 26 or later"),
    ("npm", "install Node 26 or later"),
];

/// The same for the part `kotlin`.
const PROGRAMS_FOR_KOTLIN: [(&str, &str); 2] =
    [("javac", "install JDK 25 or later"), ("mvn", "install Maven 3.10 or later")];

/// The folders with Rust tests that have a prerequisite.
const TEST_FOLDERS: [&str; 3] = ["add-ons/postgres", "cli/tests", "server"];

/// A program or a privilege that only some tests need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Prerequisite {
    Postgres,
    Chromium,
    Faketime,
    PrivateMounts,
    NetworkNamespaces,
    Root,
    SmallServer,
}

/// The texts that describe a prerequisite.
struct PrerequisiteInfo {
    /// Its name in `#[ignore]`.
    name: &'static str,
    /// What cannot be tested without it.
    affected_tests: &'static str,
    /// How to get it.
    remedy: &'static str,
}

impl Prerequisite {
    const ALL: [Prerequisite; 7] = [
        Prerequisite::Postgres,
        Prerequisite::Chromium,
        Prerequisite::Faketime,
        Prerequisite::PrivateMounts,
        Prerequisite::NetworkNamespaces,
        Prerequisite::Root,
        Prerequisite::SmallServer,
    ];

    /// Returns the texts for messages about this prerequisite.
    fn description(self) -> PrerequisiteInfo {
        let (name, affected_tests, remedy) = match self {
            Prerequisite::Postgres => {
                ("PostgreSQL", "`follow` and `compare`", "apt-get install postgresql")
            }
            Prerequisite::Chromium => {
                ("Chromium", "the console and the pages", "apt-get install chromium")
            }
            Prerequisite::Faketime => {
                ("libfaketime", "wrong clocks", "apt-get install libfaketime")
            }
            Prerequisite::PrivateMounts => {
                ("private mounts", "full disks", "allow `unshare --user --mount`")
            }
            Prerequisite::NetworkNamespaces => {
                ("network namespaces", "cut links", "run as root, with iproute2")
            }
            Prerequisite::Root => ("root", "folders of other users", "run as root"),
            Prerequisite::SmallServer => {
                ("blockdb-server", "the small server", "cargo build -p blockdb-server-program")
            }
        };
        PrerequisiteInfo { name, affected_tests, remedy }
    }

    fn is_met(self) -> bool {
        match self {
            Prerequisite::Postgres => has_postgres(),
            Prerequisite::Chromium => verifier::find_chromium().is_some(),
            Prerequisite::Faketime => subfolders("/usr/lib")
                .any(|folder| folder.join("faketime/libfaketimeMT.so.1").exists()),
            Prerequisite::PrivateMounts => {
                let options = ["--user", "--map-root-user", "--mount", "true"];
                Command::new("unshare")
                    .args(options)
                    .output()
                    .is_ok_and(|output| output.status.success())
            }
            // The part `machine` builds all programs of the workspace.
            Prerequisite::SmallServer => true,
            Prerequisite::NetworkNamespaces => network::can_create_namespaces(),
            Prerequisite::Root => {
                Command::new("id").arg("-u").output().is_ok_and(|output| output.stdout == b"0\n")
            }
        }
    }

    /// Records that the tests with this prerequisite are skipped. In CI, returns an error if a package provides it.
    pub fn report_missing(self) -> anyhow::Result<()> {
        self.skip_or_fail(is_ci())
    }

    fn skip_or_fail(self, is_ci: bool) -> anyhow::Result<()> {
        let PrerequisiteInfo { name, affected_tests, remedy } = self.description();
        let is_installable_package = matches!(
            self,
            Prerequisite::Postgres | Prerequisite::Chromium | Prerequisite::Faketime
        );
        ensure!(
            !(is_ci && is_installable_package),
            "{name} is missing, and CI must test {affected_tests}; {remedy}"
        );
        skipped::record_skipped_check(
            name,
            &format!("it is missing, so {affected_tests} are not tested; {remedy}"),
        );
        Ok(())
    }
}

/// Returns an error that lists each program that `parts` need and the machine lacks. Otherwise says what will be skipped and
/// installed.
pub fn check(parts: &[CiPart]) -> anyhow::Result<()> {
    let for_kotlin = PROGRAMS_FOR_KOTLIN.iter().filter(|_| parts.contains(&CiPart::Kotlin));
    let missing =
        REQUIRED_PROGRAMS.iter().chain(for_kotlin).filter(|(name, _)| !tools::is_installed(name));
    let mut missing: Vec<String> =
        missing.map(|(name, remedy)| format!("{name} is missing; {remedy}")).collect();
    if let Err(error) = packages::python_step("python", []) {
        missing.push(error.to_string());
    }
    if parts.contains(&CiPart::Machine) {
        let unmet = Prerequisite::ALL.into_iter().filter(|prerequisite| !prerequisite.is_met());
        missing.extend(
            unmet.filter_map(|prerequisite| Some(prerequisite.report_missing().err()?.to_string())),
        );
    }
    if !missing.is_empty() {
        bail!("nothing was run, because this machine lacks programs:\n  {}", missing.join("\n  "));
    }
    terminal::print_text(&format!(
        "The run installs pinned tools and packages below {} and in the folders node_modules.",
        workspace::target_dir().display()
    ));
    let targets = [
        (CiPart::Wasm, "WebAssembly"),
        (CiPart::Phones, "Android"),
        (CiPart::Cross, "Windows on ARM"),
    ];
    for (part, target) in targets {
        if parts.contains(&part) {
            terminal::print_text(&format!(
                "It adds the standard library for {target} with rustup."
            ));
        }
    }
    Ok(())
}

/// The names of the Rust tests whose prerequisite is met. The others are recorded as skipped.
pub fn runnable_tests() -> anyhow::Result<Vec<String>> {
    let mut found = Vec::new();
    for folder in TEST_FOLDERS {
        collect_tests(&workspace::root().join(folder), &mut found)?;
    }
    let mut names = Vec::new();
    for prerequisite in Prerequisite::ALL
        .into_iter()
        .filter(|prerequisite| found.iter().any(|(required, _)| required == prerequisite))
    {
        match prerequisite.is_met() {
            true => {
                names.extend(found.iter().filter(|it| it.0 == prerequisite).map(|it| it.1.clone()))
            }
            false => prerequisite.report_missing()?,
        }
    }
    Ok(names)
}

fn collect_tests(folder: &Path, found: &mut Vec<(Prerequisite, String)>) -> anyhow::Result<()> {
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            collect_tests(&path, found)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.extend(tests_with_prerequisite(&std::fs::read_to_string(&path)?));
        }
    }
    Ok(())
}

fn tests_with_prerequisite(source: &str) -> impl Iterator<Item = (Prerequisite, String)> {
    source.split("#[ignore = \"needs ").skip(1).filter_map(|rest| {
        let (name, rest) = rest.split_once("\"]")?;
        let prerequisite = Prerequisite::ALL
            .into_iter()
            .find(|prerequisite| prerequisite.description().name == name)?;
        Some((prerequisite, rest.split_once("fn ")?.1.split_once('(')?.0.to_owned()))
    })
}

#[cfg(unix)]
fn has_postgres() -> bool {
    blockdb_test_support::postgres::find_bin_folder().is_some()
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
        let error = Prerequisite::Postgres.skip_or_fail(true).unwrap_err().to_string();
        assert!(error.starts_with("PostgreSQL is missing, and CI must test"), "{error}");
        assert!(Prerequisite::Chromium.skip_or_fail(true).is_err());
        Prerequisite::Postgres.skip_or_fail(false).unwrap();
        assert!(skipped::take().iter().any(|(check, _)| check == "PostgreSQL"));
    }

    #[test]
    fn the_tests_with_a_need_are_found_by_their_attribute() {
        let source = "#[test]\n#[ignore = \"needs PostgreSQL\"]\nfn a() {}\n\
            #[ignore = \"needs moto\"]\nfn b() {}\n#[test]\nfn c() {}";
        assert_eq!(
            tests_with_prerequisite(source).collect::<Vec<_>>(),
            [(Prerequisite::Postgres, "a".to_owned())]
        );
        let mut found = Vec::new();
        collect_tests(&workspace::root().join("add-ons/postgres"), &mut found).unwrap();
        assert!(found.len() >= 20, "{found:?}");
    }
}
