//! The notices that the licences of our dependencies require in each copy of their code.
//!
//! `cargo xtask notices` collects them with cargo-about. The results are committed, so that building a package needs no
//! further tool. A release fails if they lack a crate that is linked.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use clap::ValueEnum;
use serde_json::Value;

use super::linked_crates::{self, LinkedCrates};
use super::sql_package;
use super::target::ReleaseTarget;
use crate::checks::sql;
use crate::step::TaskStep;
use crate::workspace::path_arg;
use crate::{tools, workspace};

/// The name of the notices in the source tree and in packages.
pub const FILE_NAME: &str = "THIRD-PARTY-NOTICES";

const CARGO_ABOUT_VERSION: &str = "0.9.3";
/// The crate `spdx` compares texts with licences, which is too slow without optimisation.
const CARGO_ABOUT_OPTIONS: [&str; 2] =
    ["--features=cli", "--config=profile.dev.package.spdx.opt-level=3"];

/// The platforms of the packages for phones and browsers.
const FURTHER_TRIPLES: [&str; 3] =
    ["aarch64-linux-android", "aarch64-apple-ios", "wasm32-unknown-unknown"];

const INTRODUCTION: &str = "\
BlockDB's packages contain code of the crates below, under these licences. Not each
package contains each crate. The source of a crate is in Cargo's public registry, under
its name and version. `cargo xtask notices` generates this file.
";

/// Begins a line that names a crate.
const CRATE_PREFIX: &str = "Used by: ";

/// A workspace with its own file of notices, which is next to its manifest.
#[derive(Clone, Copy)]
pub struct Notices {
    manifest: &'static str,
    /// The members from which packages are built.
    roots: &'static [&'static str],
}

/// The notices of all packages but those for SQL.
pub const MAIN: Notices = Notices {
    manifest: "Cargo.toml",
    roots: &[
        "blockdb-cli",
        "blockdb-mobile",
        "blockdb-node",
        "blockdb-python",
        "blockdb-server-program",
        "blockdb-web",
    ],
};

/// The notices of `blockdb-sql`.
pub const SQL: Notices = Notices { manifest: sql::MANIFEST, roots: &[sql_package::PROGRAM] };

impl Notices {
    /// The committed file.
    pub fn path(self) -> PathBuf {
        workspace::root().join(self.manifest).with_file_name(FILE_NAME)
    }

    /// The third-party crates that a package of any platform links.
    fn linked_crates(self) -> anyhow::Result<LinkedCrates> {
        let mut crates = linked_crates::find(self.manifest, self.roots, &all_triples())?;
        crates.retain(|_, linked| linked.is_third_party());
        Ok(crates)
    }
}

fn all_triples() -> Vec<&'static str> {
    let platforms = ReleaseTarget::value_variants().iter();
    platforms.map(|platform| platform.release_triple()).chain(FURTHER_TRIPLES).collect()
}

/// Copies BlockDB's licence and `notices` into the folder of a package.
pub fn copy_with_licence(notices: Notices, folder: &Path) -> anyhow::Result<()> {
    std::fs::copy(workspace::root().join("LICENSE"), folder.join("LICENSE"))?;
    std::fs::copy(notices.path(), folder.join(FILE_NAME)).context(FILE_NAME)?;
    Ok(())
}

/// Fails if a committed file lacks a linked crate.
pub fn ensure_are_current() -> anyhow::Result<()> {
    for notices in [MAIN, SQL] {
        let path = notices.path();
        let text = std::fs::read_to_string(&path).with_context(|| path_arg(&path))?;
        let missing = missing_crates(&text, &notices.linked_crates()?);
        ensure!(
            missing.is_empty(),
            "{} lacks {}; run `cargo xtask notices`",
            path.display(),
            missing.join(", ")
        );
    }
    Ok(())
}

/// The crates of `linked` that the notices in `text` do not name.
fn missing_crates(text: &str, linked: &LinkedCrates) -> Vec<String> {
    let named: BTreeSet<&str> =
        text.lines().filter_map(|line| line.strip_prefix(CRATE_PREFIX)).collect();
    linked.keys().filter(|reference| !named.contains(reference.as_str())).cloned().collect()
}

/// Generates the committed files.
pub fn write_files() -> anyhow::Result<()> {
    let cargo_about =
        tools::ensure_built_tool("cargo-about", CARGO_ABOUT_VERSION, &CARGO_ABOUT_OPTIONS)?;
    let options = ["generate", "--workspace", "--frozen", "--fail", "--format", "json"];
    for notices in [MAIN, SQL] {
        // cargo-about reads the crates of all platforms, and must not use the network itself.
        TaskStep::new("crates", ["fetch", "--locked", "--manifest-path", notices.manifest])
            .run()?;
        let linked = notices.linked_crates()?;
        let report = TaskStep::new("notices", options)
            .override_program(&cargo_about)
            .arg("--config=xtask/about.toml")
            .arg(format!("--manifest-path={}", notices.manifest))
            .args(all_triples().iter().map(|triple| format!("--target={triple}")))
            .output()?;
        std::fs::write(notices.path(), render(&serde_json::from_str(&report)?, &linked)?)?;
    }
    ensure_are_current()
}

/// A licence or a notice, and the crates that have it.
struct Section {
    title: String,
    text: String,
    users: BTreeSet<String>,
}

/// The content of a file of notices: the licences of `linked` in the report of cargo-about, and their files `NOTICE`.
fn render(report: &Value, linked: &LinkedCrates) -> anyhow::Result<String> {
    // Many copies of a licence differ only in their white space.
    let mut sections: BTreeMap<(String, String), Section> = BTreeMap::new();
    let mut add = |title: &str, text: &str, user: &str| {
        let key = (title.to_owned(), text.split_whitespace().collect());
        let section = sections.entry(key).or_insert_with(|| Section {
            title: title.to_owned(),
            text: text.replace('\r', "").trim_matches('\n').to_owned(),
            users: BTreeSet::new(),
        });
        section.users.insert(user.to_owned());
    };

    for licence in report["licenses"].as_array().context("cargo-about has listed no licences")? {
        let name = licence["name"].as_str().context("a licence has no name")?;
        let text = licence["text"].as_str().context("a licence has no text")?;
        for user in licence["used_by"].as_array().context("a licence has no list of crates")? {
            let reference = linked_crates::reference(&user["crate"]);
            if let Some(linked) = linked.get(&reference) {
                add(name, &with_copyright_holders(text, &linked.package), &reference);
            }
        }
    }
    for (reference, linked) in linked {
        if let Some(text) = read_notice_file(&linked.package)? {
            add("NOTICE", &text, reference);
        }
    }

    let mut notices = INTRODUCTION.to_owned();
    for Section { title, text, users } in sections.into_values() {
        notices += &format!("\n{}\n{title}\n\n", "=".repeat(80));
        notices.extend(users.iter().map(|user| format!("{CRATE_PREFIX}{user}\n")));
        notices += &format!("\n{text}\n");
    }
    Ok(notices)
}

/// For a crate without a licence file, cargo-about returns the form of the licence. This fills in the crate's authors.
fn with_copyright_holders(text: &str, package: &Value) -> String {
    let authors = package["authors"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let mut holders = authors.collect::<Vec<_>>().join(", ");
    if holders.is_empty() {
        holders = format!("the authors of {}", package["name"].as_str().unwrap_or_default());
    }
    text.replace("<year> <copyright holders>", &holders).replace("<year> <owner>", &holders)
}

/// Section 4 (d) of the Apache License requires a copy of this file, and cargo-about does not collect it.
fn read_notice_file(package: &Value) -> anyhow::Result<Option<String>> {
    let manifest = Path::new(package["manifest_path"].as_str().context("a crate has no path")?);
    let paths = ["NOTICE", "NOTICE.txt", "NOTICE.md"].map(|name| manifest.with_file_name(name));
    let Some(path) = paths.iter().find(|path| path.is_file()) else { return Ok(None) };
    Ok(Some(std::fs::read_to_string(path).with_context(|| path_arg(path))?))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::release::linked_crates::LinkedCrate;

    /// Only the crate `a`, in `folder`.
    fn linked_crate(version: &str, folder: &Path) -> LinkedCrates {
        let manifest = folder.join("Cargo.toml");
        let package =
            json!({ "name": "a", "version": version, "authors": ["A"], "manifest_path": manifest });
        let reference = linked_crates::reference(&package);
        let linked = LinkedCrate { package, dependencies: BTreeSet::new(), is_root: false };
        LinkedCrates::from([(reference, linked)])
    }

    fn report(licence_text: &str) -> Value {
        let licence = |text: &str, name: &str| {
            let user = json!({ "crate": { "name": name, "version": "1.0.0" } });
            json!({ "name": "MIT License", "text": text, "used_by": [user] })
        };
        json!({ "licenses": [licence(licence_text, "a"), licence("(c) T", "tested")] })
    }

    #[test]
    fn notices_have_the_licences_authors_and_notice_files_of_linked_crates_only() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("NOTICE.txt"), "Made by A\r\n").unwrap();
        let report = report("(c) <year> <copyright holders>");
        let text = render(&report, &linked_crate("1.0.0", folder.path())).unwrap();
        assert!(text.contains("MIT License\n\nUsed by: a@1.0.0\n\n(c) A\n"), "{text}");
        assert!(text.ends_with("NOTICE\n\nUsed by: a@1.0.0\n\nMade by A\n"), "{text}");
        assert!(!text.contains("(c) T"), "{text}");
    }

    #[test]
    fn another_version_of_a_dependency_outdates_the_notices() {
        let folder = tempfile::tempdir().unwrap();
        let linked = |version| linked_crate(version, folder.path());
        let text = render(&report("(c) A"), &linked("1.0.0")).unwrap();
        assert!(missing_crates(&text, &linked("1.0.0")).is_empty());
        assert_eq!(missing_crates(&text, &linked("1.0.1")), ["a@1.0.1"]);
    }
}
