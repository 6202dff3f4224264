//! One round of a monitor: runs the [`Checker`] from the state in the folder. It runs on its own thread and sends
//! events to the monitor, because a server can delay its responses for ever.

mod copying;
mod explaining;
mod remembering;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::mpsc::Sender;

use blockdb::api::witnessed::WitnessWait;
use blockdb::hosting::CollectionId;
use blockdb::hosting::backups::{Finding, Mirror};
use blockdb::hosting::checker::{Checker, Judge, Judged, SignedLog, Watches};
use blockdb::{
    BackupReport, Code, CollectionInfo, Db, Error, Result, Timestamp, VerifyOptions, VerifyReport,
};

use self::remembering::Following;
use super::MonitorOptions;

/// An event that the thread of a round sends to the monitor.
#[derive(Debug)]
pub enum Found {
    /// The server has responded to the request for a checkpoint.
    Signed,
    /// The server also signs with a newer key than the trusted ones. `line` is that key, as the operator knows it.
    NewerKey { line: String },
    /// The server lists a collection that the user ignores.
    Ignored { collection: String },
    /// This log does not continue the verified one of its name.
    Replacing { origin: String },
    /// The server does not list the collection of this known log.
    Missing { origin: String },
    /// A witness has signed a log at this time.
    Witnessed { time_us: i64 },
    /// This many bytes of leaves were received and verified.
    Progress { bytes: u64 },
    /// The first `size` leaves of a log are verified. `is_newest` if its checkpoint has no more.
    Verified { collection: String, origin: String, size: u64, is_newest: bool },
    /// The newest state of a collection could not be verified.
    Failed { collection: String, error: Error },
    /// The list of collections cannot be verified, so the server could hide some. The text is the reason.
    Limited(&'static str),
    /// The server has listed its collections, of which `watches` are new. Others were created after `time_us`.
    Listed { watches: Watches, time_us: i64 },
    /// The erasures and drops in new leaves were checked against the retention rules and legal holds.
    Judged(Judged),
    /// The copy has begun to retain removed documents. A restore of it at the time `state` has them.
    Kept { copy: PathBuf, state: Timestamp },
    /// The copy keeps the audit log from before a restore, instead of the new one.
    KeptAuditLog,
    /// The audit of the map commitments of a collection has made progress.
    Auditing,
    /// The new map commitments of a collection were audited.
    Audited { collection: String, findings: Vec<Finding> },
    /// A log has map commitments, which cannot be audited without a copy.
    Unaudited { collection: String },
    /// The copy contains everything that was verified.
    Copied(BackupReport),
    /// The progress of a full verification, in leaves.
    Read { done: u64, total: u64 },
    /// The report of a full verification.
    Reported(Box<VerifyReport>),
    /// The end of the round, with the error if the server could not be asked.
    Ended(Result<()>),
}

/// The input of a round: the options, and a copy of the monitor's state.
pub struct Task {
    /// With the verifier keys and the state file.
    pub options: MonitorOptions,
    /// Whether the folder is that of an auditor. The round then also follows the reserved logs, and keeps the roots of all.
    pub is_of_auditor: bool,
    /// The options of a full verification, which also reads the leaves that earlier rounds have verified.
    pub whole: Option<VerifyOptions>,
    /// The number of verified leaves of each log, by origin.
    pub sizes: BTreeMap<String, u64>,
    /// Whether the state file exists. The checkpoints in `keys` can be older than `sizes`.
    pub has_checkpoints: bool,

    /// The rules and the waiting removals of each collection.
    pub watches: Watches,
    /// The time for which the copy keeps all removed documents.
    pub delay_us: i64,
    /// The time of the last [`RoundEvent::CollectionsListed`].
    pub listed_us: i64,
    /// When the round has begun.
    pub begun_us: i64,
}

/// The working state of a round. Only the thread of the round uses it.
struct Running<'a> {
    task: &'a Task,
    db: Db,
    /// The monitor's backup of the verified data, if it keeps one.
    copy: Option<Mirror>,
    /// Why the copy was not opened, or was closed without a change.
    copy_failure: Option<Error>,
    /// Checks erasures and drops against the retention rules and legal holds.
    judge: Judge,
    /// The ids of the collections that the server has listed, by name.
    listed: BTreeMap<String, CollectionId>,
    /// The origins of the checkpoints in the auditor's file that this database must have.
    kept: Vec<String>,
    /// The reserved logs that the witnesses should sign.
    reserved: Vec<SignedLog>,
    /// The wait for witnesses, which all logs share. It begins when all checkpoints are signed.
    wait: Option<WitnessWait>,
    has_newer_key: bool,
    /// The log that is being read.
    following: Option<Following>,
    found: &'a Sender<Found>,
}

impl Task {
    /// Runs the round. It ends early when the receiver of its messages is gone.
    pub fn run(&self, found: &Sender<Found>) {
        // The monitor may have abandoned this round.
        let _ = found.send(Found::Ended(self.check(found)));
    }

    fn check(&self, found: &Sender<Found>) -> Result<()> {
        let db = self.options.open_database()?;
        let mut running = Running {
            task: self,
            db: db.clone(),
            copy: None,
            copy_failure: None,
            judge: Judge {
                watches: self.watches.clone(),
                delay_us: self.delay_us,
                listed_us: self.listed_us,
            },
            listed: BTreeMap::new(),
            kept: Vec::new(),
            reserved: Vec::new(),
            wait: None,
            has_newer_key: false,
            following: None,
            found,
        };
        match &self.whole {
            Some(options) => {
                // If the round was abandoned, sending the next event of another kind fails and ends it.
                let progress = |done, total| drop(found.send(Found::Read { done, total }));
                let whole = Checker::verify(&db, options, Some(&mut running), &progress)?;
                running.report(Found::Reported(Box::new(whole)))?;
            }
            None => Checker::follow(&db, &mut running)?,
        }
        running.await_reserved()?;
        running.report_missing()?;
        running.end_copy()
    }
}

impl Running<'_> {
    fn report(&self, message: Found) -> Result<()> {
        report(self.found, message)
    }

    fn is_ignored(&self, name: &str) -> bool {
        self.task.options.ignore.iter().any(|it| it == name)
    }

    /// Whether the monitor tracks the collection `name` in its state. Others are only read for the copy.
    fn is_followed(&self, name: &str) -> bool {
        self.listed.contains_key(name)
            && !self.is_ignored(name)
            && (self.task.is_of_auditor || !name.starts_with('_'))
    }
}

fn report(found: &Sender<Found>, message: Found) -> Result<()> {
    let abandoned = |_| Error::new(Code::Unavailable, "the monitor has given up this round");
    found.send(message).map_err(abandoned)
}

fn id_of(info: &CollectionInfo) -> Result<CollectionId> {
    CollectionId::parse(&info.id).ok_or_else(|| {
        let detail = format!("the server has sent an invalid id of {:?}", info.name);
        Error::new(Code::Unavailable, detail)
    })
}
