//! Tries the packages for Linux in a folder with Debian 11, whose glibc is 2.31. Its own Python and Node are too old, so
//! those of conda-forge are installed there.

use std::path::Path;

use super::runtimes;
use crate::folders;
use crate::languages::{node, python};
use crate::release::target::ReleaseTarget;
use crate::step::TaskStep;
use crate::workspace::path_arg;

/// Runs a command line in the root folder `$0`. The mounts are in a namespace of their own, and end with the command.
const CHROOT_SCRIPT: &str = r#"mount -t proc proc "$0/proc"
mount --rbind /dev "$0/dev"
exec chroot "$0" /usr/bin/env -i -C /trial HOME=/trial PATH=/opt/runtimes/bin:/usr/bin:/bin sh -euxc "$1""#;

/// What a user does there.
const SMOKE_SCRIPT: &str = "ldd --version | head -n 1
./blockdb demo
python3 -m venv venv
venv/bin/python -m pip install --quiet --disable-pip-version-check --no-index --find-links wheels blockdb
venv/bin/python smoke.py python-data
venv/bin/blockdb --db python-data verify
cd project
npm install --offline --silent --no-audit --no-fund ../tarballs/*.tgz
node smoke.mjs node-data
npx --offline blockdb --db node-data verify";

/// Tries the `command`, and the wheel and the Node packages that were built last.
pub fn run(command: &Path) -> anyhow::Result<()> {
    let root = super::folder().join("debian-11");
    let stamp = root.join("installed");
    if !stamp.exists() {
        folders::recreate(&root)?;
        let options = ["--mount", "debootstrap", "--variant=minbase", "bullseye", &path_arg(&root)];
        TaskStep::cargo("debootstrap", options).program("unshare").output()?;
        std::fs::write(stamp, "")?;
    }
    runtimes::install_into(ReleaseTarget::LinuxX64, &root.join("opt/runtimes"))?;

    let work_folder = root.join("trial");
    folders::recreate(&work_folder)?;
    std::fs::copy(command, work_folder.join("blockdb"))?;
    folders::copy(&python::output_folder(), &work_folder.join("wheels"))?;
    std::fs::write(work_folder.join("smoke.py"), python::SMOKE_SCRIPT)?;
    folders::copy(&node::output_folder(), &work_folder.join("tarballs"))?;
    node::smoke_project(&work_folder.join("project"))?;
    TaskStep::cargo(
        "Debian 11",
        ["--mount", "--propagation", "private", "sh", "-euc", CHROOT_SCRIPT],
    )
    .program("unshare")
    .args([path_arg(&root), SMOKE_SCRIPT.to_owned()])
    .run()
}
