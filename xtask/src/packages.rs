//! Installs Python and npm packages for tests and checks. Versions are pinned. Each set is installed once into a
//! folder below the build folder.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail};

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

/// A Python interpreter: its program, and the version that pyenv must select for it.
struct Python {
    program: &'static str,
    pyenv_version: Option<String>,
    version: String,
}

impl Python {
    /// Returns Python 3.12 or 3.13, for which all packages in `requirements.txt` are available. If there is none,
    /// returns the machine's `python3`, which must be 3.11 or later.
    fn find() -> anyhow::Result<Self> {
        if let Some(python) = Python::first_of(&["python3.12", "python3.13"]) {
            return Ok(python);
        }
        match Python::probe("python3", None) {
            Some(python) if python.minor() >= 11 => Ok(python),
            Some(python) => bail!("Python 3.11 or later is needed, found {}", python.version),
            None => bail!("Python 3.11 or later is needed, and there is no python3"),
        }
    }

    /// Returns the first of these programs that is available, including pyenv versions.
    fn first_of(programs: &[&'static str]) -> Option<Self> {
        programs.iter().find_map(|program| {
            let versions =
                std::iter::once(None).chain(pyenv_versions(program).into_iter().map(Some));
            versions.into_iter().find_map(|pyenv_version| Python::probe(program, pyenv_version))
        })
    }

    fn probe(program: &'static str, pyenv_version: Option<String>) -> Option<Self> {
        let script = "import sys, ensurepip, venv; print('%d.%d' % sys.version_info[:2])";
        let mut command = Command::new(program);
        command
            .args(["-c", script])
            .envs(pyenv_version.as_ref().map(|version| (PYENV_VERSION_VAR, version)));
        let output = command.output().ok().filter(|output| output.status.success())?;
        let version = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        Some(Python { program, pyenv_version, version })
    }

    fn minor(&self) -> u32 {
        self.version.strip_prefix("3.").and_then(|minor| minor.parse().ok()).unwrap_or(0)
    }

    /// A step that runs this interpreter.
    fn command_step<const N: usize>(&self, name: &str, args: [&str; N]) -> TaskStep {
        let step = TaskStep::new(name, args).override_program(self.program);
        match &self.pyenv_version {
            Some(version) => step.env(PYENV_VERSION_VAR, version),
            None => step,
        }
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
        packages.install(&self.version, |_| {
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

/// The environment variable that selects a pyenv version.
const PYENV_VERSION_VAR: &str = "PYENV_VERSION";

/// The pyenv versions that provide `program`. Empty without pyenv.
fn pyenv_versions(program: &str) -> Vec<String> {
    let output = Command::new("pyenv").args(["whence", program]).output();
    let output = output.ok().filter(|output| output.status.success());
    let versions = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
    versions.unwrap_or_default().lines().map(|line| line.trim().to_owned()).collect()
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

/// Like [`python_venv`], for a few tools. It installs them with pip.
pub fn tools_venv(folder: &str, pins: &Path) -> anyhow::Result<PathBuf> {
    Python::find()?.create_venv(folder, pins, Installer::Pip)
}

/// Like [`python_venv`], but for free-threaded Python. Returns `None` if it is not installed.
pub fn free_threaded_venv(folder: &str, pins: &Path) -> anyhow::Result<Option<PathBuf>> {
    let python = Python::first_of(&["python3.15t", "python3.14t"]);
    python.map(|python| python.create_venv(folder, pins, Installer::Pip)).transpose()
}
