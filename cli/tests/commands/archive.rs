//! Tests `blockdb archive` with a folder.

use crate::shell::Shell;

#[test]
fn segments_move_to_a_folder_and_back() {
    let shell = Shell::new();
    let line = |n: u32| format!("{{\"id\":\"e{n}\",\"pad\":\"{}\"}}\n", "x".repeat(200_000));
    shell.write("events.jsonl", (0..100).map(line).collect::<String>());
    shell.run_ok(
        "blockdb create events --key-field id --block-records 2 && blockdb import events events.jsonl",
    );
    for (flags, cause) in [
        ("--to old", "set --after"),
        ("--after 1d", "--to is missing"),
        ("--to old --after 1y", "invalid --after"),
    ] {
        let output = shell.run(&format!("blockdb archive {flags}"));
        assert!(output.status == 2 && output.stderr.contains(cause), "{output:?}");
    }
    // The second argument of `run_json` is the expected exit status.
    assert!(shell.run_json("archive --to old --after 1d", 0).is_empty());
    let segments = shell.run_json("archive --after 0s", 0)[0]["segments"].as_u64().unwrap();
    assert!(segments >= 2, "{segments}");
    assert_eq!(shell.run_json("describe events", 0)[0]["archive"]["segments"], segments);
    shell.run_ok("blockdb get events e3 && blockdb verify");

    shell.run_ok("mv old away && blockdb get events e99");
    let output = shell.run("blockdb get events e3");
    assert!(output.status == 1 && output.stderr.contains("/old is not available"), "{output:?}");
    shell.run_ok(
        "mv away old && blockdb erase events e3 --reason asked --yes && blockdb backup copy",
    );

    shell.run_ok("cp -a data staging");
    let output = shell.run("blockdb --db staging erase events e4 --reason asked --yes");
    assert!(output.status != 0 && output.stderr.contains("archive --take-over"), "{output:?}");
    shell.run_ok("blockdb get events e4");

    shell.run_ok(
        "blockdb --db again archive --to other --after 0s && blockdb --db again restore copy",
    );
    assert!(shell.run("blockdb archive --back --clean").stderr.contains("nothing was deleted"));
    assert!(shell.run("blockdb archive --back").stderr.contains("--clean --yes` deletes"));
    assert!(shell.run_json("archive --back", 0).is_empty());
    assert_eq!(shell.run_json("archive --clean", 0)[0]["objects"], segments);
    assert_eq!(shell.run_json("archive --clean --yes", 0)[0]["objects"], segments);
    assert_eq!(shell.run_ok("find old -type f"), "");
    shell.run_ok("rm -r old && blockdb verify && blockdb --db again verify");
    shell.run_ok("blockdb erase events e5 --reason asked --yes");
    shell.run_ok("mv again moved && blockdb --db moved archive --take-over && mv moved again");
    shell.run_ok("blockdb --db again archive --take-over");
    assert_eq!(shell.run_json("--db again archive", 0).len(), 1);
}

#[test]
fn a_partial_restore_to_a_moment_does_without_a_lost_archive() {
    let shell = Shell::new();
    let line = format!("{{\"pad\":\"{}\"}}\n", "x".repeat(200_000));
    shell.write("events.jsonl", line.repeat(60));
    shell.run_ok("blockdb create events --block-records 2 && blockdb import events events.jsonl");
    shell.run_ok("blockdb archive --to old --after 0s --backups references");
    shell.run_ok("blockdb create notes && blockdb backup copy");
    let insert = |name: &str| shell.run_json(&format!("insert {name} '{{}}'"), 0).remove(0);
    let first = insert("notes");
    let event = insert("events");
    insert("notes");
    shell.run_ok("blockdb backup copy && rm -r old");

    for (db, last_record) in [("before", first), ("after", event)] {
        let restore = format!("blockdb --db {db} restore copy --at {}", last_record["timestamp"]);
        let refusal = shell.run(&restore);
        assert!(refusal.status != 0 && refusal.stderr.contains("--partial"), "{refusal:?}");
        let output = shell.run(&format!("{restore} --partial"));
        let missing_text =
            output.stderr.split_once("can be used, but it lacks").unwrap_or_default().1;
        assert!(output.status != 0 && missing_text.contains("\"events\""), "{output:?}");
        assert_eq!(shell.run_ok(&format!("blockdb --db {db} count notes")), "1\n");
    }
}
