//! The settings of a bucket: `init` tests them, and a server needs no variable of AWS besides them.
//! moto is a local mock of S3.
#![cfg(unix)]
#![allow(clippy::disallowed_methods, clippy::unwrap_used)] // These tests use real processes and files.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use blockdb_storage::{ObjectStorage, ObjectStoreOptions};
use blockdb_test_support::ports;
use blockdb_test_support::server::ServerProcess;
use tokio::runtime::Runtime;

use crate::moto::{Moto, ProxyFault, start_proxy};
use crate::shell::Shell;
use crate::storage_faults::aws_variables;

/// Writes the variables for `moto` into the file `aws`. Returns the beginning of a command line that has them.
fn command_with_aws_variables(shell: &Shell, moto: &Moto) -> &'static str {
    let variables = aws_variables(&moto.options, moto.options.endpoint.as_deref().unwrap());
    shell.write("aws", variables.map(|(name, value)| format!("{name}={value}\n")).concat());
    "env $(cat aws) blockdb"
}

#[test]
#[ignore = "needs moto, which `cargo xtask test --only storage` installs"]
fn init_tests_its_buckets_and_a_backup_there_is_verified_and_repaired() {
    let moto = Moto::start();
    let runtime = Runtime::new().unwrap();
    let shell = Shell::new();
    let blockdb = command_with_aws_variables(&shell, &moto);
    for option in ["--backup", "--publish"] {
        let refusal = shell.run(&format!("{blockdb} init shop {option} s3://missing/shop"));
        assert!(refusal.stderr.contains("create the bucket"), "{refusal:?}");
    }
    let address = "s3://plain/shop";
    shell.run_ok(&format!("{blockdb} init shop --backup {address}"));
    let settings = String::from_utf8(shell.read("shop/blockdb.toml")).unwrap();
    assert!(settings.contains(moto.options.endpoint.as_deref().unwrap()), "{settings}");
    assert!(!settings.contains(moto.options.secret_access_key.as_deref().unwrap()));
    let extra_settings = format!("[backup]\ncredentials = {:?}\n", shell.path("aws"));
    shell.write("shop/blockdb.toml", settings + &extra_settings);

    let server = ServerProcess::from_command(
        shell.blockdb_command(&format!("serve shop --listen {}", ports::ANY_PORT_ADDRESS)),
    );
    let url = server.url.replace("http:", "https:");
    let backup_command = format!(
        "blockdb --db {url} --ca shop/certs/ca.crt --token-file shop/tokens/operator.token backup --now"
    );
    shell.run_ok(&backup_command);
    let intact_report =
        shell.run_json(&format!("--db shop backup --verify {address}"), 0).remove(0);
    assert!(
        intact_report["master_key"].is_string() && intact_report["states"][0].is_object(),
        "{intact_report}"
    );
    assert_eq!(shell.run(&format!("{blockdb} backup --verify {address}")).status, 2);
    assert_eq!(shell.run(&format!("{blockdb} init other --backup {address}")).status, 2);

    // A running server could repair the damage before the command sees it.
    server.terminate();
    let object_store = ObjectStorage::open(address, &moto.options).unwrap();
    let parts = runtime.block_on(object_store.list("parts")).unwrap();
    let largest = parts.iter().max_by_key(|part| part.bytes).unwrap();
    runtime
        .block_on(object_store.put(&largest.name, vec![0; largest.bytes as usize].into()))
        .unwrap();
    let verify_command = format!("{blockdb} backup --verify {address} --recovery shop/recovery");
    let output = shell.run(&verify_command);
    assert!(output.status == 3 && output.stdout.contains(&largest.name), "{output:?}");
    let mut server = ServerProcess::from_command(
        shell.blockdb_command(&format!("serve shop --listen {}", ports::ANY_PORT_ADDRESS)),
    );
    server.await_log_line("the backup was repaired");
    assert!(
        shell
            .run_ok(&verify_command)
            .contains(intact_report["states"][0]["time"].as_str().unwrap())
    );
    shell.run_ok(&format!("BLOCKDB_MASTER_KEY=shop/master.key {blockdb} restore {address}"));
}

#[test]
fn a_private_authority_is_trusted_if_the_variable_names_it() {
    let shell = Shell::new();
    shell.run_ok("blockdb init shop");
    // Any server with TLS shows whether its certificate is accepted.
    let server = ServerProcess::from_command(
        shell.blockdb_command(&format!("serve shop --listen {}", ports::ANY_PORT_ADDRESS)),
    );
    let url = server.url.replace("http:", "https:");
    let stderr_with_ca_bundle = |ca_bundle: &str| {
        let variables =
            format!("AWS_ENDPOINT_URL_S3={url} AWS_ACCESS_KEY_ID=a AWS_SECRET_ACCESS_KEY=b");
        shell
            .run(&format!("{variables} AWS_CA_BUNDLE={ca_bundle} blockdb backup --verify s3://b"))
            .stderr
    };
    assert!(stderr_with_ca_bundle("").contains("AWS_CA_BUNDLE"));
    assert!(stderr_with_ca_bundle("shop/logs.txt").contains("has no certificate"));
    let stderr_with_trusted_ca = stderr_with_ca_bundle("shop/certs/ca.crt");
    assert!(
        stderr_with_trusted_ca.contains("status")
            && !stderr_with_trusted_ca.contains("no connection"),
        "{stderr_with_trusted_ca}"
    );
}

#[test]
#[ignore = "needs moto, which `cargo xtask test --only storage` installs"]
fn the_region_that_a_service_names_is_kept_and_a_conflicting_upload_is_repeated() {
    let moto = Moto::start();
    let runtime = Runtime::new().unwrap();
    let redirects = Arc::new(AtomicU32::new(0));
    let redirect_counter = redirects.clone();
    let uploads = AtomicU32::new(0);
    runtime.block_on(async {
        let address = start_proxy(moto.options.endpoint.as_deref().unwrap(), move |request| {
            if !request.headers()["authorization"].to_str().unwrap().contains("/us-east-1/") {
                redirect_counter.fetch_add(1, Ordering::Relaxed);
                return Some(ProxyFault::OtherRegion("us-east-1"));
            }
            let is_first_upload =
                request.method() == "PUT" && uploads.fetch_add(1, Ordering::Relaxed) == 0;
            is_first_upload.then_some(ProxyFault::Status(409))
        });
        let endpoint = Some(format!("http://{}", address.await));
        let region = Some("eu-west-1".to_owned());
        let options = ObjectStoreOptions { endpoint, region, ..moto.options.clone() };
        let object_store = ObjectStorage::open("s3://plain", &options).unwrap();
        assert!(object_store.put_if_absent("a", "one".into()).await.unwrap());
        assert_eq!(object_store.get("a").await.unwrap(), Some("one".into()));
        object_store.delete_versions("a").await.unwrap();
        assert_eq!(object_store.list("").await.unwrap(), []);
    });
    assert_eq!(redirects.load(Ordering::Relaxed), 1);
}
