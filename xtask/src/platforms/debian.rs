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

/// Tries the command at `cli_path`, and the wheel and the Node packages that were built last.
pub fn run(cli_path: &Path) -> anyhow::Result<()> {
    let root = super::platforms_folder().join("debian-11");
    let installed_marker = root.join("installed");
    if !installed_marker.exists() {
        folders::recreate_empty(&root)?;
        let options = ["--mount", "debootstrap", "--variant=minbase", "bullseye", &path_arg(&root)];
        TaskStep::new("debootstrap", options).override_program("unshare").output()?;
        std::fs::write(installed_marker, "")?;
    }
    runtimes::install_python_and_node(ReleaseTarget::LinuxX64, &root.join("opt/runtimes"))?;

    let work_folder = root.join("trial");
    folders::recreate_empty(&work_folder)?;
    std::fs::copy(cli_path, work_folder.join("blockdb"))?;
    folders::copy(&python::package_output_folder(), &work_folder.join("wheels"))?;
    std::fs::write(work_folder.join("smoke.py"), python::SMOKE_SCRIPT)?;
    folders::copy(&node::output_folder(), &work_folder.join("tarballs"))?;
    node::create_smoke_project(&work_folder.join("project"))?;
    TaskStep::new("Debian 11", ["--mount", "--propagation", "private", "sh", "-euc", CHROOT_SCRIPT])
        .override_program("unshare")
        .args([path_arg(&root), SMOKE_SCRIPT.to_owned()])
        .run()
}
