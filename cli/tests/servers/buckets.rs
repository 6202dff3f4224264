//! The description of a bucket: `init` tests it, and a server needs no variable of AWS besides it.
#![cfg(unix)]
#![allow(clippy::disallowed_methods, clippy::unwrap_used)] // These tests use real processes and files.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use blockdb_storage::{ObjectStorage, PlaceOptions};
use blockdb_test_support::ports;
use blockdb_test_support::server::ServerProcess;
use tokio::runtime::Runtime;

use crate::moto::{Moto, ProxyFault, proxy};
use crate::shell::Shell;
use crate::storage_faults::environment;

/// Writes the variables for `moto` into the file `aws`. Returns the beginning of a command line that has them.
fn with_variables(shell: &Shell, moto: &Moto) -> &'static str {
    let variables = environment(&moto.options, moto.options.endpoint.as_deref().unwrap());
    shell.write("aws", variables.map(|(name, value)| format!("{name}={value}\n")).concat());
    "env $(cat aws) blockdb"
}

#[test]
#[ignore = "needs moto, which `cargo xtask test --only storage` installs"]
fn init_tests_its_buckets_and_both_kinds_of_backups_there_are_verified_and_repaired() {
    let moto = Moto::start();
    let runtime = Runtime::new().unwrap();
    for kind in ["direct", "copy"] {
        let shell = Shell::new();
        let blockdb = with_variables(&shell, &moto);
        for option in ["--backup", "--publish"] {
            let refused = shell.run(&format!("{blockdb} init shop {option} s3://missing/shop"));
            assert!(refused.stderr.contains("create the bucket"), "{refused:?}");
        }
        let address = format!("s3://plain/{kind}");
        shell.ok(&format!("{blockdb} init shop --backup {address}"));
        let settings = String::from_utf8(shell.read("shop/blockdb.toml")).unwrap();
        assert!(settings.contains(moto.options.endpoint.as_deref().unwrap()), "{settings}");
        assert!(!settings.contains(moto.options.secret_access_key.as_deref().unwrap()));
        let copy = if kind == "copy" { shell.path("copy") } else { "".into() };
        let more = format!("[backup]\ncredentials = {:?}\ncopy = {copy:?}\n", shell.path("aws"));
        shell.write("shop/blockdb.toml", settings + &more);

        let server = ServerProcess::from_command(
            shell.blockdb(&format!("serve shop --listen {}", ports::ANY)),
        );
        let url = server.url.replace("http:", "https:");
        let back_up = format!(
            "blockdb --db {url} --ca shop/certs/ca.crt --token-file shop/tokens/operator.token backup --now"
        );
        shell.ok(&back_up);
        let intact = shell.json(&format!("--db shop backup --verify {address}"), 0).remove(0);
        assert!(intact["master_key"].is_string() && intact["states"][0].is_object(), "{intact}");
        assert_eq!(shell.run(&format!("{blockdb} backup --verify {address}")).status, 2);
        assert_eq!(shell.run(&format!("{blockdb} init other --backup {address}")).status, 2);

        // A running server could repair the damage before the command sees it.
        server.terminate();
        let place = ObjectStorage::open(&address, &moto.options).unwrap();
        let parts = runtime.block_on(place.list("parts")).unwrap();
        let largest = parts.iter().max_by_key(|part| part.bytes).unwrap();
        runtime.block_on(place.put(&largest.name, vec![0; largest.bytes as usize].into())).unwrap();
        let verify = format!("{blockdb} backup --verify {address} --recovery shop/recovery");
        let ran = shell.run(&verify);
        assert!(ran.status == 3 && ran.stdout.contains(&largest.name), "{ran:?}");
        let mut server = ServerProcess::from_command(
            shell.blockdb(&format!("serve shop --listen {}", ports::ANY)),
        );
        server.next_line_with("the backup was repaired");
        assert!(shell.ok(&verify).contains(intact["states"][0]["time"].as_str().unwrap()));
        shell.ok(&format!("BLOCKDB_MASTER_KEY=shop/master.key {blockdb} restore {address}"));
    }
}

#[test]
fn a_private_authority_is_trusted_if_the_variable_names_it() {
    let shell = Shell::new();
    shell.ok("blockdb init shop");
    // Any server with TLS shows whether its certificate is accepted.
    let server =
        ServerProcess::from_command(shell.blockdb(&format!("serve shop --listen {}", ports::ANY)));
    let url = server.url.replace("http:", "https:");
    let error_with = |bundle: &str| {
        let variables =
            format!("AWS_ENDPOINT_URL_S3={url} AWS_ACCESS_KEY_ID=a AWS_SECRET_ACCESS_KEY=b");
        shell
            .run(&format!("{variables} AWS_CA_BUNDLE={bundle} blockdb backup --verify s3://b"))
            .stderr
    };
    assert!(error_with("").contains("AWS_CA_BUNDLE"));
    assert!(error_with("shop/logs.txt").contains("has no certificate"));
    let answered = error_with("shop/certs/ca.crt");
    assert!(answered.contains("status") && !answered.contains("no connection"), "{answered}");
}

#[test]
#[ignore = "needs moto, which `cargo xtask test --only storage` installs"]
fn the_region_that_a_service_names_is_kept_and_a_conflicting_upload_is_repeated() {
    let moto = Moto::start();
    let runtime = Runtime::new().unwrap();
    let redirects = Arc::new(AtomicU32::new(0));
    let counted = redirects.clone();
    let uploads = AtomicU32::new(0);
    runtime.block_on(async {
        let address = proxy(moto.options.endpoint.as_deref().unwrap(), move |request| {
            if !request.headers()["authorization"].to_str().unwrap().contains("/us-east-1/") {
                counted.fetch_add(1, Ordering::Relaxed);
                return Some(ProxyFault::OtherRegion("us-east-1"));
            }
            let is_first =
                request.method() == "PUT" && uploads.fetch_add(1, Ordering::Relaxed) == 0;
            is_first.then_some(ProxyFault::Status(409))
        });
        let endpoint = Some(format!("http://{}", address.await));
        let region = Some("eu-west-1".to_owned());
        let options = PlaceOptions { endpoint, region, ..moto.options.clone() };
        let place = ObjectStorage::open("s3://plain", &options).unwrap();
        assert!(place.put_new("a", "one".into()).await.unwrap());
        assert_eq!(place.get("a").await.unwrap(), Some("one".into()));
        place.delete_versions("a").await.unwrap();
        assert_eq!(place.list("").await.unwrap(), []);
    });
    assert_eq!(redirects.load(Ordering::Relaxed), 1);
}
