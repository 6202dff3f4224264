//! The callbacks of the checker: they choose where each log is resumed, and pass verified leaves to the root history,
//! the copy (the monitor's own backup, `mirror`) and the monitor.

use blockdb::api::leaves::{ERASURE_SEARCH_LEAVES_MAX, VerifiedLeaf};
use blockdb::proof::answer::MapCommitment;
use blockdb::proof::{Checkpoint, CheckpointRelation, LogName};
use blockdb::unstable::CollectionId;
use blockdb::unstable::checker::{AuditInputs, AuditState, LogSummary, ResumePosition, SignedLog};
use blockdb::{Code, CollectionInfo, Db, Error, Reason, Result};

use super::{RoundEvent, RoundWorker, collection_id, send_event};
use crate::monitor::root_history::RootHistory;

/// An estimate for the fields of a leaf, without its document.
pub const LEAF_BYTES_ESTIMATE: u64 = 200;
const RESUME_INVARIANT: &str = "the checker resumes a log before it reads it";

/// The log that a round is reading.
pub struct CurrentLog {
    id: CollectionId,
    /// The number of leaves that earlier rounds have verified.
    verified_size: u64,
    /// `None` unless the folder is that of an auditor.
    roots: Option<RootHistory>,
    /// Whether a copy takes its leaves.
    is_copied: bool,
    /// Whether its leaves are of another collection than the listed one, so that they must not be judged.
    is_foreign: bool,
}

impl AuditState for RoundWorker<'_> {
    fn expects_log(&self, origin: &str) -> bool {
        !self.is_ignored(origin) && !self.is_ignored(LogName::of(origin).collection())
    }

    fn choose_collections(
        &mut self,
        listed: &[CollectionInfo],
        required_origins: Vec<String>,
    ) -> Result<Vec<String>> {
        self.required_origins = required_origins;
        self.mirror_failure = self.open_mirror().err();
        for info in listed {
            self.listed_ids.insert(info.name.clone(), collection_id(info)?);
            if self.is_ignored(&info.name) {
                self.emit(RoundEvent::Ignored { collection: info.name.clone() })?;
            }
        }

        let (reserved, user_collections): (Vec<_>, Vec<_>) =
            self.listed_ids.iter().partition(|(name, _)| name.starts_with('_'));
        if reserved.is_empty() {
            self.emit(RoundEvent::ListingUnverified("the token cannot read _system"))?;
        }
        // With another token, the server can list older collections too.
        let time_us = if reserved.is_empty() { 0 } else { self.task.started_us };
        let audit_states = self
            .retention_auditor
            .register_collections(user_collections.into_iter().map(|(_, id)| *id), time_us);
        self.emit(RoundEvent::CollectionsListed { new_audit_states: audit_states, time_us })?;

        let names: Vec<_> =
            self.listed_ids.keys().filter(|name| self.is_monitored(name)).cloned().collect();
        self.request_cosignatures(&names)?;
        Ok(names)
    }

    fn fetch_log(&mut self, db: &Db, name: &str) -> Result<SignedLog> {
        self.fetch_witnessed_log(db, name)
    }

    fn on_checkpoint(&mut self, log: Option<&SignedLog>) -> Result<()> {
        if !self.has_newer_key
            && log.is_some_and(|it| it.observed.checkpoint.newer_key_id().is_some())
        {
            self.has_newer_key = true;
            let verifier_key =
                self.newer_key()?.unwrap_or_else(|| "that it does not list".to_owned());
            self.emit(RoundEvent::NewerKey { verifier_key })?;
        }
        self.emit(RoundEvent::CheckpointReceived)
    }

    fn should_track(&mut self, log: &SignedLog) -> Result<bool> {
        let is_monitored = self.is_monitored(&log.name);
        if is_monitored && !log.name.starts_with('_') {
            self.require_witnessed(log)?;
        }
        Ok(is_monitored)
    }

    fn resume_position(&mut self, log: &SignedLog) -> Result<ResumePosition> {
        // Find the size that is verified already, and refuse a log that has become shorter.
        let Checkpoint { ref origin, size, .. } = *log.checkpoint();
        let id = self.listed_ids[&log.name];
        let is_copied = !self.mirror_keeps_old_audit_log(id, log)?;
        let copied_size =
            self.mirror.as_ref().filter(|_| is_copied).map(|mirror| mirror.leaf_count(id));
        let is_monitored = self.is_monitored(&log.name);
        let stored_size = self.task.verified_sizes.get(origin).copied().filter(|_| is_monitored);
        let is_continued = self.task.has_state_file && log.observed.progress.is_some();
        let verified_size = match stored_size {
            Some(stored_size) if is_continued => stored_size,
            // The file with the checkpoints was lost, so the verified leaves could belong to another history.
            Some(_) => 0,
            None if is_monitored => 0,
            None => copied_size.unwrap_or(size).min(size),
        };
        if size < stored_size.unwrap_or(0)
            || log.observed.progress == Some(CheckpointRelation::Behind)
        {
            let detail = format!(
                "the server shows an older checkpoint, of {size} entries; it has shown a newer one before"
            );
            return Err(Error::new(Code::Unavailable, detail));
        }
        if copied_size.is_some_and(|copied_size| copied_size > size) {
            self.close_outdated_mirror(origin);
        }

        let first_new_seq = self.retention_auditor.resume(
            id,
            &log.name,
            &|seqs, visit| log.visit_leaves(seqs, visit),
            origin,
            size,
            is_continued,
        )?;
        // The last leaf of the copy is read again. It shows whether the copy has the same history.
        let mut first_seq = copied_size
            .map_or(verified_size, |copied_size| copied_size.saturating_sub(1).min(verified_size))
            .min(first_new_seq);
        let mut roots = None;
        if self.task.has_auditor_folder {
            let roots = roots.insert(RootHistory::open(&self.task.options.folder, origin)?);
            if !is_continued {
                roots.reset();
            }
            first_seq = first_seq.min(roots.size());
        }
        self.current_log =
            Some(CurrentLog { id, verified_size, roots, is_copied, is_foreign: false });
        Ok(ResumePosition { first_seq, first_new_seq })
    }

    fn store_leaves(&mut self, log: &SignedLog, leaves: Vec<VerifiedLeaf>) -> Result<()> {
        let current_log = self.current_log.as_mut().expect(RESUME_INVARIANT);
        if leaves.iter().any(|it| it.leaf.collection != current_log.id.0) {
            current_log.is_foreign = true;
            let detail = "the name belongs to another collection than the server has just listed";
            return Err(Error::new(Code::Unavailable, detail));
        }
        if let Some(roots) = &mut current_log.roots {
            leaves.iter().for_each(|it| roots.add(&it.leaf));
        }
        let is_copied = current_log.is_copied;
        // An empty batch means that the checker has searched this many later leaves for an erasure.
        let mut bytes =
            if leaves.is_empty() { ERASURE_SEARCH_LEAVES_MAX * LEAF_BYTES_ESTIMATE } else { 0 };
        // Block headers and erased records have no salt and no body.
        for VerifiedLeaf { leaf, opening } in leaves {
            bytes +=
                LEAF_BYTES_ESTIMATE + opening.as_ref().map_or(0, |(_, body)| body.len() as u64);
            if !is_copied {
                continue;
            }
            if self.mirror.as_ref().is_some_and(|mirror| mirror.is_contradicted_by(&leaf)) {
                self.close_outdated_mirror(&log.checkpoint().origin);
            }
            // Without a copy, a leaf that claims to be a map commitment cannot be audited.
            match (&mut self.mirror, opening) {
                (Some(mirror), opening) => mirror.append_leaf(&leaf, opening)?,
                (None, Some((_, body))) if MapCommitment::is_marked_in_leaf(leaf.kind, &body) => {
                    self.emit(RoundEvent::MapsUnaudited { collection: log.name.clone() })?;
                }
                (None, _) => {}
            }
        }
        self.emit(RoundEvent::Progress { bytes })
    }

    fn save_progress(
        &mut self,
        log: &SignedLog,
        new_leaves: &LogSummary,
        end_seq: Option<u64>,
    ) -> Result<()> {
        let CurrentLog { id, verified_size, is_foreign, .. } =
            *self.current_log.as_ref().expect(RESUME_INVARIANT);
        let is_end = end_seq == Some(log.checkpoint().size);
        if !is_foreign {
            self.audit_removals(id, log, new_leaves, is_end)?;
        }
        let Some(end_seq) = end_seq else { return Ok(()) };
        if let Some(roots) = &mut self.current_log.as_mut().expect(RESUME_INVARIANT).roots {
            roots.store(log.checkpoint())?;
        }
        if !is_end && self.is_monitored(&log.name) {
            self.emit(verified_event(log, end_seq.max(verified_size), false))?;
        }
        Ok(())
    }

    fn finish_collection(&mut self, name: &str, outcome: Result<&SignedLog>) -> Result<()> {
        self.has_refused_log |= self.task.has_auditor_folder
            && outcome.as_ref().is_err_and(|it| it.reason() == Some(Reason::OtherHistory));
        self.emit(match outcome {
            Ok(log) if self.is_monitored(name) => verified_event(log, log.checkpoint().size, true),
            Ok(_) => RoundEvent::CheckpointReceived,
            // Only a copy needs the signatures of the reserved logs.
            Err(error)
                if name.starts_with('_')
                    && self.witnesses.unwitnessed.contains(name)
                    && self.mirror.is_none()
                    && error.code() == Code::Unverified =>
            {
                RoundEvent::Postponed { collection: name.to_owned() }
            }
            Err(error) => RoundEvent::Failed {
                collection: name.to_owned(),
                error: self.explain_failure(name, error)?,
            },
        })
    }
}

fn verified_event(log: &SignedLog, size: u64, is_up_to_checkpoint: bool) -> RoundEvent {
    RoundEvent::Verified {
        collection: log.name.clone(),
        origin: log.checkpoint().origin.clone(),
        size,
        is_up_to_checkpoint,
    }
}

impl RoundWorker<'_> {
    /// Checks the erasures and drops in the leaves that were read. If this fails, the copy is closed, so that it does
    /// not apply them.
    fn audit_removals(
        &mut self,
        id: CollectionId,
        log: &SignedLog,
        new_leaves: &LogSummary,
        is_end: bool,
    ) -> Result<()> {
        let events = self.events;
        let inputs = AuditInputs {
            read_leaves: &|seqs, visit| log.visit_leaves(seqs, visit),
            mirror: self.mirror.as_ref(),
            now_us: self.task.options.clock.wall_us(),
            progress: &|leaves| {
                send_event(events, RoundEvent::Progress { bytes: leaves * LEAF_BYTES_ESTIMATE })
            },
        };
        let findings = self.retention_auditor.evaluate(
            id,
            &log.name,
            new_leaves,
            is_end.then_some(self.task.started_us),
            &inputs,
        );
        let origin = log.checkpoint().origin.clone();
        let result = findings
            .and_then(|removals| self.emit(RoundEvent::RemovalsChecked { origin, removals }));
        if result.is_err() && self.mirror.take().is_some() {
            let detail = format!(
                "the removals from {:?} could not be judged, so the copy is unchanged",
                log.name
            );
            self.mirror_failure = Some(Error::new(Code::Unavailable, detail));
        }
        result
    }
}
