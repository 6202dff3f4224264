//! Runs the server as a service of Windows, with the service manager of wine.

use std::net::TcpListener;
use std::path::Path;

use anyhow::ensure;
use blockdb_test_support::{ports, wait};

use super::command::PlatformCli;
use super::emulator::{Emulator, wine_path};
use crate::terminal;
use crate::workspace::path_arg;

/// Starts the service, stores a record, and stops it. The service must close its database.
pub fn run(blockdb: &PlatformCli, wine: &Emulator, folder: &Path) -> anyhow::Result<()> {
    let db = &folder.join("service");
    let run_service_control = |args: &[&str]| {
        wine.step("sc", "sc").args(args.iter().map(|arg| (*arg).to_owned())).output()
    };
    let address = ports::reserve_address();
    let program = wine_path(blockdb.program());
    let folder = wine_path(db);
    let service_command_line =
        format!(r#""{program}" --db "{folder}" serve --insecure --listen {address}"#);
    run_service_control(&["create", "blockdb", "binPath=", &service_command_line])?;
    run_service_control(&["start", "blockdb"])?;
    let url = format!("http://{address}");
    wait::retry_within(wait::TIMEOUT, || blockdb.step_on_db(&url, ["health"]).output())?;
    blockdb.step_on_db(&url, ["create", "events"]).output()?;
    blockdb.step_on_db(&url, ["insert", "events", "--key", "e-1", r#"{"n":1}"#]).output()?;
    let read_restart_point = || std::fs::read(db.join("shard/0/restart"));
    let before = read_restart_point()?;
    run_service_control(&["stop", "blockdb"])?;
    wait::retry_within(wait::TIMEOUT, || TcpListener::bind(&address).map(drop))?;
    // Closing the database writes a last restart point. A killed service would not.
    wait::retry_within(wait::TIMEOUT, || {
        ensure!(read_restart_point()? != before, "the service has not closed its database");
        blockdb
            .step_on_db(&path_arg(db), ["insert", "events", "--key", "e-2", r#"{"n":2}"#])
            .output()
    })?;
    blockdb.step_on_db(&path_arg(db), ["get", "events", "e-1"]).output()?;
    terminal::print_result_row(true, "windows-x64: a service starts and stops");
    Ok(())
}
