//! Tests that no command writes the user's files among those of a database.

use crate::shell::Shell;

fn assert_refused(shell: &Shell, line: &str) {
    let output = shell.run(line);
    let expected_messages = ["among the files of the database", "is a file of a database"];
    assert!(
        output.status == 2 && expected_messages.iter().any(|it| output.stderr.contains(it)),
        "{line}: {output:?}"
    );
}

#[test]
fn no_output_replaces_or_joins_the_files_of_a_database() {
    for shell in [Shell::new(), Shell::with_server()] {
        shell.write("a.json", "{\"id\":\"k\"}");
        shell.run_ok("blockdb import a a.json --key-field id && blockdb prove a k -o receipt");
        shell.run_ok("blockdb --db other import a a.json && blockdb --db other backup saved");
        let before = (shell.files("other"), shell.files("saved"));
        for line in [
            "export a other/shard/0/restart",
            "export a other/LOCK",
            "export a other/ended",
            "export a other/log/new.jsonl",
            "export a saved/../other/global_metadata/collections.toml",
            "export a saved/shard/0/restart",
            "prove a k -o other/shard/0/restart",
            "import a a.json --state other/LOCK",
            "check receipt --state other/shard/0/state",
            "receipt unpack receipt other/collections/new",
            "export-tlog a other/log",
            "backup other/collections/new",
        ] {
            assert_refused(&shell, &format!("blockdb {line}"));
        }
        assert!(before == (shell.files("other"), shell.files("saved")));

        // The folder of a database can also have the user's own files.
        shell.run_ok("blockdb export a other/log.jsonl && blockdb export a other/log/../../out");
        shell.run_ok("blockdb --db other export a other/log.jsonl && blockdb --db other verify");
    }
}

#[cfg(unix)]
#[test]
fn links_do_not_lead_an_output_into_a_database() {
    let shell = Shell::new();
    shell.run_ok("blockdb --db d create a && ln -s d/shard folder && ln -s d/LOCK file");
    shell.run_ok("ln -s d/shard/0/new dangling && ln d/shard/0/restart hard && ln -s loop loop");
    shell.run_ok("mv d/log fast && ln -s ../fast d/log");
    for path in ["folder/0/new", "file", "dangling", "hard", "d/log/new"] {
        assert_refused(&shell, &format!("blockdb --db d export a {path}"));
    }
    assert_refused(&shell, "cd d/shard && blockdb --db .. export a new");
    assert!(shell.run("blockdb --db d export a loop").stderr.contains("cannot be written"));
    shell.run_ok("blockdb --db d verify");
}
