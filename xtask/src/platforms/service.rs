//! Runs the server as a service of Windows, with the service manager of wine.

use std::net::TcpListener;
use std::path::Path;

use anyhow::ensure;
use blockdb_test_support::{ports, wait};

use super::command::PlatformCommand;
use super::emulator::{Emulator, wine_path};
use crate::terminal;
use crate::workspace::path_arg;

/// Starts the service, stores a record, and stops it. The service must close its database.
pub fn run(blockdb: &PlatformCommand, wine: &Emulator, folder: &Path) -> anyhow::Result<()> {
    let db = &folder.join("service");
    let sc = |args: &[&str]| {
        wine.step("sc", "sc").args(args.iter().map(|arg| (*arg).to_owned())).output()
    };
    let address = ports::reserve_address();
    let program = wine_path(blockdb.program());
    let folder = wine_path(db);
    let line = format!(r#""{program}" --db "{folder}" serve --listen {address}"#);
    sc(&["create", "blockdb", "binPath=", &line])?;
    sc(&["start", "blockdb"])?;
    let url = format!("http://{address}");
    wait::within(wait::TIMEOUT, || blockdb.step_on(&url, ["health"]).output())?;
    blockdb.step_on(&url, ["create", "events"]).output()?;
    blockdb.step_on(&url, ["insert", "events", "--key", "e-1", r#"{"n":1}"#]).output()?;
    let restart_point = || std::fs::read(db.join("shard/0/restart"));
    let before = restart_point()?;
    sc(&["stop", "blockdb"])?;
    wait::within(wait::TIMEOUT, || TcpListener::bind(&address).map(drop))?;
    // Closing the database writes a last restart point. A killed service would not.
    wait::within(wait::TIMEOUT, || {
        ensure!(restart_point()? != before, "the service has not closed its database");
        blockdb.step_on(&path_arg(db), ["insert", "events", "--key", "e-2", r#"{"n":2}"#]).output()
    })?;
    blockdb.step_on(&path_arg(db), ["get", "events", "e-1"]).output()?;
    terminal::row(true, "windows-x64: a service starts and stops");
    Ok(())
}
