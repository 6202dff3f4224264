//! The part `release` of CI: packs the unoptimised build as the packages of a release, and runs all further steps of
//! `cargo xtask release` on them.

use std::path::Path;

use anyhow::ensure;

use super::target::ReleaseTarget;
use super::{archives, inventory, notices};
use crate::checks::summary::skipped::CheckSkipped;
use crate::languages::{node, python};
use crate::workspace::path_arg;
use crate::{artifacts, folders, packages, workspace};

/// A program that prints the names of the files in an archive, a wheel or an npm package.
const LIST_SCRIPT: &str = "\
import sys, tarfile, zipfile
path = sys.argv[1]
names = zipfile.ZipFile(path).namelist() if path.endswith('.whl') else tarfile.open(path).getnames()
print(*names, sep='\\n')";

/// Makes a release in `rehearsal` below the build folder, and checks its files.
pub fn run() -> anyhow::Result<()> {
    let host = ReleaseTarget::host().filter(|host| inventory::ensure_is_supported(*host).is_ok());
    let host = host.ok_or_else(|| CheckSkipped("it needs Linux on x64".to_owned()))?;
    artifacts::build_cli_and_libraries()?;
    let folder = workspace::target_dir().join("rehearsal");
    folders::recreate_empty(&folder)?;

    let stripped = tempfile::tempdir()?;
    let command = stripped.path().join(host.cli_file_name());
    let small_server = stripped.path().join(host.small_server_file_name());
    let python_library = stripped.path().join("python");
    let node_library = stripped.path().join("node");
    artifacts::copy_stripped(&artifacts::cli_path(), &command)?;
    artifacts::copy_stripped(&artifacts::small_server_path(), &small_server)?;
    artifacts::copy_stripped(&artifacts::library_path("debug", "blockdb-python"), &python_library)?;
    artifacts::copy_stripped(&artifacts::library_path("debug", "blockdb-node"), &node_library)?;

    archives::pack(archives::CLI_NAME, host, &command, notices::MAIN, &folder)?;
    archives::pack(archives::SMALL_SERVER_NAME, host, &small_server, notices::MAIN, &folder)?;
    python::pack_linux_wheel(&host.local_wheel_tag(), &python_library, &command, &folder)?;
    node::pack_platform(host, &node_library, &command, &folder)?;
    ensure_packages_have_notices(&folder)?;
    super::complete(&folder)
}

fn ensure_packages_have_notices(folder: &Path) -> anyhow::Result<()> {
    for entry in std::fs::read_dir(folder)? {
        let package = entry?.path();
        let list = packages::python_step("release files", ["-c", LIST_SCRIPT])?;
        let files = list.arg(path_arg(&package)).output()?;
        for name in ["LICENSE", notices::FILE_NAME] {
            let has_file = files.lines().any(|file| file.ends_with(&format!("/{name}")));
            ensure!(has_file, "{} lacks the file {name}", package.display());
        }
    }
    Ok(())
}
