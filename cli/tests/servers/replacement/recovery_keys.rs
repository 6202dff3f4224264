//! The recovery key alone rebuilds a server, and opens only what the database has signed.

use serde_json::Value;

use super::site::{BACK_UP_NOW, Keys, Site};
use crate::shell::golden;
use crate::shell::protected_server::ProtectedServer;

const ROTATE_MASTER_KEY: &str =
    "blockdb key master >> shop/master.key && blockdb --db shop key rotate --master";

fn read_needs(site: &Site, folder: &str) -> Value {
    serde_json::from_slice(&site.protected.shell.read(&format!("{folder}/needs"))).unwrap()
}

#[test]
fn the_first_recovery_key_alone_brings_back_a_server_whose_other_keys_have_all_changed() {
    let site = Site::with_folder();
    site.insert("first");
    let keys = site.protected.shell.run_json("--db shop key list", 0);
    let old_key = keys[0]["id"].as_str().unwrap();
    site.run_ok(&format!("blockdb --db shop key rotate && blockdb --db shop key revoke {old_key}"));
    site.run_ok("blockdb --db shop key rotate && rm shop/data/global_metadata/keys/*-[12].key");
    site.run_ok(&format!("{ROTATE_MASTER_KEY} && blockdb --db shop encrypt"));
    site.run_ok("tail -n 1 shop/master.key > newest && cp newest shop/master.key");
    site.change_authority("new-ca");
    site.serve_and_back_up();
    // The server has no secret half, and its backup has no readable secret.
    let secrets = "AGE-SECRET-KEY\\|$(cat newest)\\|$(cat shop/tokens/app.token)";
    assert_eq!(site.run(&format!("grep -rl \"{secrets}\" share")).status, 1);
    assert_eq!(site.run("grep -rl AGE-SECRET-KEY shop").status, 1);

    site.run_ok("mv safe/recovery.key the.key && rm -r safe shop");
    site.run_ok("blockdb backup --verify share --recovery the.key");
    site.run_ok("blockdb --db trial restore share --recovery the.key");
    assert_eq!(site.run_ok("find trial share -name 'log-*.key' -o -name 'cose-*.key'"), "");
    site.run_ok("blockdb --db shop restore share --recovery the.key --replace");
    site.run_ok("blockdb --db shop prove orders first -o receipt");
    site.serve_and_back_up();
    site.run_ok("blockdb backup --verify share --recovery the.key");
}

#[test]
fn keys_and_settings_that_the_database_has_not_signed_are_refused() {
    let site = Site::with_folder();
    site.run_ok("blockdb --db shop backup share");
    // Another server encrypts its own settings to the public half.
    site.run_ok("blockdb init evil");
    let shell = &site.protected.shell;
    let mut public_key: Value = serde_json::from_slice(&shell.read("shop/recovery.pub")).unwrap();
    public_key["created_us"] = i64::MAX.into();
    shell.write("evil/recovery.pub", public_key.to_string());
    site.run_ok("blockdb --db evil backup forged");

    let (genuine, forged) = (read_needs(&site, "share"), read_needs(&site, "forged"));
    let mut with_genuine_signature = forged.clone();
    with_genuine_signature["sealed"][0]["signature"] = genuine["sealed"][0]["signature"].clone();
    for needs in [forged, with_genuine_signature] {
        shell.write("share/needs", needs.to_string());
        for line in [
            site.drill_command(),
            site.restore_command("new", ""),
            site.restore_command("new", "--replace"),
        ] {
            site.run_refused(&line, "has not signed them");
            assert!(!shell.path("new").exists());
        }
    }
}

#[test]
fn a_backup_that_ends_before_its_last_step_opens_with_either_master_key() {
    let site = Site::with_folder();
    site.insert("first");
    site.serve_and_back_up();
    let earlier = read_needs(&site, "share");
    site.run_ok(ROTATE_MASTER_KEY);
    // The run fails after it has added the new keys, because it cannot read its progress.
    site.run_ok("mkdir share/begun");
    let server = site.serve("shop");
    site.run_refused(BACK_UP_NOW, "begun");
    let interrupted = read_needs(&site, "share");
    assert_eq!(interrupted["sealed"].as_array().unwrap().len(), 2);
    assert_eq!(interrupted["backup_us"], earlier["backup_us"]);
    assert!(server.terminate().success());
    site.run_ok("rmdir share/begun && rm safe/master.key");
    assert_eq!(site.restored_keys(), Keys::from(["first".to_owned()]));

    site.serve_and_back_up();
    assert_eq!(read_needs(&site, "share")["sealed"].as_array().unwrap().len(), 1);
    site.protected.shell.write("share/needs", interrupted.to_string());
    site.run_ok("rm safe/master.key");
    assert_eq!(site.restored_keys(), Keys::from(["first".to_owned()]));
    let doubt = "from an earlier backup than the newest";
    site.run_refused(&site.drill_command(), doubt);
    assert!(site.run_ok(&site.restore_command("warned", "")).contains(doubt));
}

#[test]
fn invalid_settings_fail_the_drill_and_never_leave_a_backup_without_its_key() {
    let site = Site::with_folder();
    let _server = site.serve("shop");
    let client =
        |arguments: &str| site.protected.client_command(site.protected.port, "operator", arguments);
    site.run_ok(&format!("{BACK_UP_NOW} && cp shop/blockdb.toml valid.toml"));
    site.protected.append_settings("shop", "[server\n");
    site.run_ok(&client("backup --now"));
    site.run_refused(&site.drill_command(), "has failed to add later ones");

    site.run_ok(&format!(
        "blockdb key master >> shop/master.key && {}",
        client("key rotate --master")
    ));
    site.run_refused(&client("backup --now"), "no recovery key could open it");
    site.run_ok(&site.restore_command("trial", ""));

    site.run_ok(&format!("cp valid.toml shop/blockdb.toml && {BACK_UP_NOW}"));
    site.run_ok(&site.drill_command());
}

#[test]
fn a_new_recovery_key_keeps_the_earlier_one_and_that_of_another_server() {
    let site = Site::with_folder();
    let good_time = site.insert("good");
    site.run_ok("blockdb --db shop backup weekly && blockdb init other");
    site.run_refused("blockdb --db shop key recovery other/recovery", "another database");
    site.run_refused("blockdb --db shop key recovery shop", "no recovery folder");
    site.run_ok("blockdb --db shop key recovery safe");
    site.run_refused("blockdb backup --verify weekly --recovery safe", "name safe/earlier/");
    site.run_ok("blockdb backup --verify weekly --recovery safe/earlier/*.key");

    // A restore to a moment does not bring the earlier key back.
    site.serve_and_back_up();
    let restore = site.restore_command("shop", &format!("--replace --at {good_time}"));
    site.run_ok(&format!("rm -r shop && {restore}"));
    site.serve_and_back_up();
    site.run_ok(&site.drill_command());
}

#[test]
fn a_replacement_gets_the_current_tokens_and_names_the_revoked_ones() {
    let site = Site::with_folder();
    for command in [
        "token create operator-2 --role operator > shop/tokens/operator.token",
        "token create admin-2 --role admin",
        "token revoke operator",
        "token revoke app",
        "token revoke admin",
        "backup share",
    ] {
        site.run_ok(&format!("blockdb --db shop {command}"));
    }
    let steps =
        site.run_ok(&format!("rm -r shop && {}", site.restore_command("shop", "--replace")));
    let step = steps.lines().find(|line| line.contains("does not accept")).expect(&steps);
    assert!(step.contains("app.token, safe/admin.token.") && !step.contains("operator"), "{step}");
    let _server = site.serve("shop");
    site.run_ok(BACK_UP_NOW);

    site.run_ok("cp safe/tokens/operator.token shop/tokens");
    site.run_refused(BACK_UP_NOW, "into shop/tokens/operator.token");
}

#[test]
fn one_command_gives_the_server_of_an_earlier_init_a_recovery_key() {
    let drill = "blockdb backup --verify shop/backup --recovery safe";
    for shell in golden::unpack_server_folders() {
        let protected = ProtectedServer::from_existing(shell);
        let shell = &protected.shell;
        let by_hand = shell.run("blockdb --db shop backup by-hand");
        assert!(by_hand.stderr.contains("does not contain the signing keys"), "{by_hand:?}");
        let server = protected.serve("shop");
        protected.run_ok_as("operator", "backup --now");
        for refused in [drill, "blockdb --db shop renew-recovery safe"] {
            let output = shell.run(refused);
            assert!(output.status != 0 && output.stderr.contains("key recovery"), "{output:?}");
        }

        shell.run_ok(&format!("blockdb --db shop key recovery safe && {ROTATE_MASTER_KEY}"));
        protected.run_ok_as("operator", "backup --now");
        assert!(server.terminate().success());
        shell.run_ok(&format!("{drill} && mv shop/backup kept && rm -r shop"));
        shell.run_ok("blockdb --db shop restore kept --recovery safe/recovery.key --replace");
        shell.run_ok("blockdb --db shop export orders | cmp - orders.jsonl");
    }
}

#[test]
fn a_folder_from_an_old_image_does_not_undo_later_settings() {
    let site = Site::with_folder();
    site.run_ok("cp -a shop image && rm -r image/data");
    site.protected.append_settings("shop", "[auth]\naudited_reads = ['payroll']\n");
    site.change_authority("new-ca");
    site.run_ok("blockdb --db shop backup share && rm -r shop && mv image shop");
    let restore = site.restore_command("shop", "--replace");
    site.run_refused(&restore, "in auth.audited_reads, the certificate authority;");
    site.run_ok(&format!("touch shop/blockdb.toml shop/certs/ca.crt && {restore}"));
}
