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
    let printed = shell.ok("umask 000; mkdir shop; blockdb init shop");
    for risk in ["recovery", "backups", "checkpoints", "history", "encryption"] {
        assert!(printed.contains(&format!("  - {risk}: ")), "{risk}: {printed}");
    }
    let secrets =
        "shop/master.key shop/certs/*.key shop/*/*.token shop/recovery/*.key shop/recovery/keys/*";
    assert_eq!(shell.ok(&format!("find {secrets} shop/data -prune -perm /077")), "");
    assert_eq!(shell.ok("find shop/blockdb.toml -perm /022"), "");
    let stolen = shell.run("cp -r shop/data stolen && blockdb --db stolen collections");
    assert!(stolen.stderr.contains("is encrypted"), "{stolen:?}");

    let serve = "--db shop/data serve --config shop/blockdb.toml --listen 127.0.0.1:0";
    let mut server = ServerProcess::from_command(shell.blockdb(serve));
    let url = server.url.replace("http:", "https:");
    server.next_line_with(&format!("the console is at {url}/console"));
    let client = format!("blockdb --db {url} --ca shop/auditor/ca.crt");
    assert!(shell.run(&format!("{client} collections")).stderr.contains("unauthenticated"));
    shell.ok(&format!("{client} --token-file shop/tokens/app.token create orders"));
    shell.ok(&format!("{client} --token-file shop/recovery/admin.token token list"));
    shell.ok(&format!("{client} --token-file shop/tokens/operator.token backup --now"));
    assert!(!shell.path("shop/data/global_metadata/admin.token").exists());
}

#[test]
fn init_overwrites_nothing_and_a_failure_leaves_nothing() {
    let shell = Shell::new();
    shell.ok("blockdb init shop && mkdir empty");
    let before = shell.files("shop");
    assert!(shell.run("blockdb init shop").stderr.contains("is not empty"));
    assert!(shell.files("shop") == before);
    // The last one fails when the certificates and the master key have been written.
    for wrong in [
        "--host db.example.com:7420",
        "--witness nonsense",
        "--backup ftp://localhost/a",
        "--backup same --publish same",
        "--signing-command no-such-program",
    ] {
        for folder in ["new", "empty"] {
            assert_ne!(shell.run(&format!("blockdb init {folder} {wrong}")).status, 0, "{wrong}");
        }
        assert_eq!(shell.ok("ls -A . empty"), ".:\nempty\nshop\n\nempty:\n", "{wrong}");
    }
}

#[test]
fn the_auditors_file_is_refused_until_it_has_the_key_of_the_witness() {
    let shell = Shell::new();
    let address = ports::reserve_address();
    shell.ok(&format!("blockdb init shop --witness 'http://{address} {WITNESS_KEY}'"));
    let verify = "BLOCKDB_MASTER_KEY=shop/master.key blockdb --db shop/data verify --verifier-key shop/auditor/auditor.key";
    let refused = shell.run(verify);
    assert!(refused.status == 2 && refused.stderr.contains("witness"), "{refused:?}");
}

#[test]
fn a_table_that_is_appended_to_the_settings_replaces_only_its_own_values() {
    let shell = Shell::new();
    shell.write("snippet", "[backup]\nschedule = \"03:30\"\n");
    shell.ok("blockdb init shop > /dev/null && blockdb serve --print-config > defaults");
    let read = |files: &str| {
        shell.run(&format!("cat {files} > all && blockdb serve --config all --print-config"))
    };
    assert!(read("defaults snippet").stdout.contains("schedule = \"03:30\""));
    let merged = read("shop/blockdb.toml snippet").stdout;
    assert!(
        merged.contains("schedule = \"03:30\"") && merged.contains("shop/backup\""),
        "{merged}"
    );
    assert!(read("snippet defaults").stderr.contains("resets backup.schedule"));
    shell.write("wrong", "[backup]\nshedule = \"1h\"\n");
    assert!(read("snippet wrong").stderr.contains("line 4: unknown field `shedule`"));
}
