//! The folder of a monitor: its lock, and the file with its state.
#![allow(clippy::disallowed_methods, reason = "the folder of an auditor, not of a database")]

use std::path::{Path, PathBuf};
use std::sync::Arc;

use blockdb::unstable::system::{
    Clock, Host, VfsLock, if_exists, make_private_folder, replace_file,
};
use blockdb::{Code, Error, Result};

use super::state::{MonitorState, STATE_FILE_VERSION};

const STATE_FILE: &str = "monitor.json";

/// The state of a monitor, with the lock of its folder. Changes are durable only after `save`.
pub struct MonitorStateStore {
    pub host: Host,
    /// The wall clock of the options. The clock of `host` is used for timeouts.
    clock: Arc<dyn Clock>,
    path: PathBuf,
    pub state: MonitorState,
    _lock: Box<dyn VfsLock>,
}

impl MonitorStateStore {
    /// Locks the folder, which is created if it is missing, and reads the state.
    pub fn open(folder: &Path, clock: Arc<dyn Clock>) -> Result<Self> {
        let host = Host::real();
        make_private_folder(&*host.vfs, folder)?;
        let path = folder.join(STATE_FILE);
        let lock = folder.join("lock");
        let lock =
            host.vfs.lock(&lock, "blockdb monitor\n").map_err(|error| match error.kind() {
                std::io::ErrorKind::WouldBlock => Error::new(
                    Code::Locked,
                    format!(
                        "another monitor uses the folder {}; stop it first, or name another one",
                        folder.display()
                    ),
                ),
                _ => Error::storage("lock", &lock, error),
            })?;
        let state = read_state_file(&path)?;
        Ok(MonitorStateStore { host, clock, path, state, _lock: lock })
    }

    /// Stores the state durably.
    pub fn save(&self) -> Result<()> {
        let mut text = serde_json::to_vec_pretty(&self.state).map_err(|error| {
            Error::new(Code::Internal, format!("the state of the monitor is not JSON: {error}"))
        })?;
        text.push(b'\n');
        replace_file(&*self.host.vfs, &self.path, &text)
    }

    pub fn now_us(&self) -> i64 {
        self.clock.wall_us()
    }
}

/// The last stored state, for a reader without the lock.
pub fn read_state(folder: &Path) -> Result<MonitorState> {
    read_state_file(&folder.join(STATE_FILE))
}

/// Only a missing file means a new monitor. After any other error, an empty state would accept a rewritten log.
fn read_state_file(path: &Path) -> Result<MonitorState> {
    let bytes = if_exists(std::fs::read(path)).map_err(|error| {
        Error::invalid(format!("the file {} cannot be read: {error}", path.display()))
    })?;
    let Some(bytes) = bytes else { return Ok(MonitorState::default()) };
    let version = serde_json::from_slice::<serde_json::Value>(&bytes);
    let version = version.ok().and_then(|state| state["version"].as_u64());
    if version.is_some_and(|version| version > u64::from(STATE_FILE_VERSION)) {
        let detail = format!("{} was written by a newer version of BlockDB", path.display());
        return Err(Error::new(Code::Unsupported, detail));
    }
    serde_json::from_slice(&bytes).map_err(|error| {
        let detail = format!("{error}; if you remove the file, all records are verified again");
        Error::corrupt(path, 0, detail)
    })
}
