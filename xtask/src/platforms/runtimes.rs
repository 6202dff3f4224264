//! Python and Node of other platforms, from conda-forge, and the wheels of BlockDB in them.

use std::path::{Path, PathBuf};

use super::emulator::Emulator;
use crate::languages::python;
use crate::release::target::ReleaseTarget;
use crate::step::TaskStep;
use crate::terminal;
use crate::workspace::path_arg;

const PYTHON_VERSION: &str = "3.15";
const NODE_VERSION: &str = "26";

/// Installs Python into the folder `prefix`, and for Linux on x64 also Node. Does nothing if an earlier run has done it.
pub fn install_python_and_node(target: ReleaseTarget, prefix: &Path) -> anyhow::Result<()> {
    let stamp = prefix.join("installed");
    if stamp.exists() {
        return Ok(());
    }
    // micromamba refuses the folder of an installation that has failed.
    if prefix.exists() {
        std::fs::remove_dir_all(prefix)?;
    }
    let (platform, has_node) = match target {
        ReleaseTarget::WindowsX64 => ("win-64", false),
        ReleaseTarget::LinuxArm64 => ("linux-aarch64", false),
        ReleaseTarget::LinuxX64 => ("linux-64", true),
        ReleaseTarget::MacosX64 | ReleaseTarget::MacosArm64 => {
            anyhow::bail!("programs for macOS do not run here")
        }
    };
    let options =
        ["create", "--quiet", "--yes", "--channel", "conda-forge", "--platform", platform];
    TaskStep::new(&format!("{} runtimes", target.name()), options)
        .override_program("micromamba")
        .args(["--prefix".to_owned(), path_arg(prefix), format!("python={PYTHON_VERSION}")])
        .args(has_node.then(|| format!("nodejs={NODE_VERSION}")))
        // The oldest systems that the programs must run on.
        .env("CONDA_OVERRIDE_GLIBC", "2.31")
        .env("CONDA_OVERRIDE_WIN", "10")
        .run()?;
    Ok(std::fs::write(stamp, "")?)
}

/// The installed Python of an emulated platform.
pub struct EmulatedPython {
    target: ReleaseTarget,
    prefix: PathBuf,
}

impl EmulatedPython {
    pub fn install(target: ReleaseTarget) -> anyhow::Result<Self> {
        let prefix = super::platforms_folder().join("runtimes").join(target.name());
        install_python_and_node(target, &prefix)?;
        Ok(EmulatedPython { target, prefix })
    }

    /// Installs the built wheel below `folder`, and runs a program with it. The pip of this system installs it, and refuses a
    /// wheel for another platform.
    pub fn smoke_test_wheel(&self, emulator: &Emulator, folder: &Path) -> anyhow::Result<()> {
        let name = self.target.name();
        let site = path_arg(&folder.join("site-packages"));
        let (wheel_tag, program) = match self.target {
            ReleaseTarget::WindowsX64 => ("win_amd64", "python.exe"),
            _ => ("manylinux_2_17_aarch64", "bin/python3"),
        };
        let pip = ["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-index"];
        TaskStep::new(&format!("{name} pip"), pip)
            .override_program(python::ensure_python_venv()?)
            .args(
                ["--only-binary=:all:", "--platform", wheel_tag, "--target", &site]
                    .map(str::to_owned),
            )
            .args([
                "--find-links".to_owned(),
                path_arg(&python::package_output_folder()),
                "blockdb".to_owned(),
            ])
            .run()?;
        let python = emulator
            .step(&format!("{name} Python"), &path_arg(&self.prefix.join(program)))
            .env("PYTHONPATH", site)
            .current_dir(folder);
        // Under wine, Python needs pipes as its standard streams.
        let smoke = ["-c", python::SMOKE_SCRIPT, "python-data"].map(str::to_owned);
        terminal::print_result_row(
            true,
            &format!("{name}: {}", python.clone().args(smoke).output()?.trim()),
        );
        // Under qemu, a program cannot start another one.
        if self.target == ReleaseTarget::WindowsX64 {
            python.args(["-m", "blockdb", "--version"].map(str::to_owned)).output()?;
        }
        Ok(())
    }
}
