//! Tests imports and exports of collections with erased records.

use crate::shell::Shell;

#[test]
fn a_repeated_import_leaves_out_the_rows_of_erased_records() {
    for shell in [Shell::new(), Shell::served()] {
        let mut rows = "id,n\na,1\nb,2\n".to_owned();
        shell.write("s.csv", &rows);
        shell.ok("blockdb import s s.csv --key-field id --on-existing revise");
        shell.ok("blockdb erase s a --reason r --yes");
        for mode in ["skip", "revise", "skip --on-error stop", "revise --on-error stop"] {
            let unchanged = rows.lines().count() - 1;
            rows += &format!("new-{unchanged},3\n");
            shell.write("s.csv", &rows);
            let ran = shell.run(&format!("blockdb import s s.csv --on-existing {mode}"));
            let counts = ["inserted 1,".to_owned(), format!("unchanged {unchanged},")];
            assert!(ran.status == 0 && counts.iter().all(|it| ran.stdout.contains(it)), "{ran:?}");
            assert!(
                ran.stderr.contains("line 2: key \"a\" belongs to an erased record"),
                "{ran:?}"
            );
            assert!(shell.run("blockdb get s a").stderr.contains("erased"));
        }
        assert_eq!(shell.run("blockdb import s s.csv").status, 1);
    }
}

/// Stores three revisions of the key `k` in the collection `s`.
fn revised(shell: &Shell) {
    shell.write("s.csv", "id,n\nk,1\nk,2\nk,3\n");
    shell.ok("blockdb import s s.csv --key-field id --on-existing revise");
}

#[test]
fn an_older_export_does_not_bring_back_erased_revisions() {
    for erased in ["--revision 1", "--revision 3", "--all-revisions"] {
        let shell = Shell::new();
        revised(&shell);
        shell.ok(&format!("blockdb export s old && blockdb erase s k {erased} --reason r --yes"));
        let before = shell.ok("blockdb export s");
        for mode in ["skip", "revise"] {
            shell.ok(&format!("blockdb import s old --on-existing {mode}"));
        }
        assert_eq!(shell.ok("blockdb export s"), before, "{erased}");
    }
}

#[test]
fn a_gap_in_the_revisions_is_reported_with_advice_that_works() {
    for (shell, erased) in [(Shell::new(), 1), (Shell::served(), 2)] {
        revised(&shell);
        shell.ok("blockdb put s other '{\"id\":\"other\"}'");
        shell.ok("blockdb erase s other --reason r --yes");
        assert_eq!(shell.run("blockdb export s all").stderr, "");

        shell.ok(&format!("blockdb erase s k --revision {erased} --reason r --yes"));
        let ran = shell.run("blockdb export s all");
        let note = format!("revision {erased} of key \"k\" was erased");
        assert!(ran.stderr.contains(&note) && ran.stderr.contains("--newest"), "{ran:?}");
        for line in ["a all", "b all --on-existing revise --on-error stop"] {
            let ran = shell.run(&format!("blockdb import {line}"));
            assert!(ran.status != 0 && ran.stderr.contains("export with --newest"), "{ran:?}");
        }
        assert_eq!(shell.run("blockdb export s newest --newest").stderr, "");
        shell.ok("blockdb import copy newest");
        assert_eq!(shell.json("get copy k", 0)[0]["document"]["n"], 3);
    }
}
