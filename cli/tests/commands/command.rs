//! Tests features of the command as a whole: the demo, `verify` on damaged data, reading while another process writes,
//! pipes, help, completions and manual pages.
#![allow(clippy::disallowed_methods, reason = "tests damage files behind the engine's back")]

use std::process::Stdio;

use crate::shell::{Shell, objects};

#[test]
fn the_demo_prints_the_expected_output_and_leaves_no_files() {
    let shell = Shell::new();
    let told = shell.ok("TMPDIR=$PWD blockdb demo");
    assert!(told.contains("Verify again") && told.contains("refused as corrupt"), "{told}");
    assert!(told.contains("the document matches") && told.contains("changed: refused"), "{told}");
    assert_eq!(shell.ok("ls"), "");
    let steps = objects(&shell.ok("blockdb --output json demo"));
    assert_eq!(steps.last().unwrap()["step"], steps.len() as u64);
}

#[test]
fn the_commands_at_the_end_of_the_demo_prove_a_record_of_the_users_file() {
    let shell = Shell::new();
    shell.write("own.csv", "id,cents\np-1,1200\np-2,50\n");
    let demo = shell.ok("blockdb demo");
    // On Windows, the shell of the tests calls the program by its path.
    let arguments =
        |line| str::strip_prefix(line, "  blockdb ").or(line.split("blockdb.exe ").nth(1));
    let commands = demo.lines().filter_map(arguments).map(|words| format!("blockdb {words}"));
    let filled =
        |line: &str| line.replace("FILE", "own.csv").replace("FIELD", "id").replace("KEY", "p-1");
    let outputs: Vec<String> = commands.map(|line| shell.ok(filled(&line).trim())).collect();
    assert_eq!(outputs.len(), 6, "{demo}");
    assert!(outputs[1].contains("1200") && outputs[4].contains("p-1"), "{outputs:?}");
}

#[test]
fn verify_names_the_place_of_a_flipped_byte_and_changes_nothing() {
    let shell = Shell::new();
    shell.write("sample.gz", include_bytes!("../../data/packages-sample.jsonl.gz"));
    shell.ok("blockdb import packages sample.gz --key-field name");
    let clean = shell.database();
    assert_eq!(shell.json("verify packages", 0)[0]["faults"].as_array().unwrap().len(), 0);
    let (path, bytes) = clean
        .iter()
        .filter(|(path, _)| path.file_name().unwrap().to_str().unwrap().starts_with("blockchain_"))
        .max_by_key(|(_, bytes)| bytes.len())
        .unwrap();
    let mut damaged = bytes.clone();
    let middle = damaged.len() / 2;
    damaged[middle] ^= 0x10;
    std::fs::write(path, &damaged).unwrap();
    let before = shell.database();

    let ran = shell.run("blockdb --output json verify");
    assert_eq!(ran.status, 3, "{ran:?}");
    let fault = &objects(&ran.stdout)[0]["faults"][0];
    let name = path.file_name().unwrap().to_str().unwrap();
    assert!(fault["file"].as_str().unwrap().ends_with(name), "{fault}");
    assert!(fault["offset"].as_u64().unwrap() <= middle as u64, "{fault}");
    assert!(fault["block"].is_u64() && fault["seq"].is_u64(), "{fault}");
    assert_eq!(fault["collection"], "packages");
    assert_eq!(objects(&ran.stderr)[0]["code"], "integrity_violation");

    let people = shell.run("blockdb verify");
    assert_eq!(people.status, 3);
    assert!(people.stdout.contains(name) && people.stdout.contains("NOT CLEAN"), "{people:?}");
    assert_eq!(shell.database(), before, "verify wrote something");
}

#[test]
fn export_and_repair_keep_all_readable_records() {
    let shell = Shell::new();
    shell.write("sample.gz", include_bytes!("../../data/packages-sample.jsonl.gz"));
    shell.ok("blockdb import packages sample.gz --key-field name");
    let records = shell.ok("blockdb export packages -").lines().count();
    // Otherwise the next writer would restore the damaged records from the log.
    let db = blockdb::Db::open(shell.path("data")).unwrap();
    db.database().close_completely().unwrap();
    drop(db);
    let files = shell.database();
    let is_ledger = |path: &std::path::Path| path.to_string_lossy().contains("blockchain_");
    let ledgers = files.iter().filter(|(path, _)| is_ledger(path));
    let (path, bytes) = ledgers.max_by_key(|(_, bytes)| bytes.len()).unwrap();
    let mut damaged = bytes.clone();
    let middle = damaged.len() / 2;
    damaged[middle..middle + 9].iter_mut().for_each(|byte| *byte ^= 0x55);
    std::fs::write(path, &damaged).unwrap();

    assert_eq!(shell.run("blockdb export packages part.jsonl").status, 3);
    let ran = shell.run("blockdb export packages all.jsonl --skip-damaged");
    assert_eq!(ran.status, 3, "{ran:?}");
    let lost = ran.stderr.lines().filter(|line| line.contains(" is damaged: corrupt")).count();
    assert!(lost > 0, "{ran:?}");
    assert!(ran.stderr.contains(&format!("{lost} damaged records are missing")), "{ran:?}");
    assert_eq!(shell.ok("cat all.jsonl").lines().count() + lost, records);
    shell.ok("blockdb import copy all.jsonl --records");

    // The repair names each record that the export has left out.
    let kept = shell.ok("cat all.jsonl");
    let ran = shell.run("blockdb --output json repair packages");
    assert_eq!(ran.status, 3, "{ran:?}");
    let damaged = &objects(&ran.stdout)[0]["lost"];
    let damaged = damaged.as_array().unwrap();
    assert_eq!(damaged.len(), lost, "{damaged:?}");
    for record in damaged {
        let key = format!("\"key\":{}", record["keys"][0]);
        assert!(record["first_seq"].is_u64() && !kept.contains(&key), "{record}");
    }
    let ran = shell.run("blockdb repair packages");
    let listed = ran.stderr.lines().filter(|line| line.contains("packages: lost record "));
    assert_eq!((ran.status, listed.count()), (3, lost), "{ran:?}");
    let ran = shell.run("blockdb verify");
    assert!(ran.status == 3 && ran.stderr.contains("collection \"packages\""), "{ran:?}");
    shell.ok("blockdb insert packages '{\"name\": \"new\"}'");
}

#[test]
fn reading_changes_no_byte_and_works_while_another_process_writes() {
    let shell = Shell::new();
    shell.ok("blockdb create events");
    shell.ok("blockdb insert events --key e-1 '{}'");
    let before = shell.database();
    for line in [
        "scan events",
        "get events e-1",
        "export events",
        "count events",
        "collections",
        "describe events",
        "history events e-1",
        "stats",
        "stats events",
        "verify",
        "verifier-key",
        "verifier-key --collection events",
        "key list",
        "checkpoint events",
        "prove events e-1",
        "prove events e-1 --block",
        "export-tlog events log",
    ] {
        shell.ok(&format!("blockdb {line} > out"));
    }
    assert_eq!(shell.database(), before, "a reading command wrote something");

    // This process has the folder open, and does not share it.
    let writer = blockdb::Db::open(shell.path("data")).unwrap();
    writer.collection("events").insert(blockdb::doc! {}).unwrap();
    assert_eq!(shell.ok("blockdb get events e-1 | cut -f 1").trim(), "e-1");
    let ran = shell.run("blockdb --output json insert events '{}' --wait 0");
    assert_eq!((ran.status, &objects(&ran.stderr)[0]["code"]), (1, &"locked".into()), "{ran:?}");
    let ran = shell.run("blockdb --output json checkpoint events");
    assert!(ran.stderr.contains(&format!("locked by process {}", std::process::id())), "{ran:?}");
    assert_eq!((ran.status, &objects(&ran.stdout)[0]["size"]), (0, &4.into()), "{ran:?}");
    let ran = shell.run("blockdb prove events e-1 -o e-1.receipt && blockdb verifier-key > key");
    assert_eq!(ran.status, 0, "{ran:?}");
    let ran = shell.run("blockdb prove events e-1 --cose -o other.receipt");
    assert!(ran.status == 1 && ran.stderr.contains("locked"), "{ran:?}");
    let ran = shell.run("blockdb prove events not-yet-sealed -o other.receipt");
    assert!(
        ran.status == 4 && ran.stderr.contains("only sees the records in closed blocks"),
        "{ran:?}"
    );
    writer.close().unwrap();
    assert_eq!(shell.ok("blockdb count events").trim(), "2");
    let checked = shell.json("check e-1.receipt --verifier-key key --key e-1", 0);
    assert_eq!(checked[0]["body_matches"], true, "{checked:?}");
}

#[test]
fn commands_that_write_at_once_wait_for_each_other() {
    let shell = Shell::new();
    shell.ok("blockdb create events");
    let insert = |()| shell.blockdb("insert events {} --wait 60").stdout(Stdio::null()).spawn();
    for running in [(); 6].map(insert) {
        assert!(running.unwrap().wait().unwrap().success());
    }
    assert_eq!(shell.ok("blockdb count events").trim(), "6");
}

#[test]
fn a_command_waits_for_another_writer_by_default() {
    let shell = Shell::new();
    shell.ok("blockdb create events");
    let holder = blockdb::Db::open(shell.path("data")).unwrap();
    let start = |arguments: &str| {
        shell.blockdb(arguments).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap()
    };
    let lines = ["insert events {}", "repair"];
    let mut with_long_wait = lines.map(|line| start(&format!("{line} --wait 600")));
    for running in lines.map(start) {
        let ended = running.wait_with_output().unwrap();
        let message = String::from_utf8_lossy(&ended.stderr);
        assert!(!ended.status.success() && message.contains("waited for 5000 ms"), "{ended:?}");
    }

    // Commands that still wait continue when the folder is free.
    for running in &mut with_long_wait {
        assert_eq!(running.try_wait().unwrap(), None);
    }
    holder.close().unwrap();
    for running in with_long_wait {
        let ended = running.wait_with_output().unwrap();
        assert!(ended.status.success(), "{ended:?}");
    }
    assert_eq!(shell.ok("blockdb count events").trim(), "1");
}

#[cfg(unix)]
#[test]
fn files_follow_the_umask_and_signing_keys_are_private() {
    use std::os::unix::fs::PermissionsExt;

    let shell = Shell::new();
    shell.ok("umask 027 && blockdb create events && blockdb insert events '{}'");
    let files = shell.database();
    let is_key = |path: &std::path::Path| path.extension().is_some_and(|end| end == "key");
    assert!(files.iter().any(|(path, _)| is_key(path)));
    for (path, _) in &files {
        let mode = std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
        let expected = if is_key(path) { 0o600 } else { 0o640 };
        assert_eq!(mode, expected, "{} has the mode {mode:o}", path.display());
    }
}

#[test]
fn times_ahead_of_the_clock_are_reported_until_a_restore_leaves_them_out() {
    let shell = Shell::new();
    // The last record in this database was written with a clock that was 100 years ahead.
    let ahead = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/ahead/db");
    shell.ok(&format!("cp -r '{ahead}' data"));
    let words = "days ahead of this machine's clock";
    let inserted = shell.run("blockdb insert events --key later '{}'");
    assert!(inserted.status == 0 && inserted.stderr.contains(words), "{inserted:?}");
    let verified = shell.ok("blockdb verify 2>&1");
    assert!(verified.contains(words) && verified.contains("block 1"), "{verified}");

    shell.ok("blockdb backup copy && blockdb --db again restore copy --block events=1");
    let inserted = shell.run("blockdb --db again insert events --key right '{}'");
    assert!(inserted.status == 0 && !inserted.stderr.contains(words), "{inserted:?}");
    assert_eq!(shell.ok("blockdb --db again count events"), "2\n");
}

#[test]
fn a_backup_is_restored_from_the_address_of_its_folder() {
    let shell = Shell::new();
    shell.ok("blockdb create events && blockdb insert events --key e-1 '{}'");
    let folder = shell.path("a%20copy").to_str().unwrap().replace('\\', "/");
    let address = format!("file:///{}", folder.trim_start_matches('/'));
    shell.ok(&format!("blockdb backup 'a copy' && blockdb --db again restore '{address}'"));
    assert_eq!(shell.ok("blockdb --db again count events"), "1\n");
}

#[test]
fn a_closed_output_pipe_is_not_an_error() {
    let shell = Shell::new();
    shell.write("sample.gz", include_bytes!("../../data/packages-sample.jsonl.gz"));
    shell.ok("blockdb import packages sample.gz --key-field name");
    for command in ["export packages", "scan packages", "--output json scan packages"] {
        let mut running = shell.blockdb(command);
        let mut running = running.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        std::io::Read::read_exact(&mut running.stdout.take().unwrap(), &mut [0]).unwrap();
        let ended = running.wait_with_output().unwrap();
        assert!(ended.status.success() && ended.stderr.is_empty(), "{command}: {ended:?}");
    }
}

#[test]
fn split_json_and_attempts_to_delete_are_answered_with_advice() {
    for (line, advice) in [
        ("insert events {\"user\": \"u1\"}", "put JSON in single quotes"),
        ("delete events e-1", "records are never deleted"),
        ("rm events e-1", "blockdb erase erases a document"),
        ("ls", "blockdb collections lists the collections"),
    ] {
        let ran = Shell::new().run(&format!("blockdb {line}"));
        assert!(ran.status == 2 && ran.stderr.contains(advice), "{ran:?}");
    }
}

#[test]
fn an_invalid_value_of_an_option_is_named_with_the_valid_ones() {
    for (line, advice) in [
        ("aggregate events --per fortnight", "use minute, hour, day, week, month or year"),
        ("export events --after yesterday", "a time such as 2026-01-31T12:00:00Z"),
        ("collections --reads soon", "linearizable"),
        ("import events - --encoding cp850", "windows-1252"),
    ] {
        let ran = Shell::new().run(&format!("blockdb {line}"));
        assert!(ran.status == 2 && ran.stderr.contains(advice), "{ran:?}");
        assert!(!ran.stderr.contains("invalid_argument"), "{ran:?}");
    }
}

#[test]
fn an_empty_environment_variable_is_like_a_missing_one() {
    let command = "BLOCKDB_DB= BLOCKDB_SIGNING_KEY= blockdb create notes > /dev/null; ls";
    assert_eq!(Shell::new().ok(command), "blockdb-data\n");
}

#[test]
fn help_completions_and_manual_come_without_a_database() {
    let shell = Shell::new();
    let help = shell.ok("blockdb --help");
    let listed = help.lines().skip_while(|line| *line != "Collections:");
    let commands: Vec<&str> =
        listed.filter_map(|line| line.strip_prefix("  ")?.split(' ').next()).collect();
    assert!(commands.len() >= 47, "{commands:?}");
    for command in commands {
        assert!(shell.ok(&format!("blockdb help {command}")).contains("Example:"), "{command}");
        assert!(shell.ok(&format!("blockdb man {command}")).contains(".TH"), "{command}");
    }
    for of_shell in ["bash", "zsh", "fish", "powershell", "elvish"] {
        let script = shell.ok(&format!("blockdb completions {of_shell}"));
        assert!(script.contains("import") && script.contains("token-file"), "{of_shell}");
    }
    let page = shell.ok("blockdb man");
    assert!(page.contains(".TH blockdb 1") && page.contains("BLOCKDB_DB"), "{page}");
    let options = shell.ok("blockdb help options");
    assert!(options.contains("--db <PATH|URL>") && options.contains("Exit status:"), "{options}");
    assert!(shell.ok("blockdb options").contains("--db <PATH|URL>"));
    assert_eq!(shell.run("blockdb man nonsense").status, 2);
    assert_eq!(shell.run("blockdb").status, 2);
    assert!(shell.ok("blockdb --version").starts_with("blockdb "));
    assert_eq!(shell.ok("ls"), "");
}

#[test]
fn groups_are_csv_in_a_pipe_and_objects_with_json_output() {
    let shell = Shell::new();
    shell.write(
        "sales.jsonl",
        "{\"shop\":\"a\",\"cents\":5}\n{\"shop\":\"b\"}\n{\"shop\":\"a\",\"cents\":2}\n",
    );
    shell.ok("blockdb import sales sales.jsonl");
    let groups = "blockdb aggregate sales --by shop --sum cents --sort -count";
    assert_eq!(shell.ok(groups), "shop,count,sum.cents\na,2,7\nb,1,\n");
    let objects = shell.json("aggregate sales --filter '{\"shop\":\"a\"}' --max cents", 0);
    assert_eq!(objects, [serde_json::json!({ "count": 2, "max": { "cents": 5 } })]);
    assert_eq!(shell.run("blockdb aggregate sales --per decade").status, 2);
}

#[test]
fn reads_show_the_state_of_an_earlier_moment() {
    let shell = Shell::new();
    shell.ok("blockdb create people --revisions");
    shell.ok("blockdb put people a '{\"city\":\"London\"}'");
    let first = shell.json("get people a", 0).remove(0);
    shell.ok("blockdb put people a '{\"city\":\"Paris\"}'");
    let time = first["timestamp"].as_str().unwrap();
    for moment in [format!("--as-of-seq {}", first["seq"]), format!("--as-of {time}")] {
        for read in
            ["get people a", "scan people", "find people '{}'", "aggregate people --by city"]
        {
            let shown = shell.ok(&format!("blockdb {read} {moment}"));
            assert!(
                shown.contains("London") && !shown.contains("Paris"),
                "{read} {moment}: {shown}"
            );
        }
        let count = shell.ok(&format!("blockdb count people '{{\"city\":\"London\"}}' {moment}"));
        assert!(count.contains('1'), "{moment}: {count}");
    }
}

#[test]
#[cfg(unix)]
fn evidence_that_cannot_be_written_leaves_the_earlier_file() {
    let shell = Shell::new();
    let evidence = "blockdb evidence a -o out/a.html";
    shell.ok("mkdir out && blockdb create a && blockdb insert a '{}'");
    shell.ok(&format!("{evidence} && chmod 640 out/a.html && {evidence}"));
    assert!(shell.ok("ls -l out/a.html").starts_with("-rw-r-----"));
    let before = shell.files("out");
    let ran = shell.run(&format!("trap '' XFSZ; ulimit -f 64; {evidence}"));
    assert!(ran.status != 0 && ran.stderr.contains("a.html"), "{ran:?}");
    assert!(shell.files("out") == before);
}
