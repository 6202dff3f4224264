//! One marker says who may write to a destination. A clone or a snapshot never destroys the backup of its original.

use blockdb_test_support::{ports, wait};

use super::site::{BACK_UP_NOW, Site, keys};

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

        site.run_ok(&format!("{SWAP_MACHINES} && blockdb --db shop drop orders --purge --yes"));
        site.run_ok("blockdb --db shop create orders");
        site.insert("clone");
        let server = site.serve("shop");
        site.run_refused(BACK_UP_NOW, "a clone or a snapshot");
        assert_eq!(site.restored_keys(), keys(["shared", "original"]));

        // The clone lacks a record of the backup, so it begins another one.
        site.take_over("a clone or a snapshot");
        assert!(server.terminate().success());
        assert_eq!(site.restored_keys(), keys(["clone"]));
        site.run_ok(&site.restore_command("earlier", &format!("--at {original_time}")));
        let earlier = site.exported_keys("BLOCKDB_MASTER_KEY=safe/master.key blockdb --db earlier");
        assert_eq!(earlier, keys(["shared", "original"]));

        site.run_ok(SWAP_MACHINES);
        let _server = site.serve("shop");
        site.take_over("a clone or a snapshot");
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
        site.serve_and_back_up();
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
    site.run_ok("ls share/owners > before && mv share away");
    let _server = site.serve("shop");
    site.run_refused(BACK_UP_NOW, "are gone");
    // Further nodes lack the tokens of the single server.
    site.run_ok(&format!("mv away share && {BACK_UP_NOW} && ! ls share/owners | cmp before"));
}

#[test]
fn a_moved_folder_continues_its_backup_with_the_setting() {
    let site = Site::with_folder();
    site.insert("first");
    site.serve_and_back_up();
    site.run_ok("cp -a shop moved && mv shop old-disk && mv moved shop");
    site.insert("moved");
    let _server = site.serve("shop");
    site.take_over("it was moved");
    assert_eq!(site.restored_keys(), keys(["first", "moved"]));
    site.run_ok("! ls -d share/restore-*");
}

#[test]
fn an_earlier_copy_of_the_destination_is_continued() {
    let site = Site::with_folder();
    site.serve_and_back_up();
    site.run_ok("cp -a share earlier-share");
    site.serve_and_back_up();
    site.run_ok("rm -r share && mv earlier-share share");
    site.insert("later");
    site.serve_and_back_up();
    assert_eq!(site.restored_keys(), keys(["later"]));
}

#[test]
fn without_a_marker_only_the_folder_that_has_made_the_backup_continues_it() {
    let site = Site::with_folder();
    site.serve_and_back_up();
    // The backups of 0.3 have no marker.
    site.run_ok(&format!("rm -r share/owners && cp -a shop clone && {SWAP_MACHINES}"));
    let server = site.serve("shop");
    site.run_refused(BACK_UP_NOW, "a clone or a snapshot");
    assert!(server.terminate().success());
    site.run_ok(&format!("! ls share/owners && {SWAP_MACHINES}"));
    site.serve_and_back_up();
    site.run_ok("ls share/owners/*");
}

#[test]
fn a_copy_does_not_continue_the_backup_that_its_original_has_made_by_hand() {
    let site = Site::with_folder();
    site.run_ok("blockdb --db shop backup $PWD/weekly && cp -a shop clone");
    site.run_ok(SWAP_MACHINES);
    site.run_refused("blockdb --db shop backup $PWD/weekly", "a clone or a snapshot");
    site.run_ok(SWAP_MACHINES);
    site.run_ok("blockdb --db shop backup $PWD/weekly");
}

#[test]
fn a_copy_from_before_the_first_backup_does_not_stop_its_original() {
    let site = Site::with_folder();
    site.run_ok("cp -a shop clone");
    site.serve_and_back_up();
    site.run_ok(SWAP_MACHINES);
    let server = site.serve("shop");
    site.run_refused(BACK_UP_NOW, "it was moved");
    assert!(server.terminate().success());
    site.run_ok(SWAP_MACHINES);
    site.serve_and_back_up();
}

/// Replaces the files of the database by those in `copy`. The folder stays the same, as on a clone of the whole machine.
fn start_from_snapshot(site: &Site, copy: &str) {
    site.run_ok(&format!("rm -r shop/data/* && cp -a {copy}/. shop/data"));
}

#[test]
fn a_snapshot_that_passes_for_the_owner_stops_when_its_original_looks() {
    for site in [Site::with_folder(), Site::with_bucket("shop/")] {
        site.insert("original");
        site.serve_and_back_up();
        site.run_ok("cp -a shop/data original");
        site.serve_and_back_up();
        site.run_ok("cp -a shop/data snapshot");

        for copy in ["original", "snapshot"] {
            start_from_snapshot(&site, copy);
            let server = site.serve("shop");
            site.run_refused(BACK_UP_NOW, "both have stopped");
            wait::until("the alert is critical", || server.log().contains("critical"));
            assert!(server.terminate().success());
        }
        site.run_refused(&site.drill_command(), "have both used this backup");

        start_from_snapshot(&site, "original");
        let _server = site.serve("shop");
        site.take_over("both have stopped");
        site.run_ok(&site.drill_command());
        assert_eq!(site.restored_keys(), keys(["original"]));
    }
}

#[test]
fn a_run_deletes_nothing_if_it_has_lost_the_destination_meanwhile() {
    let site = Site::with_bucket("shop/");
    let bucket = site.bucket.as_ref().unwrap();
    site.serve_and_back_up();
    site.insert("later");
    bucket.hold_uploads("shop/parts/");
    let server = site.serve("shop");
    wait::until("a run waits for the bucket", || bucket.has_held_upload());

    let before = bucket.objects().clone();
    let (_, text) = before.iter().rfind(|(key, _)| key.starts_with("shop/owners/")).unwrap();
    let mut marker: serde_json::Value = serde_json::from_slice(text).unwrap();
    marker["owners"] = serde_json::json!({ "another folder": "token" });
    marker["term"] = 9.into();
    bucket.objects().insert("shop/owners/000000000999".to_owned(), marker.to_string().into());
    bucket.release_uploads();
    wait::until("the run fails", || server.log().contains("a backup failed"));
    let after = bucket.objects().clone();
    assert!(before.keys().all(|key| after.contains_key(key)), "{:?}", after.keys());
}

#[test]
fn a_damaged_marker_is_not_taken_for_one_without_a_successor() {
    let site = Site::with_folder();
    site.insert("first");
    site.serve_and_back_up();
    site.run_ok("echo damage > share/owners/000000000999");
    site.run_refused(&site.restore_command("trial", ""), "delete only its subfolder `owners`");
    site.run_ok("rm -r share/owners");
    site.serve_and_back_up();
    assert_eq!(site.restored_keys(), keys(["first"]));
}
