//! The verifier keys that a client trusts, and the checkpoints that it has verified.
//!
//! ```text
//!   configuration ── keys ──▶ Trust ◀── the largest verified checkpoint of each log
//!                               │
//!   checkpoint ─────observe─────┼──▶ same, ahead, behind: verified and stored, then returned
//!                               └──▶ fork, rollback: an error; both notes are kept as evidence
//! ```
//!
//! A [`Trust`] relies only on the keys in its own configuration, and not on statements of a server. For each
//! log it holds the largest checkpoint that it has verified. A later checkpoint must be proven consistent
//! with the held one. So a client notices if a log that it has seen before was rolled back or rewritten. A later
//! log with the same name must continue it too (`history.rs`).
//!
//! This module handles only notes, keys and one file. Databases and connections supply the notes and the
//! consistency proofs between them. Invariants:
//! - The held checkpoint never becomes smaller. It is replaced only by one that contains it.
//! - A new checkpoint is durable before any caller gets it as verified.
//! - A note that is held, or that was verified last, is recognized without verifying a signature.
//! - Several handles and processes may share a file. Before a handle replaces the file, it locks and reads
//!   it, and compares the new checkpoint with the stored one.
//!
//! A client cannot know whether a checkpoint is the newest one of its log.

mod config;
mod contents;
pub(super) mod external_checkpoint;
mod file;
mod history;
pub(crate) mod omissions;
mod pinned;
mod seen_logs;
mod state_format;
mod warnings;

#[cfg(test)]
#[cfg(not(explored))]
mod tests;

use std::collections::HashMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use self::contents::{StateContents, StateEntry, check_capacity, check_foreign};
use self::file::StateFile;
use self::seen_logs::SeenLogs;
use self::state_format::StoredNote;
use crate::disk::Vfs;
use crate::error::{Code, Error, Result};
use crate::host::sync::{Mutex, RwLock};
use crate::limits::TRUST_RECENT_BYTES_MAX;
use crate::proof::history::{
    compare_in_history, needs_proof, replaced_log, second_history, succession,
};
use crate::proof::{ConsistencyProof, Hash, Progress, VerifiedCheckpoint, VerifierKeys, compare};

pub use config::verifier_keys_from_file;
pub use file::keep_evidence;
#[cfg(feature = "client")]
pub(crate) use file::read_bounded;
pub use state_format::{held_in_state, is_state, notes_in_state};

/// How often the held checkpoint may change while one note is compared with it. It changes only if another
/// handle stores a larger one, so more changes than this are not expected.
const COMPARISONS_MAX: usize = 16;
/// The error message if no verifier key is configured.
const NO_KEY: &str = "no verifier key is configured, so nothing can be proven: set verifier_key (or \
    BLOCKDB_VERIFIER_KEY) to the line that `blockdb verifier-key` prints on the database's machine, \
    or to a file of such lines";

/// The verifier keys in a client's configuration, and the last verified checkpoint of each log. Share it by
/// reference or in an `Arc`.
///
/// ```
/// use blockdb::Trust;
/// use blockdb::proof::VerifierKeys;
///
/// let keys = VerifierKeys::parse(
///     "blockdb.example/shop+d03c1db7+ASVDuS/xCVURR2rcg2nbbdyTNmWhGXjdoUBO4QZsqVWd",
/// )?;
/// let trust = Trust::new(keys, None)?;
/// let shown = "blockdb.example/shop/orders\n5\nX0OfxloCeyZV0tJXPeVAGe0cBaiartP2o64MP9jFbFI=\n\n\
///     \u{2014} blockdb.example/shop/orders M5xHNzRMIQCw+3/nG+iFjfZFbEIow2+4QUsFbt/SvPKKOvD1/K1onpfA\
///     c6/Gm/yUgn6IyUFcDNm6Eb7trUO5cwAWtAM=\n";
/// let origin = "blockdb.example/shop/orders";
/// let observed = trust.observe(origin, shown, |_, _| unreachable!("first contact"))?;
/// assert_eq!((observed.checkpoint.checkpoint().size, observed.progress), (5, None));
/// assert!(trust.held(origin).is_some());
/// # Ok::<(), blockdb::Error>(())
/// ```
#[derive(blockdb_derive::ThreadSafe)]
pub struct Trust {
    /// The configured verifier keys. They never change.
    keys: VerifierKeys,
    /// The verified checkpoints of each log, by origin. After `new`, a held checkpoint is replaced only while
    /// `file_contents` is locked too.
    logs: RwLock<HashMap<String, TrustedLog>>,
    /// Pinned checkpoints that are not yet known to be in the held ones (`pinned.rs`).
    pending_pinned: RwLock<Vec<Arc<VerifiedCheckpoint>>>,
    /// The generations of the logs that were seen under each name. It has its own lock.
    seen_logs: SeenLogs,
    /// The warnings of verified reads, until the caller takes them.
    warnings: Mutex<warnings::ProofWarnings>,
    /// The state file. Without one, the checkpoints are only in memory.
    file: Option<StateFile>,
    /// The lock for replacing the file. It guards the contents of the file as this handle last read or wrote
    /// them.
    file_contents: Mutex<StateContents>,
}

/// The result for a checkpoint that was verified.
#[derive(Clone, Debug)]
pub struct Observed {
    /// The verified checkpoint.
    pub checkpoint: Arc<VerifiedCheckpoint>,
    /// Its relation to the largest checkpoint held; `None` if it is the first one of its history.
    /// [`Progress::Behind`] means an older state of the same log: the server lags behind, or the response is an
    /// old one.
    pub progress: Option<Progress>,
}

/// The state that is kept for one log.
#[derive(Clone)]
struct TrustedLog {
    /// The largest verified checkpoint.
    held: Arc<VerifiedCheckpoint>,
    /// The note that was verified last, apart from the held one, and its relation to the held one. The
    /// relation remains valid, because the held checkpoint is replaced only by one that contains it.
    recent: Option<(Arc<VerifiedCheckpoint>, Progress)>,
}

/// A checkpoint that was held, and the relation of the new checkpoint to it.
type CheckpointRelation = (Arc<VerifiedCheckpoint>, Progress);

/// The next step of [`Trust::observe`]. Steps are chosen under locks, which are released while a consistency
/// proof is fetched.
enum ObserveStep {
    /// The new checkpoint must first be compared with this one.
    Compare(Arc<VerifiedCheckpoint>),
    Done(Observed),
}

impl Trust {
    /// Creates the trust from the configured keys and an optional state file. An existing file is read immediately. A missing one
    /// is created by the first write. Without a file, the checkpoints are forgotten when the handle is dropped. Without a key the
    /// file is not used, because nothing can be verified.
    ///
    /// Errors: `corrupt` names a malformed line; `integrity_violation` names a checkpoint whose log a configured key covers, but
    /// which no configured key has signed; `unsupported` if the file has a newer version.
    pub fn new(keys: VerifierKeys, state: Option<(Arc<dyn Vfs>, PathBuf)>) -> Result<Trust> {
        let file = state.map(|(vfs, path)| StateFile::new(vfs, path)).transpose()?;
        let trust = Trust {
            keys,
            logs: Default::default(),
            pending_pinned: Default::default(),
            seen_logs: Default::default(),
            warnings: Default::default(),
            file,
            file_contents: Default::default(),
        };
        if let Some(file) = trust.file.as_ref().filter(|_| !trust.keys.is_empty()) {
            let contents = trust.read_state_file(file, &StateContents::new())?;
            let mut logs = trust.logs.write();
            for (origin, entry) in &contents {
                if let StateEntry::Verified(held) = entry {
                    trust.seen_logs.record(origin);
                    let log = TrustedLog { held: Arc::clone(held), recent: None };
                    logs.insert(origin.clone(), log);
                }
            }
            drop(logs);
            *trust.file_contents.lock() = contents;
        }
        trust.load_pinned()?;
        Ok(trust)
    }

    /// The keys in the configuration.
    pub fn keys(&self) -> &VerifierKeys {
        &self.keys
    }

    /// Returns `unverified`, with advice, if there is no key. Calls use this to fail before they do any work.
    pub fn require_key(&self) -> Result<()> {
        if self.keys.is_empty() { Err(Error::new(Code::Unverified, NO_KEY)) } else { Ok(()) }
    }

    /// Returns the checkpoint held for a log.
    pub fn held(&self, origin: &str) -> Option<Arc<VerifiedCheckpoint>> {
        self.logs.read().get(origin).map(|log| Arc::clone(&log.held))
    }

    /// Verifies a checkpoint of the log `origin` against the trusted keys and the held checkpoint. The first
    /// checkpoint of a log is stored and then held. A larger one than the held one must be proven to extend
    /// it, and is then stored and held. A smaller one must be proven to be contained in the held one. All logs
    /// of one name are compared like one log, unless the verifier keys accept a break between them.
    ///
    /// `proof(held_size, shown_size)` returns the consistency proof between the smaller and the larger of the
    /// two sizes. Neither of them is 0. It is called only if a proof is needed, and more than once only if
    /// another handle on the same file has stored a larger checkpoint. If the log has too few leaves for this
    /// proof, `proof` returns `not_found` or `invalid_argument`, and this is evidence of a rollback. Any
    /// other error means that the log could not be asked, and is returned to the caller. So for a copy that
    /// only lags behind, `proof` returns `unavailable`, and the caller can ask another copy.
    ///
    /// Errors: `unverified` without a key; `integrity_violation` if the note is invalid, if two checkpoints
    /// of the same size have different roots, or if no valid proof connects the two sizes. The last two are
    /// evidence against the signer of the log. Both notes are then written to a file next to the state file,
    /// and the error names this file. An error never changes the held checkpoint.
    pub fn observe(
        &self,
        origin: &str,
        note: &str,
        mut proof: impl FnMut(u64, u64) -> Result<Vec<Hash>>,
    ) -> Result<Observed> {
        self.compare_pending(origin, note, &mut proof)?;
        if let Some(observed) = self.cached_result(origin, note) {
            return Ok(observed);
        }
        self.require_key()?;
        let received = Arc::new(VerifiedCheckpoint::verify(note, &self.keys)?);
        let found = &received.checkpoint().origin;
        if found != origin {
            return Err(violation(format!("expected a checkpoint of {origin:?}, got {found:?}")));
        }
        self.warn(|assessment, keys| assessment.signers(keys, note));
        let mut compared: Vec<CheckpointRelation> = Vec::new();
        while compared.len() < COMPARISONS_MAX {
            match self.resolve(&received, &compared)? {
                ObserveStep::Done(observed) => return Ok(observed),
                ObserveStep::Compare(held) => {
                    let progress = self.compare(&held, &received, &mut proof)?;
                    compared.push((held, progress));
                }
            }
        }
        let detail =
            format!("the checkpoint held for {origin} changed {COMPARISONS_MAX} times; try again");
        Err(Error::new(Code::Unavailable, detail))
    }

    /// Returns the result for a note that was verified before.
    fn cached_result(&self, origin: &str, note: &str) -> Option<Observed> {
        let logs = self.logs.read();
        let log = logs.get(origin)?;
        let observed = |checkpoint: &Arc<_>, progress| Observed {
            checkpoint: Arc::clone(checkpoint),
            progress: Some(progress),
        };
        if log.held.note() == note {
            return Some(observed(&log.held, Progress::Same));
        }
        match &log.recent {
            Some((recent, progress)) if recent.note() == note => Some(observed(recent, *progress)),
            _ => None,
        }
    }

    /// Compares two verified checkpoints of one history, with a consistency proof if one is needed.
    fn compare(
        &self,
        held: &VerifiedCheckpoint,
        received: &VerifiedCheckpoint,
        proof: &mut impl FnMut(u64, u64) -> Result<Vec<Hash>>,
    ) -> Result<Progress> {
        let (from, to) = (held.checkpoint(), received.checkpoint());
        let outcome = if !needs_proof(from, to) {
            compare_in_history(from, to, None)
        } else {
            match proof(from.size, to.size) {
                Ok(path) => {
                    let proof = ConsistencyProof { held_size: from.size, path };
                    compare_in_history(from, to, Some(&proof))
                }
                Err(error) if is_proof_refused(error.code()) => Err(match succession(from, to) {
                    Some((earlier, later)) => second_history(earlier, &later.origin),
                    None => violation(format!(
                        "no consistency proof connects the {} entries shown with the {} entries held of {}, so \
                         there was a rollback or a fork: {}",
                        to.size,
                        from.size,
                        from.origin,
                        error.detail()
                    )),
                }),
                Err(error) => return Err(error),
            }
        };
        outcome.map_err(|error| {
            // The later log is accepted already, so the advice must be about the earlier one.
            let is_earlier = succession(from, to).is_some_and(|(earlier, _)| earlier == to);
            let error = if is_earlier { replaced_log(&to.origin, &from.origin) } else { error };
            self.save_evidence(error, held, received)
        })
    }

    /// Keeps both notes of a fork or a rollback as evidence, and adds the path of the evidence to the error.
    fn save_evidence(
        &self,
        error: Error,
        held: &VerifiedCheckpoint,
        received: &VerifiedCheckpoint,
    ) -> Error {
        let Some(file) = &self.file else {
            return error.note("without a state file, no evidence is kept");
        };
        match file.keep_evidence(held.note(), received.note()) {
            Ok(path) => error.note(format!("both checkpoints are kept in {}", path.display())),
            Err(failed) => error.note(format!("the evidence could not be kept: {failed}")),
        }
    }

    /// Stores the new checkpoint, or returns the held one that it must be compared with first.
    fn resolve(
        &self,
        received: &Arc<VerifiedCheckpoint>,
        compared: &[CheckpointRelation],
    ) -> Result<ObserveStep> {
        if let Some(step) = self.resolve_in_memory(received, compared) {
            return Ok(step);
        }
        let mut contents = self.file_contents.lock();
        // The held checkpoint may have changed while this thread waited for the lock.
        if let Some(step) = self.resolve_in_memory(received, compared) {
            return Ok(step);
        }
        self.advance(received, compared, &mut contents)
    }

    /// Returns the next step, or `None` if the new checkpoint must be stored.
    fn resolve_in_memory(
        &self,
        received: &Arc<VerifiedCheckpoint>,
        compared: &[CheckpointRelation],
    ) -> Option<ObserveStep> {
        let origin = &received.checkpoint().origin;
        let held = self.held(origin)?;
        let Some(progress) = relation_to(&held, compared) else {
            return Some(ObserveStep::Compare(held));
        };
        if replaces(received, &held, progress) {
            return None;
        }
        if let Some(log) = self.logs.write().get_mut(origin)
            && Arc::ptr_eq(&log.held, &held)
        {
            log.recent = cache_entry(received, progress);
        }
        let checkpoint = Arc::clone(received);
        Some(ObserveStep::Done(Observed { checkpoint, progress: Some(progress) }))
    }

    /// Stores and then holds the new checkpoint, or a larger one that another handle has stored meanwhile. The caller
    /// holds the lock `file_contents`.
    fn advance(
        &self,
        received: &Arc<VerifiedCheckpoint>,
        compared: &[CheckpointRelation],
        contents: &mut StateContents,
    ) -> Result<ObserveStep> {
        let origin = &received.checkpoint().origin;
        let held = self.held(origin);
        // Read the file under its lock, because another handle may have stored a checkpoint.
        let locked = match &self.file {
            Some(file) => Some((file, file.lock()?)),
            None => None,
        };
        let mut newest = held;
        if let Some((file, _)) = &locked {
            *contents = self.read_state_file(file, contents)?;
            if let Some(StateEntry::Verified(stored)) = contents.get(origin) {
                if relation_to(stored, compared).is_none() {
                    return Ok(ObserveStep::Compare(Arc::clone(stored)));
                }
                newest = Some(match newest {
                    Some(held) if size(&held) > size(stored) => held,
                    _ => Arc::clone(stored),
                });
            }
        }
        // New leaves must also agree with the other logs of the same name.
        let progress = newest.as_ref().and_then(|newest| relation_to(newest, compared));
        let mut related = None;
        if progress.is_none_or(|progress| progress == Progress::Ahead) {
            self.require_not_ended(origin)?;
            if let Some(relative) = self.related_checkpoint(origin, newest.is_none(), contents) {
                related = relation_to(&relative, compared);
                if related.is_none() {
                    return Ok(ObserveStep::Compare(relative));
                }
            }
        }
        // Choose the checkpoint to hold, and make it durable before it is visible in memory.
        let (next, recent) = match (newest, progress) {
            (Some(newest), Some(progress)) if !replaces(received, &newest, progress) => {
                (newest, cache_entry(received, progress))
            }
            (Some(newest), Some(Progress::Ahead)) => {
                (Arc::clone(received), cache_entry(&newest, Progress::Behind))
            }
            (Some(newest), _) => (Arc::clone(received), cache_entry(&newest, Progress::Same)),
            (None, _) => (Arc::clone(received), None),
        };
        let merged = self.merge(contents, &next)?;
        if let Some((file, _)) = &locked {
            file.replace(merged.values().map(StateEntry::note))?;
        }
        *contents = merged;
        self.seen_logs.record(origin);
        self.logs.write().insert(origin.clone(), TrustedLog { held: next, recent });
        Ok(ObserveStep::Done(Observed {
            checkpoint: Arc::clone(received),
            progress: progress.or(related),
        }))
    }

    /// Returns the new contents of the file: for each log the larger of the stored and the held checkpoint,
    /// and `next` for its own log.
    fn merge(
        &self,
        contents: &StateContents,
        next: &Arc<VerifiedCheckpoint>,
    ) -> Result<StateContents> {
        let mut merged = contents.clone();
        let logs: Vec<_> = self.logs.read().values().map(|log| Arc::clone(&log.held)).collect();
        for held in logs {
            let origin = &held.checkpoint().origin;
            if let Some(StateEntry::Verified(stored)) = merged.get(origin) {
                if size(stored) == size(&held) {
                    compare(held.checkpoint(), stored.checkpoint(), None)
                        .map_err(|error| self.save_evidence(error, &held, stored))?;
                }
                if size(stored) >= size(&held) {
                    continue;
                }
            }
            merged.insert(origin.clone(), StateEntry::Verified(held));
        }
        merged.insert(next.checkpoint().origin.clone(), StateEntry::Verified(Arc::clone(next)));
        check_capacity(&merged)?;
        Ok(merged)
    }

    /// Reads and verifies the file. A note is not verified again if the same bytes are in `known` or in
    /// memory.
    fn read_state_file(&self, file: &StateFile, known: &StateContents) -> Result<StateContents> {
        let Some(bytes) = file.read()? else { return Ok(StateContents::new()) };
        let mut contents = StateContents::new();
        for stored in state_format::parse(&bytes, file.path())? {
            let entry = match known.get(stored.origin) {
                Some(entry) if entry.note() == stored.note => entry.clone(),
                _ => self.verify_stored(&stored, file)?,
            };
            contents.insert(stored.origin.to_owned(), entry);
        }
        Ok(contents)
    }

    fn verify_stored(&self, stored: &StoredNote<'_>, file: &StateFile) -> Result<StateEntry> {
        if let Some(held) = self.held(stored.origin).filter(|held| held.note() == stored.note) {
            return Ok(StateEntry::Verified(held));
        }
        let location = format!("{} line {}", file.path().display(), stored.line);
        if self.keys.logs(stored.origin).is_empty() {
            check_foreign(stored)
                .map_err(|error| violation(format!("{location}: {}", error.detail())))?;
            return Ok(StateEntry::Foreign(stored.note.to_owned()));
        }
        let verified = VerifiedCheckpoint::verify(stored.note, &self.keys).map_err(|error| {
            violation(format!(
                "{location}: {}; if its key was rotated or revoked, configure the old key in addition to \
                 the new one; to forget that log, remove lines {} to {}",
                error.detail(),
                stored.line - 1,
                stored.line + stored.line_count - 1
            ))
        })?;
        Ok(StateEntry::Verified(Arc::new(verified)))
    }
}

impl fmt::Debug for Trust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.file.as_ref().map(StateFile::path);
        f.debug_struct("Trust").field("keys", &self.keys).field("state", &path).finish()
    }
}

fn size(verified: &VerifiedCheckpoint) -> u64 {
    verified.checkpoint().size
}

/// Returns the relation of the new checkpoint to `held`, if they were compared.
fn relation_to(
    held: &Arc<VerifiedCheckpoint>,
    compared: &[CheckpointRelation],
) -> Option<Progress> {
    let is_held =
        |other: &Arc<VerifiedCheckpoint>| Arc::ptr_eq(other, held) || other.note() == held.note();
    compared.iter().find(|(other, _)| is_held(other)).map(|(_, progress)| *progress)
}

/// True if the new checkpoint replaces the held one. It must be larger, or have the same leaves and
/// signatures of more configured keys or witnesses. The second rule lets a log that does not grow be verified
/// after a key rotation. Such replacements end, because the set of signers only grows.
fn replaces(received: &VerifiedCheckpoint, held: &VerifiedCheckpoint, progress: Progress) -> bool {
    let keys = |verified: &VerifiedCheckpoint| verified.log_key_ids().len();
    let witnesses = |verified: &VerifiedCheckpoint| verified.witnesses().len();
    match progress {
        Progress::Ahead => true,
        Progress::Behind => false,
        Progress::Same => {
            let has_all = held.log_key_ids().iter().all(|id| received.log_key_ids().contains(id))
                && held.witnesses().iter().all(|witness| {
                    received.witnesses().iter().any(|other| other.name == witness.name)
                });
            has_all && (keys(received) > keys(held) || witnesses(received) > witnesses(held))
        }
    }
}

/// Keeps a note so that it is recognized later, unless it is too long.
fn cache_entry(
    verified: &Arc<VerifiedCheckpoint>,
    progress: Progress,
) -> Option<CheckpointRelation> {
    let is_short = verified.note().len() <= TRUST_RECENT_BYTES_MAX;
    is_short.then(|| (Arc::clone(verified), progress))
}

/// True if the error means that the log has no such proof. Other errors mean that the log could not be asked.
fn is_proof_refused(code: Code) -> bool {
    matches!(code, Code::NotFound | Code::InvalidArgument | Code::IntegrityViolation)
}

/// An `integrity_violation` with this detail.
fn violation(detail: impl Into<String>) -> Error {
    Error::new(Code::IntegrityViolation, detail)
}
