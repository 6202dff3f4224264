//! Scrubs read a backup to find damage: `backup --verify` runs one, and so does the server itself. The states
//! of a backup are the moments to which it can be restored.
//! `lives/steps/scrubs.rs` damages more kinds of files.
#![cfg(unix)]
#![allow(clippy::disallowed_methods, clippy::unwrap_used)] // These tests use real processes and files.

use std::path::{Path, PathBuf};

use blockdb::unstable::backups::{BackupRequest, ScrubSlice, Scrubber};
use blockdb::{BackupRetention, Code, Db, EraseOptions, MasterKey, Options, doc};
use blockdb_storage::ObjectStoreOptions;
use blockdb_storage::backup::BlockingBucket;
use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::{ports, wait};

use crate::shell::Shell;

/// Changes the last bytes of a file.
fn damage(path: &Path) {
    let mut bytes = std::fs::read(path).unwrap();
    bytes.iter_mut().rev().take(8).for_each(|byte| *byte ^= 0x55);
    std::fs::write(path, bytes).unwrap();
}

/// The files below `folder` whose paths contain `part`.
fn files_matching(shell: &Shell, folder: &str, part: &str) -> Vec<PathBuf> {
    let paths = shell.files(folder).into_iter().map(|(path, _)| path);
    paths.filter(|path| path.to_string_lossy().contains(part)).collect()
}

/// Serves the database `db`, with backups in `nas`.
fn serve(shell: &Shell, db: &str) -> ServerProcess {
    serve_with(shell, db, &[])
}

fn serve_with(shell: &Shell, db: &str, variables: &[(&str, &str)]) -> ServerProcess {
    let mut command =
        shell.blockdb_command(&format!("--db {db} serve --listen {}", ports::ANY_PORT_ADDRESS));
    command.env("BLOCKDB_BACKUP_PLACE", shell.path("nas")).env("BLOCKDB_HEALTH_INTERVAL_MS", "50");
    command.envs(variables.iter().copied());
    ServerProcess::from_command(command)
}

/// Kills the server. Its jobs begin before it reports that it is ready, so their lines can be in both parts of the log.
fn kill_and_read_log(server: ServerProcess) -> String {
    server.startup_log.clone() + &server.log_after_kill()
}

fn back_up(server: &ServerProcess) -> blockdb::Result<blockdb::BackupReport> {
    Db::connect(&server.url)?.backup("")
}

fn upload(bucket: &BlockingBucket, db: &Db) {
    let request = BackupRequest {
        retention: &BackupRetention::default(),
        skipped_groups: &[],
        keeps_state: true,
    };
    bucket.upload_direct_backup(db.database(), request).unwrap();
}

fn await_alert(shell: &Shell, server: &ServerProcess, expected_text: &str) {
    wait::until_ok("the alert is raised", || {
        let health = shell.run_ok(&format!("curl -s {}/health/ready", server.url));
        let is_raised = health.contains(r#""alert":"backup""#) && health.contains(expected_text);
        is_raised.then_some(()).ok_or(health)
    });
}

#[test]
fn the_recovery_folder_verifies_a_backup_and_the_next_backup_repairs_it() {
    let shell = Shell::new();
    shell.run_ok("blockdb init shop && blockdb --db shop create a && blockdb --db shop backup nas");
    shell.run_ok("blockdb --db shop insert a '{}' && blockdb --db shop backup nas");
    let verify_command = "backup --verify nas --recovery shop/recovery";
    let intact_report = shell.run_json(verify_command, 0).remove(0);
    assert_eq!(intact_report["states"].as_array().unwrap().len(), 2);
    assert!(shell.run("blockdb backup --verify nas").stderr.contains("is encrypted"));
    assert_eq!(shell.run("blockdb backup --verify missing").status, 4);

    for deleted_path in ["collections", "encryption*", "encryption.copy", "shard/0/restart"] {
        shell.run_ok(&format!("rm -r nas/{deleted_path}"));
        let output = shell.run(&format!("blockdb {verify_command}"));
        assert!(
            output.status == 3 && output.stderr.contains("next backup repairs"),
            "{deleted_path}: {output:?}"
        );
        shell.run_ok("blockdb --db shop backup nas");
        let repaired = shell.run_json("--db shop backup --verify nas", 0).remove(0);
        assert_eq!(repaired["states"][0], intact_report["states"][0], "{deleted_path}");
    }

    // All states need the new master key after the next backup, as the rotation says.
    shell.run_ok("blockdb key master >> shop/master.key && blockdb --db shop key rotate --master");
    shell.run_json(verify_command, 0);
    shell.run_ok("blockdb --db shop backup nas");
    let with_old_key = "BLOCKDB_MASTER_KEY=shop/recovery/master.key blockdb backup --verify nas";
    assert!(shell.run(with_old_key).stderr.contains("was replaced"));
    shell.run_json(verify_command, 0);
}

#[test]
fn each_changed_byte_of_a_backup_is_found() {
    let shell = Shell::new();
    let db = Db::open(":memory:").unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    events.insert_many((0..20).map(|n| doc! { "n": n })).unwrap();
    db.drop_collection("events", false).unwrap();
    let dir = shell.path("nas");
    db.backup(&dir).unwrap();
    for (path, bytes) in shell.files("nas") {
        // No salt or hash is shorter than this step.
        for offset in (0..bytes.len()).step_by(13) {
            let mut changed = bytes.clone();
            changed[offset] ^= 0x10;
            std::fs::write(&path, changed).unwrap();
            let faults = Options::new().verify_backup(&dir).unwrap().faults;
            assert!(
                faults.iter().any(|fault| fault.file == path),
                "{path:?} at {offset}: {faults:?}"
            );
        }
        db.backup(&dir).unwrap();
        assert_eq!(Options::new().verify_backup(&dir).unwrap().faults, [], "{path:?}");
    }
}

#[test]
fn a_deleted_checkpoint_or_state_costs_no_record_and_the_checkpoint_returns() {
    let shell = Shell::new();
    shell.run_ok(
        "blockdb create a && blockdb insert a '{}' && blockdb create b && blockdb drop b --yes",
    );
    shell.run_ok("blockdb backup nas && blockdb insert a '{}' && blockdb backup nas");
    let first_state_time = &shell.run_json("backup --verify nas", 0)[0]["states"][0]["time"];
    let checkpoints = || shell.run_ok("cat nas/collections/*/checkpoint");
    let checkpoint = checkpoints();
    shell.run_ok("rm nas/collections/*/checkpoint nas/shard/0/restart-*");

    assert_eq!(
        shell.run_json(&format!("--db again restore nas --at {first_state_time}"), 0)[0]["records"],
        1
    );
    shell.run_ok("blockdb backup nas");
    assert_eq!(checkpoints(), checkpoint);
}

#[test]
fn a_repair_that_the_database_cannot_make_changes_no_segment_and_stops_no_backup() {
    let shell = Shell::new();
    shell.run_ok("blockdb create a && seq 500 | sed 's/.*/{\"n\": &}/' | blockdb import a -");
    shell.run_ok("blockdb backup nas");
    let all_files = shell.files("nas").into_iter();
    let (backup_file, mut bytes) = all_files.max_by_key(|(_, bytes)| bytes.len()).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle..middle + 8].fill(0x55);
    let database_file =
        shell.path("data").join(backup_file.strip_prefix(shell.path("nas")).unwrap());
    [&backup_file, &database_file].iter().for_each(|path| std::fs::write(path, &bytes).unwrap());
    shell.run_json("backup --verify nas", 3);

    let output = shell.run("blockdb create b && blockdb backup nas");
    assert!(output.status == 3 && output.stderr.contains("is not repaired"), "{output:?}");
    assert!(
        std::fs::read(&backup_file).unwrap() == bytes
            && files_matching(&shell, "nas", ".dat.tmp").is_empty()
    );
    assert_eq!(shell.run_json("backup --verify nas", 3)[0]["states"].as_array().unwrap().len(), 2);
}

#[test]
fn backups_with_erasures_at_the_same_time_cause_no_false_report() {
    let shell = Shell::new();
    let key = MasterKey::new(&MasterKey::generate());
    let options = || Options::new().master_key(key.clone());
    let db = options().open(shell.path("data")).unwrap();
    let events = db.create_collection("events", Default::default()).unwrap();
    let dir = shell.path("nas");
    let address = shell.path("bucket");
    let open_bucket =
        || BlockingBucket::open(address.to_str().unwrap(), &ObjectStoreOptions::default()).unwrap();
    let erase_options = EraseOptions { reason: "a request".into(), ..EraseOptions::default() };
    let insert_back_up_and_erase = |n: u32| {
        let key = format!("k{n}");
        events.insert((key.as_str(), doc! { "text": "x".repeat(5000) })).unwrap();
        // Probing the lock holds it for a moment.
        wait::until_ok("the folder is free", || db.backup(&dir));
        upload(&open_bucket(), &db);
        events.erase(&[key.as_str()], &erase_options).unwrap();
    };
    insert_back_up_and_erase(0);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| (1..12).for_each(insert_back_up_and_erase));
        while !writer.is_finished() {
            assert_eq!(options().verify_backup(&dir).unwrap().faults, []);
            let scrubber = Scrubber::new(&options(), &address).unwrap();
            assert_eq!(open_bucket().verify(&scrubber).unwrap().faults, []);
        }
    });
}

#[test]
fn each_damaged_object_of_a_direct_backup_is_found_in_slices_and_costs_at_most_its_own_state() {
    let mut lost_state_count = 0;
    for object_index in 0.. {
        let db = Db::open(":memory:").unwrap();
        let events = db.create_collection("events", Default::default()).unwrap();
        events.insert_many((0..200).map(|n| doc! { "n": n })).unwrap();
        let scrubber = db.database().backups().scrubber();
        let shell = Shell::new();
        let address = shell.path("bucket");
        let bucket = BlockingBucket::open(address.to_str().unwrap(), &Default::default()).unwrap();
        upload(&bucket, &db);
        // The objects differ in each round, but the order of their lengths does not.
        let mut objects = files_matching(&shell, "bucket", "/parts/");
        objects.sort_by_key(|path| path.metadata().unwrap().len());
        let Some(object) = objects.get(object_index) else { break };
        let before = bucket.verify(&scrubber).unwrap();
        damage(object);

        let mut faults = Vec::new();
        let mut next_cursor = Some(Default::default());
        while let Some(start) = next_cursor {
            // A slice reads about `bytes_min`, or more if the whole pass would need more than `slices_max` slices.
            let slice = ScrubSlice { start_cursor: start, bytes_min: 1, slices_max: u64::MAX };
            let slice_result = bucket.scrub(&scrubber, &slice).unwrap();
            faults.extend(slice_result.report.faults.into_iter().map(|fault| fault.file));
            next_cursor = slice_result.next_cursor;
        }
        assert_eq!(faults, std::slice::from_ref(object));
        events.insert(doc! {}).unwrap();
        upload(&bucket, &db);
        let after = bucket.verify(&scrubber).unwrap();
        assert!(
            after.faults.is_empty() && files_matching(&shell, "bucket", "/damaged/").is_empty()
        );
        lost_state_count += usize::from(!after.states.contains(&before.states[0]));
    }
    assert_eq!(lost_state_count, 1);
}

#[test]
fn a_server_reads_its_backup_repairs_it_and_raises_the_alert() {
    let shell = Shell::new();
    let server = serve(&shell, "data");
    // The first check of this process came before this backup, so the next process begins the pass.
    wait::until("a backup was made", || {
        (server.startup_log.clone() + &server.log()).contains("a backup was made")
    });
    server.terminate();
    damage(
        files_matching(&shell, "nas", "/parts/")
            .iter()
            .max_by_key(|it| it.metadata().unwrap().len())
            .unwrap(),
    );

    let server = serve(&shell, "data");
    await_alert(&shell, &server, "was repaired at");
    shell.run_json("backup --verify nas", 0);
    assert!(kill_and_read_log(server).contains("the whole backup was read"));
    let server = serve(&shell, "data");
    await_alert(&shell, &server, "was repaired at");
    assert!(!kill_and_read_log(server).contains("the whole backup was read"));
}

#[test]
fn the_leader_of_another_group_supplies_the_blocks_for_a_repair() {
    let shell = Shell::new();
    let client_address = ports::reserve_address();
    let peer = ports::reserve_address();
    shell.run_ok("blockdb create a && blockdb insert a '{}'");
    shell.run_ok(&format!("blockdb cluster init --listen {client_address} --peer-listen {peer}"));
    let server = ServerProcess::start(&shell.path(""), &client_address);
    let run = |arguments: &str| shell.run_ok(&format!("blockdb --db {} {arguments}", server.url));
    run("cluster add-groups 1");
    run("cluster move a --to 1");
    run("backup $PWD/nas");
    files_matching(&shell, "nas", "blockchain_").iter().for_each(|path| damage(path));
    shell.run_json("backup --verify nas", 3);
    run("backup $PWD/nas");
    shell.run_json("backup --verify nas", 0);
    shell.run_ok("blockdb --db again restore nas");
    assert_eq!(shell.run_ok("blockdb --db again count a").trim(), "1");
}

#[test]
fn a_server_remembers_its_backups_until_the_operator_deletes_this_memory() {
    let shell = Shell::new();
    let server = serve(&shell, "data");
    back_up(&server).unwrap();
    server.terminate();
    shell.run_ok("mv nas share && mkdir nas");
    let server = serve(&shell, "data");
    await_alert(&shell, &server, "are gone");
    assert_eq!(back_up(&server).unwrap_err().code(), Code::PreconditionFailed);
    assert!(shell.files("nas").is_empty());
    shell.run_ok("rm data/global_metadata/backups");
    back_up(&server).unwrap();
}

#[test]
fn a_copy_next_to_a_database_does_not_continue_its_backups() {
    let shell = Shell::new();
    let server = serve(&shell, "data");
    back_up(&server).unwrap();
    server.terminate();

    shell.run_ok("cp -a data copy");
    let refusal = back_up(&serve(&shell, "copy")).unwrap_err();
    assert!(refusal.detail().contains("a clone"), "{refusal}");
    back_up(&serve(&shell, "data")).unwrap();
    back_up(&serve(&shell, "copy")).unwrap_err();
}

#[test]
fn a_take_over_continues_the_backup_only_if_the_database_has_all_of_it() {
    for (db, successor_count) in [("early", "1\n"), ("late", "0\n")] {
        let shell = Shell::new();
        shell.run_ok("blockdb create a && blockdb backup nas && blockdb --db early restore nas");
        shell
            .run_ok("blockdb insert a '{}' && blockdb backup nas && blockdb --db late restore nas");
        let refusal = back_up(&serve(&shell, db)).unwrap_err();
        let value = refusal.detail().rsplit('"').nth(1).unwrap();
        back_up(&serve_with(&shell, db, &[("BLOCKDB_BACKUP_TAKE_OVER", value)])).unwrap();
        assert_eq!(shell.run_ok("ls nas | grep restore- | wc -l").trim_start(), successor_count);
        shell.run_ok("blockdb --db again restore nas");
        let count = |db: &str| shell.run_ok(&format!("blockdb --db {db} count a"));
        assert_eq!(count("again"), count(db));
    }
}
