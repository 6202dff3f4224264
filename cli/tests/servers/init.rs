//! `init`, and the settings files that operators extend. `commands/readme.rs` runs the whole job, with a witness and a restore.
#![cfg(unix)]

use blockdb_test_support::ports;
use blockdb_test_support::server::ServerProcess;

use crate::shell::Shell;

const WITNESS_KEY: &str =
    "witness.example/w1+20324abe+BCmsuuFBvMrwsi4alNNNC8c2HlJtC/4SyJeUvJMilm3X";

#[test]
fn a_new_server_is_encrypted_needs_tokens_and_names_its_console() {
    let shell = Shell::new();
    let stdout = shell.run_ok("umask 000; mkdir shop; blockdb init shop");
    for risk in ["recovery", "backups", "checkpoints", "history", "encryption"] {
        assert!(stdout.contains(&format!("  - {risk}: ")), "{risk}: {stdout}");
    }
    let secrets =
        "shop/master.key shop/certs/*.key shop/*/*.token shop/recovery/*.key shop/recovery/keys/*";
    assert_eq!(shell.run_ok(&format!("find {secrets} shop/data -prune -perm /077")), "");
    assert_eq!(shell.run_ok("find shop/blockdb.toml -perm /022"), "");
    let stolen_copy_output = shell.run("cp -r shop/data stolen && blockdb --db stolen collections");
    assert!(stolen_copy_output.stderr.contains("is encrypted"), "{stolen_copy_output:?}");

    let serve = "--db shop/data serve --config shop/blockdb.toml --listen 127.0.0.1:0";
    let mut server = ServerProcess::from_command(shell.blockdb_command(serve));
    let url = server.url.replace("http:", "https:");
    server.await_log_line(&format!("the console is at {url}/console"));
    let client = format!("blockdb --db {url} --ca shop/auditor/ca.crt");
    assert!(shell.run(&format!("{client} collections")).stderr.contains("unauthenticated"));
    shell.run_ok(&format!("{client} --token-file shop/tokens/app.token create orders"));
    shell.run_ok(&format!("{client} --token-file shop/recovery/admin.token token list"));
    shell.run_ok(&format!("{client} --token-file shop/tokens/operator.token backup --now"));
    assert!(!shell.path("shop/data/global_metadata/admin.token").exists());
}

#[test]
fn init_overwrites_nothing_and_a_failure_leaves_nothing() {
    let shell = Shell::new();
    shell.run_ok("blockdb init shop && mkdir empty");
    let before = shell.files("shop");
    assert!(shell.run("blockdb init shop").stderr.contains("is not empty"));
    assert!(shell.files("shop") == before);
    // The last one fails when the certificates and the master key have been written.
    for invalid_option in [
        "--host db.example.com:7420",
        "--witness nonsense",
        "--backup ftp://localhost/a",
        "--backup same --publish same",
        "--signing-command no-such-program",
    ] {
        for folder in ["new", "empty"] {
            assert_ne!(
                shell.run(&format!("blockdb init {folder} {invalid_option}")).status,
                0,
                "{invalid_option}"
            );
        }
        assert_eq!(
            shell.run_ok("ls -A . empty"),
            ".:\nempty\nshop\n\nempty:\n",
            "{invalid_option}"
        );
    }
}

#[test]
fn the_auditors_file_is_refused_until_it_has_the_key_of_the_witness() {
    let shell = Shell::new();
    let address = ports::reserve_address();
    shell.run_ok(&format!("blockdb init shop --witness 'http://{address} {WITNESS_KEY}'"));
    let verify = "BLOCKDB_MASTER_KEY=shop/master.key blockdb --db shop/data verify --verifier-key shop/auditor/auditor.key";
    let refusal = shell.run(verify);
    assert!(refusal.status == 2 && refusal.stderr.contains("witness"), "{refusal:?}");
}

#[test]
fn a_table_that_is_appended_to_the_settings_replaces_only_its_own_values() {
    let shell = Shell::new();
    shell.write("snippet", "[backup]\nschedule = \"03:30\"\n");
    shell.run_ok("blockdb init shop > /dev/null && blockdb serve --print-config > defaults");
    let print_merged_config = |files: &str| {
        shell.run(&format!("cat {files} > all && blockdb serve --config all --print-config"))
    };
    assert!(print_merged_config("defaults snippet").stdout.contains("schedule = \"03:30\""));
    let merged = print_merged_config("shop/blockdb.toml snippet").stdout;
    assert!(
        merged.contains("schedule = \"03:30\"") && merged.contains("shop/backup\""),
        "{merged}"
    );
    assert!(print_merged_config("snippet defaults").stderr.contains("resets backup.schedule"));
    shell.write("wrong", "[backup]\nshedule = \"1h\"\n");
    assert!(
        print_merged_config("snippet wrong").stderr.contains("line 4: unknown field `shedule`")
    );
}
