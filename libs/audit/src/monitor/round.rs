//! One round of a monitor: asks the server for a checkpoint of each collection, and verifies the new leaves. It runs on a
//! thread of its own and reports by messages, because a server can delay its answers for ever.

mod explaining;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;

use std::sync::mpsc::Sender;

use blockdb::api::leaves::{SEARCHED_AT_ONCE, VerifiedLeaf};
use blockdb::api::witnessed::WitnessWait;
use blockdb::hosting::CollectionId;
use blockdb::hosting::backups::{Finding, Mirror};
use blockdb::hosting::collections::SYSTEM_NAME;
use blockdb::hosting::judge::{Judge, Judged, Reading, Sources, Watches, judge_time, kept};

use blockdb::proof::answer::Statement;
use blockdb::proof::keys::KeptCheckpoint;
use blockdb::proof::{Checkpoint, Leaf, LogName, Progress};
use blockdb::{
    BackupReport, Code, Collection, CollectionInfo, Db, Error, Observed, Options, Result, Timestamp,
};

use super::MonitorOptions;
use super::roots::Roots;

/// Leaves that are verified before the progress is stored.
const SLICE_LEAVES: u64 = 1 << 20;
/// How often a copy is continued because the server has new collections meanwhile.
const COPY_PASSES_MAX: usize = 10;
/// An estimate for the fields of a leaf, without its document.
const LEAF_BYTES: u64 = 200;
/// The subject of failures of the copy. Names of collections have no spaces.
const COPY: &str = "the copy";

/// Receives verified leaves.
type Visit<'a> = &'a mut dyn FnMut(Vec<Leaf>) -> Result<()>;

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
    /// The audit of the statements of a collection has made progress.
    Auditing,
    /// The new statements of a collection were audited.
    Audited { collection: String, findings: Vec<Finding> },
    /// A log has statements, and without a copy they cannot be audited.
    Unaudited { collection: String },
    /// The copy contains everything that was verified.
    Copied(BackupReport),
    /// The end of the round, with the error if the server could not be asked.
    Ended(Result<()>),
}

/// The task of a round.
pub struct Task {
    /// With the verifier keys and the state file.
    pub options: MonitorOptions,
    /// Whether the folder is that of an auditor. The round then also follows the reserved logs, and keeps the roots of all.
    pub is_of_auditor: bool,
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
    /// Why the copy was closed without a change.
    outdated_copy: Option<Error>,
    judge: Judge,
    /// The name of the database, if the auditor's file has a checkpoint of it. Then those of other databases are ignored.
    database: Option<String>,
    found: &'a Sender<Found>,
}

impl Task {
    /// Runs the round. It ends early when the receiver of its messages is gone.
    pub fn run(&self, found: &Sender<Found>) {
        let listed = self.options.open_database().and_then(|db| Ok((db.collections("")?, db)));
        let ended = listed.and_then(|(listed, db)| {
            let judge = Judge {
                watches: self.watches.clone(),
                delay_us: self.delay_us,
                listed_us: self.listed_us,
            };
            let mut running = Running {
                task: self,
                db,
                copy: None,
                outdated_copy: None,
                judge,
                database: None,
                found,
            };
            running.verify_all(&listed)
        });
        // The monitor may have given up this round.
        let _ = found.send(Found::Ended(ended));
    }
}

impl Running<'_> {
    fn report(&self, message: Found) -> Result<()> {
        report(self.found, message)
    }

    fn verify_all(&mut self, listed: &[CollectionInfo]) -> Result<()> {
        let mut copied = self.open_copy();
        // All checkpoints come first, so that the witnesses sign them at the same time.
        let mut signed = Vec::new();
        let mut reserved = self.db.collections("_")?;
        let mut followed = listed.to_vec();
        if self.task.is_of_auditor {
            followed.extend(reserved.iter().cloned());
        }
        for info in &followed {
            if self.task.options.ignore.contains(&info.name) {
                self.report(Found::Ignored { collection: info.name.clone() })?;
                continue;
            }
            signed.push((info, self.db.collection(&info.name).checkpoint_verified()));
            self.report(Found::Signed)?;
        }
        let mut newest = signed.iter().filter_map(|(_, observed)| observed.as_ref().ok());
        let own = newest.clone().next().map(|it| database_of(it.checkpoint.checkpoint()));
        let is_kept = |own: &&str| self.kept().any(|it| database_of(&it.checkpoint) == *own);
        self.database = own.filter(is_kept).map(str::to_owned);
        if newest.any(|observed| observed.checkpoint.newer_key_id().is_some()) {
            let line = self.newer_key()?.unwrap_or_else(|| "that it does not list".to_owned());
            self.report(Found::NewerKey { line })?;
        }
        // `_system` shows which collections exist, so a second history of it can hide one.
        let needs_witnesses = self.task.options.keys.witnesses_min() > 0;
        if reserved.is_empty() {
            self.report(Found::Limited("the token cannot read _system"))?;
        }
        // With another token, the server can list older collections too.
        let time_us = if reserved.is_empty() { 0 } else { self.task.begun_us };
        let watches = self.judge.note_list(listed.iter().filter_map(|it| id_of(it).ok()), time_us);
        self.report(Found::Listed { watches, time_us })?;
        reserved.retain(|it| {
            needs_witnesses && (self.copy.is_some() || it.name.starts_with(SYSTEM_NAME))
        });
        let reserved: Vec<_> = reserved
            .iter()
            .map(|info| self.db.collection(&info.name))
            .map(|it| (it.checkpoint_verified(), it))
            .collect();
        let wait = WitnessWait::begin(!self.db.is_embedded());
        for (observed, collection) in reserved {
            // The copy reports a checkpoint that it cannot verify.
            let Ok(observed) = observed else { continue };
            match wait.require(
                &collection,
                &self.task.options.keys,
                observed.checkpoint.checkpoint(),
            ) {
                Ok(()) => {}
                // A witness can accept only some logs of a database.
                Err(error) if self.copy.is_none() && error.code() == Code::Unverified => {
                    self.report(Found::Limited("the witnesses have not signed all of _system"))?
                }
                Err(error) => {
                    self.report(Found::Failed { collection: collection.name().to_owned(), error })?
                }
            }
        }
        for (info, observed) in signed {
            let verified = observed.and_then(|observed| {
                let collection = self.db.collection(&info.name);
                self.compare_with_file(&info.name, &observed)?;
                if !info.name.starts_with('_') {
                    wait.require(
                        &collection,
                        &self.task.options.keys,
                        observed.checkpoint.checkpoint(),
                    )?;
                    self.report_witnesses(&collection)?;
                }
                self.verify_leaves(info, &observed)
            });
            let collection = info.name.clone();
            self.report(match verified {
                Ok(verified) => verified,
                Err(error) => {
                    Found::Failed { error: self.explain(&collection, error)?, collection }
                }
            })?;
        }
        self.report_missing(&followed)?;
        self.compare_unlisted(&followed)?;
        if copied.is_ok() {
            let ignored = self.copy_ignored(listed);
            copied = self.finish_copy().and_then(|report| ignored.map(|()| report));
        }
        let copied = self.outdated_copy.take().map_or(copied, Err);
        match copied {
            Ok(Some(report)) => self.report(Found::Copied(report)),
            Ok(None) => Ok(()),
            Err(error) => self.report(Found::Failed { collection: COPY.to_owned(), error }),
        }
    }

    /// The checkpoints of the auditor's file that this server must have.
    fn kept(&self) -> impl Iterator<Item = &KeptCheckpoint> {
        let is_own = |it: &&KeptCheckpoint| {
            self.database.as_deref().is_none_or(|own| database_of(&it.checkpoint) == own)
        };
        self.task.options.keys.checkpoints().iter().filter(is_own)
    }

    /// Checks that the log of the collection `name` contains the checkpoints that the auditor's file has of it. `shown` is its newest
    /// checkpoint.
    fn compare_with_file(&self, name: &str, shown: &Observed) -> Result<()> {
        let (keys, shown) = (&self.task.options.keys, shown.checkpoint.checkpoint());
        for kept in self.kept().filter(|kept| kept.checkpoint != *shown) {
            let log = LogName::of(&kept.checkpoint.origin);
            if log.collection() == name && !keys.separates(log, LogName::of(&shown.origin)) {
                let compared = self.db.collection(name).verify_against(&kept.note);
                compared
                    .map_err(|error| error.within("compared with the checkpoint in your file"))?;
                self.report(Found::Signed)?;
            }
        }
        Ok(())
    }

    /// Compares the checkpoints in the auditor's file whose collections the server has not listed: reserved ones, and missing ones.
    fn compare_unlisted(&self, listed: &[CollectionInfo]) -> Result<()> {
        let (kept, ignored) = (self.kept(), &self.task.options.ignore);
        let origins = kept.map(|it| &it.checkpoint.origin).filter(|it| !ignored.contains(it));
        for name in origins.map(|it| LogName::of(it).collection()).collect::<BTreeSet<_>>() {
            if listed.iter().map(|info| &info.name).chain(ignored).all(|other| other != name) {
                let shown = self.db.collection(name).checkpoint_verified();
                if let Err(mut error) = shown.and_then(|shown| self.compare_with_file(name, &shown))
                {
                    if !self.task.is_of_auditor
                        && matches!(error.code(), Code::PermissionDenied | Code::CollectionNotFound)
                    {
                        error = error.note("your file has a checkpoint of it; if your token is not for it, add --ignore");
                    }
                    self.report(Found::Failed { collection: name.to_owned(), error })?;
                }
            }
        }
        Ok(())
    }

    /// [`Running::verify_leaves`] up to a new checkpoint.
    fn verify(&mut self, info: &CollectionInfo) -> Result<Found> {
        let observed = self.db.collection(&info.name).checkpoint_verified()?;
        self.verify_leaves(info, &observed)
    }

    /// Closes the copy without a change, because it has leaves that the log `origin` does not have. The logs are still
    /// verified.
    fn close_outdated_copy(&mut self, origin: &str) {
        let detail = format!(
            "it has leaves that are not in the log {origin}, which has replaced the copied one; keep the folder, which \
             has the lost records, and begin a new copy: name another folder with --copy"
        );
        self.copy = None;
        self.outdated_copy = Some(Error::new(Code::PreconditionFailed, detail));
    }

    /// Verifies the new leaves of a log, and copies those that the copy lacks. Returns the last message about it.
    fn verify_leaves(&mut self, info: &CollectionInfo, observed: &Observed) -> Result<Found> {
        let collection = self.db.collection(&info.name);
        let checkpoint = observed.checkpoint.checkpoint();
        let (origin, newest) = (&checkpoint.origin, checkpoint.size);
        let id = id_of(info)?;
        let copied = self.copy.as_ref().map(|copy| copy.size(id));
        let is_only_copied = info.name.starts_with('_') && !self.task.is_of_auditor
            || self.task.options.ignore.contains(&info.name);
        let stored = self.task.sizes.get(origin).copied().filter(|_| !is_only_copied);
        let is_continued = self.task.has_checkpoints && observed.progress.is_some();
        let known = match stored {
            Some(size) if is_continued => size,
            // The file with the checkpoints was lost, so the verified leaves could belong to another history.
            Some(_) => 0,
            None if is_only_copied => copied.unwrap_or(0).min(newest),
            None => 0,
        };
        if newest < stored.unwrap_or(0) || observed.progress == Some(Progress::Behind) {
            let detail = format!(
                "the server shows an older checkpoint, of {newest} leaves; it has shown a newer one before"
            );
            return Err(Error::new(Code::Unavailable, detail));
        }
        if copied.is_some_and(|copied| copied > newest) {
            self.close_outdated_copy(origin);
        }
        // The last leaf of the copy is read again. It shows whether the copy has the same history.
        let size = copied.map_or(known, |copied| copied.saturating_sub(1).min(known));
        let leaves = |seqs, visit: Visit<'_>| collection.visit_leaves(origin, seqs, visit);
        let mut size =
            size.min(self.judge.resume(id, &info.name, &leaves, origin, newest, is_continued)?);
        let mut roots = self
            .task
            .is_of_auditor
            .then(|| Roots::open(&self.task.options.folder, origin))
            .transpose()?;
        if let Some(roots) = &mut roots {
            if !is_continued {
                roots.forget();
            }
            size = size.min(roots.size());
        }
        loop {
            let end_seq = newest.min(size + SLICE_LEAVES);
            let mut reading = self.judge.begin(id, &info.name);
            let read = self.read(&collection, origin, size..end_seq, &mut reading, &mut roots);
            if read.is_ok() && end_seq == newest {
                reading.note_end(self.task.begun_us);
            }
            // The copy also has the leaves before a failure.
            let judged = self.judge(&collection, origin, reading);
            read.and(judged)?;
            roots.iter_mut().try_for_each(|roots| roots.store(checkpoint))?;
            size = end_seq;
            let verified = Found::Verified {
                collection: info.name.clone(),
                origin: origin.clone(),
                size: size.max(known),
                is_newest: size == newest,
            };
            if size == newest {
                return Ok(verified);
            }
            if !is_only_copied {
                self.report(verified)?;
            }
        }
    }

    /// Verifies some leaves, and passes them to `reading` and to the copy.
    fn read(
        &mut self,
        collection: &Collection,
        origin: &str,
        seqs: Range<u64>,
        reading: &mut Reading,
        roots: &mut Option<Roots>,
    ) -> Result<()> {
        for leaves in collection.leaves_verified(seqs.start, seqs.end)? {
            let leaves = leaves?;
            let body = |leaf: &VerifiedLeaf| {
                leaf.opening.as_ref().map_or(0, |(_, body)| body.len() as u64)
            };
            let bytes: u64 = match leaves.is_empty() {
                true => SEARCHED_AT_ONCE * LEAF_BYTES,
                false => leaves.iter().map(|leaf| LEAF_BYTES + body(leaf)).sum(),
            };
            for verified in leaves {
                reading.note(&verified.leaf, verified.opening.as_ref().map(|(_, body)| body))?;
                roots.iter_mut().for_each(|roots| roots.add(&verified.leaf));
                if self.copy.as_ref().is_some_and(|copy| copy.is_contradicted_by(&verified.leaf)) {
                    self.close_outdated_copy(origin);
                }
                match (&mut self.copy, verified.opening) {
                    (Some(copy), opening) => copy.put(&verified.leaf, opening)?,
                    (None, Some((_, body))) if Statement::is_claimed(verified.leaf.kind, &body) => {
                        self.report(Found::Unaudited { collection: collection.name().to_owned() })?;
                    }
                    (None, _) => {}
                }
            }
            self.report(Found::Progress { bytes })?;
        }
        Ok(())
    }

    /// Judges the removals among the leaves that were read. If that fails, the copy must not follow them.
    fn judge(&mut self, collection: &Collection, origin: &str, reading: Reading) -> Result<()> {
        let found = self.found;
        let progress = |leaves| report(found, Found::Progress { bytes: leaves * LEAF_BYTES });
        let (copy, now_us) = (self.copy.as_ref(), self.task.options.clock.wall_us());
        let leaves = |seqs, visit: Visit<'_>| collection.visit_leaves(origin, seqs, visit);
        let judged = self
            .judge
            .conclude(reading, &Sources { leaves: &leaves, copy, now_us, progress: &progress });
        let reported = judged.and_then(|judged| self.report(Found::Judged(judged)));
        if reported.is_err() && self.copy.take().is_some() {
            let detail = format!(
                "the removals from {:?} could not be judged, so the copy is unchanged",
                collection.name()
            );
            self.outdated_copy = Some(Error::new(Code::Unavailable, detail));
        }
        reported
    }

    /// Continues the copies of ignored collections, because their erasures have to reach the copy too. Returns the first
    /// failure.
    fn copy_ignored(&mut self, listed: &[CollectionInfo]) -> Result<()> {
        let (task, mut copied) = (self.task, Ok(()));
        for info in listed
            .iter()
            .filter(|info| task.options.copy.is_some() && task.options.ignore.contains(&info.name))
        {
            copied = copied.and(self.verify(info).map(drop).map_err(|error| {
                let name = &info.name;
                let detail = format!(
                    "the ignored collection {name:?} cannot be copied, so its erased documents stay in the copy: {error}"
                );
                Error::new(Code::Unavailable, detail)
            }));
        }
        copied
    }

    fn open_copy(&mut self) -> Result<Option<BackupReport>> {
        if let Some(dir) = &self.task.options.copy {
            let system = self.db.collection(SYSTEM_NAME).describe().map_err(|error| {
                error.note("a copy needs a token with the permission `audit`, to read _system")
            })?;
            self.copy = Some(Mirror::open(&Options::new(), dir, id_of(&system)?)?);
        }
        Ok(None)
    }

    /// Copies collections. The error names all reserved ones that fail, because only the copy follows them. So after a
    /// restore, one round shows all logs that the auditor has to accept.
    fn copy_each(&mut self, infos: &[CollectionInfo]) -> Result<()> {
        let (mut of_reserved, mut of_others) = (None::<Error>, None);
        for info in infos {
            let Err(error) = self.verify(info) else { continue };
            match (info.name.starts_with('_'), of_reserved.take()) {
                (true, None) => of_reserved = Some(error),
                (true, Some(first)) => of_reserved = Some(first.note(error.detail())),
                (false, first) => (of_reserved, of_others) = (first, of_others.or(Some(error))),
            }
        }
        of_reserved.or(of_others).map_or(Ok(()), Err)
    }

    /// Audits the statements that the copy has received in this round.
    fn audit(&self, info: &CollectionInfo) -> Result<()> {
        let Some(copy) = &self.copy else { return Ok(()) };
        let id = id_of(info)?;
        let mut report = |findings: Vec<Finding>| {
            let (log, now_us) = (copy.log(id), self.task.options.clock.wall_us());
            let findings = findings.into_iter().map(|it| judge_time(it, &log, now_us));
            let findings = findings.collect::<Result<_>>()?;
            self.report(Found::Audited { collection: info.name.clone(), findings })
        };
        let audited = copy.audit(id, &|| self.report(Found::Auditing), &mut report);
        audited.map_err(|error| {
            error.note(format!("in the audit of the statements of {:?}", info.name))
        })
    }

    /// Copies the reserved collections. `_system` describes all others, so it must be the last one.
    fn finish_copy(&mut self) -> Result<Option<BackupReport>> {
        for _ in 0..COPY_PASSES_MAX {
            let Some(copy) = &self.copy else { return Ok(None) };
            let (mut missing, mut reserved) = (Vec::new(), self.db.collections("_")?);
            for info in self.db.collections("")? {
                if !copy.is_whole(id_of(&info)?) {
                    missing.push(info);
                }
            }
            reserved.retain(|info| info.name != SYSTEM_NAME);
            missing.append(&mut reserved);
            missing.push(self.db.collection(SYSTEM_NAME).describe()?);
            self.copy_each(&missing)?;
            let Some(copy) = &mut self.copy else { return Ok(None) };
            let of_group = format!("{SYSTEM_NAME}.");
            for info in missing.iter().filter(|info| info.name.starts_with(&of_group)) {
                copy.note_group(id_of(info)?);
            }
            let mut is_complete = true;
            let listed = self.db.collections("")?;
            for info in &listed {
                is_complete &= copy.is_whole(id_of(info)?);
            }
            if is_complete {
                listed.iter().try_for_each(|info| self.audit(info))?;
                let Some(copy) = self.copy.take() else { return Ok(None) };
                let (report, state) = copy.finish_keeping(kept(&self.judge.watches))?;
                if let Some((copy, state)) = self.task.options.copy.clone().zip(state) {
                    self.report(Found::Kept { copy, state })?;
                }
                return Ok(Some(report));
            }
        }
        let detail = "the server creates collections faster than they can be copied";
        Err(Error::new(Code::Unavailable, detail))
    }
}

fn report(found: &Sender<Found>, message: Found) -> Result<()> {
    let abandoned = |_| Error::new(Code::Unavailable, "the monitor has given up this round");
    found.send(message).map_err(abandoned)
}

fn database_of(checkpoint: &Checkpoint) -> &str {
    LogName::of(&checkpoint.origin).database()
}

fn id_of(info: &CollectionInfo) -> Result<CollectionId> {
    CollectionId::parse(&info.id).ok_or_else(|| {
        let detail = format!("the server has sent an invalid id of {:?}", info.name);
        Error::new(Code::Unavailable, detail)
    })
}
