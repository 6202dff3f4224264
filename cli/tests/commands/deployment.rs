//! Checks the files in `deploy/` against the command: settings, options and versions that they name. Also tests the
//! command `health`, which containers run.
#![allow(
    clippy::disallowed_methods,
    clippy::unwrap_used,
    reason = "a test, and it reads files of the project"
)]

use std::collections::BTreeSet;
use std::path::Path;

use blockdb_server::Config;
use blockdb_test_support::ports;
use blockdb_test_support::server::ServerProcess;

use crate::shell::Shell;

const MANIFESTS: [&str; 4] = [
    "kubernetes/cluster.yaml",
    "kubernetes/found.yaml",
    "kubernetes/restore.yaml",
    "kubernetes/recover.yaml",
];
/// The variables that name the files of keys.
const KEY_VARIABLES: [&str; 3] = ["BLOCKDB_MASTER_KEY", "BLOCKDB_SIGNING_KEY", "BLOCKDB_COSE_KEY"];

/// Reads a file in `deploy/`.
fn read_deploy_file(name: &str) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    std::fs::read_to_string(root.join("deploy").join(name)).unwrap()
}

/// The environment variables that the command reads and that the files may use.
fn known_variables() -> BTreeSet<String> {
    let mut names = BTreeSet::from(KEY_VARIABLES.map(str::to_owned));
    names.insert("BLOCKDB_DB".to_owned());
    let settings = Config::default().to_documented_toml();
    let mut section = String::new();
    for line in settings.lines().filter(|line| !line.starts_with('#')) {
        if let Some(name) = line.strip_prefix('[') {
            section = name.trim_end_matches(']').to_uppercase();
        } else if let Some((name, _)) = line.split_once(" = ") {
            names.insert(format!("BLOCKDB_{section}_{}", name.to_uppercase()));
        }
    }
    names
}

#[test]
fn deployments_set_only_variables_that_exist() {
    let known = known_variables();
    assert!(known.contains("BLOCKDB_LIMITS_CALLS_MAX"), "{known:?}");
    for file in ["Dockerfile", "blockdb.service", "compose.yaml"].iter().chain(&MANIFESTS) {
        let text = read_deploy_file(file);
        let words = text.split(|c: char| !(c.is_ascii_alphanumeric() || c == '_'));
        for name in words.filter(|word| word.len() > 8 && word.starts_with("BLOCKDB_")) {
            assert!(known.contains(name), "{file}: there is no variable {name}");
        }
    }
}

#[test]
fn each_container_gets_the_keys_and_a_writable_temporary_folder() {
    for file in ["compose.yaml"].iter().chain(&MANIFESTS) {
        let text = read_deploy_file(file);
        let containers = text.matches("image: blockdb").count();
        for needed in KEY_VARIABLES.into_iter().chain(["/tmp\n"]) {
            assert_eq!(text.matches(needed).count(), containers, "{file}: {needed}");
        }
    }
}

/// An Ed25519 key in PEM, whose seed ends with this base64.
fn ed25519_pem(seed_suffix: &str) -> String {
    let key = format!("MC4CAQAwBQYDK2VwBCIEI{seed_suffix:A>43}");
    format!("-----BEGIN PRIVATE KEY-----\n{key}\n-----END PRIVATE KEY-----\n")
}

#[test]
fn signing_keys_from_before_the_database_sign_it_and_its_restore() {
    let shell = Shell::new();
    shell.write("log.key", ed25519_pem("log"));
    shell.write("cose.key", ed25519_pem("cose").replace('\n', "\r\n"));
    let with_keys = "blockdb --signing-key log.key --cose-key cose.key";
    for arguments in ["create events", "insert events --key e-1 '{}'", "backup copy"] {
        shell.run_ok(&format!("{with_keys} {arguments}"));
    }
    shell.write("verifier", shell.run_ok("blockdb verifier-key"));
    shell.run_ok(&format!("{with_keys} --db again restore copy"));
    for (db, option) in [("data", ""), ("again", ""), ("again", "--cose")] {
        shell.run_ok(&format!("{with_keys} --db {db} prove events e-1 {option} -o receipt"));
        shell.run_ok("blockdb check receipt --verifier-key verifier && rm receipt");
    }
    assert!(!shell.path("data/global_metadata/keys").exists());

    // X25519 has the same form with another identifier.
    let x25519 = ed25519_pem("log").replace("K2Vw", "K2Vu");
    for (key, expected_error) in
        [(ed25519_pem("other"), "the database signs with"), (x25519, "Ed25519")]
    {
        shell.write("wrong.key", key);
        let output = shell.run("blockdb --signing-key wrong.key create other");
        assert!(output.status == 2 && output.stderr.contains(expected_error), "{output:?}");
    }
}

/// Returns the command of each container in a manifest of Kubernetes.
fn container_commands(file: &str) -> Vec<String> {
    let command = |list: &str| {
        let items = list.lines().map_while(|line| line.trim_start().strip_prefix("- "));
        items.fold("blockdb".to_owned(), |line, item| format!("{line} '{item}'"))
    };
    read_deploy_file(file).split(" args:\n").skip(1).map(command).collect()
}

#[test]
fn deployments_run_commands_with_valid_options() {
    let mut lines: Vec<String> = MANIFESTS.into_iter().flat_map(container_commands).collect();
    let unit = read_deploy_file("blockdb.service");
    let start_command =
        unit.lines().find_map(|line| line.strip_prefix("ExecStart=/usr/local/bin/"));
    lines.push(start_command.unwrap().to_owned());
    let dockerfile = read_deploy_file("Dockerfile");
    for (_, command) in dockerfile.lines().filter_map(|line| line.split_once("CMD ")) {
        let words: Vec<String> = serde_json::from_str(command).unwrap();
        lines.push(format!("blockdb {}", words.join(" ").trim_start_matches("blockdb ")));
    }
    assert_eq!(lines.len(), 8, "{lines:?}");
    let shell = Shell::new();
    for line in lines {
        // With `--help`, the command only parses its arguments.
        shell.run_ok(&format!("{line} --help"));
    }
}

#[test]
fn the_image_is_built_with_the_oldest_supported_compiler() {
    let image = format!("rust:{}-slim", env!("CARGO_PKG_RUST_VERSION"));
    assert!(read_deploy_file("Dockerfile").contains(&image), "deploy/Dockerfile must use {image}");
}

#[test]
fn health_finds_the_server_of_its_machine_and_needs_no_token() {
    let shell = Shell::new();
    shell.run_ok("blockdb certs certs --host db.example.com");
    shell.write("blockdb.toml", "[alerts]\ndisk_free_bytes_min = 1\n");
    // The test also asks this address after the server has ended.
    let address = ports::reserve_address();
    let arguments =
        ["--config", "blockdb.toml", "--certs", "certs", "--auth", "--listen", &address];
    let server = ServerProcess::start_with(&shell.path(""), &arguments);
    let url = server.url.clone();
    // Only the server has the credentials of the bucket.
    shell.write("bucket.toml", "[publish]\nplace = \"s3://audit\"\n");
    let local_health_command = format!(
        "BLOCKDB_SERVER_LISTEN={address} blockdb health --config bucket.toml --certs certs"
    );
    assert_eq!(shell.run_ok(&local_health_command), "ready\n");
    let output = shell.run(&format!("{local_health_command} --db data"));
    assert!(output.status == 0 && output.stderr.contains(&format!("asking {url}")), "{output:?}");
    assert_eq!(shell.run_ok(&format!("blockdb --db {url} --ca certs/ca.crt health")), "ready\n");
    // The authority of the server is unknown.
    assert_eq!(shell.run(&format!("blockdb --db {url} health")).status, 1);
    assert!(server.terminate().success());
    let output = shell.run(&local_health_command);
    assert!(output.status == 1 && output.stderr.contains(&address), "{output:?}");
}

#[test]
fn health_asks_one_node_of_a_cluster() {
    let output = Shell::new().run("blockdb --db 127.0.0.1:1 health");
    assert!(output.status == 2 && output.stderr.contains("--db http://127.0.0.1:1"), "{output:?}");
    let output = Shell::new().run("blockdb --db http://127.0.0.1:1,http://127.0.0.1:2 health");
    assert!(output.status == 2 && output.stderr.contains("URL of one server"), "{output:?}");
}

#[test]
fn health_reports_a_server_whose_checks_fail() {
    let shell = Shell::new();
    // No disk has so much free space.
    shell.write("blockdb.toml", "[alerts]\ndisk_free_bytes_min = 1000000000000000000\n");
    let server = ServerProcess::start_with(&shell.path(""), &["--config", "blockdb.toml"]);
    let output = shell.run(&format!("blockdb --db {} health", server.url));
    assert!(output.status == 1 && output.stderr.contains("is not ready"), "{output:?}");
}
