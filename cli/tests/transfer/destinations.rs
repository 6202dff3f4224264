//! Tests that no command writes the user's files among those of a database, and that an export keeps the earlier file.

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

#[cfg(unix)]
#[test]
fn an_export_that_is_killed_or_runs_out_of_space_keeps_the_earlier_file() {
    let shell = Shell::new();
    shell.write("a.jsonl", (0..5000).map(|n| format!("{{\"n\":{n}}}\n")).collect::<String>());
    shell.run_ok("blockdb import a a.jsonl && mkdir out");
    for name in ["out/a.jsonl", "out/a.csv", "out/a.jsonl.gz", "out/a.parquet"] {
        shell.write(name, "earlier");
        // At the limit for the size of a file, a signal kills the process. If the signal is ignored, the write fails.
        for setup in ["ulimit -c 0", "trap '' XFSZ"] {
            let output =
                shell.run(&format!("({setup}; ulimit -f 2; blockdb export a {name}); exit $?"));
            assert_ne!(output.status, 0, "{output:?}");
            assert_eq!(shell.read(name), b"earlier", "{name}, {setup}");
        }
        shell.run_ok(&format!("blockdb export a {name}"));
        assert_ne!(shell.read(name), b"earlier");
    }
    assert_eq!(shell.run_ok("ls -A out").lines().count(), 4);
}

#[cfg(unix)]
#[test]
fn pipes_and_open_files_are_written_directly() {
    let shell = Shell::new();
    shell.run_ok("blockdb create a && blockdb insert a '{\"n\":1}' && mkfifo pipe");
    let export = "blockdb export a --documents";
    let line = "{\"n\":1}\n";
    shell.run_ok(&format!("cat pipe > piped & {export} pipe && wait && test -p pipe"));
    assert_eq!(shell.read("piped"), line.as_bytes());
    shell.run_ok(&format!("{export} /dev/stdout > all && {export} /dev/fd/3 3>> all"));
    assert_eq!(shell.read("all"), line.repeat(2).as_bytes());
}
