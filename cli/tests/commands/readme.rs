//! Runs the shell commands of README.md, the tutorial and the pages on production and three nodes as printed, each page in one folder and one shell,
//! as a new user does. Output that a page shows is compared. A command must succeed, unless its comment ends with `exit status N`. The
//! commands of the other pages are only parsed.
//!
//! A server listens on 127.0.0.1:7420 by default, and that port may be in use. So the test replaces this address in the
//! page by one with a reserved port, and sets `BLOCKDB_SERVER_LISTEN` to it.
#![cfg(unix)] // The README shows command lines for bash.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "a test, and it reads pages of the project"
)]

use std::path::{Path, PathBuf};
use std::process::Command;

use blockdb_test_support::{clusters, ports, wait};

use crate::frozen_manual;
use crate::shell::Shell;

/// The default address of a server.
const DEFAULT_ADDRESS: &str = "127.0.0.1:7420";

/// The comment of a command that fails until a background job has run. It must never report a forgery, which has status 3.
const RETRY_COMMENT: &str = "# repeat it until";

/// The commands of README.md that do not run here, in the order of the page and without comments. All others run.
const SKIPPED_COMMANDS: &[&str] = &[
    // The demonstration has a test of its own, and CI runs the second command.
    "cargo xtask demo",
    "cargo xtask test",
    // The tests of `follow` run this with their own PostgreSQL, and those of the console run the next one.
    "blockdb follow postgres://audit@localhost/shop --tables orders,payments",
    "blockdb demo --ui",
];

/// Languages of other examples in README.md. The `readme` test of `python` runs them.
const LANGUAGES_TESTED_ELSEWHERE: [&str; 1] = ["python"];

/// A command, and the output that the page shows below it.
struct Step {
    command: String,
    output: String,
}

impl Step {
    /// The command without its comment.
    fn bare_command(&self) -> &str {
        self.command.split("  #").next().unwrap().trim_end()
    }

    /// The exit status that the comment names, or 0.
    fn expected_status(&self) -> &str {
        let comment = &self.command[self.bare_command().len()..];
        comment.split_once("exit status ").map_or("0", |(_, status)| status)
    }
}

/// Returns the commands in the `console` blocks of a page. Panics if no test runs another block.
fn parse_steps(page: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    let mut block_language = None;
    for line in page.lines() {
        if let Some(language) = line.strip_prefix("```") {
            block_language = if block_language.is_none() { Some(language) } else { None };
            let is_tested = language == "console" || LANGUAGES_TESTED_ELSEWHERE.contains(&language);
            assert!(
                block_language.is_none() || is_tested,
                "no test runs code blocks of {language:?}"
            );
            continue;
        }
        if block_language != Some("console") {
            continue;
        }
        if let Some(command) = line.strip_prefix("$ ") {
            steps.push(Step { command: command.to_owned(), output: String::new() });
        } else {
            let step = steps.last_mut().expect("a block begins with a command");
            let is_continuation = step.command.ends_with('\\') && step.output.is_empty();
            let text = if is_continuation { &mut step.command } else { &mut step.output };
            *text += "\n";
            *text += line;
        }
    }
    steps
}

/// Whether `output` contains the text that a page shows. `…` stands for any text. The amount of white space does not
/// matter, because the width of a column depends on its values.
fn matches_documented_output(output: &str, documented_output: &str) -> bool {
    let collapse_whitespace = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let output = collapse_whitespace(output);
    let mut rest = output.as_str();
    collapse_whitespace(documented_output).split('…').all(|part| match rest.split_once(part) {
        Some((_, after)) => {
            rest = after;
            true
        }
        None => false,
    })
}

/// Reads a file of the project.
fn read_project_file(path: impl AsRef<Path>) -> String {
    std::fs::read_to_string(project_root().join(path)).unwrap()
}

/// Calls `run` with the page at `path`, and with its commands in the frozen manual if these differ.
fn for_each_version(path: &str, run: impl Fn(String)) {
    let commands = |page: &String| -> Vec<String> {
        parse_steps(page).into_iter().map(|step| step.command).collect()
    };
    let mut versions = vec![read_project_file(path), frozen_manual::session(path)];
    versions.dedup_by_key(|page| commands(page));
    versions.into_iter().for_each(run);
}

fn project_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().to_owned()
}

/// Runs `steps` in a new folder, and compares their exit statuses and outputs. `bash` must run the file `steps.sh`. A server
/// listens on `address`.
fn run_steps(steps: &[Step], bash: Command, address: &str) {
    // A user sees both outputs together. The shell ends its servers, also after a failure.
    let mut script = "exec 2>&1\ntrap 'kill $(jobs -p) 2> /dev/null; wait' EXIT\n".to_owned();
    // The steps share the variables and jobs of one shell, so the shell itself waits for their conditions.
    let timeout_seconds = wait::TIMEOUT.as_secs();
    script += &format!(
        "wait_until() {{
            local deadline=$((SECONDS + {timeout_seconds}))
            until eval \"$1\"; do
                [ $SECONDS -lt $deadline ] || return 1
                sleep 0.1
            done
        }}\n"
    );
    for step in steps {
        script += &match step.command.contains(RETRY_COMMENT) {
            true => {
                let attempt = format!("attempt() {{ {} > tried 2>&1; }}", step.bare_command());
                let repeat = "wait_until 'attempt; status=$?; [ $status = 0 ] || [ $status = 3 ]'";
                format!("{attempt}\n{repeat}\ncat tried; (exit $status)\n")
            }
            false => format!("{}\n", step.command),
        };
        if step.bare_command().ends_with('&') {
            // A user types more slowly than the server starts.
            let listen_address =
                step.bare_command().split_once("--listen ").and_then(|it| it.1.split(' ').next());
            let tcp_device_path = listen_address.unwrap_or(address).replace(':', "/");
            script += &format!("wait_until '(: < /dev/tcp/{tcp_device_path}) 2> /dev/null'\n");
        }
        // Zero bytes separate the outputs and the exit statuses.
        script += "printf '\\0%s\\0' $?\n";
    }
    let shell = Shell::new();
    shell.write("steps.sh", script);
    let mut bash = shell.with_folder_and_env(bash);
    bash.env_remove("BLOCKDB_DB").env("BLOCKDB_SERVER_LISTEN", address).env("NO_COLOR", "1");
    let bash_output = bash.output().unwrap();

    let stdout = String::from_utf8(bash_output.stdout).unwrap();
    let mut parts = stdout.split('\0');
    for step in steps {
        let Step { command, output: documented_output } = step;
        let output = parts.next().unwrap_or_default();
        let status = parts.next();
        let errors = String::from_utf8_lossy(&bash_output.stderr);
        assert_eq!(
            status,
            Some(step.expected_status()),
            "the exit status of {command}\n{output}{errors}"
        );
        assert!(
            matches_documented_output(output, documented_output),
            "{command}\nthe page shows:{documented_output}\nfound:\n{output}"
        );
    }
}

#[test]
fn the_commands_of_the_readme_run_as_printed() {
    for_each_version("README.md", |page| {
        let address = ports::reserve_address();
        let page = page.replace(DEFAULT_ADDRESS, &address);
        let (skipped, steps): (Vec<Step>, Vec<Step>) = parse_steps(&page)
            .into_iter()
            .partition(|step| SKIPPED_COMMANDS.contains(&step.bare_command()));
        let skipped: Vec<&str> = skipped.iter().map(Step::bare_command).collect();
        assert_eq!(skipped, SKIPPED_COMMANDS, "NOT_RUN must list commands as README.md shows them");

        // The new folder has no `target/demo`, so the shell finds the command of this build next in `PATH`.
        let mut bash = Command::new("bash");
        bash.arg("steps.sh");
        run_steps(&steps, bash, &address);
    });
}

/// The tutorial shows the output on a terminal, which differs from that in a pipe. `script` provides a terminal.
#[test]
#[cfg(target_os = "linux")] // Other systems have a `script` with other options.
fn the_commands_of_the_tutorial_print_what_it_shows() {
    for_each_version("docs/start/tutorial.md", |page| {
        let steps = parse_steps(&page);
        assert!(
            steps.iter().any(|step| step.expected_status() == "3"),
            "the tutorial detects a forgery"
        );
        let mut script = Command::new("script");
        script.args(["-qec", "stty columns 120 rows 40 && bash steps.sh", "/dev/null"]);
        run_steps(&steps, script, DEFAULT_ADDRESS);
    });
}

/// The three machines of the page are one here, and all its addresses are replaced by loopback addresses.
#[test]
fn the_ten_steps_to_production_run_as_printed() {
    for_each_version("docs/start/production.md", |page| {
        let server_address = ports::reserve_address();
        let witness_address = ports::reserve_address();
        let page =
            page.replace("https://db.example.com:7420", &format!("https://{server_address}"));
        let page = page
            .replace("witness.example.com:7440", &witness_address)
            .replace("0.0.0.0:7440", &witness_address);
        // A reader copies this line from the output of `restore`.
        let page = page.replace("--replace\n", "--replace > printed && cat printed\n");
        let page = page.replace("echo 'accept blockdb.local/…'", "grep '^ *accept ' printed");
        let steps = parse_steps(&page);
        assert!(steps.iter().all(|step| !step.command.contains("example.com:")));
        let mut bash = Command::new("bash");
        // The server signs new blocks before it publishes them, so this shortens the wait for the witness.
        bash.arg("steps.sh").env("BLOCKDB_PUBLISH_INTERVAL_MS", "500");
        run_steps(&steps, bash, &server_address);
    });
}

/// Here, each machine of the page is a pair of ports, and the invitations stay where they were written.
#[test]
fn eight_commands_start_three_protected_nodes() {
    clusters::lock_exclusive_cluster_run();
    for_each_version("docs/start/three-nodes.md", |page| {
        let witness_address = ports::reserve_address();
        let first_address = format!("127.0.0.1:{}", ports::reserve_with_offsets(&[0, 1]));
        let mut page = page.replace("db1.example.com:7420", &first_address);
        page = page
            .replace("witness.example.com:7440", &witness_address)
            .replace("0.0.0.0:7440", &witness_address);
        for host in ["db2.example.com", "db3.example.com"] {
            let port = ports::reserve_with_offsets(&[0, 1]);
            let address = format!("127.0.0.1:{port}");
            let join = format!("shop/127.0.0.1-{port}.invitation --listen {address}");
            page = page.replace(&format!("{host}.invitation"), &join);
            page = page.replace(&format!("{host}:7420"), &address).replace(host, &address);
        }
        let steps = parse_steps(&page);
        assert_eq!(steps.iter().rposition(|step| step.command.contains("--join")), Some(7));
        let mut bash = Command::new("bash");
        bash.arg("steps.sh").env("BLOCKDB_PUBLISH_INTERVAL_MS", "500");
        run_steps(&steps, bash, &first_address);
    });
}

/// Adds `--help` to each command, so that only its arguments are parsed.
#[test]
fn the_commands_of_all_pages_have_valid_options() {
    let mut script = "blockdb() { command blockdb \"$@\" --help > /dev/null; }\n".to_owned();
    for path in glob::glob(&format!("{}/docs/**/*.md", project_root().display())).unwrap() {
        for line in read_project_file(path.unwrap()).replace("\\\n", " ").lines() {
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
    shell.run_ok("bash -ex -o pipefail pages.sh");
}

#[test]
fn shown_output_is_found_with_any_text_in_the_gaps() {
    assert!(matches_documented_output(
        "{\"key\":\"a\",\"seq\":7,\"n\":1}\n",
        "\n{\"key\":\"a\",…\"n\":1}"
    ));
    assert!(
        matches_documented_output("anything", "")
            && !matches_documented_output("a b", "b…a")
            && !matches_documented_output("a", "b")
    );
    assert!(
        matches_documented_output("key  seq\r\np-1  2\r\n", "key seq\np-1    2")
            && !matches_documented_output("ab", "a b")
    );
}
