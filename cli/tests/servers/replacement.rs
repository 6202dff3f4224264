//! Restores with the recovery folder, in which `init` keeps the key for a lost machine:
//! trial restores, and servers that replace their original.
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "a test")]

mod bucket;
mod destinations;
mod drills;
mod following;
mod life;
mod operator_lives;
mod owners;
mod real_service;
mod recovery_keys;
mod site;

use crate::shell::protected_server::ProtectedServer;
use crate::shell::{Shell, golden};

/// Inserts a record into the folder `shop`, and returns its commit time.
fn insert(shell: &Shell, key: &str) -> String {
    let inserted = shell.run_json(&format!("--db shop insert orders --key {key} '{{}}'"), 0);
    inserted[0]["timestamp"].as_str().unwrap().to_owned()
}

/// The server in `folder` takes the old tokens, signs with the old key, publishes, and makes backups.
fn assert_protections_work(protected: &ProtectedServer, folder: &str) {
    let server = protected.serve(folder);
    protected.run_ok_as("app", "insert orders --key after '{}'");
    protected.shell.run_ok(&format!("blockdb --db {folder} backup --now"));
    protected.run_ok_as("auditor", "verify --verifier-key safe/auditor/auditor.key");
    protected
        .retry_until_ok(&format!("find {folder}/checkpoints | grep 'orders.[0-9]*/.*checkpoint'"));
    assert!(!server.log().contains("protection"), "{}", server.log());
    assert!(server.terminate().success());
}

#[test]
fn a_lost_machine_comes_back_from_the_backup_and_the_recovery_folder() {
    let protected = ProtectedServer::run_init(Shell::new(), "--host db.example.com");
    let shell = &protected.shell;
    // The copy of the settings in the recovery folder does not have this destination.
    protected.append_settings("shop", &format!("[backup]\nplace = {:?}\n", shell.path("share")));
    let server = protected.serve("shop");
    protected.run_ok_as("app", "create orders");
    protected.run_ok_as("app", "insert orders --key before '{}'");
    protected.run_ok_as("operator", "backup --now");
    protected.run_ok_as("operator", "erasures");
    let refusal = shell.run(&protected.client_command(protected.port, "app", "erasures"));
    assert!(refusal.stderr.contains(r#""erase" or "backup""#), "{refusal:?}");
    server.kill();

    let next_steps =
        shell.run_ok("rm -r shop && blockdb --db again restore share --recovery safe --replace");
    assert!(
        next_steps.contains("  accept blockdb.local/")
            && next_steps.contains("is for db.example.com"),
        "{next_steps}"
    );
    assert_protections_work(&protected, "again");
    let report = shell.run_json("--db trial restore share --recovery safe", 0);
    assert!(report.iter().any(|it| it["name"] == "orders" && it["records"] == 2), "{report:?}");
}

#[test]
fn a_restore_to_a_moment_keeps_the_old_backup_and_begins_a_new_one() {
    let protected = ProtectedServer::run_init(Shell::new(), "");
    let shell = &protected.shell;
    shell.run_ok("blockdb --db shop create orders");
    let good_time = insert(shell, "good");
    let bad_time = insert(shell, "bad");
    shell.run_ok("blockdb --db shop backup shop/backup");
    let old_backup_files = shell.files("shop/backup/collections");

    let restore = format!("blockdb --db shop restore shop/backup --recovery safe --at {good_time}");
    assert!(shell.run(&restore).stderr.contains("add --replace"));
    assert!(shell.run(&format!("{restore} --replace")).stderr.contains("still has a database"));
    let next_steps = shell.run_ok(&format!("mv shop/data old && {restore} --replace"));
    assert!(next_steps.contains("shop/backup/restore-"), "{next_steps}");
    assert_protections_work(&protected, "shop");
    assert_eq!(shell.run_ok("blockdb --db shop count orders"), "2\n");
    assert!(shell.files("shop/backup/collections") == old_backup_files);

    // The old address leads to the history that is in use, except for times before the replacement.
    let restore_and_export = |name: &str, options: &str| {
        shell.run_ok(&format!("blockdb --db {name} restore shop/backup --recovery safe {options}"));
        shell.run_ok(&format!(
            "BLOCKDB_MASTER_KEY=safe/master.key blockdb --db {name} export orders"
        ))
    };
    let current = restore_and_export("current", "");
    assert!(current.contains("\"after\"") && !current.contains("\"bad\""), "{current}");
    assert!(restore_and_export("abandoned", &format!("--at {bad_time}")).contains("\"bad\""));
    let output = shell.run("blockdb backup --verify shop/backup --recovery safe");
    assert!(output.status == 0 && output.stderr.contains("continue in"), "{output:?}");
}

#[test]
fn a_missing_backup_is_never_answered_with_the_abandoned_history() {
    let protected = ProtectedServer::run_init(Shell::new(), "");
    let shell = &protected.shell;
    let restore = "restore shop/backup --recovery safe";
    let replace_and_get_new_backup = |time: &str| {
        shell.run_ok(&format!(
            "rm -r shop/data && blockdb --db shop {restore} --replace --at {time}"
        ));
        // The server begins the new backup when it starts. It is lost before this has a state.
        let server = protected.serve("shop");
        protected.run_ok_as("operator", "backup --now");
        assert!(server.terminate().success());
        shell.run_ok("cd \"$(ls -d shop/backup/restore-* | tail -n 1)\" && find . -mindepth 1 -maxdepth 1 ! -name owners -exec rm -r {} +");
        shell.run_ok("rm -f shop/data/global_metadata/backups");
        shell.run_ok("ls -d shop/backup/restore-* | tail -n 1").trim().to_owned()
    };
    shell.run_ok("blockdb --db shop create orders");
    let good_time = insert(shell, "good");
    insert(shell, "bad");
    shell.run_ok("blockdb --db shop backup shop/backup");
    let assert_refused = |arguments: &str| {
        let output = shell.run(&format!("blockdb --db refused {arguments}"));
        assert!(
            output.status == 4 && output.stderr.contains(&format!("--at {good_time}")),
            "{output:?}"
        );
    };

    // The new server is lost before its first backup, and the advice brings it back.
    let middle_backup = replace_and_get_new_backup(&good_time);
    assert_refused(restore);
    assert_eq!(replace_and_get_new_backup(&good_time), middle_backup);
    let second_time = insert(shell, "second");
    insert(shell, "worse");
    shell.run_ok(&format!("blockdb --db shop backup {middle_backup}"));
    shell.run_ok(&format!("blockdb --db shop backup {}", replace_and_get_new_backup(&second_time)));

    shell.run_ok(&format!(
        "find {middle_backup} -mindepth 1 -maxdepth 1 ! -name owners -exec rm -r {{}} +"
    ));
    assert_refused(&format!("{restore} --at {second_time}"));
    let report = shell.run_json(&format!("--db current {restore}"), 0);
    assert!(report.iter().any(|it| it["name"] == "orders" && it["records"] == 2), "{report:?}");

    shell.run_ok(&format!("rm -r {middle_backup}"));
    assert_refused(restore);
    assert_refused("backup --verify shop/backup --recovery safe");
}

#[test]
fn a_server_that_is_restored_from_an_older_copy_of_its_backup_can_make_backups() {
    let protected = ProtectedServer::run_init(Shell::new(), "");
    let shell = &protected.shell;
    shell.run_ok("blockdb --db shop create orders && blockdb --db shop backup weekly");
    insert(shell, "later");
    shell.run_ok("blockdb --db shop backup shop/backup && rm -r shop/data");
    let restore =
        "blockdb --db shop restore weekly --recovery safe --replace --at 2200-01-01T09:00:00";
    assert!(shell.run(restore).stderr.contains("is in the future"));
    let output = shell.run(&format!("{restore}Z"));
    assert!(output.status == 0 && output.stderr.contains("the backup ends there"), "{output:?}");
    assert_protections_work(&protected, "shop");
}

#[test]
fn a_trial_signs_publishes_and_backs_up_nothing_even_with_the_settings_of_its_original() {
    let protected = ProtectedServer::run_init(Shell::new(), "");
    let shell = &protected.shell;
    shell.run_ok("blockdb --db shop create orders && blockdb --db shop backup shop/backup");
    let before = shell.files("shop");
    shell.run_ok("blockdb --db trial restore shop/backup --recovery safe");
    let server = protected.serve("--db trial --config shop/blockdb.toml");
    protected.run_ok_as("app", "insert orders '{}'");
    for (token, command, code, cause) in [
        ("app", "checkpoint orders", "invalid_argument", "the signing key is kept outside"),
        ("operator", "backup --now", "precondition_failed", "this database is a restored copy"),
    ] {
        let command = format!("--output json {command}");
        let output = shell.run(&protected.client_command(protected.port, token, &command));
        let error: serde_json::Value = serde_json::from_str(&output.stderr).unwrap();
        assert_eq!(error["code"], code, "{output:?}");
        assert!(error["detail"].as_str().unwrap().starts_with(cause), "{output:?}");
    }
    assert!(server.terminate().success());
    assert!(shell.files("shop") == before);
}

#[test]
fn revocations_stay_in_force_and_bring_their_replacements() {
    let protected = ProtectedServer::run_init(Shell::new(), "");
    let shell = &protected.shell;
    shell.run_ok("blockdb --db shop create orders");
    let good_time = insert(shell, "good");
    let key = shell.run_json("--db shop key list", 0)[0]["id"].as_str().unwrap().to_owned();
    shell.run_ok("mv safe/tokens/app.token safe/tokens/stolen.token");
    for command in [
        "token create app-2 --role writer > safe/tokens/app.token",
        "token create intruder --role eraser > safe/tokens/intruder.token",
        "token revoke app",
        "key rotate",
        &format!("key revoke {key} > safe/auditor/auditor.key"),
        "backup shop/backup",
    ] {
        shell.run_ok(&format!("blockdb --db shop {command}"));
    }

    shell.run_ok("rm -r shop/data");
    let output = shell.run(&format!(
        "blockdb --db shop restore shop/backup --recovery safe --replace --at {good_time}"
    ));
    for note in [
        "\"app\" was revoked",
        "\"intruder\" was created since, and is not",
        &format!("{key} was revoked"),
    ] {
        assert!(output.status == 0 && output.stderr.contains(note), "{note}: {output:?}");
    }
    assert_protections_work(&protected, "shop");
    let _server = protected.serve("shop");
    for token in ["stolen", "intruder"] {
        let output = shell.run(&protected.client_command(protected.port, token, "collections"));
        assert!(output.stderr.contains("unauthenticated"), "{token}: {output:?}");
    }
}

#[test]
fn the_folder_of_an_earlier_init_is_served_checked_and_replaced() {
    for shell in golden::unpack_server_folders() {
        let protected = ProtectedServer::from_existing(shell);
        let shell = &protected.shell;
        let compare_export_command = "blockdb --db shop export orders | cmp - orders.jsonl";
        shell.run_ok(compare_export_command);
        shell.run_ok("blockdb check period.html --verifier-key auditor.key && blockdb --db shop verify --verifier-key auditor.key");
        assert_eq!(
            shell.run_ok("blockdb --db shop count orders --since 2026-03-02 --until 2026-03-02"),
            "1\n"
        );
        // The backup is intact, but too old for the drill.
        let drill = shell.run("blockdb backup --verify shop/backup --recovery safe");
        assert!(
            drill.status != 0 && drill.stderr.contains("the drill has not passed"),
            "{drill:?}"
        );
        shell.run_ok("cp -r shop/backup earlier");

        let server = protected.serve("shop");
        protected.run_ok_as("operator", "backup --now");
        assert!(server.terminate().success());
        let record = &shell.run_json("--db shop get _system protections", 0)[0]["document"];
        let names: Vec<&String> = record["protections"].as_object().unwrap().keys().collect();
        assert_eq!(names.len(), 4, "{names:?}");

        shell.run_ok("rm -r shop && blockdb --db shop restore earlier --recovery safe --replace");
        shell.run_ok(compare_export_command);
        protected.configure_reserved_port("shop");
        assert_protections_work(&protected, "shop");
    }
}
