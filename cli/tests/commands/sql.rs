//! `blockdb sql` finds the program `blockdb-sql` and passes its options on. A script takes the place of this program. The
//! real one is tested in `add-ons/sql/tests`.
#![cfg(unix)] // The script is one for `sh`.

use crate::shell::Shell;

/// A shell with a copy of the command in `bin`, and with a script in `other` that prints how it was called.
fn shell_with_fake_sql() -> Shell {
    let shell = Shell::new();
    shell.write(
        "script",
        "#!/bin/sh\nprintf '%s\\n' \"$0\" \"$@\" \"token=$BLOCKDB_TOKEN\"\nexit 4\n",
    );
    shell.run_ok(
        "mkdir bin other && cp \"$(command -v blockdb)\" bin && install script other/blockdb-sql",
    );
    shell
}

#[test]
fn the_program_is_searched_next_to_the_command_and_then_in_path() {
    let shell = shell_with_fake_sql();
    let missing = shell.run("PATH=bin blockdb sql 'select 1'");
    assert_eq!(missing.status, 1, "{missing:?}");
    assert!(missing.stderr.contains("cargo install --locked --path add-ons/sql"), "{missing:?}");

    let in_path = shell.run("PATH=bin:other blockdb sql 'select 1'");
    assert_eq!(in_path.status, 4, "{in_path:?}");
    assert_eq!(in_path.stdout, "other/blockdb-sql\n--db=data\n--\nselect 1\ntoken=\n");

    let next_to_binary =
        shell.run("cp other/blockdb-sql bin && PATH=bin:other blockdb sql 'select 1'");
    assert!(
        next_to_binary.stdout.lines().next().unwrap().ends_with("/bin/blockdb-sql"),
        "{next_to_binary:?}"
    );
}

#[test]
fn options_are_passed_on_but_no_token_is_an_argument() {
    let shell = shell_with_fake_sql();
    shell.write("app.token", "secret");
    let forwarded_arguments = |line: &str| {
        let output = shell.run(&format!("PATH=bin:other BLOCKDB_TOKEN=own blockdb {line}"));
        output.stdout.lines().skip(1).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(
        forwarded_arguments(
            "--db https://localhost:1 --output json --token-file app.token --ca c sql --timeout 5 -"
        ),
        "--db=https://localhost:1 --output=json --token-file=app.token --ca=c --timeout=5 -- - token=own"
    );
    assert_eq!(
        forwarded_arguments("sql --listen 127.0.0.1:0 --certs certs --connections 3 --memory-mb 9"),
        "--db=data --listen=127.0.0.1:0 --certs=certs --connections=3 --memory-mb=9 token="
    );
    let token_output = shell.run("PATH=bin:other blockdb --token-file secret sql 'select 1'");
    assert_eq!((token_output.status, token_output.stdout.as_str()), (2, ""), "{token_output:?}");
    assert!(!token_output.stderr.contains("secret"), "{token_output:?}");
}
