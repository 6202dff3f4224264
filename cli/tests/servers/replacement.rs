//! Restores with the recovery folder: trials, and servers that replace their original.
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "a test")]

use crate::shell::guarded::Guarded;
use crate::shell::{Shell, golden};

/// Inserts a record into the folder `shop`, and returns its commit time.
fn insert(shell: &Shell, key: &str) -> String {
    let inserted = shell.json(&format!("--db shop insert orders --key {key} '{{}}'"), 0);
    inserted[0]["timestamp"].as_str().unwrap().to_owned()
}

/// The server in `folder` takes the old tokens, signs with the old key, publishes, and makes backups.
fn assert_guarded(guarded: &Guarded, folder: &str) {
    let server = guarded.serve(folder);
    guarded.ok("app", "insert orders --key after '{}'");
    guarded.shell.ok(&format!("blockdb --db {folder} backup --now"));
    guarded.ok("auditor", "verify --verifier-key safe/auditor/auditor.key");
    guarded.until_ok(&format!("find {folder}/checkpoints | grep 'orders.[0-9]*/.*checkpoint'"));
    assert!(!server.log().contains("protection"), "{}", server.log());
    assert!(server.terminate().success());
}

#[test]
fn a_lost_machine_comes_back_from_the_backup_and_the_recovery_folder() {
    let guarded = Guarded::init(Shell::new(), "--host db.example.com");
    let shell = &guarded.shell;
    // The copy of the settings in the recovery folder does not have this destination.
    guarded.append("shop", &format!("[backup]\nplace = {:?}\n", shell.path("share")));
    let server = guarded.serve("shop");
    guarded.ok("app", "create orders");
    guarded.ok("app", "insert orders --key before '{}'");
    guarded.ok("operator", "backup --now");
    guarded.ok("operator", "erasures");
    let refused = shell.run(&guarded.client(guarded.port, "app", "erasures"));
    assert!(refused.stderr.contains(r#""erase" or "backup""#), "{refused:?}");
    server.kill();

    let steps =
        shell.ok("rm -r shop && blockdb --db again restore share --recovery safe --replace");
    assert!(
        steps.contains("  accept blockdb.local/") && steps.contains("is for db.example.com"),
        "{steps}"
    );
    guarded.use_own_port("again");
    assert_guarded(&guarded, "again");
    let report = shell.json("--db trial restore share --recovery safe", 0);
    assert!(report.iter().any(|it| it["name"] == "orders" && it["records"] == 2), "{report:?}");
}

#[test]
fn a_restore_to_a_moment_keeps_the_old_backup_and_begins_a_new_one() {
    let guarded = Guarded::init(Shell::new(), "");
    let shell = &guarded.shell;
    shell.ok("blockdb --db shop create orders");
    let good = insert(shell, "good");
    let bad = insert(shell, "bad");
    shell.ok("blockdb --db shop backup shop/backup");
    let old = shell.files("shop/backup/collections");

    let restore = format!("blockdb --db shop restore shop/backup --recovery safe --at {good}");
    assert!(shell.run(&restore).stderr.contains("add --replace"));
    assert!(shell.run(&format!("{restore} --replace")).stderr.contains("still has a database"));
    let steps = shell.ok(&format!("mv shop/data old && {restore} --replace"));
    assert!(steps.contains("shop/backup-restore-"), "{steps}");
    assert_guarded(&guarded, "shop");
    assert_eq!(shell.ok("blockdb --db shop count orders"), "2\n");
    assert!(shell.files("shop/backup/collections") == old);

    // The old address leads to the history that is in use, except for times before the replacement.
    let restored = |name: &str, options: &str| {
        shell.ok(&format!("blockdb --db {name} restore shop/backup --recovery safe {options}"));
        shell.ok(&format!("BLOCKDB_MASTER_KEY=safe/master.key blockdb --db {name} export orders"))
    };
    let current = restored("current", "");
    assert!(current.contains("\"after\"") && !current.contains("\"bad\""), "{current}");
    assert!(restored("abandoned", &format!("--at {bad}")).contains("\"bad\""));
    let ran = shell.run("blockdb backup --verify shop/backup --recovery safe");
    assert!(ran.status == 0 && ran.stderr.contains("continue in"), "{ran:?}");
}

#[test]
fn a_missing_backup_is_never_answered_with_the_abandoned_history() {
    let guarded = Guarded::init(Shell::new(), "");
    let shell = &guarded.shell;
    let restore = "restore shop/backup --recovery safe";
    let replace = |time: &str| {
        shell.ok(&format!("rm -r shop/data && blockdb --db shop {restore} --replace --at {time}"));
        shell.ok("ls -d shop/backup-restore-* | tail -n 1").trim().to_owned()
    };
    shell.ok("blockdb --db shop create orders");
    let good = insert(shell, "good");
    insert(shell, "bad");
    shell.ok("blockdb --db shop backup shop/backup");
    let assert_refused = |arguments: &str| {
        let ran = shell.run(&format!("blockdb --db refused {arguments}"));
        assert!(ran.status == 4 && ran.stderr.contains(&format!("--at {good}")), "{ran:?}");
    };

    // The new server is lost before its first backup, and the advice brings it back.
    let middle = replace(&good);
    assert_refused(restore);
    assert_eq!(replace(&good), middle);
    let second = insert(shell, "second");
    insert(shell, "worse");
    shell.ok(&format!("blockdb --db shop backup {middle}"));
    shell.ok(&format!("blockdb --db shop backup {}", replace(&second)));

    shell.ok(&format!("find {middle} -mindepth 1 ! -name continued -delete"));
    assert_refused(&format!("{restore} --at {second}"));
    let report = shell.json(&format!("--db current {restore}"), 0);
    assert!(report.iter().any(|it| it["name"] == "orders" && it["records"] == 2), "{report:?}");

    shell.ok(&format!("rm -r {middle}"));
    assert_refused(restore);
    assert_refused("backup --verify shop/backup --recovery safe");
}

#[test]
fn a_server_that_is_restored_from_an_older_copy_of_its_backup_can_make_backups() {
    let guarded = Guarded::init(Shell::new(), "");
    let shell = &guarded.shell;
    shell.ok("blockdb --db shop create orders && blockdb --db shop backup weekly");
    insert(shell, "later");
    shell.ok("blockdb --db shop backup shop/backup && rm -r shop/data");
    let restore =
        "blockdb --db shop restore weekly --recovery safe --replace --at 2200-01-01T09:00:00";
    assert!(shell.run(restore).stderr.contains("is in the future"));
    let ran = shell.run(&format!("{restore}Z"));
    assert!(ran.status == 0 && ran.stderr.contains("the backup ends there"), "{ran:?}");
    assert_guarded(&guarded, "shop");
}

#[test]
fn a_trial_signs_publishes_and_backs_up_nothing_even_with_the_settings_of_its_original() {
    let guarded = Guarded::init(Shell::new(), "");
    let shell = &guarded.shell;
    shell.ok("blockdb --db shop create orders && blockdb --db shop backup shop/backup");
    let before = shell.files("shop");
    shell.ok("blockdb --db trial restore shop/backup --recovery safe");
    let server = guarded.serve("--db trial --config shop/blockdb.toml");
    guarded.ok("app", "insert orders '{}'");
    for (token, command) in [("app", "checkpoint orders"), ("operator", "backup --now")] {
        assert_ne!(shell.run(&guarded.client(guarded.port, token, command)).status, 0, "{command}");
    }
    assert!(server.terminate().success());
    assert!(shell.files("shop") == before);
}

#[test]
fn revocations_stay_in_force_and_bring_their_replacements() {
    let guarded = Guarded::init(Shell::new(), "");
    let shell = &guarded.shell;
    shell.ok("blockdb --db shop create orders");
    let good = insert(shell, "good");
    let key = shell.json("--db shop key list", 0)[0]["id"].as_str().unwrap().to_owned();
    shell.ok("mv safe/tokens/app.token safe/tokens/stolen.token");
    for command in [
        "token create app-2 --role writer > safe/tokens/app.token",
        "token create intruder --role eraser > safe/tokens/intruder.token",
        "token revoke app",
        "key rotate",
        &format!("key revoke {key} > safe/auditor/auditor.key"),
        "backup shop/backup",
    ] {
        shell.ok(&format!("blockdb --db shop {command}"));
    }

    shell.ok("cp shop/data/global_metadata/keys/* safe/keys && rm -r shop/data");
    let ran = shell.run(&format!(
        "blockdb --db shop restore shop/backup --recovery safe --replace --at {good}"
    ));
    for note in [
        "\"app\" was revoked",
        "\"intruder\" was created since, and is not",
        &format!("{key} was revoked"),
    ] {
        assert!(ran.status == 0 && ran.stderr.contains(note), "{note}: {ran:?}");
    }
    assert_guarded(&guarded, "shop");
    let _server = guarded.serve("shop");
    for token in ["stolen", "intruder"] {
        let ran = shell.run(&guarded.client(guarded.port, token, "collections"));
        assert!(ran.stderr.contains("unauthenticated"), "{token}: {ran:?}");
    }
}

#[test]
fn the_folder_of_an_earlier_init_is_served_checked_and_replaced() {
    for shell in golden::unpack_init() {
        let guarded = Guarded::of(shell);
        let shell = &guarded.shell;
        let export = "blockdb --db shop export orders | cmp - orders.jsonl";
        shell.ok(export);
        shell.ok("blockdb check period.html --verifier-key auditor.key && blockdb --db shop verify --verifier-key auditor.key");
        assert_eq!(
            shell.ok("blockdb --db shop count orders --since 2026-03-02 --until 2026-03-02"),
            "1\n"
        );
        shell
            .ok("blockdb backup --verify shop/backup --recovery safe && cp -r shop/backup earlier");

        let server = guarded.serve("shop");
        guarded.ok("operator", "backup --now");
        assert!(server.terminate().success());
        let record = &shell.json("--db shop get _system protections", 0)[0]["document"];
        let names: Vec<&String> = record["protections"].as_object().unwrap().keys().collect();
        assert_eq!(names.len(), 4, "{names:?}");

        shell.ok("rm -r shop && blockdb --db shop restore earlier --recovery safe --replace");
        shell.ok(export);
        guarded.use_own_port("shop");
        assert_guarded(&guarded, "shop");
    }
}
