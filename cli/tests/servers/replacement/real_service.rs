//! The main path of an operator with MinIO, a real S3 service.
#![allow(clippy::disallowed_methods, reason = "a test with real processes")]

use std::process::{Command, Stdio};

use blockdb_test_support::server::ServerProcess;
use blockdb_test_support::{ports, wait};

use super::life::{Life, RestoredState, Step};
use super::site::{ACCESS_KEY, SECRET_KEY, Site};
use crate::shell::Shell;

#[test]
#[ignore = "needs MinIO, which `cargo xtask test --only storage` installs"]
fn a_real_service_has_every_write_and_rebuilds_a_lost_machine() {
    let shell = Shell::new();
    // MinIO takes a folder on its disk for a bucket.
    shell.run_ok("mkdir -p disk/backups");
    let address = ports::reserve_address();
    let mut minio = Command::new(std::env::var("BLOCKDB_MINIO").unwrap());
    minio.args(["server", "--quiet", "--address", &address, "--certs-dir"]);
    minio.args([shell.path("certs"), shell.path("disk")]).stdout(Stdio::null());
    minio.envs([("MINIO_ROOT_USER", ACCESS_KEY), ("MINIO_ROOT_PASSWORD", SECRET_KEY)]);
    minio.envs([("MINIO_BROWSER", "off"), ("MINIO_UPDATE", "off")]);
    let _minio = ServerProcess::spawn(minio);
    let endpoint = format!("http://{address}");
    let health_check =
        format!("curl --fail --silent --noproxy '*' {endpoint}/minio/health/cluster");
    wait::until("MinIO is ready", || shell.run(&health_check).status == 0);

    let mut life = Life::begin(Site::with_service(&endpoint, "s3://backups/shop"));
    for step in [
        Step::Write,
        Step::Erase,
        Step::RotateMasterKey,
        Step::RunClone,
        Step::LoseMachine,
        Step::Replace(RestoredState::Earlier),
    ] {
        life.take(step);
    }
}
