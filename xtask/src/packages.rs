//! Installs Python and npm packages for tests and checks. Versions are pinned. Each set is installed once into a
//! folder below the build folder.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context;

use crate::step::TaskStep;
use crate::workspace::path_arg;
use crate::{tools, workspace};

/// A set of packages. It is installed again only if the pins have changed.
struct PinnedPackages {
    /// The installation folder.
    folder: PathBuf,
    /// A copy of the pins, written after a complete installation.
    stamp_file: PathBuf,
    pins: String,
}

impl PinnedPackages {
    /// The packages pinned in the file `pins`, installed in `folder` below the build folder.
    fn new(folder: &str, pins: &Path) -> anyhow::Result<Self> {
        let folder = workspace::target_dir().join(folder);
        let pins = std::fs::read_to_string(pins).with_context(|| path_arg(pins))?;
        Ok(PinnedPackages { stamp_file: folder.join("installed"), folder, pins })
    }

    /// Runs `steps` in an empty folder if the packages are not installed yet. `cache_key` describes further inputs
    /// whose change requires a new installation.
    fn install(
        &self,
        cache_key: &str,
        steps: impl FnOnce(&Path) -> anyhow::Result<Vec<TaskStep>>,
    ) -> anyhow::Result<()> {
        let expected_stamp = format!("{cache_key}\n{}", self.pins);
        if std::fs::read_to_string(&self.stamp_file).is_ok_and(|stamp| stamp == expected_stamp) {
            return Ok(());
        }
        if self.folder.exists() {
            std::fs::remove_dir_all(&self.folder)?;
        }
        std::fs::create_dir_all(&self.folder)?;
        for step in steps(&self.folder)? {
            step.run()?;
        }
        Ok(std::fs::write(&self.stamp_file, expected_stamp)?)
    }
}

/// The oldest Python that the package and the scripts support is 3 with this minor version.
const PYTHON_MINOR_MIN: u32 = 15;

/// A Python interpreter that can create virtual environments.
struct Python {
    program: &'static str,
    minor: u32,
}

impl Python {
    /// Returns the machine's `python3`, or an error if it is too old.
    fn find() -> anyhow::Result<Self> {
        let python = Python::probe("python3").filter(|python| python.minor >= PYTHON_MINOR_MIN);
        python.with_context(|| {
            format!("python3 must be Python 3.{PYTHON_MINOR_MIN} or later, with the module venv")
        })
    }

    /// Returns `None` if `program` does not run, or lacks the module `venv`.
    fn probe(program: &'static str) -> Option<Self> {
        let script = "import sys, ensurepip, venv; print(sys.version_info.minor)";
        let output = Command::new(program).args(["-c", script]).output().ok()?;
        let minor = String::from_utf8_lossy(&output.stdout).trim().parse().ok()?;
        Some(Python { program, minor })
    }

    /// A step that runs this interpreter.
    fn command_step<const N: usize>(&self, name: &str, args: [&str; N]) -> TaskStep {
        TaskStep::new(name, args).override_program(self.program)
    }

    /// Creates a virtual environment with the packages pinned in the file `pins`, and returns its interpreter.
    fn create_venv(
        &self,
        folder: &str,
        pins: &Path,
        installer: Installer,
    ) -> anyhow::Result<PathBuf> {
        let packages = PinnedPackages::new(folder, pins)?;
        let environment = packages.folder.join("venv");
        let venv_python = venv_interpreter(&environment);
        packages.install(&format!("3.{}", self.minor), |_| {
            let create =
                self.command_step("python venv", ["-m", "venv"]).arg(path_arg(&environment));
            let (create, install) = match installer {
                Installer::Pip => (create, pip_install(&venv_python)),
                Installer::Uv => (create.arg("--without-pip"), uv_install(&venv_python)?),
            };
            Ok(vec![create, install.arg("--only-binary=:all:").arg("-r").arg(path_arg(pins))])
        })?;
        Ok(venv_python)
    }
}

/// The program that fills a virtual environment.
#[derive(Clone, Copy)]
enum Installer {
    /// For the tools that build packages, so that users need nothing but Python and its settings.
    Pip,
    /// For the large environments of tests. It needs a tenth of the processor time.
    Uv,
}

fn pip_install(python: &Path) -> TaskStep {
    // Most modules are never imported, so compiling all of them would take longer than using them.
    let install =
        ["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-compile"];
    TaskStep::new("python packages", install).override_program(python)
}

fn uv_install(python: &Path) -> anyhow::Result<TaskStep> {
    let uv = tools_venv("tools/python", &tools::pinned_versions_file())?.with_file_name("uv");
    let install = TaskStep::new("python packages", ["pip", "install", "--quiet", "--python"]);
    let cache = workspace::target_dir().join("tools").join("uv-cache");
    Ok(install.override_program(uv).arg(path_arg(python)).arg("--cache-dir").arg(path_arg(&cache)))
}

/// Installs the npm packages pinned by the `package-lock.json` in `source`. Returns their folder, which is below the build
/// folder.
pub fn install_npm_packages(folder: &str, source: &Path) -> anyhow::Result<PathBuf> {
    let packages = PinnedPackages::new(folder, &source.join("package-lock.json"))?;
    packages.install("npm", |install_folder| {
        for file in ["package.json", "package-lock.json"] {
            std::fs::copy(source.join(file), install_folder.join(file))?;
        }
        let install = ["ci", "--ignore-scripts", "--no-audit", "--no-fund", "--prefix"];
        Ok(vec![
            TaskStep::new("node packages", install)
                .override_program(npm_program("npm"))
                .arg(path_arg(install_folder)),
        ])
    })?;
    Ok(packages.folder)
}

/// The interpreter of a virtual environment.
pub fn venv_interpreter(environment: &Path) -> PathBuf {
    environment.join(if cfg!(windows) { "Scripts/python.exe" } else { "bin/python" })
}

/// A step that runs Python without any packages.
pub fn python_step<const N: usize>(name: &str, args: [&str; N]) -> anyhow::Result<TaskStep> {
    Ok(Python::find()?.command_step(name, args))
}

/// The name of a program that npm installs: itself, or one of a package. On Windows it is a script.
pub fn npm_program(name: &str) -> String {
    if cfg!(windows) { format!("{name}.cmd") } else { name.to_owned() }
}

/// Returns an interpreter with the packages pinned in the file `pins`, installed in `folder` below the build folder.
pub fn python_venv(folder: &str, pins: &Path) -> anyhow::Result<PathBuf> {
    Python::find()?.create_venv(folder, pins, Installer::Uv)
}

/// Like [`python_venv`], with the interpreter `program`, for packages that have no build for `python3`.
pub fn venv_of(program: &'static str, folder: &str, pins: &Path) -> anyhow::Result<PathBuf> {
    let python = Python::probe(program).with_context(|| format!("{program} is not in PATH"))?;
    python.create_venv(folder, pins, Installer::Uv)
}

/// Like [`python_venv`], for a few tools. It installs them with pip.
pub fn tools_venv(folder: &str, pins: &Path) -> anyhow::Result<PathBuf> {
    Python::find()?.create_venv(folder, pins, Installer::Pip)
}

/// Like [`python_venv`], but for free-threaded Python. Returns `None` if it is not installed.
pub fn free_threaded_venv(folder: &str, pins: &Path) -> anyhow::Result<Option<PathBuf>> {
    let python = Python::probe("python3.15t");
    python.map(|python| python.create_venv(folder, pins, Installer::Pip)).transpose()
}
