//! Single cases of a stale recovery folder, of keys and credentials from other sources, and of successors in a bucket.

use super::site::{BACK_UP_NOW, Keys, Site};

const BACK_UP_BY_HAND: &str = "blockdb --db shop backup share";

/// Restores the state before a mistake, and makes a backup of the new server. Returns the output of the restore.
fn undo_a_mistake(site: &Site) -> String {
    let good_time = site.insert("good");
    site.insert("bad");
    site.serve_and_back_up();
    let restore = site.restore_command("shop", &format!("--replace --at {good_time}"));
    let output = site.run_ok(&format!("rm -r shop/data && {restore}"));
    site.insert("after");
    site.serve_and_back_up();
    output
}

#[test]
fn a_drill_passes_with_a_harmless_difference_but_not_with_a_stale_or_unchecked_backup() {
    const VERDICT: &str = "the recovery folder safe can rebuild the server";
    let site = Site::with_folder();
    site.protected.append_settings("shop", "[alerts]\noutage_seconds_max = 60\n");
    site.run_ok(BACK_UP_BY_HAND);
    let passed = site.run_ok(&site.drill_command());
    assert!(passed.contains("warning:") && passed.contains(VERDICT), "{passed}");

    let shell = &site.protected.shell;
    let needs: serde_json::Value = serde_json::from_slice(&shell.read("share/needs")).unwrap();
    let two_days_ago_us = needs["time_us"].as_i64().unwrap() - 48 * 3600 * 1_000_000;
    // The first field dates a backup by hand, and the second one a scheduled backup.
    for field in ["time_us", "next_backup_us"] {
        let mut stale = needs.clone();
        stale[field] = two_days_ago_us.into();
        shell.write("share/needs", stale.to_string());
        let error = site.run_refused(&site.drill_command(), "the next backup was due");
        assert!(!error.contains(VERDICT), "{error}");
    }
    // An old backup is still better than none.
    assert!(site.run_ok(&site.restore_command("trial", "")).contains("the next backup was due"));

    // A drill can begin after a backup, and before the server has described itself.
    let mut previous = needs.clone();
    previous["backup_us"] = (needs["backup_us"].as_i64().unwrap() - 1).into();
    shell.write("share/needs", previous.to_string());
    site.run_ok(&site.drill_command());

    let mut future = needs.clone();
    future["time_us"] = (two_days_ago_us + 96 * 3600 * 1_000_000).into();
    shell.write("share/needs", future.to_string());
    site.run_refused(&site.drill_command(), "in the future");

    site.run_ok("rm share/needs");
    site.run_refused(&site.drill_command(), "were not checked");
}

#[test]
fn both_drills_fail_until_the_recovery_folder_has_the_new_signing_key() {
    let site = Site::with_folder();
    site.insert("first");
    let keys = site.protected.shell.run_json("--db shop key list", 0);
    let old_key = keys[0]["id"].as_str().unwrap();
    site.run_ok(&format!("blockdb --db shop key rotate && blockdb --db shop key revoke {old_key}"));
    site.run_ok(BACK_UP_BY_HAND);
    for drill in [site.drill_command(), site.restore_command("stale", "")] {
        let error = site.run_refused(&drill, "the signing key log-2.key");
        assert!(error.contains("renew-recovery safe"), "{error}");
    }

    site.renew("");
    site.run_ok(&format!("{} && test -f safe/keys/log-1.key", site.drill_command()));
    site.run_ok(&site.restore_command("trial", ""));
    assert_eq!(site.run_ok("find trial share -name 'log-*.key' -o -name 'cose-*.key'"), "");
    site.run_ok(&format!("rm -r shop && {}", site.restore_command("shop", "--replace")));
    site.run_ok("blockdb --db shop prove orders first -o receipt");
}

#[test]
fn a_replacement_gets_the_master_key_that_has_opened_the_backup() {
    let site = Site::with_folder();
    site.run_ok("blockdb key master > vault.key && cat vault.key >> shop/master.key");
    site.run_ok(&format!("blockdb --db shop key rotate --master && {BACK_UP_BY_HAND}"));
    site.run_ok("rm -r shop");

    // Both drills read the backup with the key of the environment, and then miss it in the recovery folder.
    let with_key = |line: String| format!("BLOCKDB_MASTER_KEY=vault.key {line}");
    site.run_refused(&site.drill_command(), "master key");
    for drill in [site.drill_command(), site.restore_command("trial", "")] {
        site.run_refused(&with_key(drill), "because it lacks the master key");
    }
    site.run_ok(&with_key(site.restore_command("shop", "--replace")));
    site.serve_and_back_up();
}

#[test]
fn a_replacement_names_a_missing_file_of_credentials_or_gets_its_copy() {
    let site = Site::with_bucket("shop/");
    let shell = &site.protected.shell;
    shell.write("shop/bucket.env", "AWS_ACCESS_KEY_ID=key\nAWS_SECRET_ACCESS_KEY=secret\n");
    let settings = format!("[backup]\ncredentials = {:?}\n", shell.path("shop/bucket.env"));
    site.protected.append_settings("shop", &settings);
    site.serve_and_back_up();
    site.run_refused(&site.drill_command(), "backup.credentials");
    site.run_ok("cp -r safe stale");
    site.renew("");
    site.run_ok(&site.drill_command());

    // The credentials in the environment read the backup, and take the destination.
    let restore = site.restore_command("shop", "--replace");
    let steps = site.run_ok(&format!("rm -r shop && {}", restore.replace("safe", "stale")));
    for step in ["New backups go to s3://b/shop", "file of backup.credentials", "shop/bucket.env"] {
        assert!(steps.contains(step), "{step}: {steps}");
    }
    assert!(!steps.contains("backup.place"), "{steps}");

    site.run_ok(&format!("rm -r shop && {restore}"));
    site.serve_and_back_up();
}

#[test]
fn commands_that_only_connect_do_not_need_the_program_for_the_master_key() {
    let site = Site::with_folder();
    let shell = &site.protected.shell;
    shell.write("get-key", format!("#!/bin/sh\ncat {:?}\n", shell.path("vault.key")));
    site.run_ok("mv shop/master.key vault.key && chmod +x get-key");
    site.run_ok(
        "grep -v '^master_key = ' shop/blockdb.toml > edited && cp edited shop/blockdb.toml",
    );
    let settings = format!("[encryption]\nmaster_key_command = {:?}\n", shell.path("get-key"));
    site.protected.append_settings("shop", &settings);
    let _server = site.serve("shop");
    site.run_ok(&format!("blockdb --db shop health && {BACK_UP_NOW}"));
}

#[test]
fn a_new_authority_reaches_replacements_and_invitations_through_a_renewal() {
    let site = Site::with_folder();
    site.run_ok("cp safe/ca.key old-ca.key");
    let notes = site.change_authority("new-ca");
    assert!(notes.contains("renew-recovery RECOVERY --authority"), "{notes}");
    site.run_ok(BACK_UP_BY_HAND);
    let invite = "blockdb --db shop cluster invite localhost:1 --recovery safe";
    site.run_refused(&site.drill_command(), "the current certificate authority");
    site.run_refused(invite, "renew-recovery");
    site.run_refused("blockdb --db shop renew-recovery safe", "--authority");
    let steps = site.run_ok(&site.restore_command("stale", "--replace"));
    assert!(steps.contains("lacks the current certificate authority"), "{steps}");

    site.renew("--authority new-ca");
    site.run_ok(&format!("{} && cmp old-ca.key safe/earlier/*-ca.key", site.drill_command()));
    site.run_ok(&format!("rm -r shop && {}", site.restore_command("shop", "--replace")));
    site.run_ok("cmp new-ca/ca.crt shop/certs/ca.crt");
    site.serve_and_back_up();
    site.run_ok(invite);
}

#[test]
fn a_replacement_gets_the_certificate_of_the_time_stamp_authority() {
    let site = Site::with_folder();
    site.run_ok("blockdb certs tsa");
    let certificate = site.protected.shell.path("tsa/ca.crt");
    site.protected
        .append_settings("shop", &format!("[timestamp]\ncertificate = {certificate:?}\n"));
    site.run_ok(BACK_UP_BY_HAND);
    site.run_refused(&site.drill_command(), "timestamp.certificate");
    site.renew("");

    site.run_ok(&format!(
        "rm -r shop && mv tsa lost && {}",
        site.restore_command("shop", "--replace")
    ));
    site.run_ok("cmp lost/ca.crt shop/*/timestamp.certificate");
    site.run_ok("grep 'shop/.*/timestamp.certificate' shop/blockdb.toml");
}

#[test]
fn a_successor_stays_inside_the_prefix_that_the_credentials_cover() {
    let site = Site::with_bucket("shop/");
    let steps = undo_a_mistake(&site);
    assert!(steps.contains("New backups go to s3://b/shop/restore-"), "{steps}");
    assert_eq!(site.restored_keys(), Keys::from(["good", "after"].map(str::to_owned)));
}

#[test]
fn the_advice_to_delete_an_old_backup_keeps_the_current_one() {
    for site in [Site::with_bucket(""), Site::with_folder()] {
        let steps = undo_a_mistake(&site);
        let advice = steps.lines().find(|line| line.contains("delete only these")).expect(&steps);
        for folder in advice.rsplit_once(": ").unwrap().1.trim_end_matches('.').split(", ") {
            match &site.bucket {
                Some(bucket) => {
                    bucket.objects().retain(|key, _| !key.starts_with(&format!("{folder}/")))
                }
                None => drop(site.run_ok(&format!("rm -rf share/{folder}"))),
            }
        }
        assert_eq!(site.restored_keys(), Keys::from(["good", "after"].map(str::to_owned)));
        site.serve_and_back_up();
    }
}

/// Sets `backup.place` of the server in `folder` to the path `place` of the shell.
fn set_place(site: &Site, folder: &str, place: &str) {
    let path = site.protected.shell.path(place);
    site.run_ok(&format!(
        "grep -v '^place = ' {folder}/blockdb.toml > edited && cp edited {folder}/blockdb.toml"
    ));
    site.protected.append_settings(folder, &format!("[backup]\nplace = {path:?}\n"));
}

#[test]
fn only_a_real_move_of_the_backups_fails_the_drill_of_the_earlier_place() {
    let site = Site::with_folder();
    site.insert("first");
    site.serve_and_back_up();

    site.run_ok(
        "cp -a shop staging && sed 's,/shop/,/staging/,' shop/blockdb.toml > staging/blockdb.toml",
    );
    set_place(&site, "staging", "staging-share");
    let staging = site.serve("staging");
    site.run_ok("blockdb --db staging backup --now");
    assert!(staging.terminate().success());
    site.run_ok(&site.drill_command());

    site.run_ok("ln -s share alias");
    set_place(&site, "shop", "alias");
    site.serve_and_back_up();
    site.run_ok(&site.drill_command());

    set_place(&site, "shop", "new-share");
    site.serve_and_back_up();
    site.run_refused(&site.drill_command(), "new-share");
}

#[test]
fn a_renewal_of_certificates_keeps_those_of_the_operator() {
    let site = Site::with_folder();
    site.run_ok(
        "mkdir -p ssl/certs && cp shop/certs/server.* ssl/certs && cp -r shop/certs before",
    );
    site.run_ok(
        "sed 's,shop/certs/server,ssl/certs/server,' shop/blockdb.toml > edited && cp edited shop/blockdb.toml",
    );
    site.run_ok("blockdb certs shop --renew --authority safe");
    site.run_ok(
        "cmp before/server.key ssl/certs/server.key && ! cmp before/node.crt shop/certs/node.crt",
    );

    site.renew("");
    site.run_ok(BACK_UP_BY_HAND);
    site.run_ok(&format!("rm -r shop ssl && {}", site.restore_command("new", "--replace")));
    site.run_ok("test ! -e shop && cmp before/server.crt new/*/tls.certificate");
}
