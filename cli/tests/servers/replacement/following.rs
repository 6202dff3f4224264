//! The destination has every write after a moment, or an alert says that it has not. What a call takes away stays away.

use blockdb_test_support::wait;

use super::site::{BACK_UP_NOW, Keys, Site, commit_time};

const ERASE: &str = "erase orders ada --reason request --yes --output json";

/// A site whose token `safe/tokens/clerk.token` may write and erase.
fn with_clerk(site: Site) -> Site {
    site.run_ok("blockdb --db shop token create clerk --role writer --role eraser > safe/tokens/clerk.token");
    site
}

fn run_as(site: &Site, token: &str, arguments: &str) -> String {
    site.run_ok(&site.protected.client_command(site.protected.port, token, arguments))
}

#[test]
fn a_write_reaches_the_destination_without_a_run_and_a_stopping_server_sends_the_last_ones() {
    for site in [Site::with_folder(), Site::with_bucket("shop/")] {
        let server = site.serve("shop");
        site.run_ok(BACK_UP_NOW);
        run_as(&site, "app", "insert orders --key ada '{}'");
        wait::until("the backup has the record", || site.restored_keys().contains("ada"));
        run_as(&site, "app", "insert orders --key bob '{}'");
        assert!(server.terminate().success());
        assert_eq!(site.restored_keys().len(), 2);
        site.run_ok(
            "BLOCKDB_MASTER_KEY=safe/master.key blockdb --db trial prove orders bob -o receipt",
        );
    }
}

#[test]
fn an_erasure_a_revocation_and_a_hold_survive_the_loss_of_the_machine_right_after_their_calls() {
    for site in [Site::with_folder(), Site::with_bucket("shop/")].map(with_clerk) {
        site.insert("ada");
        site.insert("bob");
        let server = site.serve("shop");
        site.run_ok(BACK_UP_NOW);
        wait::until("the erasure is not pending", || {
            run_as(&site, "clerk", ERASE).contains(r#""pending":null"#)
        });
        run_as(&site, "operator", "hold set orders lawsuit --key bob");
        wait::until("the revocation is not pending", || {
            !run_as(&site, "admin", "token revoke app").contains("not have")
        });
        server.kill();

        site.run_ok(&format!("rm -r shop && {}", site.restore_command("shop", "--replace")));
        assert_eq!(site.exported_keys("blockdb --db shop"), Keys::from(["bob".to_owned()]));
        assert!(site.run_ok("blockdb --db shop hold list orders").contains("lawsuit"));
        let _server = site.serve("shop");
        site.run_refused(
            &site.protected.client_command(site.protected.port, "app", "collections"),
            "unauthenticated",
        );
    }
}

#[test]
fn only_the_option_undoes_the_purge_of_an_intruder() {
    let site = with_clerk(Site::with_folder());
    let server = site.serve("shop");
    site.run_ok(BACK_UP_NOW);
    let good_time = commit_time(&run_as(&site, "app", "insert orders --key ada '{}'"));
    wait::until("the backup has the record", || site.restored_keys().contains("ada"));
    run_as(&site, "clerk", "drop orders --purge --yes");
    site.run_ok(BACK_UP_NOW);
    server.kill();

    let notes = site.run_ok(&site.restore_command("purged", &format!("--at {good_time}")));
    assert!(notes.contains("was purged since") && notes.contains("--undo-removals"), "{notes}");
    let restore =
        site.restore_command("shop", &format!("--replace --at {good_time} --undo-removals"));
    site.run_ok(&format!("rm -r shop && {restore}"));
    site.serve_and_back_up();
    assert_eq!(site.restored_keys(), Keys::from(["ada".to_owned()]));
}

#[test]
fn while_the_destination_is_away_an_erasure_is_pending_and_the_alert_is_raised() {
    let site = with_clerk(Site::with_bucket("shop/"));
    site.insert("ada");
    let server = site.serve("shop");
    site.run_ok(BACK_UP_NOW);
    site.bucket.as_ref().unwrap().set_refuses_writes(true);
    let report = run_as(&site, "clerk", ERASE);
    assert!(
        report.contains("a restore would undo it") && report.contains(r#""records":1"#),
        "{report}"
    );
    assert!(run_as(&site, "admin", "token revoke app").contains("a restore would undo it"));
    wait::until("the alert is raised", || {
        server.log().contains("the backup lacks the writes of the last")
    });

    site.bucket.as_ref().unwrap().set_refuses_writes(false);
    wait::until("the backup has the erasure", || site.restored_keys().is_empty());
}

#[test]
fn the_removed_setting_of_a_local_copy_is_refused_with_its_step() {
    let site = Site::with_folder();
    site.run_refused(
        "BLOCKDB_BACKUP_COPY=/copy blockdb serve shop --print-config",
        "backup.copy was removed",
    );
    site.protected.append_settings("shop", "[backup]\ncopy = '/copy'\n");
    site.run_refused("blockdb serve shop --print-config", "backup.copy was removed");
}

#[test]
fn a_missing_file_of_master_keys_never_takes_the_key_out_of_the_backup() {
    let site = Site::with_folder();
    site.insert("ada");
    let _server = site.serve("shop");
    site.run_ok(&format!("{BACK_UP_NOW} && rm shop/master.key safe/master.key"));
    site.run(&site.protected.client_command(site.protected.port, "operator", "backup --now"));
    assert_eq!(site.restored_keys(), Keys::from(["ada".to_owned()]));
}

#[test]
fn a_trial_cannot_continue_the_backup_of_its_original_by_hand() {
    let site = Site::with_folder();
    site.serve_and_back_up();
    site.restored_keys();
    site.run_refused(
        "BLOCKDB_MASTER_KEY=safe/master.key blockdb --db trial backup share",
        "another copy of this database",
    );
    site.run_ok("blockdb --db shop backup share");
}
