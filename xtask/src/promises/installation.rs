//! Installs the wheel and the npm packages of this version, as a user would.

use std::path::{Path, PathBuf};

use anyhow::ensure;
use serde_json::json;

use super::old_sources::sorted_entries;
use crate::languages::{node, python};
use crate::step::TaskStep;
use crate::workspace::path_arg;
use crate::{packages, workspace};

/// The installed packages.
pub struct Installation {
    /// The interpreter of an environment with the wheel, and with the libraries that the tests use.
    pub python: PathBuf,
    /// The folder of the npm package `blockdb`.
    pub node_package: PathBuf,
    /// The command `blockdb` that the wheel contains.
    pub command: PathBuf,
}

impl Installation {
    /// Installs the packages in `packages_folder`. Without one, builds them as docs/start/install.md does.
    pub fn create(packages_folder: Option<&Path>) -> anyhow::Result<Installation> {
        let (wheel_folder, npm_folder) = match packages_folder {
            Some(folder) => (std::path::absolute(folder)?, std::path::absolute(folder)?),
            None => {
                python::package()?;
                node::package()?;
                (python::package_output_folder(), node::output_folder())
            }
        };
        let python = install_wheel(&wheel_folder)?;
        let command = packaged_command(&python)?;
        Ok(Installation { python, node_package: install_npm_packages(&npm_folder)?, command })
    }
}

/// Returns the interpreter. Other tasks never use its environment, so it cannot contain another build.
fn install_wheel(folder: &Path) -> anyhow::Result<PathBuf> {
    let pins = workspace::root().join("python/requirements.txt");
    let python = packages::python_venv("promises/python", &pins)?;
    let install = ["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-index"];
    let options = ["--no-deps", "--force-reinstall", "--only-binary=:all:", "--find-links"];
    TaskStep::new("install the wheel", install)
        .override_program(&python)
        .args(options.map(str::to_owned))
        .args([path_arg(folder), "blockdb".to_owned()])
        .run()?;
    Ok(python)
}

fn packaged_command(python: &Path) -> anyhow::Result<PathBuf> {
    let find =
        TaskStep::new("find the package", ["-c", "import blockdb; print(blockdb.__path__[0])"]);
    let package = find.override_program(python).output()?;
    let command = Path::new(package.trim_end()).join("command/blockdb");
    ensure!(
        command.exists(),
        "the wheel has no command; build it with `cargo xtask package python`"
    );
    Ok(command)
}

/// Returns the folder of the package `blockdb`. The project contains the old sources, so Node finds the native package from there.
fn install_npm_packages(folder: &Path) -> anyhow::Result<PathBuf> {
    let files = node::host_packages(&sorted_entries(folder)?);
    ensure!(
        files.len() == 2,
        "{} lacks the npm package `blockdb` or the one for this platform; build them with `cargo xtask package node`",
        folder.display()
    );
    let project = super::build_folder();
    let modules = project.join("node_modules");
    crate::folders::recreate_empty(&modules)?;
    node::write_package_json(&project, &json!({ "private": true }))?;
    let install = ["install", "--offline", "--no-save", "--no-audit", "--no-fund", "--prefix"];
    TaskStep::new("install the npm packages", install)
        .override_program(packages::npm_program("npm"))
        .arg(path_arg(&project))
        .args(files.iter().map(|file| path_arg(file)))
        .run()?;
    Ok(modules.join("blockdb"))
}
