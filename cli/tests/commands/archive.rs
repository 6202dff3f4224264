//! Tests `blockdb archive` with a folder.

use crate::shell::Shell;

#[test]
fn segments_move_to_a_folder_and_back() {
    let shell = Shell::new();
    let line = |n: u32| format!("{{\"id\":\"e{n}\",\"pad\":\"{}\"}}\n", "x".repeat(200_000));
    shell.write("events.jsonl", (0..100).map(line).collect::<String>());
    shell.ok(
        "blockdb create events --key-field id --block-records 2 && blockdb import events events.jsonl",
    );
    for (flags, cause) in [
        ("--to old", "set --after"),
        ("--after 1d", "--to is missing"),
        ("--to old --after 1y", "invalid --after"),
    ] {
        let ran = shell.run(&format!("blockdb archive {flags}"));
        assert!(ran.status == 2 && ran.stderr.contains(cause), "{ran:?}");
    }
    assert!(shell.json("archive --to old --after 1d", 0).is_empty());
    let segments = shell.json("archive --after 0s", 0)[0]["segments"].as_u64().unwrap();
    assert!(segments >= 2, "{segments}");
    assert_eq!(shell.json("describe events", 0)[0]["archive"]["segments"], segments);
    shell.ok("blockdb get events e3 && blockdb verify");

    shell.ok("mv old away && blockdb get events e99");
    let ran = shell.run("blockdb get events e3");
    assert!(ran.status == 1 && ran.stderr.contains("/old is not available"), "{ran:?}");
    shell.ok("mv away old && blockdb erase events e3 --reason asked --yes && blockdb backup copy");

    shell.ok("cp -a data staging");
    let ran = shell.run("blockdb --db staging erase events e4 --reason asked --yes");
    assert!(ran.status != 0 && ran.stderr.contains("archive --take-over"), "{ran:?}");
    shell.ok("blockdb get events e4");

    shell.ok("blockdb --db again archive --to other --after 0s && blockdb --db again restore copy");
    assert!(shell.run("blockdb archive --back --clean").stderr.contains("nothing was deleted"));
    assert!(shell.run("blockdb archive --back").stderr.contains("--clean --yes` deletes"));
    assert!(shell.json("archive --back", 0).is_empty());
    assert_eq!(shell.json("archive --clean", 0)[0]["objects"], segments);
    assert_eq!(shell.json("archive --clean --yes", 0)[0]["objects"], segments);
    assert_eq!(shell.ok("find old -type f"), "");
    shell.ok("rm -r old && blockdb verify && blockdb --db again verify");
    shell.ok("blockdb erase events e5 --reason asked --yes");
    shell.ok("mv again moved && blockdb --db moved archive --take-over && mv moved again");
    shell.ok("blockdb --db again archive --take-over");
    assert_eq!(shell.json("--db again archive", 0).len(), 1);
}

#[test]
fn a_partial_restore_to_a_moment_does_without_a_lost_archive() {
    let shell = Shell::new();
    let line = format!("{{\"pad\":\"{}\"}}\n", "x".repeat(200_000));
    shell.write("events.jsonl", line.repeat(60));
    shell.ok("blockdb create events --block-records 2 && blockdb import events events.jsonl");
    shell.ok("blockdb archive --to old --after 0s --backups references");
    shell.ok("blockdb create notes && blockdb backup copy");
    let insert = |name: &str| shell.json(&format!("insert {name} '{{}}'"), 0).remove(0);
    let first = insert("notes");
    let event = insert("events");
    insert("notes");
    shell.ok("blockdb backup copy && rm -r old");

    for (db, last) in [("before", first), ("after", event)] {
        let restore = format!("blockdb --db {db} restore copy --at {}", last["timestamp"]);
        let refused = shell.run(&restore);
        assert!(refused.status != 0 && refused.stderr.contains("--partial"), "{refused:?}");
        let ran = shell.run(&format!("{restore} --partial"));
        let lacks = ran.stderr.split_once("can be used, but it lacks").unwrap_or_default().1;
        assert!(ran.status != 0 && lacks.contains("\"events\""), "{ran:?}");
        assert_eq!(shell.ok(&format!("blockdb --db {db} count notes")), "1\n");
    }
}
