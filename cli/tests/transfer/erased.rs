//! Tests imports and exports of collections with erased records.

use crate::shell::Shell;

#[test]
fn a_repeated_import_leaves_out_the_rows_of_erased_records() {
    for shell in [Shell::new(), Shell::with_server()] {
        let mut rows = "id,n\na,1\nb,2\n".to_owned();
        shell.write("s.csv", &rows);
        shell.run_ok("blockdb import s s.csv --key-field id --on-existing revise");
        shell.run_ok("blockdb erase s a --reason r --yes");
        for mode in ["skip", "revise", "skip --on-error stop", "revise --on-error stop"] {
            let unchanged_count = rows.lines().count() - 1;
            rows += &format!("new-{unchanged_count},3\n");
            shell.write("s.csv", &rows);
            let output = shell.run(&format!("blockdb import s s.csv --on-existing {mode}"));
            let expected_texts =
                ["inserted 1,".to_owned(), format!("unchanged {unchanged_count},")];
            assert!(
                output.status == 0 && expected_texts.iter().all(|it| output.stdout.contains(it)),
                "{output:?}"
            );
            assert!(
                output.stderr.contains("line 2: key \"a\" belongs to an erased record"),
                "{output:?}"
            );
            assert!(shell.run("blockdb get s a").stderr.contains("erased"));
        }
        assert_eq!(shell.run("blockdb import s s.csv").status, 1);
    }
}

/// Stores three revisions of the key `k` in the collection `s`.
fn import_three_revisions(shell: &Shell) {
    shell.write("s.csv", "id,n\nk,1\nk,2\nk,3\n");
    shell.run_ok("blockdb import s s.csv --key-field id --on-existing revise");
}

#[test]
fn an_older_export_does_not_bring_back_erased_revisions() {
    for erase_options in ["--revision 1", "--revision 3", "--all-revisions"] {
        let shell = Shell::new();
        import_three_revisions(&shell);
        shell.run_ok(&format!(
            "blockdb export s old && blockdb erase s k {erase_options} --reason r --yes"
        ));
        let before = shell.run_ok("blockdb export s");
        for mode in ["skip", "revise"] {
            shell.run_ok(&format!("blockdb import s old --on-existing {mode}"));
        }
        assert_eq!(shell.run_ok("blockdb export s"), before, "{erase_options}");
    }
}

#[test]
fn a_gap_in_the_revisions_is_reported_with_advice_that_works() {
    for (shell, erased_revision) in [(Shell::new(), 1), (Shell::with_server(), 2)] {
        import_three_revisions(&shell);
        shell.run_ok("blockdb put s other '{\"id\":\"other\"}'");
        shell.run_ok("blockdb erase s other --reason r --yes");
        assert_eq!(shell.run("blockdb export s all").stderr, "");

        shell.run_ok(&format!("blockdb erase s k --revision {erased_revision} --reason r --yes"));
        let output = shell.run("blockdb export s all");
        let note = format!("revision {erased_revision} of key \"k\" was erased");
        assert!(output.stderr.contains(&note) && output.stderr.contains("--newest"), "{output:?}");
        for import_arguments in ["a all", "b all --on-existing revise --on-error stop"] {
            let output = shell.run(&format!("blockdb import {import_arguments}"));
            assert!(
                output.status != 0 && output.stderr.contains("export with --newest"),
                "{output:?}"
            );
        }
        assert_eq!(shell.run("blockdb export s newest --newest").stderr, "");
        shell.run_ok("blockdb import copy newest");
        assert_eq!(shell.run_json("get copy k", 0)[0]["document"]["n"], 3);
    }
}
