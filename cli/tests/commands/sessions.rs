//! Tests the command line with recorded sessions. Each file in `sessions/` states a claim, followed by steps that run
//! in a new folder. A step is a shell command after `$ ` and its expected output up to the next empty line: stdout,
//! then stderr, then the exit status if it is not 0. `[..]` matches any text within a line. The same sessions also run
//! through a server, except for commands after `$$ ` and the sessions in `sessions/files/`, because these use the files
//! of the database. The sessions in `sessions/unix/` do not run on Windows.
//! No server listens at [`NO_SERVER_ADDRESS`].
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "a test, and it reads the sessions, which are files of the project"
)]

use std::path::{Path, PathBuf};

use blockdb_test_support::ports;

use crate::shell::Shell;

/// In a session, this address stands for a reserved one.
const NO_SERVER_ADDRESS: &str = "127.0.0.1:1";

/// Runs one session and returns the steps whose output differs.
fn run_session(file: &Path, shell: &Shell, has_database_files: bool) -> String {
    let mut mismatches = String::new();
    let text = std::fs::read_to_string(file).unwrap();
    let text = text.replace(NO_SERVER_ADDRESS, &ports::reserve_address());
    for step in text.split("\n\n") {
        let step = step.trim_matches('\n');
        let file_only_step = step.strip_prefix("$$ ").filter(|_| has_database_files);
        let Some(step) = step.strip_prefix("$ ").or(file_only_step) else { continue };
        let mut expected = step.lines();
        let command = expected.next().unwrap();
        let output = shell.run(command);
        let mut actual: Vec<String> = output
            .stdout
            .lines()
            .chain(output.stderr.lines())
            .map(|line| line.replace('\t', " | "))
            .collect();
        if output.status != 0 {
            actual.push(format!("exit {}", output.status));
        }
        let expected: Vec<&str> = expected.collect();
        let mut pairs = expected.iter().zip(&actual);
        let is_match = expected.len() == actual.len()
            && pairs.all(|(pattern, line)| {
                matches_pattern(&with_slashes(pattern), &with_slashes(line))
            });
        if !is_match {
            mismatches += &format!(
                "\n{}\n$ {command}\nexpected:\n{}\nfound:\n{}\n",
                file.display(),
                expected.join("\n"),
                actual.join("\n")
            );
        }
    }
    mismatches
}

/// Replaces the separators in paths of Windows, also in JSON.
fn with_slashes(text: &str) -> String {
    if cfg!(windows) { text.replace(r"\\", "/").replace('\\', "/") } else { text.to_owned() }
}

/// Whether `line` matches `pattern`, in which `[..]` stands for any text.
fn matches_pattern(pattern: &str, line: &str) -> bool {
    let mut parts = pattern.split("[..]");
    let Some(mut rest) = line.strip_prefix(parts.next().unwrap()) else { return false };
    let Some(last) = pattern.rsplit_once("[..]").map(|(_, last)| last) else {
        return rest.is_empty();
    };
    let middle: Vec<&str> = parts.collect();
    for part in &middle[..middle.len() - 1] {
        let Some(offset) = rest.find(part) else { return false };
        rest = &rest[offset + part.len()..];
    }
    rest.ends_with(last)
}

fn session_files(folder: &str) -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests").join(folder);
    let files = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<_> = files.filter(|path| path.is_file()).collect();
    files.sort();
    assert!(!files.is_empty());
    files
}

/// Plays the sessions that erase or encrypt, or the others. Some file systems of Windows can do neither.
fn run_sessions_in_folders(selects_erase_or_encrypt: bool) {
    let files = session_files("sessions").into_iter().chain(session_files("sessions/files"));
    let files = files.chain(session_files("sessions/unix").into_iter().filter(|_| cfg!(unix)));
    let files = files.filter(|file| {
        let text = std::fs::read_to_string(file).unwrap();
        selects_erase_or_encrypt
            == (text.contains("blockdb erase") || text.contains("blockdb encrypt"))
    });
    let mismatches: String = files.map(|file| run_session(&file, &Shell::new(), true)).collect();
    assert!(mismatches.is_empty(), "{mismatches}");
}

#[test]
fn sessions_print_the_expected_output() {
    run_sessions_in_folders(false);
}

#[test]
fn sessions_that_erase_or_encrypt_print_the_expected_output() {
    run_sessions_in_folders(true);
}

#[test]
fn every_session_prints_the_same_output_through_a_server() {
    let play = |file: &PathBuf| run_session(file, &Shell::with_server(), false);
    let mismatches: String = session_files("sessions").iter().map(play).collect();
    assert!(mismatches.is_empty(), "{mismatches}");
}

#[test]
fn a_pattern_matches_any_text_only_at_its_wildcards() {
    assert!(matches_pattern("a [..] c [..]", "a b c d") && matches_pattern("a", "a"));
    assert!(
        !matches_pattern("a [..] c", "a b d")
            && !matches_pattern("a", "ab")
            && !matches_pattern("[..]b", "a")
    );
}
