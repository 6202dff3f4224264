//! Finds a suite by its name. A suite is a test program of `tests` or `cli`, or a module of such a program. Most suites share
//! their program with others, because each program takes several seconds to link.

use std::path::Path;

use crate::step::TaskStep;
use crate::workspace;

/// The packages with suites: their folder and their name.
const PACKAGES: [(&str, &str); 2] = [("tests", "blockdb-tests"), ("cli", "blockdb-cli")];

/// Common part of the names of the schedule tests.
const SCHEDULES_FILTER: &str = "schedules::";

/// The test programs that contain a suite.
#[derive(Debug, PartialEq, Eq)]
pub struct SuiteSelection {
    /// The package and the name of each program.
    pub programs: Vec<(&'static str, String)>,
    /// The arguments that make these programs run only the tests of the suite.
    pub filter: Vec<String>,
}

/// Finds the programs with this name. If there are none, finds the modules with this name.
pub fn find_suite(name: &str) -> anyhow::Result<SuiteSelection> {
    if name == "schedules" {
        let programs = vec![("blockdb-schedules", name.to_owned())];
        return Ok(SuiteSelection { programs, filter: vec![SCHEDULES_FILTER.to_owned()] });
    }
    let mut program_matches = Vec::new();
    let mut module_matches = Vec::new();
    for (folder, package) in PACKAGES {
        for entry in std::fs::read_dir(workspace::root().join(folder).join("tests"))? {
            let path = entry?.path();
            let program = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
            if !(path.is_file() || path.join("main.rs").exists()) {
                continue;
            }
            if program == name {
                program_matches.push((package, program));
            } else if file_has_tests(&path.join(format!("{name}.rs"))) {
                module_matches.push((package, program));
            }
        }
    }
    if !program_matches.is_empty() {
        return Ok(SuiteSelection { programs: program_matches, filter: Vec::new() });
    }
    anyhow::ensure!(
        !module_matches.is_empty(),
        "there is no suite {name:?}; tests/lib.rs lists the suites"
    );
    // A filter matches any part of a test's name, so `kill::` also matches `server_kill::`.
    let filter = format!("{name}:: --skip _{name}:: --skip ::{name}::");
    Ok(SuiteSelection {
        programs: module_matches,
        filter: filter.split(' ').map(str::to_owned).collect(),
    })
}

fn file_has_tests(file: &Path) -> bool {
    std::fs::read_to_string(file).is_ok_and(|text| text.contains("#[test]"))
}

/// Runs the suite `name` of each package that has one, with large counts and its full output. `unit` runs the unit tests
/// of the engine with all random cases. `tenants` measures how much one tenant of a server delays the others.
pub fn suite_step(name: &str) -> anyhow::Result<TaskStep> {
    if name == "tenants" {
        let tests = ["--test", "access", "one_tenant", "--", "--ignored", "--nocapture"];
        let step = TaskStep::new(name, ["test", "--release", "--locked", "-p", "blockdb-server"]);
        return Ok(step.args(tests.map(str::to_owned)));
    }
    let step = TaskStep::new(name, ["test", "--profile", "suites", "--locked", "--no-fail-fast"])
        .env("BLOCKDB_FULL", "1");
    if name == "unit" {
        let tests = [
            "-p",
            "blockdb",
            "-p",
            "blockdb-verifier",
            "--features",
            "blockdb/cluster,blockdb/client",
            "--lib",
        ];
        return Ok(step.args(tests.map(str::to_owned)));
    }
    let SuiteSelection { programs, filter } = find_suite(name)?;
    let programs =
        programs.iter().flat_map(|(package, program)| ["-p", package, "--test", program]);
    Ok(step.args(programs.map(str::to_owned)).arg("--").arg("--nocapture").args(filter))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suite_runs_in_each_package_that_has_one() {
        for (name, end) in [
            ("groups", "-p blockdb-tests --test groups -- --nocapture"),
            ("limits", "-p blockdb-tests --test limits -- --nocapture"),
            (
                "cluster",
                "-p blockdb-tests --test cluster -p blockdb-cli --test cluster -- --nocapture",
            ),
            (
                "kill",
                "-p blockdb-cli --test commands -- --nocapture kill:: --skip _kill:: --skip ::kill::",
            ),
        ] {
            let line = suite_step(name).unwrap().shell_line();
            assert!(line.ends_with(&format!("--no-fail-fast {end}")), "{line}");
        }
    }

    #[test]
    fn each_listed_suite_is_found_and_an_unknown_one_is_refused() {
        let rows = include_str!("../../../tests/lib.rs").lines();
        let names: Vec<&str> =
            rows.filter_map(|row| row.strip_prefix("//! | `")?.split('`').next()).collect();
        assert!(names.len() > 20, "{names:?}");
        for name in names {
            find_suite(name).unwrap();
        }
        assert!(
            find_suite("crush").unwrap_err().to_string().starts_with("there is no suite \"crush\"")
        );
    }
}
