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

/// A program that writes a wheel ("Binary distribution format" of the Python Packaging User Guide).
const WHEEL_SCRIPT: &str = r#"
import base64, hashlib, pathlib, sys, zipfile
program, licence, notices, version, tag, out = sys.argv[1:]
name, program = f'blockdb_sql-{version}', pathlib.Path(program)
metadata = f'''Metadata-Version: 2.4
Name: blockdb-sql
Version: {version}
Summary: Read-only SQL and a PostgreSQL port for BlockDB
License-Expression: Apache-2.0
License-File: LICENSE
License-File: THIRD-PARTY-NOTICES
'''
wheel = f'Wheel-Version: 1.0\nGenerator: xtask\nRoot-Is-Purelib: false\nTag: py3-none-{tag}\n'
files = {
    f'{name}.data/scripts/blockdb-sql{program.suffix}': program.read_bytes(),
    f'{name}.dist-info/licenses/LICENSE': pathlib.Path(licence).read_bytes(),
    f'{name}.dist-info/licenses/THIRD-PARTY-NOTICES': pathlib.Path(notices).read_bytes(),
    f'{name}.dist-info/METADATA': metadata.encode(),
    f'{name}.dist-info/WHEEL': wheel.encode(),
}
digest = lambda data: base64.urlsafe_b64encode(hashlib.sha256(data).digest()).rstrip(b'=').decode()
record = ''.join(f'{path},sha256={digest(data)},{len(data)}\n' for path, data in files.items())
files[f'{name}.dist-info/RECORD'] = f'{record}{name}.dist-info/RECORD,,\n'.encode()
with zipfile.ZipFile(f'{out}/{name}-py3-none-{tag}.whl', 'w') as archive:
    for path, data in files.items():
        entry = zipfile.ZipInfo(path)
        entry.create_system = 3
        entry.external_attr = (0o100755 if '.data/' in path else 0o100644) << 16
        archive.writestr(entry, data, zipfile.ZIP_DEFLATED)
"#;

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
    let licence = workspace::root().join("LICENSE");
    packages::python_step("sql wheel", ["-c", WHEEL_SCRIPT])?
        .args([
            path_arg(program),
            path_arg(&licence),
            path_arg(&notices::SQL.path()),
            VERSION.to_owned(),
            tag.to_owned(),
            path_arg(out),
        ])
        .run_without_status_lines()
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
    fn the_archive_and_the_wheel_have_the_program_and_its_notices() {
        let folder = tempfile::tempdir().unwrap();
        let program = folder.path().join(PROGRAM);
        std::fs::write(&program, "built").unwrap();
        pack(
            ReleaseTarget::LinuxArm64,
            &program,
            ReleaseTarget::LinuxArm64.wheel_tag(),
            folder.path(),
        )
        .unwrap();
        let list_script = "import sys, tarfile, zipfile; v = sys.argv[1]; n = f'blockdb-sql-{v}-linux-arm64'; \
            w = zipfile.ZipFile(f'blockdb_sql-{v}-py3-none-manylinux_2_17_aarch64.whl'); \
            s = w.getinfo(f'blockdb_sql-{v}.data/scripts/blockdb-sql'); \
            t = tarfile.open(f'{n}.tar.gz'); \
            notices = t.extractfile(f'{n}/THIRD-PARTY-NOTICES').read(); \
            assert notices == w.read(f'blockdb_sql-{v}.dist-info/licenses/THIRD-PARTY-NOTICES'); \
            assert b'Used by: datafusion@' in notices; \
            print(w.read(s), oct(s.external_attr >> 16), t.extractfile(f'{n}/blockdb-sql').read())";
        let step = packages::python_step("list", ["-c", list_script, VERSION]).unwrap();
        assert_eq!(
            step.current_dir(folder.path()).output().unwrap().trim(),
            "b'built' 0o100755 b'built'"
        );
    }
}
