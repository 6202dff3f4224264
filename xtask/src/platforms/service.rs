//! Runs the server as a service of Windows, with the service manager of wine.

use std::net::TcpListener;
use std::path::Path;

use anyhow::ensure;
use blockdb_test_support::{ports, wait};

use super::command::Blockdb;
use super::emulator::{Emulator, in_windows};
use crate::terminal;
use crate::workspace::word;

/// Starts the service, stores a record, and stops it. The service must close its database.
pub fn run(blockdb: &Blockdb, wine: &Emulator, folder: &Path) -> anyhow::Result<()> {
    let db = &folder.join("service");
    let sc = |words: &[&str]| {
        wine.step("sc", "sc").args(words.iter().map(|word| (*word).to_owned())).output()
    };
    let address = ports::reserve_address();
    let program = in_windows(blockdb.program());
    let folder = in_windows(db);
    let line = format!(r#""{program}" --db "{folder}" serve --listen {address}"#);
    sc(&["create", "blockdb", "binPath=", &line])?;
    sc(&["start", "blockdb"])?;
    let url = format!("http://{address}");
    wait::within(wait::TIMEOUT, || blockdb.on(&url, ["health"]).output())?;
    blockdb.on(&url, ["create", "events"]).output()?;
    blockdb.on(&url, ["insert", "events", "--key", "e-1", r#"{"n":1}"#]).output()?;
    let restart_point = || std::fs::read(db.join("shard/0/restart"));
    let before = restart_point()?;
    sc(&["stop", "blockdb"])?;
    wait::within(wait::TIMEOUT, || TcpListener::bind(&address).map(drop))?;
    // Closing the database writes a last restart point. A killed service would not.
    wait::within(wait::TIMEOUT, || {
        ensure!(restart_point()? != before, "the service has not closed its database");
        blockdb.on(&word(db), ["insert", "events", "--key", "e-2", r#"{"n":2}"#]).output()
    })?;
    blockdb.on(&word(db), ["get", "events", "e-1"]).output()?;
    terminal::row(true, "windows-x64: a service starts and stops");
    Ok(())
}
