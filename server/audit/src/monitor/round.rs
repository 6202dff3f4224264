//! One round of a monitor: runs the [`LogChecker`] from the state in the folder. It runs on its own thread and sends
//! events to the monitor, because a server can delay its responses for ever. The copy, or mirror, is the
//! monitor's own backup of the verified data. Reserved logs are those whose names begin with `_`.

mod diagnosis;
mod log_tracking;
mod mirror;
mod replacement;
mod witnesses;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::mpsc::Sender;

use blockdb::unstable::CollectionId;
use blockdb::unstable::backups::{BackupMirror, MapAuditResult};
use blockdb::unstable::checker::{
    CollectionAuditStates, LogChecker, RetentionAuditor, RetentionFindings,
};
use blockdb::{
    BackupReport, Code, CollectionInfo, Db, Error, Result, Timestamp, VerifyOptions, VerifyReport,
};

use self::log_tracking::CurrentLog;
use self::witnesses::WitnessProgress;
pub use self::witnesses::WitnessSignature;
use super::MonitorOptions;
use super::journal::Finding;
use super::unwitnessed::UnwitnessedNotes;

/// An event that the thread of a round sends to the monitor.
#[derive(Debug)]
pub enum RoundEvent {
    /// The server has responded to the request for a checkpoint.
    CheckpointReceived,
    /// The server also signs with a newer key than the trusted ones. `verifier_key` is that key, as the operator
    /// knows it.
    NewerKey { verifier_key: String },
    /// The server lists a collection that the user ignores.
    Ignored { collection: String },
    /// Findings for the journal.
    Found(Vec<Finding>),
    /// The server does not list the collection of this known log.
    LogMissing { origin: String },
    /// The witnesses have signed a log.
    Witnessed(WitnessSignature),
    /// A witness refuses a log for another reason than a second history.
    WitnessWarning(String),
    /// The newest checkpoint of a collection that the witnesses have not signed. `None` if the earlier one is settled.
    Unwitnessed { collection: String, note: Option<String> },
    /// A reserved log agrees with the trusted state, but is not read until the witnesses have signed it.
    Postponed { collection: String },
    /// This many bytes of leaves were received and verified.
    Progress { bytes: u64 },
    /// The first `size` leaves of a log are verified. `is_up_to_checkpoint` if its checkpoint has no more.
    Verified { collection: String, origin: String, size: u64, is_up_to_checkpoint: bool },
    /// The newest state of a collection could not be verified.
    Failed { collection: String, error: Error },
    /// The list of collections cannot be verified, so the server could hide some. The text is the reason.
    ListingUnverified(&'static str),
    /// The server has listed its collections, of which `new_audit_states` are new. Others were created after `time_us`.
    CollectionsListed { new_audit_states: CollectionAuditStates, time_us: i64 },
    /// The erasures and drops in new leaves were checked against the retention rules and legal holds.
    RemovalsChecked { origin: String, removals: RetentionFindings },
    /// The copy has begun to retain removed documents. A restore of it at `restore_time` has them.
    CopyRetainsRemoved { backup_folder: PathBuf, restore_time: Timestamp },
    /// The copy keeps the audit log from before a restore, instead of the new one.
    CopyRetainsAuditLog,
    /// The audit of the map commitments of a collection has made progress.
    MapAuditProgress,
    /// The new map commitments of a collection were audited.
    MapsAudited { collection: String, findings: Vec<MapAuditResult> },
    /// A log has map commitments, which cannot be audited without a copy.
    MapsUnaudited { collection: String },
    /// The copy contains everything that was verified.
    Copied(BackupReport),
    /// The progress of a full verification, in leaves.
    ScanProgress { done: u64, total: u64 },
    /// The report of a full verification.
    ScanReport(Box<VerifyReport>),
    /// The end of the round, with the error if the server could not be asked.
    Ended(Result<()>),
}

/// The input of a round: the options, and a copy of the monitor's state.
pub struct RoundTask {
    /// With the verifier keys and the state file.
    pub options: MonitorOptions,
    /// Whether the folder is that of an auditor. The round then also follows the reserved logs, and keeps the roots of all.
    pub has_auditor_folder: bool,
    /// The options of a full verification, which also reads the leaves that earlier rounds have verified.
    pub full_scan: Option<VerifyOptions>,
    /// The number of verified leaves of each log, by origin.
    pub verified_sizes: BTreeMap<String, u64>,
    /// Whether the state file exists. The checkpoints in `options.keys` can be older than `verified_sizes`.
    pub has_state_file: bool,
    /// The replacing logs that the journal has, and that are not accepted.
    pub refused_origins: BTreeSet<String>,
    /// The checkpoints that earlier rounds have seen without the required witnesses.
    pub unwitnessed_notes: UnwitnessedNotes,

    /// The rules and the waiting removals of each collection.
    pub audit_states: CollectionAuditStates,
    /// The time for which the copy keeps all removed documents.
    pub removal_delay_us: i64,
    /// The time of the last [`RoundEvent::CollectionsListed`].
    pub collections_listed_us: i64,
    /// When the round has begun.
    pub started_us: i64,
}

/// The working state of a round. Only the thread of the round uses it.
struct RoundWorker<'a> {
    task: &'a RoundTask,
    db: Db,
    /// The monitor's backup of the verified data, if it keeps one.
    mirror: Option<BackupMirror>,
    /// Why the copy was not opened, or was closed without a change.
    mirror_failure: Option<Error>,
    /// Checks erasures and drops against the retention rules and legal holds.
    retention_auditor: RetentionAuditor,
    /// The ids of the collections that the server has listed, by name.
    listed_ids: BTreeMap<String, CollectionId>,
    /// The origins of the checkpoints in the auditor's file that this database must have.
    required_origins: Vec<String>,
    witnesses: WitnessProgress,
    has_newer_key: bool,
    /// Whether an auditor's folder has refused a log that replaces another one.
    has_refused_log: bool,
    /// The log that is being read.
    current_log: Option<CurrentLog>,
    events: &'a Sender<RoundEvent>,
}

impl RoundTask {
    /// Runs the round. It ends early when the receiver of its messages is gone.
    pub fn run(&self, events: &Sender<RoundEvent>) {
        // The monitor may have abandoned this round.
        let _ = events.send(RoundEvent::Ended(self.run_checks(events)));
    }

    fn run_checks(&self, events: &Sender<RoundEvent>) -> Result<()> {
        let db = self.options.open_database()?;
        let mut worker = RoundWorker {
            task: self,
            db: db.clone(),
            mirror: None,
            mirror_failure: None,
            retention_auditor: RetentionAuditor {
                audit_states: self.audit_states.clone(),
                removal_delay_us: self.removal_delay_us,
                last_listed_us: self.collections_listed_us,
            },
            listed_ids: BTreeMap::new(),
            required_origins: Vec::new(),
            witnesses: WitnessProgress::default(),
            has_newer_key: false,
            has_refused_log: false,
            current_log: None,
            events,
        };
        match &self.full_scan {
            Some(options) => {
                // If the round was abandoned, sending the next event of another kind fails and ends it.
                let progress =
                    |done, total| drop(events.send(RoundEvent::ScanProgress { done, total }));
                let scan_report = LogChecker::verify(&db, options, Some(&mut worker), &progress)?;
                worker.emit(RoundEvent::ScanReport(Box::new(scan_report)))?;
            }
            None => LogChecker::verify_incremental(&db, &mut worker)?,
        }
        worker.await_reserved_cosignatures()?;
        worker.report_missing_logs()?;
        worker.finish_and_report_copy()
    }
}

impl RoundWorker<'_> {
    fn emit(&self, event: RoundEvent) -> Result<()> {
        send_event(self.events, event)
    }

    fn is_ignored(&self, name: &str) -> bool {
        self.task.options.ignore.iter().any(|it| it == name)
    }

    /// Whether the monitor tracks the collection `name` in its state. Others are only read for the copy.
    fn is_monitored(&self, name: &str) -> bool {
        self.listed_ids.contains_key(name)
            && !self.is_ignored(name)
            && (self.task.has_auditor_folder || !name.starts_with('_'))
    }
}

fn send_event(events: &Sender<RoundEvent>, event: RoundEvent) -> Result<()> {
    let abandoned_error = |_| Error::new(Code::Unavailable, "the monitor has given up this round");
    events.send(event).map_err(abandoned_error)
}

fn collection_id(info: &CollectionInfo) -> Result<CollectionId> {
    CollectionId::parse(&info.id).ok_or_else(|| {
        let detail = format!("the server has sent an invalid id of {:?}", info.name);
        Error::new(Code::Unavailable, detail)
    })
}
