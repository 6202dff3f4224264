//! Tests the command line with recorded sessions. Each file in `sessions/` states a claim, followed by steps that run
//! in a new folder. A step is a shell command after `$ ` and its expected output up to the next empty line: stdout,
//! then stderr, then the exit status if it is not 0. `[..]` matches any text within a line. The same sessions also run
//! through a server, except for commands after `$$ ` and the sessions in `sessions/files/`, because these use the files
//! of the database. The sessions in `sessions/unix/` do not run on Windows.
//! No server listens at [`NO_SERVER`].
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "a test, and it reads the sessions, which are files of the project"
)]

use std::path::{Path, PathBuf};

use blockdb_test_support::ports;

use crate::shell::Shell;

/// In a session, this address stands for a reserved one.
const NO_SERVER: &str = "127.0.0.1:1";

/// Runs one session and returns the steps whose output differs.
fn play(file: &Path, shell: &Shell, has_files: bool) -> String {
    let mut otherwise = String::new();
    let text = std::fs::read_to_string(file).unwrap();
    let text = text.replace(NO_SERVER, &ports::reserve_address());
    for step in text.split("\n\n") {
        let step = step.trim_matches('\n');
        let of_files = step.strip_prefix("$$ ").filter(|_| has_files);
        let Some(step) = step.strip_prefix("$ ").or(of_files) else { continue };
        let mut expected = step.lines();
        let command = expected.next().unwrap();
        let ran = shell.run(command);
        let mut found: Vec<String> = ran
            .stdout
            .lines()
            .chain(ran.stderr.lines())
            .map(|line| line.replace('\t', " | "))
            .collect();
        if ran.status != 0 {
            found.push(format!("exit {}", ran.status));
        }
        let expected: Vec<&str> = expected.collect();
        let mut pairs = expected.iter().zip(&found);
        let same = expected.len() == found.len()
            && pairs.all(|(pattern, line)| matches(&with_slashes(pattern), &with_slashes(line)));
        if !same {
            otherwise += &format!(
                "\n{}\n$ {command}\nexpected:\n{}\nfound:\n{}\n",
                file.display(),
                expected.join("\n"),
                found.join("\n")
            );
        }
    }
    otherwise
}

/// Replaces the separators in paths of Windows, also in JSON.
fn with_slashes(text: &str) -> String {
    if cfg!(windows) { text.replace(r"\\", "/").replace('\\', "/") } else { text.to_owned() }
}

/// Whether `line` matches `pattern`, in which `[..]` stands for any text.
fn matches(pattern: &str, line: &str) -> bool {
    let mut parts = pattern.split("[..]");
    let Some(mut rest) = line.strip_prefix(parts.next().unwrap()) else { return false };
    let Some(last) = pattern.rsplit_once("[..]").map(|(_, last)| last) else {
        return rest.is_empty();
    };
    let middle: Vec<&str> = parts.collect();
    for part in &middle[..middle.len() - 1] {
        let Some(at) = rest.find(part) else { return false };
        rest = &rest[at + part.len()..];
    }
    rest.ends_with(last)
}

fn sessions(folder: &str) -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests").join(folder);
    let files = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<_> = files.filter(|path| path.is_file()).collect();
    files.sort();
    assert!(!files.is_empty());
    files
}

/// Plays the sessions that erase or encrypt, or the others. Some file systems of Windows can do neither.
fn play_in_folders(replacing: bool) {
    let files = sessions("sessions").into_iter().chain(sessions("sessions/files"));
    let files = files.chain(sessions("sessions/unix").into_iter().filter(|_| cfg!(unix)));
    let files = files.filter(|file| {
        let text = std::fs::read_to_string(file).unwrap();
        replacing == (text.contains("blockdb erase") || text.contains("blockdb encrypt"))
    });
    let otherwise: String = files.map(|file| play(&file, &Shell::new(), true)).collect();
    assert!(otherwise.is_empty(), "{otherwise}");
}

#[test]
fn sessions_print_the_expected_output() {
    play_in_folders(false);
}

#[test]
fn sessions_that_erase_or_encrypt_print_the_expected_output() {
    play_in_folders(true);
}

#[test]
fn every_session_prints_the_same_output_through_a_server() {
    let play = |file: &PathBuf| play(file, &Shell::served(), false);
    let otherwise: String = sessions("sessions").iter().map(play).collect();
    assert!(otherwise.is_empty(), "{otherwise}");
}

#[test]
fn a_pattern_matches_any_text_only_at_its_wildcards() {
    assert!(matches("a [..] c [..]", "a b c d") && matches("a", "a"));
    assert!(!matches("a [..] c", "a b d") && !matches("a", "ab") && !matches("[..]b", "a"));
}
