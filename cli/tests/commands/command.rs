//! Tests features of the command as a whole: the demo, `verify` on damaged data, reading while another process writes,
//! pipes, help, completions and manual pages.
#![allow(clippy::disallowed_methods, reason = "tests damage files behind the engine's back")]

use std::process::Stdio;

use crate::shell::{Shell, parse_json_lines};

#[test]
fn the_demo_prints_the_expected_output_and_leaves_no_files() {
    let shell = Shell::new();
    let stdout = shell.run_ok("TMPDIR=$PWD blockdb demo");
    assert!(stdout.contains("Verify again") && stdout.contains("refused as corrupt"), "{stdout}");
    assert!(
        stdout.contains("the document matches") && stdout.contains("changed: refused"),
        "{stdout}"
    );
    assert_eq!(shell.run_ok("ls"), "");
    let steps = parse_json_lines(&shell.run_ok("blockdb --output json demo"));
    assert_eq!(steps.last().unwrap()["step"], steps.len() as u64);
}

#[test]
fn the_commands_at_the_end_of_the_demo_prove_a_record_of_the_users_file() {
    let shell = Shell::new();
    shell.write("own.csv", "id,cents\np-1,1200\np-2,50\n");
    let demo = shell.run_ok("blockdb demo");
    // On Windows, the shell of the tests calls the program by its path.
    let arguments =
        |line| str::strip_prefix(line, "  blockdb ").or(line.split("blockdb.exe ").nth(1));
    let commands = demo.lines().filter_map(arguments).map(|words| format!("blockdb {words}"));
    let fill_placeholders =
        |line: &str| line.replace("FILE", "own.csv").replace("FIELD", "id").replace("KEY", "p-1");
    let outputs: Vec<String> =
        commands.map(|line| shell.run_ok(fill_placeholders(&line).trim())).collect();
    assert_eq!(outputs.len(), 6, "{demo}");
    assert!(outputs[1].contains("1200") && outputs[4].contains("p-1"), "{outputs:?}");
}

#[test]
fn verify_names_the_place_of_a_flipped_byte_and_changes_nothing() {
    let shell = Shell::new();
    shell.write("sample.gz", include_bytes!("../../data/packages-sample.jsonl.gz"));
    shell.run_ok("blockdb import packages sample.gz --key-field name");
    let clean_files = shell.database_files();
    // The second argument of `run_json` is the expected exit status.
    assert_eq!(shell.run_json("verify packages", 0)[0]["faults"].as_array().unwrap().len(), 0);
    let (path, bytes) = clean_files
        .iter()
        .filter(|(path, _)| path.file_name().unwrap().to_str().unwrap().starts_with("blockchain_"))
        .max_by_key(|(_, bytes)| bytes.len())
        .unwrap();
    let mut damaged = bytes.clone();
    let middle = damaged.len() / 2;
    damaged[middle] ^= 0x10;
    std::fs::write(path, &damaged).unwrap();
    let before = shell.database_files();

    let output = shell.run("blockdb --output json verify");
    assert_eq!(output.status, 3, "{output:?}");
    let fault = &parse_json_lines(&output.stdout)[0]["faults"][0];
    let name = path.file_name().unwrap().to_str().unwrap();
    assert!(fault["file"].as_str().unwrap().ends_with(name), "{fault}");
    assert!(fault["offset"].as_u64().unwrap() <= middle as u64, "{fault}");
    assert!(fault["block"].is_u64() && fault["seq"].is_u64(), "{fault}");
    assert_eq!(fault["collection"], "packages");
    assert_eq!(parse_json_lines(&output.stderr)[0]["code"], "integrity_violation");

    let text_output = shell.run("blockdb verify");
    assert_eq!(text_output.status, 3);
    assert!(
        text_output.stdout.contains(name) && text_output.stdout.contains("NOT CLEAN"),
        "{text_output:?}"
    );
    assert_eq!(shell.database_files(), before, "verify wrote something");
}

#[test]
fn export_and_repair_keep_all_readable_records() {
    let shell = Shell::new();
    shell.write("sample.gz", include_bytes!("../../data/packages-sample.jsonl.gz"));
    shell.run_ok("blockdb import packages sample.gz --key-field name");
    let record_count = shell.run_ok("blockdb export packages -").lines().count();
    // Otherwise the next writer would restore the damaged records from the log.
    let db = blockdb::Db::open(shell.path("data")).unwrap();
    db.database().close_with_all_ledgers_synced().unwrap();
    drop(db);
    let files = shell.database_files();
    let is_ledger = |path: &std::path::Path| path.to_string_lossy().contains("blockchain_");
    let ledgers = files.iter().filter(|(path, _)| is_ledger(path));
    let (path, bytes) = ledgers.max_by_key(|(_, bytes)| bytes.len()).unwrap();
    let mut damaged = bytes.clone();
    let middle = damaged.len() / 2;
    damaged[middle..middle + 9].iter_mut().for_each(|byte| *byte ^= 0x55);
    std::fs::write(path, &damaged).unwrap();

    assert_eq!(shell.run("blockdb export packages part.jsonl").status, 3);
    let output = shell.run("blockdb export packages all.jsonl --skip-damaged");
    assert_eq!(output.status, 3, "{output:?}");
    let lost_count =
        output.stderr.lines().filter(|line| line.contains(" is damaged: corrupt")).count();
    assert!(lost_count > 0, "{output:?}");
    assert!(
        output.stderr.contains(&format!("{lost_count} damaged records are missing")),
        "{output:?}"
    );
    assert_eq!(shell.run_ok("cat all.jsonl").lines().count() + lost_count, record_count);
    shell.run_ok("blockdb import copy all.jsonl --records");

    // The repair names each record that the export has left out.
    let exported_jsonl = shell.run_ok("cat all.jsonl");
    let output = shell.run("blockdb --output json repair packages");
    assert_eq!(output.status, 3, "{output:?}");
    let lost_ranges = &parse_json_lines(&output.stdout)[0]["lost"];
    let lost_ranges = lost_ranges.as_array().unwrap();
    assert_eq!(lost_ranges.len(), lost_count, "{lost_ranges:?}");
    for lost_range in lost_ranges {
        let key = format!("\"key\":{}", lost_range["keys"][0]);
        assert!(lost_range["first_seq"].is_u64() && !exported_jsonl.contains(&key), "{lost_range}");
    }
    let output = shell.run("blockdb repair packages");
    let lost_lines = output.stderr.lines().filter(|line| line.contains("packages: lost record "));
    assert_eq!((output.status, lost_lines.count()), (3, lost_count), "{output:?}");
    let output = shell.run("blockdb verify");
    assert!(output.status == 3 && output.stderr.contains("collection \"packages\""), "{output:?}");
    shell.run_ok("blockdb insert packages '{\"name\": \"new\"}'");
}

#[test]
fn reading_changes_no_byte_and_works_while_another_process_writes() {
    let shell = Shell::new();
    shell.run_ok("blockdb create events");
    shell.run_ok("blockdb insert events --key e-1 '{}'");
    let before = shell.database_files();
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
        shell.run_ok(&format!("blockdb {line} > out"));
    }
    assert_eq!(shell.database_files(), before, "a reading command wrote something");

    // This process has the folder open, and does not share it.
    let writer = blockdb::Db::open(shell.path("data")).unwrap();
    writer.collection("events").insert(("e-2", blockdb::doc! {})).unwrap();
    assert_eq!(shell.run_ok("blockdb get events e-2 | cut -f 1").trim(), "e-2");
    let output = shell.run("blockdb --output json insert events '{}' --wait 0");
    assert_eq!(
        (output.status, &parse_json_lines(&output.stderr)[0]["code"]),
        (1, &"locked".into()),
        "{output:?}"
    );
    let output = shell.run("blockdb --output json checkpoint events");
    assert!(
        output.stderr.contains(&format!("locked by process {}", std::process::id())),
        "{output:?}"
    );
    assert_eq!(
        (output.status, &parse_json_lines(&output.stdout)[0]["size"]),
        (0, &4.into()),
        "{output:?}"
    );
    let output = shell.run("blockdb prove events e-1 -o e-1.receipt && blockdb verifier-key > key");
    assert_eq!(output.status, 0, "{output:?}");
    let output = shell.run("blockdb prove events e-1 --cose -o other.receipt");
    assert!(output.status == 1 && output.stderr.contains("locked"), "{output:?}");
    writer.close().unwrap();
    assert_eq!(shell.run_ok("blockdb count events").trim(), "2");
    let check_report = shell.run_json("check e-1.receipt --verifier-key key --key e-1", 0);
    assert_eq!(check_report[0]["body_matches"], true, "{check_report:?}");
}

#[test]
fn commands_that_write_at_once_wait_for_each_other() {
    let shell = Shell::new();
    shell.run_ok("blockdb create events");
    let insert =
        |()| shell.blockdb_command("insert events {} --wait 60").stdout(Stdio::null()).spawn();
    for child in [(); 6].map(insert) {
        assert!(child.unwrap().wait().unwrap().success());
    }
    assert_eq!(shell.run_ok("blockdb count events").trim(), "6");
}

#[test]
fn a_command_waits_for_another_writer_by_default() {
    let shell = Shell::new();
    shell.run_ok("blockdb create events");
    let holder = blockdb::Db::open(shell.path("data")).unwrap();
    let start = |arguments: &str| {
        shell
            .blockdb_command(arguments)
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap()
    };
    let lines = ["insert events {}", "repair"];
    let mut with_long_wait = lines.map(|line| start(&format!("{line} --wait 600")));
    for child in lines.map(start) {
        let exit_output = child.wait_with_output().unwrap();
        let message = String::from_utf8_lossy(&exit_output.stderr);
        assert!(
            !exit_output.status.success() && message.contains("waited for 5000 ms"),
            "{exit_output:?}"
        );
    }

    // Commands that still wait continue when the folder is free.
    for child in &mut with_long_wait {
        assert_eq!(child.try_wait().unwrap(), None);
    }
    holder.close().unwrap();
    for child in with_long_wait {
        let exit_output = child.wait_with_output().unwrap();
        assert!(exit_output.status.success(), "{exit_output:?}");
    }
    assert_eq!(shell.run_ok("blockdb count events").trim(), "1");
}

#[cfg(unix)]
#[test]
fn files_follow_the_umask_and_signing_keys_are_private() {
    use std::os::unix::fs::PermissionsExt;

    let shell = Shell::new();
    shell.run_ok("umask 027 && blockdb create events && blockdb insert events '{}'");
    let files = shell.database_files();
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
    let future_db_path = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/ahead/db");
    shell.run_ok(&format!("cp -r '{future_db_path}' data"));
    let clock_warning = "days ahead of this machine's clock";
    let insert_output = shell.run("blockdb insert events --key later '{}'");
    assert!(
        insert_output.status == 0 && insert_output.stderr.contains(clock_warning),
        "{insert_output:?}"
    );
    let verify_output = shell.run_ok("blockdb verify 2>&1");
    assert!(
        verify_output.contains(clock_warning) && verify_output.contains("block 1"),
        "{verify_output}"
    );

    shell.run_ok("blockdb backup copy && blockdb --db again restore copy --block events=1");
    let insert_output = shell.run("blockdb --db again insert events --key right '{}'");
    assert!(
        insert_output.status == 0 && !insert_output.stderr.contains(clock_warning),
        "{insert_output:?}"
    );
    assert_eq!(shell.run_ok("blockdb --db again count events"), "2\n");
}

#[test]
fn a_backup_is_restored_from_the_address_of_its_folder() {
    let shell = Shell::new();
    shell.run_ok("blockdb create events && blockdb insert events --key e-1 '{}'");
    let folder = shell.path("a%20copy").to_str().unwrap().replace('\\', "/");
    let address = format!("file:///{}", folder.trim_start_matches('/'));
    shell.run_ok(&format!("blockdb backup 'a copy' && blockdb --db again restore '{address}'"));
    assert_eq!(shell.run_ok("blockdb --db again count events"), "1\n");
}

#[test]
fn a_closed_output_pipe_is_not_an_error() {
    let shell = Shell::new();
    shell.write("sample.gz", include_bytes!("../../data/packages-sample.jsonl.gz"));
    shell.run_ok("blockdb import packages sample.gz --key-field name");
    for command in ["export packages", "scan packages", "--output json scan packages"] {
        let mut child = shell.blockdb_command(command);
        let mut child = child.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        std::io::Read::read_exact(&mut child.stdout.take().unwrap(), &mut [0]).unwrap();
        let exit_output = child.wait_with_output().unwrap();
        assert!(
            exit_output.status.success() && exit_output.stderr.is_empty(),
            "{command}: {exit_output:?}"
        );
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
        let output = Shell::new().run(&format!("blockdb {line}"));
        assert!(output.status == 2 && output.stderr.contains(advice), "{output:?}");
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
        let output = Shell::new().run(&format!("blockdb {line}"));
        assert!(output.status == 2 && output.stderr.contains(advice), "{output:?}");
        assert!(!output.stderr.contains("invalid_argument"), "{output:?}");
    }
}

#[test]
fn an_empty_environment_variable_is_like_a_missing_one() {
    let command = "BLOCKDB_DB= BLOCKDB_SIGNING_KEY= blockdb create notes > /dev/null; ls";
    assert_eq!(Shell::new().run_ok(command), "blockdb-data\n");
}

#[test]
fn help_completions_and_manual_come_without_a_database() {
    let shell = Shell::new();
    let help = shell.run_ok("blockdb --help");
    let command_lines = help.lines().skip_while(|line| *line != "Collections:");
    let commands: Vec<&str> =
        command_lines.filter_map(|line| line.strip_prefix("  ")?.split(' ').next()).collect();
    assert!(commands.len() >= 47, "{commands:?}");
    for command in commands {
        assert!(shell.run_ok(&format!("blockdb help {command}")).contains("Example:"), "{command}");
        assert!(shell.run_ok(&format!("blockdb man {command}")).contains(".TH"), "{command}");
    }
    for shell_name in ["bash", "zsh", "fish", "powershell", "elvish"] {
        let script = shell.run_ok(&format!("blockdb completions {shell_name}"));
        assert!(script.contains("import") && script.contains("token-file"), "{shell_name}");
    }
    let page = shell.run_ok("blockdb man");
    assert!(page.contains(".TH blockdb 1") && page.contains("BLOCKDB_DB"), "{page}");
    let options = shell.run_ok("blockdb help options");
    assert!(options.contains("--db <PATH|URL>") && options.contains("Exit status:"), "{options}");
    assert!(shell.run_ok("blockdb options").contains("--db <PATH|URL>"));
    assert_eq!(shell.run("blockdb man nonsense").status, 2);
    assert_eq!(shell.run("blockdb").status, 2);
    assert!(shell.run_ok("blockdb --version").starts_with("blockdb "));
    assert_eq!(shell.run_ok("ls"), "");
}

#[test]
fn groups_are_csv_in_a_pipe_and_objects_with_json_output() {
    let shell = Shell::new();
    shell.write(
        "sales.jsonl",
        "{\"shop\":\"a\",\"cents\":5}\n{\"shop\":\"b\"}\n{\"shop\":\"a\",\"cents\":2}\n",
    );
    shell.run_ok("blockdb import sales sales.jsonl");
    let aggregate_command = "blockdb aggregate sales --by shop --sum cents --sort -count";
    assert_eq!(shell.run_ok(aggregate_command), "shop,count,sum.cents\na,2,7\nb,1,\n");
    let objects = shell.run_json("aggregate sales --filter '{\"shop\":\"a\"}' --max cents", 0);
    assert_eq!(objects, [serde_json::json!({ "count": 2, "max": { "cents": 5 } })]);
    assert_eq!(shell.run("blockdb aggregate sales --per decade").status, 2);
}

#[test]
fn reads_show_the_state_of_an_earlier_moment() {
    let shell = Shell::new();
    shell.run_ok("blockdb create people --revisions");
    shell.run_ok("blockdb put people a '{\"city\":\"London\"}'");
    let first = shell.run_json("get people a", 0).remove(0);
    shell.run_ok("blockdb put people a '{\"city\":\"Paris\"}'");
    let time = first["timestamp"].as_str().unwrap();
    for moment in [format!("--as-of-seq {}", first["seq"]), format!("--as-of {time}")] {
        for read in
            ["get people a", "scan people", "find people '{}'", "aggregate people --by city"]
        {
            let stdout = shell.run_ok(&format!("blockdb {read} {moment}"));
            assert!(
                stdout.contains("London") && !stdout.contains("Paris"),
                "{read} {moment}: {stdout}"
            );
        }
        let count =
            shell.run_ok(&format!("blockdb count people '{{\"city\":\"London\"}}' {moment}"));
        assert!(count.contains('1'), "{moment}: {count}");
    }
}

#[test]
#[cfg(unix)]
fn evidence_that_cannot_be_written_leaves_the_earlier_file() {
    let shell = Shell::new();
    let evidence = "blockdb evidence a -o out/a.html";
    shell.run_ok("mkdir out && blockdb create a && blockdb insert a '{}'");
    shell.run_ok(&format!("{evidence} && chmod 640 out/a.html && {evidence}"));
    assert!(shell.run_ok("ls -l out/a.html").starts_with("-rw-r-----"));
    let before = shell.files("out");
    let output = shell.run(&format!("trap '' XFSZ; ulimit -f 64; {evidence}"));
    assert!(output.status != 0 && output.stderr.contains("a.html"), "{output:?}");
    assert!(shell.files("out") == before);
}
