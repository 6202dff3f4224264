//! What a monitor verifies, and where it reports.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use blockdb::proof::{Acceptance, LogName, VerifierKeys};
use blockdb::unstable::system::{Clock, Host};
use blockdb::{ConnectOptions, Db, Error, Options, Result};

/// Options of [`Monitor::open`](super::Monitor::open).
#[derive(Clone)]
#[non_exhaustive]
pub struct MonitorOptions {
    /// The URL of the server. With the folder of an auditor, it can also be the folder of a database.
    pub url: String,
    /// The trusted keys, with their rules about witnesses and accepted logs, and the checkpoints that the logs must contain.
    /// Those in the folder of an auditor are added.
    pub keys: VerifierKeys,
    /// The number of witnesses that must have signed, if that is more than the keys require.
    pub witnesses_min: usize,
    /// The folder with the state of the monitor. It is created if it is missing.
    pub folder: PathBuf,
    /// The token and the certificate authority. The token needs the permissions `read` and `prove`, and `audit` for a copy.
    /// The monitor sets the verifier keys and the state file.
    pub connect: ConnectOptions,
    /// How the folder of a database is opened. It is only read.
    pub open: Options,
    /// A backup folder for an own copy of the data, which each round extends.
    pub backup_folder: Option<PathBuf>,
    /// The name of the key with which the monitor signs each map commitment that it has found valid. This needs
    /// a backup folder. The monitor's folder then has the public key in `audits.key`, and the signatures in
    /// `audits`.
    pub sign_as: Option<String>,
    /// The time after which a missing server or log is an alarm.
    pub missing_timeout: Duration,
    /// A URL that receives each alarm as JSON, with the HTTP method POST. It can contain a user and a password.
    pub webhook: Option<String>,
    /// Collections, or origins of logs, that were dropped on purpose.
    pub ignore: Vec<String>,
    /// The time for which the copy keeps the documents of each erasure and each drop, from the round that has seen it. `None` continues with
    /// the last value in the folder, which is zero at first.
    pub erasure_delay: Option<Duration>,
    /// The clock by which the monitor judges rules and times. The default is that of the machine.
    pub clock: Arc<dyn Clock>,
}

impl MonitorOptions {
    /// The default of `missing_timeout`, in seconds.
    pub const DEFAULT_MISSING_TIMEOUT_SECONDS: u32 = 600;

    /// Options without a copy and without a webhook.
    pub fn new(url: impl Into<String>, keys: VerifierKeys, folder: impl Into<PathBuf>) -> Self {
        MonitorOptions {
            url: url.into(),
            keys,
            folder: folder.into(),
            connect: ConnectOptions::new(),
            open: blockdb_storage::options(),
            witnesses_min: 0,
            backup_folder: None,
            sign_as: None,
            missing_timeout: Duration::from_secs(Self::DEFAULT_MISSING_TIMEOUT_SECONDS.into()),
            webhook: None,
            ignore: Vec::new(),
            erasure_delay: None,
            clock: Host::real().clock,
        }
    }

    /// Connects to the server, or opens the folder of the database for reading.
    pub fn open_database(&self) -> Result<Db> {
        if self.is_remote() {
            self.connect.connect(&self.url)
        } else {
            self.open.clone().create(false).read_only(true).open(&self.url)
        }
    }

    pub(super) fn is_remote(&self) -> bool {
        self.url.contains("://")
    }

    pub(super) fn check_url(&self) -> Result<()> {
        let url = &self.url;
        if ["http://", "https://"].iter().any(|scheme| url.starts_with(scheme)) {
            Ok(())
        } else {
            Err(Error::invalid(format!(
                "invalid URL of a server: {url:?}; it begins with http:// or https://"
            )))
        }
    }

    /// Accepts the log after each one that was dropped on purpose. It need not continue the dropped one.
    pub(super) fn accept_logs_after_drops(&mut self) -> Result<()> {
        let successors = self.ignored_logs().map(|origin| successor_origin(origin));
        for origin in successors.collect::<Vec<_>>() {
            self.keys.accept(Acceptance::of(&origin))?;
        }
        Ok(())
    }

    /// The origins among the values of `ignore`. Names of collections have no slashes.
    pub(super) fn ignored_logs(&self) -> impl Iterator<Item = &String> {
        self.ignore.iter().filter(|ignored| ignored.contains('/'))
    }
}

/// The origin of the next log with the name of `origin`.
pub(super) fn successor_origin(origin: &str) -> String {
    let log = LogName::of(origin);
    LogName { number: log.number.saturating_add(1), ..log }.to_string()
}
