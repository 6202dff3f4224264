//! Opens the monitor's backup of the verified data, called the copy. Completes it with the collections that the round
//! does not monitor.

use blockdb::proof::LogName;
use blockdb::unstable::CollectionId;
use blockdb::unstable::access::AUDIT_COLLECTION_NAME;
use blockdb::unstable::backups::{BackupMirror, MapAuditResult};
use blockdb::unstable::checker::{SignedLog, deferred_removals, reject_future_commitment};
use blockdb::unstable::collections::SYSTEM_COLLECTION_NAME;
use blockdb::{BackupReport, Code, CollectionInfo, Error, Options, Result};

use super::{RoundEvent, RoundWorker, collection_id};

/// How often a copy is continued because the server has new collections meanwhile.
const COPY_PASSES_MAX: usize = 10;
/// The subject of failures of the copy. Names of collections have no spaces.
const COPY_SUBJECT: &str = "the copy";

impl RoundWorker<'_> {
    pub(super) fn open_mirror(&mut self) -> Result<()> {
        if let Some(dir) = &self.task.options.backup_folder {
            let system_info =
                self.db.collection(SYSTEM_COLLECTION_NAME).describe().map_err(|error| {
                    error.note("a copy needs a token with the permission `audit`, to read _system")
                })?;
            self.mirror =
                Some(BackupMirror::open(&Options::new(), dir, collection_id(&system_info)?)?);
        }
        Ok(())
    }

    /// Completes the copy, and reports the result.
    pub(super) fn finish_and_report_copy(&mut self) -> Result<()> {
        // Copying the rest would store unwitnessed checkpoints as trusted, and report a refused log a second time.
        let must_wait = !self.witnesses.unwitnessed.is_empty() || self.has_refused_log;
        if must_wait && self.mirror.take().is_some() {
            let detail = "it is unchanged until all logs are verified";
            self.mirror_failure = Some(Error::new(Code::Unavailable, detail));
        }
        let ignored_result = self.copy_ignored();
        let result = self.finish_copy().and_then(|report| ignored_result.map(|()| report));
        match self.mirror_failure.take().map_or(result, Err) {
            Ok(Some(report)) => self.emit(RoundEvent::Copied(report)),
            Ok(None) => Ok(()),
            Err(error) => {
                self.emit(RoundEvent::Failed { collection: COPY_SUBJECT.to_owned(), error })
            }
        }
    }

    /// Whether the copy has events of the audit log that a restore has lost. Most restores lose some. The copy then keeps them as
    /// evidence, and continues with all other logs.
    pub(super) fn mirror_keeps_old_audit_log(
        &self,
        id: CollectionId,
        log: &SignedLog,
    ) -> Result<bool> {
        let is_replaced =
            log.name == AUDIT_COLLECTION_NAME && LogName::of(&log.checkpoint().origin).number > 1;
        let Some(copy) = self.mirror.as_ref().filter(|_| is_replaced) else { return Ok(false) };
        let copied_size = copy.leaf_count(id);
        let mut has_lost_events = copied_size > log.checkpoint().size;
        if !has_lost_events {
            log.visit_leaves(copied_size.saturating_sub(1)..copied_size, &mut |leaves| {
                has_lost_events = leaves.iter().any(|leaf| copy.is_contradicted_by(leaf));
                Ok(())
            })?;
        }
        if has_lost_events {
            self.emit(RoundEvent::CopyRetainsAuditLog)?;
        }
        Ok(has_lost_events)
    }

    /// Closes the copy without a change, because it has entries that the log `origin` does not have. The logs are still
    /// verified.
    pub(super) fn close_outdated_mirror(&mut self, origin: &str) {
        let detail = format!(
            "it has leaves that are not in the log {origin}, which has replaced the copied one; keep the folder, which \
             has the lost records, and begin a new copy: name another folder with --copy"
        );
        self.mirror = None;
        self.mirror_failure = Some(Error::new(Code::PreconditionFailed, detail));
    }

    /// Copies a listed collection up to a new checkpoint.
    fn copy_log(&mut self, name: &str) -> Result<()> {
        SignedLog::fetch(&self.db, name)?.read_new_leaves(self, &|_| {}).map(drop)
    }

    /// Continues the copies of ignored collections, because their erasures have to reach the copy too. Returns the first
    /// failure.
    fn copy_ignored(&mut self) -> Result<()> {
        let mut result = Ok(());
        for name in &self.task.options.ignore {
            if self.mirror.is_some()
                && self.listed_ids.contains_key(name)
                && let Err(error) = self.copy_log(name)
            {
                let detail = format!(
                    "the ignored collection {name:?} cannot be copied, so its erased documents stay in the copy: {error}"
                );
                result = result.and(Err(Error::new(Code::Unavailable, detail)));
            }
        }
        result
    }

    /// Copies collections. The error names all reserved ones that fail, because only the copy follows them. So after a
    /// restore, one round shows all logs that the auditor has to accept.
    fn copy_each(&mut self, infos: &[CollectionInfo]) -> Result<()> {
        let mut reserved_error = None::<Error>;
        let mut other_error = None;
        for info in infos {
            self.listed_ids.insert(info.name.clone(), collection_id(info)?);
            let Err(error) = self.copy_log(&info.name) else { continue };
            match (info.name.starts_with('_'), reserved_error.take()) {
                (true, None) => reserved_error = Some(error),
                (true, Some(first_error)) => {
                    reserved_error = Some(first_error.note(error.detail()))
                }
                (false, first_error) => {
                    reserved_error = first_error;
                    other_error = other_error.or(Some(error));
                }
            }
        }
        reserved_error.or(other_error).map_or(Ok(()), Err)
    }

    /// Audits the map commitments that the copy has received in this round.
    fn audit_commitments(&self, info: &CollectionInfo) -> Result<()> {
        let Some(copy) = &self.mirror else { return Ok(()) };
        let id = collection_id(info)?;
        let mut report_findings = |findings: Vec<MapAuditResult>| {
            let log = copy.copied_log(id);
            let now_us = self.task.options.clock.wall_us();
            let findings =
                findings.into_iter().map(|it| reject_future_commitment(it, &log, now_us));
            let findings = findings.collect::<Result<_>>()?;
            self.emit(RoundEvent::MapsAudited { collection: info.name.clone(), findings })
        };
        let result = copy.audit_map_commitments(
            id,
            &|| self.emit(RoundEvent::MapAuditProgress),
            &mut report_findings,
        );
        result.map_err(|error| {
            error.note(format!("in the audit of the statements of {:?}", info.name))
        })
    }

    /// Copies the reserved collections. `_system` describes all others, so it must be the last one.
    fn finish_copy(&mut self) -> Result<Option<BackupReport>> {
        for _ in 0..COPY_PASSES_MAX {
            let Some(copy) = &self.mirror else { return Ok(None) };
            let mut collections_to_copy = Vec::new();
            let mut reserved_collections = self.db.collections("_")?;
            for info in self.db.collections("")? {
                if !copy.has_leaves_and_their_erasures(collection_id(&info)?) {
                    collections_to_copy.push(info);
                }
            }
            reserved_collections.retain(|info| info.name != SYSTEM_COLLECTION_NAME);
            collections_to_copy.append(&mut reserved_collections);
            collections_to_copy.push(self.db.collection(SYSTEM_COLLECTION_NAME).describe()?);
            self.copy_each(&collections_to_copy)?;
            let Some(copy) = &mut self.mirror else { return Ok(None) };
            let group_prefix = format!("{SYSTEM_COLLECTION_NAME}.");
            for info in
                collections_to_copy.iter().filter(|info| info.name.starts_with(&group_prefix))
            {
                copy.register_group(collection_id(info)?);
            }
            let mut is_complete = true;
            let listed = self.db.collections("")?;
            for info in &listed {
                is_complete &= copy.has_leaves_and_their_erasures(collection_id(info)?);
            }
            if is_complete {
                listed.iter().try_for_each(|info| self.audit_commitments(info))?;
                let Some(copy) = self.mirror.take() else { return Ok(None) };
                let (report, restore_time) = copy.finish_with_deferred_removals(
                    deferred_removals(&self.retention_auditor.audit_states),
                )?;
                if let Some((backup_folder, restore_time)) =
                    self.task.options.backup_folder.clone().zip(restore_time)
                {
                    self.emit(RoundEvent::CopyRetainsRemoved { backup_folder, restore_time })?;
                }
                return Ok(Some(report));
            }
        }
        let detail = "the server creates collections faster than they can be copied";
        Err(Error::new(Code::Unavailable, detail))
    }
}
