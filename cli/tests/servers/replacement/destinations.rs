//! A restore only reads its destination, a clone cannot write there, a bucket is tested, and the address of a bucket includes its service.

use blockdb_test_support::{ports, wait};

use super::bucket::Bucket;
use super::site::{BACK_UP_NOW, Keys, Site};

fn keys<const COUNT: usize>(keys: [&str; COUNT]) -> Keys {
    keys.map(str::to_owned).into()
}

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

/// Exchanges the folders `shop` and `clone`. So each of them runs under the same path, as on two machines.
const SWAP_MACHINES: &str = "mv shop swapped && mv clone shop && mv swapped clone";

#[test]
fn a_clone_gets_the_destination_only_with_the_setting_and_never_destroys_its_backup() {
    for site in [Site::with_folder(), Site::with_bucket("shop/")] {
        site.insert("shared");
        site.serve_and_back_up();
        site.run_ok("cp -a shop clone");
        let original_time = site.insert("original");
        site.serve_and_back_up();
        let take_over = || {
            let server = site.serve("shop");
            let refusal = site.run_refused(BACK_UP_NOW, "a clone or a snapshot");
            let setting = refusal
                .rsplit_once("set backup.")
                .expect(&refusal)
                .1
                .lines()
                .next()
                .unwrap()
                .to_owned();
            (server, format!("[backup]\n{setting}\n"))
        };

        site.run_ok(&format!("{SWAP_MACHINES} && blockdb --db shop drop orders --purge --yes"));
        site.run_ok("blockdb --db shop create orders");
        site.insert("clone");
        let (server, setting) = take_over();
        assert_eq!(site.restored_keys(), keys(["shared", "original"]));

        // The clone lacks a record of the backup, so it begins another one.
        site.protected.append_settings("shop", &setting);
        site.run_ok(BACK_UP_NOW);
        assert!(server.terminate().success());
        assert_eq!(site.restored_keys(), keys(["clone"]));
        site.run_ok(&site.restore_command("earlier", &format!("--at {original_time}")));
        let earlier = site.exported_keys("BLOCKDB_MASTER_KEY=safe/master.key blockdb --db earlier");
        assert_eq!(earlier, keys(["shared", "original"]));

        site.run_ok(SWAP_MACHINES);
        let (_server, setting) = take_over();
        site.protected.append_settings("shop", &setting);
        site.run_ok(BACK_UP_NOW);
        assert_eq!(site.restored_keys(), keys(["shared", "original"]));
    }
}

/// Makes the stopped server in `shop` the only node of a cluster. The invited node never joins.
fn make_cluster(site: &Site) {
    let port = ports::reserve_with_offsets(&[0, 1]);
    site.run_ok(&format!("blockdb --db shop cluster invite 127.0.0.1:{port} --recovery safe"));
}

#[test]
fn a_clone_is_refused_also_by_hand_and_if_either_copy_has_become_a_cluster() {
    for (is_original_a_cluster, is_clone_a_cluster) in
        [(false, false), (true, false), (false, true), (true, true)]
    {
        let site = Site::with_folder();
        site.insert("first");
        // The clone has the current token, unless this is the first backup.
        if is_original_a_cluster {
            site.serve_and_back_up();
        }
        site.run_ok("cp -a shop clone");
        if is_original_a_cluster {
            make_cluster(&site);
        }
        site.serve_and_back_up();

        site.run_ok(&format!("{SWAP_MACHINES} && blockdb --db shop drop orders --purge --yes"));
        site.run_refused("blockdb --db shop backup share", "a clone or a snapshot");
        if is_clone_a_cluster {
            make_cluster(&site);
        }
        let server = site.serve("shop");
        site.run_refused(BACK_UP_NOW, "a clone or a snapshot");
        assert!(server.terminate().success());

        site.run_ok(SWAP_MACHINES);
        site.serve_and_back_up();
        assert_eq!(site.restored_keys(), keys(["first"]));
    }
}

#[test]
fn a_new_cluster_writes_its_token_as_soon_as_the_destination_is_back() {
    let site = Site::with_folder();
    site.serve_and_back_up();
    make_cluster(&site);
    site.run_ok("cp share/owner before && mv share away");
    let _server = site.serve("shop");
    site.run_refused(BACK_UP_NOW, "are gone");
    // Further nodes lack the tokens of the single server.
    site.run_ok(&format!("mv away share && {BACK_UP_NOW} && ! cmp before share/owner"));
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
fn a_folder_that_is_moved_to_another_disk_keeps_its_destination() {
    let site = Site::with_folder();
    site.serve_and_back_up();
    site.serve_and_back_up();
    // The destination is moved too, by a copy that has an earlier token.
    site.run_ok("cp -a share earlier-share");
    site.serve_and_back_up();
    site.run_ok("cp -a shop moved && rm -r shop share && mv moved shop && mv earlier-share share");
    site.insert("moved");
    site.serve_and_back_up();
    assert_eq!(site.restored_keys(), keys(["moved"]));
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
    let (old, new) = (site.bucket.as_ref().unwrap(), Bucket::start("shop/"));
    *new.objects() = old.objects().clone();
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
