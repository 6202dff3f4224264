//! Backups are read: by `backup --verify`, and by the server itself. `lives/steps/scrubs.rs` damages more kinds of files.
#![cfg(unix)]
#![allow(clippy::disallowed_methods, clippy::unwrap_used)] // These tests use real processes and files.

use std::path::{Path, PathBuf};

use blockdb::hosting::backups::{ScrubSlice, Scrubber};
use blockdb::{BackupRetention, Code, Db, EraseOptions, MasterKey, Options, doc};
use blockdb_storage::PlaceOptions;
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
fn files(shell: &Shell, folder: &str, part: &str) -> Vec<PathBuf> {
    let paths = shell.files(folder).into_iter().map(|(path, _)| path);
    paths.filter(|path| path.to_string_lossy().contains(part)).collect()
}

/// Serves the database `db`, with backups in `nas`.
fn serve(shell: &Shell, db: &str) -> ServerProcess {
    let mut command = shell.blockdb(&format!("--db {db} serve --listen {}", ports::ANY));
    command.env("BLOCKDB_BACKUP_PLACE", shell.path("nas")).env("BLOCKDB_HEALTH_INTERVAL_MS", "50");
    ServerProcess::from_command(command)
}

/// Kills the server. Its jobs begin before it reports that it is ready, so their lines can be in both parts of the log.
fn whole_log(server: ServerProcess) -> String {
    server.startup_log.clone() + &server.log_after_kill()
}

fn back_up(server: &ServerProcess) -> blockdb::Result<blockdb::BackupReport> {
    Db::connect(&server.url)?.backup("")
}

fn await_alert(shell: &Shell, server: &ServerProcess, words: &str) {
    wait::until_ok("the alert is raised", || {
        let health = shell.ok(&format!("curl -s {}/health/ready", server.url));
        let is_raised = health.contains(r#""alert":"backup""#) && health.contains(words);
        is_raised.then_some(()).ok_or(health)
    });
}

#[test]
fn the_recovery_folder_verifies_a_backup_and_the_next_backup_repairs_it() {
    let shell = Shell::new();
    shell.ok("blockdb init shop && blockdb --db shop create a && blockdb --db shop backup nas");
    shell.ok("blockdb --db shop insert a '{}' && blockdb --db shop backup nas");
    let verify = "backup --verify nas --recovery shop/recovery";
    let intact = shell.json(verify, 0).remove(0);
    assert_eq!(intact["states"].as_array().unwrap().len(), 2);
    assert!(shell.run("blockdb backup --verify nas").stderr.contains("is encrypted"));
    assert_eq!(shell.run("blockdb backup --verify missing").status, 4);

    for lost in ["collections", "encryption*", "encryption.copy", "shard/0/restart"] {
        shell.ok(&format!("rm -r nas/{lost}"));
        let ran = shell.run(&format!("blockdb {verify}"));
        assert!(ran.status == 3 && ran.stderr.contains("next backup repairs"), "{lost}: {ran:?}");
        shell.ok("blockdb --db shop backup nas");
        let repaired = shell.json("--db shop backup --verify nas", 0).remove(0);
        assert_eq!(repaired["states"][0], intact["states"][0], "{lost}");
    }

    // All states need the new master key after the next backup, as the rotation says.
    shell.ok("blockdb key master >> shop/master.key && blockdb --db shop key rotate --master");
    shell.json(verify, 0);
    shell.ok("blockdb --db shop backup nas");
    for command in [verify, "--db trial restore nas --recovery shop/recovery"] {
        let refusal = shell.run(&format!("blockdb {command}")).stderr;
        assert!(refusal.contains("was replaced") && refusal.contains("renew"), "{refusal}");
    }
    shell.ok(&format!("cp shop/master.key shop/recovery && blockdb {verify}"));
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
        for at in (0..bytes.len()).step_by(13) {
            let mut changed = bytes.clone();
            changed[at] ^= 0x10;
            std::fs::write(&path, changed).unwrap();
            let faults = Options::new().verify_backup(&dir).unwrap().faults;
            assert!(faults.iter().any(|fault| fault.file == path), "{path:?} at {at}: {faults:?}");
        }
        db.backup(&dir).unwrap();
        assert_eq!(Options::new().verify_backup(&dir).unwrap().faults, [], "{path:?}");
    }
}

#[test]
fn a_deleted_checkpoint_or_state_costs_no_record_and_the_checkpoint_returns() {
    let shell = Shell::new();
    shell.ok(
        "blockdb create a && blockdb insert a '{}' && blockdb create b && blockdb drop b --yes",
    );
    shell.ok("blockdb backup nas && blockdb insert a '{}' && blockdb backup nas");
    let first = &shell.json("backup --verify nas", 0)[0]["states"][0]["time"];
    let checkpoint = shell.ok("cat nas/collections/*/checkpoint");
    shell.ok("rm nas/collections/*/checkpoint nas/shard/0/restart-*");

    assert_eq!(shell.json(&format!("--db again restore nas --at {first}"), 0)[0]["records"], 1);
    shell.ok("blockdb backup nas");
    assert_eq!(shell.ok("cat nas/collections/*/checkpoint"), checkpoint);
}

#[test]
fn a_repair_that_the_database_cannot_make_changes_no_segment_and_stops_no_backup() {
    let shell = Shell::new();
    shell.ok("blockdb create a && seq 500 | sed 's/.*/{\"n\": &}/' | blockdb import a -");
    shell.ok("blockdb backup nas");
    let all = shell.files("nas").into_iter();
    let (copy, mut bytes) = all.max_by_key(|(_, bytes)| bytes.len()).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle..middle + 8].fill(0x55);
    let original = shell.path("data").join(copy.strip_prefix(shell.path("nas")).unwrap());
    [&copy, &original].iter().for_each(|path| std::fs::write(path, &bytes).unwrap());
    shell.json("backup --verify nas", 3);

    let ran = shell.run("blockdb create b && blockdb backup nas");
    assert!(ran.status == 3 && ran.stderr.contains("is not repaired"), "{ran:?}");
    assert!(std::fs::read(&copy).unwrap() == bytes && files(&shell, "nas", ".dat.tmp").is_empty());
    assert_eq!(shell.json("backup --verify nas", 3)[0]["states"].as_array().unwrap().len(), 2);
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
    let open =
        || BlockingBucket::open(address.to_str().unwrap(), &PlaceOptions::default()).unwrap();
    let erasure = EraseOptions { reason: "a request".into(), ..EraseOptions::default() };
    let round = |n: u32| {
        let key = format!("k{n}");
        events.insert((key.as_str(), doc! { "text": "x".repeat(5000) })).unwrap();
        // A look at the lock holds it for a moment.
        wait::until_ok("the folder is free", || db.backup(&dir));
        open().store(db.database(), &BackupRetention::default(), &[]).unwrap();
        events.erase(&[key.as_str()], &erasure).unwrap();
    };
    round(0);
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| (1..12).for_each(round));
        while !writer.is_finished() {
            assert_eq!(options().verify_backup(&dir).unwrap().faults, []);
            let scrubber = Scrubber::new(&options(), &address).unwrap();
            assert_eq!(open().verify(&scrubber).unwrap().faults, []);
        }
    });
}

#[test]
fn each_damaged_object_of_a_direct_backup_is_found_in_slices_and_costs_at_most_its_own_state() {
    let mut lost_states = 0;
    for number in 0.. {
        let db = Db::open(":memory:").unwrap();
        let events = db.create_collection("events", Default::default()).unwrap();
        events.insert_many((0..200).map(|n| doc! { "n": n })).unwrap();
        let scrubber = db.database().backups().scrubber();
        let shell = Shell::new();
        let address = shell.path("bucket");
        let bucket = BlockingBucket::open(address.to_str().unwrap(), &Default::default()).unwrap();
        let store = || bucket.store(db.database(), &BackupRetention::default(), &[]).unwrap();
        store();
        // The objects differ in each round, but the order of their lengths does not.
        let mut objects = files(&shell, "bucket", "/parts/");
        objects.sort_by_key(|path| path.metadata().unwrap().len());
        let Some(object) = objects.get(number) else { break };
        let before = bucket.verify(&scrubber).unwrap();
        damage(object);

        let mut faults = Vec::new();
        let mut next = Some(Default::default());
        while let Some(start) = next {
            let slice = ScrubSlice { start, bytes_min: 1, slices_max: u64::MAX };
            let scrubbed = bucket.scrub(&scrubber, &slice).unwrap();
            faults.extend(scrubbed.report.faults.into_iter().map(|fault| fault.file));
            next = scrubbed.next;
        }
        assert_eq!(faults, std::slice::from_ref(object));
        events.insert(doc! {}).unwrap();
        store();
        let after = bucket.verify(&scrubber).unwrap();
        assert!(after.faults.is_empty() && files(&shell, "bucket", "/damaged/").is_empty());
        lost_states += usize::from(!after.states.contains(&before.states[0]));
    }
    assert_eq!(lost_states, 1);
}

#[test]
fn a_server_reads_its_backup_repairs_it_and_raises_the_alert() {
    let shell = Shell::new();
    let server = serve(&shell, "data");
    // The first look of this process came before this backup, so the next process begins the pass.
    wait::until("a backup was made", || {
        (server.startup_log.clone() + &server.log()).contains("a backup was made")
    });
    server.terminate();
    files(&shell, "nas", "blockchain_").iter().for_each(|path| damage(path));

    let server = serve(&shell, "data");
    await_alert(&shell, &server, "was repaired at");
    shell.json("backup --verify nas", 0);
    assert!(whole_log(server).contains("the whole backup was read"));
    let server = serve(&shell, "data");
    await_alert(&shell, &server, "was repaired at");
    assert!(!whole_log(server).contains("the whole backup was read"));
}

#[test]
fn the_leader_of_another_group_supplies_the_blocks_for_a_repair() {
    let shell = Shell::new();
    let own = ports::reserve_address();
    let peer = ports::reserve_address();
    shell.ok("blockdb create a && blockdb insert a '{}'");
    shell.ok(&format!("blockdb cluster init --listen {own} --peer-listen {peer}"));
    let server = ServerProcess::start(&shell.path(""), &own);
    let run = |arguments: &str| shell.ok(&format!("blockdb --db {} {arguments}", server.url));
    run("cluster add-groups 1");
    run("cluster move a --to 1");
    run("backup $PWD/nas");
    files(&shell, "nas", "blockchain_").iter().for_each(|path| damage(path));
    shell.json("backup --verify nas", 3);
    run("backup $PWD/nas");
    shell.json("backup --verify nas", 0);
    shell.ok("blockdb --db again restore nas");
    assert_eq!(shell.ok("blockdb --db again count a").trim(), "1");
}

#[test]
fn a_server_remembers_its_backups_until_the_operator_deletes_this_memory() {
    let shell = Shell::new();
    let server = serve(&shell, "data");
    back_up(&server).unwrap();
    server.terminate();
    shell.ok("mv nas share && mkdir nas");
    let server = serve(&shell, "data");
    await_alert(&shell, &server, "are gone");
    assert_eq!(back_up(&server).unwrap_err().code(), Code::PreconditionFailed);
    assert!(shell.files("nas").is_empty());
    shell.ok("rm data/global_metadata/backups");
    back_up(&server).unwrap();
}

#[test]
fn a_moved_database_continues_its_backups_and_a_copy_next_to_it_does_not() {
    let shell = Shell::new();
    let server = serve(&shell, "old");
    back_up(&server).unwrap();
    server.terminate();
    shell.ok("cp -a old data");
    let server = serve(&shell, "data");
    back_up(&server).unwrap();
    server.terminate();

    shell.ok("cp -a data copy");
    let original = serve(&shell, "data");
    let refusal = back_up(&serve(&shell, "copy")).unwrap_err();
    assert!(refusal.detail().contains("is a copy of"), "{refusal}");
    back_up(&original).unwrap();
    original.terminate();
    back_up(&serve(&shell, "copy")).unwrap_err();
}

#[test]
fn a_take_over_is_offered_only_to_a_database_that_has_all_of_the_backup() {
    let shell = Shell::new();
    shell.ok("blockdb create a && blockdb backup nas && blockdb --db early restore nas");
    shell.ok("blockdb insert a '{}' && blockdb backup nas && blockdb --db late restore nas");
    for (db, is_offered) in [("early", false), ("late", true)] {
        let refusal = back_up(&serve(&shell, db)).unwrap_err();
        assert_eq!(refusal.detail().contains("take_over"), is_offered, "{refusal}");
    }
}
