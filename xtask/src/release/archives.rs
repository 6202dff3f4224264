//! `package command`: builds `blockdb` and `blockdb-server` for each platform, and packs each with the licence and the notices.

use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::release::notices::{self, Notices};
use crate::release::target::ReleaseTarget;
use crate::step::TaskStep;
use crate::workspace::path_arg;
use crate::{folders, packages, release, workspace};

/// The name of the command in the names of its archives.
pub const CLI_NAME: &str = "blockdb";

/// The name of the small server in the names of its archives.
pub const SMALL_SERVER_NAME: &str = "blockdb-server";

/// A program that packs a folder. The files belong to root, so that root can unpack them into a folder of the system.
const TAR_SCRIPT: &str = "\
import sys, tarfile
def of_root(entry):
    entry.uid = entry.gid = 0
    entry.uname = entry.gname = 'root'
    return entry
with tarfile.open(sys.argv[1], 'w:gz', compresslevel=6) as archive:
    archive.add(sys.argv[2], filter=of_root)";

/// Builds the archives in `dist/command` below the build folder, and runs the command for this machine.
pub fn package(platforms: &[ReleaseTarget]) -> anyhow::Result<()> {
    let out = output_folder();
    folders::recreate_empty(&out)?;
    for platform in platforms {
        pack(CLI_NAME, *platform, &platform.build_cli()?, notices::MAIN, &out)?;
        pack(SMALL_SERVER_NAME, *platform, &platform.build_small_server()?, notices::MAIN, &out)?;
        if platform.is_host() {
            smoke_test(*platform, &out)?;
        }
    }
    let triples: Vec<&str> = platforms.iter().map(|platform| platform.triple()).collect();
    release::write_release_metadata(&out, &["blockdb-cli", "blockdb-server-program"], &triples)
}

/// The folder for release packages.
pub fn output_folder() -> PathBuf {
    workspace::target_dir().join("dist").join("command")
}

/// Unpacks the archives of this machine's platform from the folder `archives`. Runs the demonstration of the command, and
/// lets it verify a folder that the small server has made.
pub fn smoke_test(host: ReleaseTarget, archives: &Path) -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let command = unpack(host, archives, folder.path())?;
    let demo = TaskStep::new("command demo", ["demo"]).override_program(&command);
    demo.current_dir(folder.path()).run()?;

    let server_folder = unpack_product(SMALL_SERVER_NAME, host, archives, folder.path())?;
    let init = TaskStep::new("small server init", ["init", "shop"]);
    let init = init.override_program(server_folder.join(host.small_server_file_name()));
    init.current_dir(folder.path()).run()?;
    let verify = TaskStep::new("command verify", ["--db", "shop", "verify"]);
    verify.override_program(command).current_dir(folder.path()).run()
}

/// Unpacks the archive of a platform from the folder `archives` into `folder`, and returns the path of the command.
pub fn unpack(platform: ReleaseTarget, archives: &Path, folder: &Path) -> anyhow::Result<PathBuf> {
    Ok(unpack_product(CLI_NAME, platform, archives, folder)?.join(platform.cli_file_name()))
}

/// Returns the folder with the files of the archive.
fn unpack_product(
    product: &str,
    platform: ReleaseTarget,
    archives: &Path,
    folder: &Path,
) -> anyhow::Result<PathBuf> {
    let archive = path_arg(&archives.join(archive_file_name(product, platform)));
    let destination = path_arg(folder);
    let unpack =
        ["-c", "import shutil, sys; shutil.unpack_archive(*sys.argv[1:])", &archive, &destination];
    packages::python_step("command unpack", unpack)?.run_without_status_lines()?;
    Ok(folder.join(folder_name(product, platform)))
}

/// Writes the archive of the program `product`, whose file is `program_path`, to the folder `out`.
pub fn pack(
    product: &str,
    platform: ReleaseTarget,
    program_path: &Path,
    notices: Notices,
    out: &Path,
) -> anyhow::Result<()> {
    let name = folder_name(product, platform);
    let staged = out.join(&name);
    std::fs::create_dir(&staged)?;
    let destination = staged.join(program_path.file_name().context("the command has a name")?);
    std::fs::copy(program_path, &destination).with_context(|| path_arg(program_path))?;
    notices::copy_with_licence(notices, &staged)?;
    let archive = archive_file_name(product, platform);
    let step = if archive.ends_with(".zip") {
        packages::python_step("command archive", ["-m", "zipfile", "-c"])?
    } else {
        packages::python_step("command archive", ["-c", TAR_SCRIPT])?
    };
    step.args([archive, name]).current_dir(out).run_without_status_lines()?;
    Ok(std::fs::remove_dir_all(staged)?)
}

/// The name of the folder in an archive.
fn folder_name(product: &str, platform: ReleaseTarget) -> String {
    format!("{product}-{}-{}", env!("CARGO_PKG_VERSION"), platform.name())
}

/// The file name of an archive. Every system can unpack its format without further programs.
pub fn archive_file_name(product: &str, platform: ReleaseTarget) -> String {
    let extension = if platform == ReleaseTarget::WindowsX64 { "zip" } else { "tar.gz" };
    format!("{}.{extension}", folder_name(product, platform))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn archives_are_named_by_version_and_platform() {
        let version = env!("CARGO_PKG_VERSION");
        assert_eq!(
            archive_file_name(CLI_NAME, ReleaseTarget::LinuxArm64),
            format!("blockdb-{version}-linux-arm64.tar.gz")
        );
        assert_eq!(
            archive_file_name(CLI_NAME, ReleaseTarget::WindowsX64),
            format!("blockdb-{version}-windows-x64.zip")
        );
    }

    #[test]
    fn a_packed_command_belongs_to_root_and_can_be_run() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("a")).unwrap();
        std::fs::write(folder.path().join("a/blockdb"), "").unwrap();
        let list_script = "import os, sys, tarfile; os.chmod('a/blockdb', 0o755); exec(sys.argv.pop(1)); \
                    print([(e.name, e.uid, oct(e.mode)) for e in tarfile.open(sys.argv[1])][1])";
        let step = packages::python_step("list", ["-c", list_script, TAR_SCRIPT, "a.tar.gz", "a"])
            .unwrap();
        let listed = step.current_dir(folder.path()).command().unwrap().output().unwrap();
        let listed = String::from_utf8(listed.stdout).unwrap();
        assert_eq!(listed.trim(), "('a/blockdb', 0, '0o755')");
    }
}
