//! `package sql`: builds `blockdb-sql` for each platform, and packs it as an archive and as a wheel. The wheel has no Python
//! code, only the program as a script. The extra `sql` of the package `blockdb` depends on it.

use std::path::Path;

use anyhow::{Context, ensure};

use crate::languages::python;
use crate::release::target::ReleaseTarget;
use crate::release::{archives, notices};
use crate::step::TaskStep;
use crate::workspace::path_arg;
use crate::{folders, packages, release, terminal, workspace};

pub const PROGRAM: &str = "blockdb-sql";
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Builds the packages in `dist/sql` below the build folder, and tries the wheel for this machine. `program` was built for
/// this machine, and replaces the release build.
pub fn package(platforms: &[ReleaseTarget], program: Option<&Path>) -> anyhow::Result<()> {
    let is_host_only = matches!(platforms, [platform] if platform.is_host());
    ensure!(
        program.is_none() || is_host_only,
        "--program is for this machine; leave out --platform"
    );
    let out = workspace::target_dir().join("dist").join("sql");
    folders::recreate_empty(&out)?;
    for platform in platforms {
        match program {
            Some(program) => pack(*platform, program, &platform.local_wheel_tag(), &out)?,
            None => pack(*platform, &platform.build_sql_program()?, platform.wheel_tag(), &out)?,
        }
    }
    if platforms.iter().any(|platform| platform.is_host()) {
        smoke_test(&out)?;
    }
    let triples: Vec<&str> = platforms.iter().map(|platform| platform.triple()).collect();
    release::write_sql_release_metadata(&out, &triples)
}

fn pack(platform: ReleaseTarget, program: &Path, tag: &str, out: &Path) -> anyhow::Result<()> {
    archives::pack(PROGRAM, platform, program, notices::SQL, out)?;
    let staged = tempfile::tempdir()?;
    stage_wheel(program, tag, staged.path())?;
    python::pack_wheel(&python::ensure_packing_venv()?, staged.path(), out)
}

/// Writes the content of the wheel to the folder `staged` ("Binary distribution format" of the Python Packaging User
/// Guide). Maturin cannot pack a program that is already built.
fn stage_wheel(program: &Path, tag: &str, staged: &Path) -> anyhow::Result<()> {
    let scripts = staged.join(format!("blockdb_sql-{VERSION}.data/scripts"));
    let info = staged.join(format!("blockdb_sql-{VERSION}.dist-info"));
    std::fs::create_dir_all(&scripts)?;
    std::fs::create_dir_all(info.join("licenses"))?;
    std::fs::copy(program, scripts.join(program.file_name().context("the program has a name")?))?;
    notices::copy_with_licence(notices::SQL, &info.join("licenses"))?;
    let metadata = format!(
        "Metadata-Version: 2.4\nName: {PROGRAM}\nVersion: {VERSION}\n\
         Summary: Read-only SQL and a PostgreSQL port for BlockDB\n\
         License-Expression: Apache-2.0\nLicense-File: LICENSE\nLicense-File: THIRD-PARTY-NOTICES\n"
    );
    std::fs::write(info.join("METADATA"), metadata)?;
    python::write_wheel_tag(&info, &format!("py3-none-{tag}"))
}

/// Installs the wheel into a fresh environment, and runs the program. If `package python` has run before, it installs
/// `blockdb[sql]`, and runs a query with its command.
fn smoke_test(out: &Path) -> anyhow::Result<()> {
    let temp_folder = tempfile::tempdir()?;
    let environment = temp_folder.path().join("venv");
    packages::python_step("sql environment", ["-m", "venv"])?
        .arg(path_arg(&environment))
        .run_without_status_lines()?;
    let venv_python = packages::venv_interpreter(&environment);
    let in_venv =
        |step: TaskStep| step.override_program(&venv_python).current_dir(temp_folder.path());
    let pip = ["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "--no-index"];
    // The first argument of `TaskStep::new` is a label.
    let install =
        in_venv(TaskStep::new("sql install", pip)).arg(format!("--find-links={}", path_arg(out)));
    if !python::package_output_folder().exists() {
        install.arg(PROGRAM).run_without_status_lines()?;
        let program = venv_python.parent().context("the interpreter has a folder")?.join(PROGRAM);
        TaskStep::new("sql program", ["--version"])
            .override_program(program)
            .run_without_status_lines()?;
        terminal::print_result_row(
            false,
            "`blockdb[sql]` was not tried; run `package python` first",
        );
        return Ok(());
    }
    install
        .arg(format!("--find-links={}", path_arg(&python::package_output_folder())))
        .arg("blockdb[sql]")
        .run()?;
    in_venv(TaskStep::new("sql data", ["-c", python::SMOKE_SCRIPT, "data"]))
        .run_without_status_lines()?;
    let query = ["-m", "blockdb", "--db", "data", "sql", "select hello from \"default\""];
    let output = in_venv(TaskStep::new("sql query", query)).output()?;
    ensure!(output.trim() == "world", "the query has returned {output:?} instead of \"world\"");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_extra_of_python_and_the_program_have_the_version_of_the_release() {
        let read = |name: &str| std::fs::read_to_string(workspace::root().join(name)).unwrap();
        let extra = format!("sql = [\"{PROGRAM}=={VERSION}\"]");
        assert!(read("python/pyproject.toml").lines().any(|line| line == extra));
        let version = format!("version = \"{VERSION}\"");
        assert!(read(crate::checks::sql::MANIFEST).lines().any(|line| line == version));
    }

    #[test]
    fn the_wheel_has_the_program_and_its_notices() {
        let folder = tempfile::tempdir().unwrap();
        let program = folder.path().join(PROGRAM);
        std::fs::write(&program, "built").unwrap();
        stage_wheel(&program, ReleaseTarget::LinuxArm64.wheel_tag(), folder.path()).unwrap();
        let read = |name: &str| {
            let path = folder.path().join(format!("blockdb_sql-{VERSION}.{name}"));
            std::fs::read_to_string(path).unwrap()
        };
        assert_eq!(read("data/scripts/blockdb-sql"), "built");
        assert!(read("dist-info/WHEEL").contains("Tag: py3-none-manylinux_2_17_aarch64\n"));
        assert!(read("dist-info/licenses/THIRD-PARTY-NOTICES").contains("Used by: datafusion@"));
    }
}
