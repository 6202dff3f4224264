//! Runs the shell commands of README.md as printed, in one folder and one shell, as a new user does. Output that the
//! page shows is compared. The commands of the other pages are only parsed.
//!
//! A server listens on 127.0.0.1:7420 by default, and that port may be in use. So the test replaces this address in the
//! page by one with a free port, and sets `BLOCKDB_SERVER_LISTEN` to it.
#![cfg(unix)] // The README shows command lines for bash.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "a test, and it reads pages of the project"
)]

use std::path::{Path, PathBuf};

use crate::shell::Shell;
use crate::shell::cluster::free_ports;

/// The default address of a server.
const ADDRESS: &str = "127.0.0.1:7420";

/// The commands of README.md that do not run here, in the order of the page and without comments. All others run.
const NOT_RUN: &[&str] = &[
    // These build the command and run all tests, including this one. `command.rs` tests the demonstration.
    "cargo xtask demo",
    "cargo xtask test",
    "cargo build --release -p blockdb-cli",
    // `cargo xtask test --only network` runs these in a network namespace, because other machines can reach the server.
    "blockdb certs ./certs --host db.example.com",
    "blockdb --db ./data token create app --role writer > app.token",
    "blockdb --db ./data serve --certs ./certs --auth --listen 0.0.0.0:7420",
    // `cargo xtask test --only python,node` builds and installs the same packages without optimisation.
    "cargo xtask package python",
    "pip install --no-index --find-links target/dist/python blockdb",
    "cargo xtask package node",
    "npm install target/dist/node/*.tgz",
];

/// Languages of other examples in README.md. `core/tests/readme.rs`, `python/tests/test_readme.py` and
/// `node/test/readme.test.mjs` run the first three. DatabaseTest.kt makes the calls of the example in Kotlin.
const TESTED_ELSEWHERE: [&str; 4] = ["rust", "python", "js", "kotlin"];

/// A command, and the output that the page shows below it.
struct Step {
    command: String,
    output: String,
}

impl Step {
    /// The command without its comment.
    fn plain(&self) -> &str {
        self.command.split("  #").next().unwrap().trim_end()
    }
}

/// Returns the commands in the `console` blocks of a page. Panics if no test runs another block.
fn steps(page: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    let mut block = None;
    for line in page.lines() {
        if let Some(language) = line.strip_prefix("```") {
            block = if block.is_none() { Some(language) } else { None };
            let is_tested = language == "console" || TESTED_ELSEWHERE.contains(&language);
            assert!(block.is_none() || is_tested, "no test runs code blocks of {language:?}");
            continue;
        }
        if block != Some("console") {
            continue;
        }
        if let Some(command) = line.strip_prefix("$ ") {
            steps.push(Step { command: command.to_owned(), output: String::new() });
        } else {
            let step = steps.last_mut().expect("a block begins with a command");
            let continues = step.command.ends_with('\\') && step.output.is_empty();
            let text = if continues { &mut step.command } else { &mut step.output };
            *text += "\n";
            *text += line;
        }
    }
    steps
}

/// Whether `output` contains the text that a page shows. `…` stands for any text.
fn shows(output: &str, shown: &str) -> bool {
    let mut rest = output;
    shown.trim().split('…').all(|part| match rest.split_once(part) {
        Some((_, after)) => {
            rest = after;
            true
        }
        None => false,
    })
}

/// Reads a file of the project.
fn read(path: impl AsRef<Path>) -> String {
    std::fs::read_to_string(root().join(path)).unwrap()
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().to_owned()
}

#[test]
fn the_commands_of_the_readme_run_as_printed() {
    let address = free_ports(1).remove(0);
    let page = read("README.md").replace(ADDRESS, &address);
    let (left_out, steps): (Vec<Step>, Vec<Step>) =
        steps(&page).into_iter().partition(|step| NOT_RUN.contains(&step.plain()));
    let left_out: Vec<&str> = left_out.iter().map(Step::plain).collect();
    assert_eq!(left_out, NOT_RUN, "NOT_RUN must list commands as README.md shows them");

    // The shell ends its servers, also after a failure.
    let mut script = "trap 'kill $(jobs -p) || true; wait' EXIT\n".to_owned();
    let connects = format!("(: < /dev/tcp/{}) 2> /dev/null", address.replace(':', "/"));
    for step in &steps {
        script += &format!("{}\n", step.command);
        if step.plain().ends_with('&') {
            // A user types more slowly than the server starts.
            script += &format!("timeout 60 bash -c 'until {connects}; do sleep 0.1; done'\n");
        }
        // This byte separates the outputs of the commands.
        script += "printf '\\0'\n";
    }
    let shell = Shell::new();
    shell.write("readme.sh", script);
    let mut command = shell.prepare(std::process::Command::new("bash"));
    command.args(["-ex", "readme.sh"]);
    command.env_remove("BLOCKDB_DB").env("BLOCKDB_SERVER_LISTEN", &address);
    let ran = command.output().unwrap();
    assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
    let outputs = String::from_utf8(ran.stdout).unwrap();
    for (step, output) in steps.iter().zip(outputs.split('\0')) {
        let Step { command, output: shown } = step;
        assert!(shows(output, shown), "{command}\nREADME.md shows:{shown}\nfound:\n{output}");
    }
}

/// Adds `--help` to each command, so that only its arguments are parsed.
#[test]
fn the_commands_of_all_pages_have_valid_options() {
    let mut script = "blockdb() { command blockdb \"$@\" --help > /dev/null; }\n".to_owned();
    for path in glob::glob(&format!("{}/docs/**/*.md", root().display())).unwrap() {
        for line in read(path.unwrap()).replace("\\\n", " ").lines() {
            let command = line.split_once("$ ").map_or(line, |(_, command)| command);
            // A command in `$(…)` would need its files.
            if command.starts_with("blockdb ") && !command.contains("$(") {
                script += &format!("{command}\n");
            }
        }
    }
    assert!(script.lines().count() > 40, "{script}");
    let shell = Shell::new();
    shell.write("pages.sh", script);
    shell.ok("bash -ex -o pipefail pages.sh");
}

#[test]
fn shown_output_is_found_with_any_text_in_the_gaps() {
    assert!(shows("{\"key\":\"a\",\"seq\":7,\"n\":1}\n", "\n{\"key\":\"a\",…\"n\":1}"));
    assert!(shows("anything", "") && !shows("a b", "b…a") && !shows("a", "b"));
}
