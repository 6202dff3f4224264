//! One round of a monitor: runs the [`Checker`] with the memory of the folder. It runs on a thread of its own and reports by messages,
//! because a server can delay its answers for ever.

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

/// A message of a round.
#[derive(Debug)]
pub enum Found {
    /// The server has answered the request of a checkpoint.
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
    /// The server has sent leaves with this number of bytes, and they are right.
    Progress { bytes: u64 },
    /// The first `size` leaves of a log are verified. `is_newest` if its checkpoint has no more.
    Verified { collection: String, origin: String, size: u64, is_newest: bool },
    /// The newest state of a collection could not be verified.
    Failed { collection: String, error: Error },
    /// Why the server can hide collections.
    Limited(&'static str),
    /// The server has listed its collections, of which `watches` are new. Others were created after `time_us`.
    Listed { watches: Watches, time_us: i64 },
    /// New leaves were compared with the rules.
    Judged(Judged),
    /// The copy has begun to keep removed documents, which its state of this time has.
    Kept { copy: PathBuf, state: Timestamp },
    /// The copy keeps the audit log from before a restore, instead of the new one.
    KeptAuditLog,
    /// The audit of the statements of a collection has made progress.
    Auditing,
    /// The new statements of a collection were audited.
    Audited { collection: String, findings: Vec<Finding> },
    /// A log has statements, and without a copy they cannot be audited.
    Unaudited { collection: String },
    /// The copy contains everything that was verified.
    Copied(BackupReport),
    /// So many of all leaves were read for the report.
    Read { done: u64, total: u64 },
    /// The report on all leaves.
    Reported(Box<VerifyReport>),
    /// The end of the round, with the error if the server could not be asked.
    Ended(Result<()>),
}

/// The task of a round.
pub struct Task {
    /// With the verifier keys and the state file.
    pub options: MonitorOptions,
    /// Whether the folder is that of an auditor. The round then also follows the reserved logs, and keeps the roots of all.
    pub is_of_auditor: bool,
    /// The options of a round that also reads the remembered leaves, and reports on all.
    pub whole: Option<VerifyOptions>,
    /// The number of verified leaves of each log, by origin.
    pub sizes: BTreeMap<String, u64>,
    /// Whether the state file exists. The checkpoints in `keys` can be older than `sizes`.
    pub has_checkpoints: bool,

    /// The rules and the waiting removals of each collection.
    pub watches: Watches,
    /// The time for which the copy keeps all removed documents.
    pub delay_us: i64,
    /// The time of the last [`Found::Listed`].
    pub listed_us: i64,
    /// When the round has begun.
    pub begun_us: i64,
}

/// A round in progress.
struct Running<'a> {
    task: &'a Task,
    db: Db,
    copy: Option<Mirror>,
    /// Why the copy was not opened, or was closed without a change.
    copy_failure: Option<Error>,
    judge: Judge,
    /// The ids of the collections that the server has listed, by name.
    listed: BTreeMap<String, CollectionId>,
    /// The origins of the checkpoints in the auditor's file that this database must have.
    kept: Vec<String>,
    /// The reserved logs that the witnesses should sign.
    reserved: Vec<SignedLog>,
    /// It begins when all checkpoints are signed.
    wait: Option<WitnessWait>,
    has_newer_key: bool,
    /// The log that is being read.
    following: Option<Following>,
    found: &'a Sender<Found>,
}

impl Task {
    /// Runs the round. It ends early when the receiver of its messages is gone.
    pub fn run(&self, found: &Sender<Found>) {
        // The monitor may have given up this round.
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
                // The next other message notices that the round was given up.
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

    /// Whether the folder remembers the collection `name`. Others are only read for the copy.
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
