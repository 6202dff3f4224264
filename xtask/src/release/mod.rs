//! `release`: makes a release of a folder with the packages of all platforms. It adds the files that are the same for all of
//! them, tries the packages for this machine, and describes what the release has and lacks.

pub mod archives;
mod checksums;
mod inventory;
mod linked_crates;
pub mod notices;
pub mod programs;
pub mod rehearsal;
mod sbom;
pub mod sql_package;
pub mod target;

use std::path::Path;

use anyhow::Context;

use self::inventory::{Inventory, PackageKind};
use self::target::ReleaseTarget;
use crate::languages::{node, python, verifier};
use crate::{folders, terminal, workspace};

/// The text that the workflow publishes with the files.
const NOTES_FILE: &str = "RELEASE-NOTES.md";

/// Builds the command and the packages for Python and Node for this machine's platform, and makes a release of them in
/// `dist/release` below the build folder.
pub fn build_and_complete() -> anyhow::Result<()> {
    let host = ReleaseTarget::host().context("this machine's platform has no release packages")?;
    inventory::ensure_is_supported(host)?;
    host.check_toolchain()?;
    archives::package(&[host])?;
    python::package_for(&[host])?;
    node::package_for(&[host])?;
    let folder = workspace::target_dir().join("dist").join("release");
    folders::recreate_empty(&folder)?;
    for built in [archives::output_folder(), python::package_output_folder(), node::output_folder()]
    {
        folders::copy(&built, &folder)?;
    }
    complete(&folder)
}

/// Makes a release of the packages in `folder`, which may have been built on several machines.
pub fn complete(folder: &Path) -> anyhow::Result<()> {
    let inventory = Inventory::read(folder)?;
    notices::ensure_are_current()?;

    // Add the files that are the same for all platforms.
    node::add_main_package(folder)?;
    verifier::write_checker(folder)?;
    notices::copy_with_licence(notices::MAIN, folder)?;
    std::fs::write(folder.join(NOTES_FILE), inventory.release_notes())?;

    if let Some(host) = ReleaseTarget::host() {
        if inventory.has(host, PackageKind::Command) {
            archives::smoke_test(host, folder)?;
        }
        if inventory.has(host, PackageKind::Python) {
            python::smoke_test(folder)?;
        }
    }

    let sql_triples = inventory.triples_with(&[PackageKind::Sql]);
    if !sql_triples.is_empty() {
        sbom::write_for_sql(folder, &sql_triples)?;
    }
    let triples = inventory.triples_with(&PackageKind::REQUIRED);
    let roots = ["blockdb-cli", "blockdb-node", "blockdb-python", "blockdb-server-program"];
    write_release_metadata(folder, &roots, &triples)?;
    for omission in inventory.omissions() {
        terminal::print_skipped(&format!("left out of the release: {omission}"));
    }
    terminal::print_result_row(true, &format!("the release is in {}", folder.display()));
    Ok(())
}

/// Writes the list of crates and the checksums for the packages in `folder`, which are built from the workspace members
/// `roots` for `platforms`, by default for this machine.
pub fn write_release_metadata(
    folder: &Path,
    roots: &[&str],
    platforms: &[&str],
) -> anyhow::Result<()> {
    sbom::write(folder, roots, platforms)?;
    checksums::write(folder)
}

/// [`write_release_metadata`] for the packages of `blockdb-sql`.
pub fn write_sql_release_metadata(folder: &Path, platforms: &[&str]) -> anyhow::Result<()> {
    sbom::write_for_sql(folder, platforms)?;
    checksums::write(folder)
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use crate::step::TaskStep;

    #[test]
    fn only_the_tag_of_this_version_starts_a_release() {
        let check = |tag: &str| {
            TaskStep::new("tag", [".github/check-tag.sh", tag]).override_program("sh").output()
        };
        let version = env!("CARGO_PKG_VERSION");
        check(&format!("v{version}")).unwrap();
        for tag in ["v0.0.1", version, &format!("v{version}-rc1"), ""] {
            let error = check(tag).unwrap_err().to_string();
            assert!(error.contains(&format!("the sources have version {version}")), "{error}");
        }
    }
}
