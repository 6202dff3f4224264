//! Single cases of a stale backup, of keys and credentials from other sources, and of successors in a bucket.

use blockdb_test_support::wait;

use super::bucket::Bucket;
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
fn a_drill_does_not_pass_with_a_stale_backup_or_one_without_keys() {
    const VERDICT: &str = "and safe can rebuild the server";
    let site = Site::with_folder();
    site.run_ok(BACK_UP_BY_HAND);
    let passed = site.run_ok(&site.drill_command());
    assert!(!passed.contains("warning:") && passed.contains(VERDICT), "{passed}");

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

    let mut future = needs.clone();
    future["time_us"] = (two_days_ago_us + 96 * 3600 * 1_000_000).into();
    shell.write("share/needs", future.to_string());
    site.run_refused(&site.drill_command(), "in the future");

    site.run_ok("rm share/needs");
    site.run_refused(&site.drill_command(), "has no keys and settings");
}

#[test]
fn a_replacement_names_a_missing_file_of_credentials_or_gets_its_copy() {
    let site = Site::with_bucket("shop/");
    let shell = &site.protected.shell;
    shell.write("shop/bucket.env", "AWS_ACCESS_KEY_ID=key\nAWS_SECRET_ACCESS_KEY=secret\n");
    let settings = format!("[backup]\ncredentials = {:?}\n", shell.path("shop/bucket.env"));
    site.protected.append_settings("shop", &settings);
    site.serve_and_back_up();
    site.run_ok(&format!("{} && mv shop/bucket.env away.env", site.drill_command()));

    site.run_ok(BACK_UP_BY_HAND);
    for drill in ["blockdb backup --verify share", "blockdb --db trial restore share"] {
        site.run_refused(&format!("{drill} --recovery safe"), "the file of backup.credentials");
    }
    let steps =
        site.run_ok("rm -r shop && blockdb --db shop restore share --recovery safe --replace");
    for step in ["s3://b/shop", "file of backup.credentials", "shop/bucket.env"] {
        assert!(steps.contains(step), "{step}: {steps}");
    }

    site.run_ok(&format!("rm -r shop && {}", site.restore_command("shop", "--replace")));
    site.run_ok("cmp away.env shop/bucket.env");
    site.serve_and_back_up();
}

#[test]
fn the_drill_reads_the_archive_to_which_a_backup_in_a_bucket_refers() {
    let site = Site::with_bucket("shop/");
    let line = |n: u32| format!("{{\"id\":\"e{n}\",\"pad\":\"{}\"}}\n", "x".repeat(200_000));
    site.protected.shell.write("events.jsonl", (0..60).map(line).collect::<String>());
    for command in [
        "create events --key-field id --block-records 2",
        "import events events.jsonl",
        "archive --to old --after 0s --backups references",
    ] {
        site.run_ok(&format!("blockdb --db shop {command}"));
    }
    site.serve_and_back_up();
    site.run_ok(&site.drill_command());
    // The backup lacks this erasure, which has replaced an object.
    site.run_ok("blockdb --db shop erase events e3 --reason asked --yes");
    site.run_refused(&site.restore_command("trial", ""), "erased after the backup");
    site.run_refused(&site.drill_command(), "erased or purged after the backup");
    site.serve_and_back_up();
    site.run_ok(&site.drill_command());

    site.run_ok("find old -type f -size +1k -delete");
    let output = site.run(&site.drill_command());
    assert!(output.status == 3 && output.stdout.contains("/old/"), "{output:?}");
}

#[test]
fn the_drill_needs_no_space_for_the_records_and_finds_their_damage() {
    for back_up in [Site::serve_and_back_up, |site: &Site| drop(site.run_ok(BACK_UP_BY_HAND))] {
        let site = Site::with_folder();
        site.run_ok(
            "blockdb --db shop create events --block-records 2 && head -c 9000000 /dev/urandom | base64 -w 200000 | \
             sed 's/.*/{\"pad\":\"&\"}/' > events.jsonl && blockdb --db shop import events events.jsonl",
        );
        back_up(&site);
        // No file may have more than some MiB. The second command shows that the records need more.
        let limited = |line: String| site.run(&format!("trap '' XFSZ; ulimit -f 6000; {line}"));
        let drill = limited(site.drill_command());
        assert_eq!(drill.status, 0, "{drill:?}");
        assert_ne!(limited(site.restore_command("trial", "")).status, 0);

        site.run_ok(
            "file=$(find share -type f -size +1000k | head -n 1) && \
             dd if=/dev/zero of=$file bs=1000 seek=900 count=1 conv=notrunc",
        );
        let drill = site.run(&site.drill_command());
        assert!(drill.status == 3 && drill.stdout.contains("damaged: "), "{drill:?}");
    }
}

#[test]
fn the_key_of_a_secret_manager_is_never_copied_and_clients_do_not_need_it() {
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
    site.run_ok("blockdb key master >> vault.key && blockdb --db shop key rotate --master");
    site.run_ok(&format!("blockdb --db shop health && {BACK_UP_NOW}"));

    site.run_refused(&site.drill_command(), "master key");
    let key_alone = site.drill_command().replace("safe", "safe/recovery.key");
    site.run_refused(&key_alone, "BLOCKDB_MASTER_KEY_COMMAND");
    for line in
        [key_alone, site.restore_command("trial", ""), site.restore_command("new", "--replace")]
    {
        site.run_ok(&format!("BLOCKDB_MASTER_KEY_COMMAND=./get-key {line}"));
    }
    assert_eq!(site.run("grep -rlF -e $(tail -n 1 vault.key) safe share trial new").status, 1);
}

#[test]
fn a_replacement_gets_a_new_authority_but_not_its_key() {
    let site = Site::with_folder();
    site.change_authority("new-ca");
    site.run_ok(&format!("{BACK_UP_BY_HAND} && {}", site.drill_command()));
    site.run_ok(&format!("rm -r shop && {}", site.restore_command("shop", "--replace")));
    site.run_ok("cmp new-ca/ca.crt shop/certs/ca.crt && cmp new-ca/ca.crt shop/auditor/ca.crt");
    site.serve_and_back_up();

    let invite = "blockdb --db shop cluster invite localhost:1 --recovery safe";
    site.run_refused(invite, "copy the new ca.crt and ca.key");
    site.run_ok(&format!("cp new-ca/ca.* safe && {invite}"));
}

#[test]
fn a_replacement_keeps_a_certificate_that_was_copied_over_that_of_init() {
    let site = Site::with_folder();
    site.run_ok(&format!(
        "blockdb certs company && cp company/server.* shop/certs && {BACK_UP_BY_HAND}"
    ));
    site.run_ok(&format!("rm -r shop && {}", site.restore_command("shop", "--replace")));
    site.run_ok("cmp company/server.crt shop/certs/server.crt && cmp company/server.key shop/certs/server.key");
}

#[test]
fn a_server_and_its_replacement_reach_the_archive_with_its_file_of_credentials() {
    let (site, archive) = (Site::with_folder(), Bucket::start("old/"));
    let shell = &site.protected.shell;
    shell.write("archive.env", "AWS_ACCESS_KEY_ID=key\nAWS_SECRET_ACCESS_KEY=secret\n");
    let settings = format!(
        "[archive]\nplace = 's3://b/old'\nafter = '1d'\nendpoint = {:?}\ncredentials = {:?}\n",
        archive.endpoint,
        shell.path("archive.env")
    );
    site.protected.append_settings("shop", &settings);
    for folder in ["shop", "new"] {
        let server = site.serve(folder);
        wait::until("the server has written its marker", || !archive.objects().is_empty());
        site.run_ok(&format!("blockdb --db {folder} backup --now"));
        assert!(server.terminate().success());
        archive.objects().clear();
        site.run_ok(&format!(
            "rm -rf shop new archive.env && {}",
            site.restore_command("new", "--replace")
        ));
    }
}

#[test]
fn a_replacement_gets_the_certificate_of_the_time_stamp_authority() {
    let site = Site::with_folder();
    site.run_ok("blockdb certs tsa");
    let certificate = site.protected.shell.path("tsa/ca.crt");
    site.protected
        .append_settings("shop", &format!("[timestamp]\ncertificate = {certificate:?}\n"));
    site.run_ok(BACK_UP_BY_HAND);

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

    site.run_ok(BACK_UP_BY_HAND);
    site.run_ok(&format!("rm -r shop ssl && {}", site.restore_command("new", "--replace")));
    site.run_ok("test ! -e shop && cmp before/server.crt new/*/tls.certificate");
}
