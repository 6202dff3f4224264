//! `package command`: builds the command `blockdb` for each platform, and packs it with the licence.

use std::path::{Path, PathBuf};

use anyhow::Context;

use crate::release::target::Target;
use crate::step::Step;
use crate::workspace::word;
use crate::{folders, packages, release, workspace};

const COMMAND: &str = "blockdb";

/// A program that packs a folder. The files belong to root, so that root can unpack them into a folder of the system.
const TAR: &str = "\
import sys, tarfile
def of_root(entry):
    entry.uid = entry.gid = 0
    entry.uname = entry.gname = 'root'
    return entry
with tarfile.open(sys.argv[1], 'w:gz') as archive:
    archive.add(sys.argv[2], filter=of_root)";

/// Builds the archives in `dist/command` below the build folder, and runs the command for this machine.
pub fn package(platforms: &[Target]) -> anyhow::Result<()> {
    let out = out();
    folders::fresh(&out)?;
    for platform in platforms {
        let command = platform.command()?;
        if platform.runs_here() {
            Step::cargo("command demo", ["demo"]).program(&command).run()?;
        }
        pack(COMMAND, *platform, &command, &out)?;
    }
    let triples: Vec<&str> = platforms.iter().map(|platform| platform.triple()).collect();
    release::describe(&out, &["blockdb-cli"], &triples)
}

fn out() -> PathBuf {
    workspace::target().join("dist").join("command")
}

/// Unpacks the built archive of a platform into `folder`, and returns the path of the command.
pub fn unpack(platform: Target, folder: &Path) -> anyhow::Result<PathBuf> {
    let archive = word(&out().join(file(COMMAND, platform)));
    let into = word(folder);
    let unpack =
        ["-c", "import shutil, sys; shutil.unpack_archive(*sys.argv[1:])", &archive, &into];
    packages::python_step("command unpack", unpack)?.quietly()?;
    Ok(folder.join(name(COMMAND, platform)).join(platform.command_name()))
}

/// Writes the archive of the program `product`, whose file is `command`, to the folder `out`.
pub fn pack(product: &str, platform: Target, command: &Path, out: &Path) -> anyhow::Result<()> {
    let name = name(product, platform);
    let staged = out.join(&name);
    std::fs::create_dir(&staged)?;
    let own = staged.join(command.file_name().context("the command has a name")?);
    std::fs::copy(command, &own).with_context(|| word(command))?;
    std::fs::copy(workspace::root().join("LICENSE"), staged.join("LICENSE"))?;
    let archive = file(product, platform);
    let step = if archive.ends_with(".zip") {
        packages::python_step("command archive", ["-m", "zipfile", "-c"])?
    } else {
        packages::python_step("command archive", ["-c", TAR])?
    };
    step.args([archive, name]).within(out).quietly()?;
    Ok(std::fs::remove_dir_all(staged)?)
}

/// The name of the folder in an archive.
fn name(product: &str, platform: Target) -> String {
    format!("{product}-{}-{}", env!("CARGO_PKG_VERSION"), platform.name())
}

/// The file name of an archive. Every system can unpack its format without further programs.
fn file(product: &str, platform: Target) -> String {
    let ending = if platform == Target::WindowsX64 { "zip" } else { "tar.gz" };
    format!("{}.{ending}", name(product, platform))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn archives_are_named_by_version_and_platform() {
        let version = env!("CARGO_PKG_VERSION");
        assert_eq!(
            file(COMMAND, Target::LinuxArm64),
            format!("blockdb-{version}-linux-arm64.tar.gz")
        );
        assert_eq!(file(COMMAND, Target::WindowsX64), format!("blockdb-{version}-windows-x64.zip"));
    }

    #[test]
    fn a_packed_command_belongs_to_root_and_can_be_run() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("a")).unwrap();
        std::fs::write(folder.path().join("a/blockdb"), "").unwrap();
        let list = "import os, sys, tarfile; os.chmod('a/blockdb', 0o755); exec(sys.argv.pop(1)); \
                    print([(e.name, e.uid, oct(e.mode)) for e in tarfile.open(sys.argv[1])][1])";
        let step = packages::python_step("list", ["-c", list, TAR, "a.tar.gz", "a"]).unwrap();
        let listed = step.within(folder.path()).command().unwrap().output().unwrap();
        let listed = String::from_utf8(listed.stdout).unwrap();
        assert_eq!(listed.trim(), "('a/blockdb', 0, '0o755')");
    }
}
