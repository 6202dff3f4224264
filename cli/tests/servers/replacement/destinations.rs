//! A restore only reads its destination, a bucket is tested, and the address of a bucket includes its service.

use blockdb_test_support::wait;

use super::site::{BACK_UP_NOW, Site, keys};

#[test]
fn a_replacement_changes_nothing_in_the_destination_until_its_server_starts() {
    for site in [Site::with_folder(), Site::with_bucket("shop/")] {
        let good_time = site.insert("good");
        site.insert("bad");
        site.serve_and_back_up();
        site.run_ok("mkdir -p share");
        let content = || {
            let objects = site.bucket.as_ref().map(|bucket| bucket.objects().clone());
            (objects, site.protected.shell.files("share"))
        };
        let before = content();
        for options in [format!("--replace --at {good_time}"), "--replace".to_owned()] {
            site.run_ok(&format!("rm -r shop && {}", site.restore_command("shop", &options)));
            assert!(content() == before, "{options}");
        }
        site.insert("after");
        site.serve_and_back_up();
        assert_eq!(site.restored_keys(), keys(["good", "bad", "after"]));
    }
}

#[test]
fn a_replacement_from_an_incomplete_backup_can_be_repeated_with_the_whole_one() {
    let site = Site::with_folder();
    site.insert("first");
    site.run_ok("blockdb --db shop backup share");
    let restore = format!("rm -r shop && {}", site.restore_command("shop", "--replace"));
    let orders = site.protected.shell.run_json("--db shop describe orders", 0);
    let folder = format!("share/collections/col_{}", orders[0]["id"].as_str().unwrap());
    site.run_ok(&format!("cp -a share whole && rm {folder}/blockchain_*"));
    let failed = site.run(&restore);
    assert!(failed.status != 0 && failed.stdout.contains("repeat the restore"), "{failed:?}");

    site.run_ok(&format!("cp -a whole/collections share && {restore}"));
    site.serve_and_back_up();
    assert_eq!(site.restored_keys(), keys(["first"]));
}

#[test]
fn a_replacement_that_starts_after_further_backups_of_its_original_is_refused() {
    let site = Site::with_folder();
    site.serve_and_back_up();
    site.run_ok(&site.restore_command("forgotten", "--replace"));
    site.insert("later");
    site.serve_and_back_up();
    let _server = site.serve("forgotten");
    site.run_refused("blockdb --db forgotten backup --now", "backup.take_over");
    assert_eq!(site.restored_keys(), keys(["later"]));
}

#[test]
fn after_a_move_to_a_copy_of_the_destination_the_old_one_names_the_new_one() {
    let site = Site::with_folder();
    site.serve_and_back_up();
    // The server records each new destination before it has made a backup there.
    for (old, new) in [("share", "between"), ("between", "copied")] {
        site.run_ok(&format!(
            "cp -a {old} {new} && sed 's,/{old},/{new},' shop/blockdb.toml > edited"
        ));
        site.run_ok("cp edited shop/blockdb.toml && cp shop/data/global_metadata/backups before");
        let server = site.serve("shop");
        site.protected.retry_until_ok("! cmp before shop/data/global_metadata/backups");
        assert!(server.terminate().success());
    }
    site.insert("later");
    site.serve_and_back_up();

    let without_recovery = "BLOCKDB_MASTER_KEY=safe/master.key blockdb --db plain restore share";
    let between = "blockdb backup --verify between --recovery safe";
    for line in
        [&site.drill_command(), &site.restore_command("trial", ""), without_recovery, between]
    {
        assert!(site.run_refused(line, "not the newest backup").contains("/copied"));
    }
}

#[test]
fn a_bucket_that_refuses_writes_for_a_moment_has_no_defect() {
    let site = Site::with_bucket("shop/");
    let bucket = site.bucket.as_ref().unwrap();
    site.serve_and_back_up();
    bucket.set_refuses_writes(true);
    let server = site.serve("shop");
    site.run_refused(BACK_UP_NOW, "403");
    assert!(server.log().contains("is postponed"), "{}", server.log());
    bucket.set_refuses_writes(false);
    site.run_ok(BACK_UP_NOW);
}

#[test]
fn a_new_bucket_without_conditional_writes_is_refused() {
    let site = Site::with_bucket("shop/");
    let bucket = site.bucket.as_ref().unwrap();
    bucket.set_ignores_conditions(true);
    let _server = site.serve("shop");
    site.run_refused(BACK_UP_NOW, "If-None-Match");
    assert!(bucket.objects().is_empty());

    bucket.set_ignores_conditions(false);
    site.run_ok(BACK_UP_NOW);
}

#[test]
fn a_bucket_in_use_that_fails_its_test_gets_backups_and_a_critical_alert() {
    let site = Site::with_bucket("shop/");
    site.serve_and_back_up();
    site.bucket.as_ref().unwrap().set_ignores_conditions(true);
    site.insert("later");
    let server = site.serve("shop");
    site.run_ok(BACK_UP_NOW);
    wait::until_ok("the alert is critical", || {
        let log = server.log();
        let is_raised = |line: &str| line.contains("critical") && line.contains("If-None-Match");
        log.lines().any(is_raised).then_some(()).ok_or(log)
    });
    assert_eq!(site.restored_keys(), keys(["later"]));
}

#[test]
fn after_a_move_to_another_service_no_restore_reads_the_old_one_unnoticed() {
    let site = Site::with_bucket("shop/");
    site.insert("old");
    site.serve_and_back_up();
    let old = site.bucket.as_ref().unwrap();
    let new = old.start_copy();
    site.run_ok(&format!(
        "sed 's,{},{},' shop/blockdb.toml > edited && cp edited shop/blockdb.toml",
        old.endpoint, new.endpoint
    ));
    site.insert("new");
    site.serve_and_back_up();
    site.run_ok("rm -r shop");

    // The recovery folder still names the old service.
    for line in [site.drill_command(), site.restore_command("stale", "")] {
        site.run_refused(&line, &format!("s3://b/shop at {}", new.endpoint));
    }
    let with_new = format!("AWS_ENDPOINT_URL={0} AWS_ENDPOINT_URL_S3={0}", new.endpoint);
    let notes = site.run_ok(&format!("{with_new} {}", site.restore_command("shop", "--replace")));
    assert!(notes.contains(&format!("from s3://b/shop at {}", new.endpoint)), "{notes}");
    assert_eq!(site.exported_keys("blockdb --db shop"), keys(["old", "new"]));

    site.insert("after");
    let old_objects = old.objects().clone();
    site.serve_and_back_up();
    assert!(*old.objects() == old_objects, "the replacement has gone back to the old service");
}
