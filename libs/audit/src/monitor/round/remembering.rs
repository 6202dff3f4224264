//! The callbacks of the checker: they choose where each log is resumed, and pass verified leaves to the root history,
//! the copy and the monitor.

use blockdb::api::leaves::{SEARCHED_AT_ONCE, VerifiedLeaf};
use blockdb::api::witnessed::WitnessWait;
use blockdb::hosting::CollectionId;
use blockdb::hosting::checker::{LogMemory, Resumed, SignedLog, Sources, Tally};
use blockdb::hosting::collections::SYSTEM_NAME;
use blockdb::proof::answer::Statement;
use blockdb::proof::{Checkpoint, LogName, Progress};
use blockdb::{Code, CollectionInfo, Error, Result};

use super::{Found, Running, id_of, report};
use crate::monitor::roots::Roots;

/// An estimate for the fields of a leaf, without its document.
const LEAF_BYTES: u64 = 200;
const RESUMED: &str = "the checker resumes a log before it reads it";

/// The log that a round is reading.
pub struct Following {
    id: CollectionId,
    /// The number of leaves that earlier rounds have verified.
    known: u64,
    /// `None` unless the folder is that of an auditor.
    roots: Option<Roots>,
    /// Whether a copy takes its leaves.
    is_copied: bool,
    /// Whether its leaves are of another collection than the listed one, so that they must not be judged.
    is_foreign: bool,
}

impl LogMemory for Running<'_> {
    fn expects(&self, origin: &str) -> bool {
        !self.is_ignored(origin) && !self.is_ignored(LogName::of(origin).collection())
    }

    fn begin(&mut self, listed: &[CollectionInfo], kept: Vec<String>) -> Result<Vec<String>> {
        self.kept = kept;
        self.copy_failure = self.open_copy().err();
        for info in listed {
            self.listed.insert(info.name.clone(), id_of(info)?);
            if self.is_ignored(&info.name) {
                self.report(Found::Ignored { collection: info.name.clone() })?;
            }
        }

        let (reserved, of_users): (Vec<_>, Vec<_>) =
            self.listed.iter().partition(|(name, _)| name.starts_with('_'));
        if reserved.is_empty() {
            self.report(Found::Limited("the token cannot read _system"))?;
        }
        // With another token, the server can list older collections too.
        let time_us = if reserved.is_empty() { 0 } else { self.task.begun_us };
        let watches = self.judge.note_list(of_users.into_iter().map(|(_, id)| *id), time_us);
        self.report(Found::Listed { watches, time_us })?;

        // `_system` shows which collections exist, so a second history of it can hide one.
        for (name, _) in reserved {
            if self.task.options.keys.witnesses_min() > 0
                && (self.copy.is_some() || name.starts_with(SYSTEM_NAME))
            {
                // The copy reports a checkpoint that it cannot verify.
                self.reserved.extend(SignedLog::request(&self.db, name).ok());
            }
        }
        Ok(self.listed.keys().filter(|name| self.is_followed(name)).cloned().collect())
    }

    fn note_signed(&mut self, log: Option<&SignedLog>) -> Result<()> {
        if !self.has_newer_key
            && log.is_some_and(|it| it.observed.checkpoint.newer_key_id().is_some())
        {
            self.has_newer_key = true;
            let line = self.newer_key()?.unwrap_or_else(|| "that it does not list".to_owned());
            self.report(Found::NewerKey { line })?;
        }
        self.report(Found::Signed)
    }

    fn admit(&mut self, log: &SignedLog) -> Result<bool> {
        let is_followed = self.is_followed(&log.name);
        if is_followed && !log.name.starts_with('_') {
            self.await_witnesses(log)?;
            self.report_witnesses(&log.collection())?;
        }
        Ok(is_followed)
    }

    fn resume(&mut self, log: &SignedLog) -> Result<Resumed> {
        // Find the size that is verified already, and refuse a log that has become shorter.
        let Checkpoint { ref origin, size, .. } = *log.checkpoint();
        let id = self.listed[&log.name];
        let is_copied = !self.keeps_audit_log(id, log)?;
        let copied = self.copy.as_ref().filter(|_| is_copied).map(|copy| copy.size(id));
        let is_followed = self.is_followed(&log.name);
        let stored = self.task.sizes.get(origin).copied().filter(|_| is_followed);
        let is_continued = self.task.has_checkpoints && log.observed.progress.is_some();
        let known = match stored {
            Some(stored) if is_continued => stored,
            // The file with the checkpoints was lost, so the verified leaves could belong to another history.
            Some(_) => 0,
            None if is_followed => 0,
            None => copied.unwrap_or(size).min(size),
        };
        if size < stored.unwrap_or(0) || log.observed.progress == Some(Progress::Behind) {
            let detail = format!(
                "the server shows an older checkpoint, of {size} entries; it has shown a newer one before"
            );
            return Err(Error::new(Code::Unavailable, detail));
        }
        if copied.is_some_and(|copied| copied > size) {
            self.close_outdated_copy(origin);
        }

        let new_seq = self.judge.resume(
            id,
            &log.name,
            &|seqs, visit| log.leaves(seqs, visit),
            origin,
            size,
            is_continued,
        )?;
        // The last leaf of the copy is read again. It shows whether the copy has the same history.
        let mut first_seq =
            copied.map_or(known, |copied| copied.saturating_sub(1).min(known)).min(new_seq);
        let mut roots = None;
        if self.task.is_of_auditor {
            let roots = roots.insert(Roots::open(&self.task.options.folder, origin)?);
            if !is_continued {
                roots.forget();
            }
            first_seq = first_seq.min(roots.size());
        }
        self.following = Some(Following { id, known, roots, is_copied, is_foreign: false });
        Ok(Resumed { first_seq, new_seq })
    }

    fn keep(&mut self, log: &SignedLog, leaves: Vec<VerifiedLeaf>) -> Result<()> {
        let following = self.following.as_mut().expect(RESUMED);
        if leaves.iter().any(|it| it.leaf.collection != following.id.0) {
            following.is_foreign = true;
            let detail = "the name belongs to another collection than the server has just listed";
            return Err(Error::new(Code::Unavailable, detail));
        }
        if let Some(roots) = &mut following.roots {
            leaves.iter().for_each(|it| roots.add(&it.leaf));
        }
        let is_copied = following.is_copied;
        let mut bytes = if leaves.is_empty() { SEARCHED_AT_ONCE * LEAF_BYTES } else { 0 };
        for VerifiedLeaf { leaf, opening } in leaves {
            bytes += LEAF_BYTES + opening.as_ref().map_or(0, |(_, body)| body.len() as u64);
            if !is_copied {
                continue;
            }
            if self.copy.as_ref().is_some_and(|copy| copy.is_contradicted_by(&leaf)) {
                self.close_outdated_copy(&log.checkpoint().origin);
            }
            match (&mut self.copy, opening) {
                (Some(copy), opening) => copy.put(&leaf, opening)?,
                (None, Some((_, body))) if Statement::is_claimed(leaf.kind, &body) => {
                    self.report(Found::Unaudited { collection: log.name.clone() })?;
                }
                (None, _) => {}
            }
        }
        self.report(Found::Progress { bytes })
    }

    fn remember(&mut self, log: &SignedLog, new: &Tally, end_seq: Option<u64>) -> Result<()> {
        let Following { id, known, is_foreign, .. } = *self.following.as_ref().expect(RESUMED);
        let is_end = end_seq == Some(log.checkpoint().size);
        if !is_foreign {
            self.judge(id, log, new, is_end)?;
        }
        let Some(end_seq) = end_seq else { return Ok(()) };
        if let Some(roots) = &mut self.following.as_mut().expect(RESUMED).roots {
            roots.store(log.checkpoint())?;
        }
        if !is_end && self.is_followed(&log.name) {
            self.report(verified(log, end_seq.max(known), false))?;
        }
        Ok(())
    }

    fn conclude(&mut self, name: &str, outcome: Result<&SignedLog>) -> Result<()> {
        self.report(match outcome {
            Ok(log) if self.is_followed(name) => verified(log, log.checkpoint().size, true),
            Ok(_) => Found::Signed,
            Err(error) => {
                Found::Failed { collection: name.to_owned(), error: self.explain(name, error)? }
            }
        })
    }
}

fn verified(log: &SignedLog, size: u64, is_newest: bool) -> Found {
    Found::Verified {
        collection: log.name.clone(),
        origin: log.checkpoint().origin.clone(),
        size,
        is_newest,
    }
}

impl Running<'_> {
    fn await_witnesses(&mut self, log: &SignedLog) -> Result<()> {
        let wait = self.wait.get_or_insert_with(|| WitnessWait::begin(!self.db.is_embedded()));
        let signed = wait.require(&log.collection(), &self.task.options.keys, log.checkpoint());
        signed.map_err(|error| match error.code() {
            Code::Unverified if self.db.is_embedded() => Error::new(
                Code::Unverified,
                "the required witnesses have not signed its newest entries; without a server, the operator must run `blockdb witness ask` after the last write",
            ),
            Code::Unverified if LogName::of(&log.checkpoint().origin).number > 1 => {
                error.note("after a restore or a drop, their owners may have to accept it too")
            }
            _ => error,
        })
    }

    /// Reports the reserved logs that the witnesses have not signed.
    pub(super) fn await_reserved(&mut self) -> Result<()> {
        for log in std::mem::take(&mut self.reserved) {
            match self.await_witnesses(&log) {
                Ok(()) => {}
                // A witness can accept only some logs of a database.
                Err(error) if self.copy.is_none() && error.code() == Code::Unverified => {
                    self.report(Found::Limited("the witnesses have not signed all of _system"))?
                }
                Err(error) => self.report(Found::Failed { collection: log.name, error })?,
            }
        }
        Ok(())
    }

    /// Checks the erasures and drops in the leaves that were read. If this fails, the copy is closed, so that it does
    /// not apply them.
    fn judge(
        &mut self,
        id: CollectionId,
        log: &SignedLog,
        new: &Tally,
        is_end: bool,
    ) -> Result<()> {
        let found = self.found;
        let from = Sources {
            leaves: &|seqs, visit| log.leaves(seqs, visit),
            copy: self.copy.as_ref(),
            now_us: self.task.options.clock.wall_us(),
            progress: &|leaves| report(found, Found::Progress { bytes: leaves * LEAF_BYTES }),
        };
        let judged =
            self.judge.conclude(id, &log.name, new, is_end.then_some(self.task.begun_us), &from);
        let reported = judged.and_then(|judged| self.report(Found::Judged(judged)));
        if reported.is_err() && self.copy.take().is_some() {
            let detail = format!(
                "the removals from {:?} could not be judged, so the copy is unchanged",
                log.name
            );
            self.copy_failure = Some(Error::new(Code::Unavailable, detail));
        }
        reported
    }
}
