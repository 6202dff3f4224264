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
pub(super) mod external_checkpoint;
mod file;
mod history;
pub(crate) mod missing_documents;
mod pinned;
mod seen_logs;
mod state_contents;
mod state_format;
mod warnings;

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests;

use std::collections::HashMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use self::file::StateFile;
use self::seen_logs::SeenLogs;
use self::state_contents::{StateContents, StateEntry, check_capacity, check_note_without_key};
use self::state_format::StoredNote;
use crate::disk::Vfs;
use crate::error::{Code, Error, Result};
use crate::host::sync::{Mutex, RwLock};
use crate::limits::TRUST_CACHED_NOTE_BYTES_MAX;
use crate::proof::history::{
    compare_in_history, forked_history_error, needs_proof, order_by_log_generation,
    replaced_log_error,
};
use crate::proof::{
    CheckpointRelation, ConsistencyProof, Hash, VerifiedCheckpoint, VerifierKeys, compare,
};

pub use config::verifier_keys_from_file;
#[cfg(feature = "client")]
pub(crate) use file::read_bounded;
pub use file::save_evidence;
pub use state_format::{is_state_file, notes_in_state_file, trusted_note_in_state_file};

/// How often the held checkpoint may change while one note is compared with it. It changes only if another
/// handle stores a larger one, so more changes than this are not expected.
const CHECKPOINT_COMPARISON_ATTEMPTS_MAX: usize = 16;
/// The error message if no verifier key is configured.
const NO_KEY_MESSAGE: &str = "no verifier key is configured, so nothing can be proven: set verifier_key (or \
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
/// let observed = trust.verify_and_remember(origin, shown, |_, _| unreachable!("first contact"))?;
/// assert_eq!((observed.checkpoint.checkpoint().size, observed.progress), (5, None));
/// assert!(trust.remembered_checkpoint(origin).is_some());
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
pub struct ObservedCheckpoint {
    /// The verified checkpoint.
    pub checkpoint: Arc<VerifiedCheckpoint>,
    /// Its relation to the largest checkpoint held; `None` if it is the first one of its history.
    /// [`CheckpointRelation::Behind`] means an older state of the same log: the server lags behind, or the response is an
    /// old one.
    pub progress: Option<CheckpointRelation>,
}

/// The state that is kept for one log.
#[derive(Clone)]
struct TrustedLog {
    /// The largest verified checkpoint.
    largest_verified: Arc<VerifiedCheckpoint>,
    /// The note that was verified last, apart from the held one, and its relation to the held one. The
    /// relation remains valid, because the held checkpoint is replaced only by one that contains it.
    last_verified: Option<(Arc<VerifiedCheckpoint>, CheckpointRelation)>,
}

/// A checkpoint that was held, and the relation of the new checkpoint to it.
type CheckpointComparison = (Arc<VerifiedCheckpoint>, CheckpointRelation);

/// The next step of [`Trust::verify_and_remember`]. Steps are chosen under locks, which are released while a consistency
/// proof is fetched.
enum ObserveStep {
    /// The new checkpoint must first be compared with this one.
    Compare(Arc<VerifiedCheckpoint>),
    Done(ObservedCheckpoint),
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
                if let StateEntry::Verified(trusted) = entry {
                    trust.seen_logs.record(origin);
                    let log =
                        TrustedLog { largest_verified: Arc::clone(trusted), last_verified: None };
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
        if self.keys.is_empty() {
            Err(Error::new(Code::Unverified, NO_KEY_MESSAGE))
        } else {
            Ok(())
        }
    }

    /// Returns the checkpoint held for a log.
    pub fn remembered_checkpoint(&self, origin: &str) -> Option<Arc<VerifiedCheckpoint>> {
        self.logs.read().get(origin).map(|log| Arc::clone(&log.largest_verified))
    }

    /// Verifies a checkpoint of the log `origin` against the trusted keys and the held checkpoint. The first
    /// checkpoint of a log is stored and then held. A larger one than the held one must be proven to extend
    /// it, and is then stored and held. A smaller one must be proven to be contained in the held one. All logs
    /// of one name are compared like one log, unless the verifier keys accept a break between them.
    ///
    /// `fetch_proof(held_size, shown_size)` returns the consistency proof from the smaller to the larger of the
    /// two sizes. Neither of them is 0. It is called only if a proof is needed, and more than once only if
    /// another handle on the same file has stored a larger checkpoint. If the log has too few leaves for this
    /// proof, `fetch_proof` returns `not_found` or `invalid_argument`, and this is evidence of a rollback. Any
    /// other error means that the log could not be asked, and is returned to the caller. So for a copy that
    /// only lags behind, `fetch_proof` returns `unavailable`, and the caller can ask another copy.
    ///
    /// Errors: `unverified` without a key; `integrity_violation` if the note is invalid, if two checkpoints
    /// of the same size have different roots, or if no valid proof connects the two sizes. The last two are
    /// evidence against the signer of the log. Both notes are then written to a file next to the state file,
    /// and the error names this file. An error never changes the held checkpoint.
    pub fn verify_and_remember(
        &self,
        origin: &str,
        note: &str,
        mut fetch_proof: impl FnMut(u64, u64) -> Result<Vec<Hash>>,
    ) -> Result<ObservedCheckpoint> {
        self.compare_with_pending_pinned(origin, note, &mut fetch_proof)?;
        if let Some(observed) = self.cached_result(origin, note) {
            return Ok(observed);
        }
        self.require_key()?;
        let received = Arc::new(VerifiedCheckpoint::verify(note, &self.keys)?);
        let actual_origin = &received.checkpoint().origin;
        if actual_origin != origin {
            return Err(integrity_error(format!(
                "expected a checkpoint of {origin:?}, got {actual_origin:?}"
            )));
        }
        // Warn if only revoked keys have signed the note.
        self.collect_warnings(|warnings, keys| warnings.warn_if_signers_revoked(keys, note));
        let mut comparisons: Vec<CheckpointComparison> = Vec::new();
        while comparisons.len() < CHECKPOINT_COMPARISON_ATTEMPTS_MAX {
            match self.next_step(&received, &comparisons)? {
                ObserveStep::Done(observed) => return Ok(observed),
                ObserveStep::Compare(trusted) => {
                    let relation = self.compare(&trusted, &received, &mut fetch_proof)?;
                    comparisons.push((trusted, relation));
                }
            }
        }
        let detail = format!(
            "the checkpoint held for {origin} changed {CHECKPOINT_COMPARISON_ATTEMPTS_MAX} times; try again"
        );
        Err(Error::new(Code::Unavailable, detail))
    }

    /// Returns the result for a note that was verified before.
    fn cached_result(&self, origin: &str, note: &str) -> Option<ObservedCheckpoint> {
        let logs = self.logs.read();
        let log = logs.get(origin)?;
        let observed = |checkpoint: &Arc<_>, progress| ObservedCheckpoint {
            checkpoint: Arc::clone(checkpoint),
            progress: Some(progress),
        };
        if log.largest_verified.note() == note {
            return Some(observed(&log.largest_verified, CheckpointRelation::Same));
        }
        match &log.last_verified {
            Some((last_verified, progress)) if last_verified.note() == note => {
                Some(observed(last_verified, *progress))
            }
            _ => None,
        }
    }

    /// Compares two verified checkpoints of one history, with a consistency proof if one is needed.
    fn compare(
        &self,
        trusted: &VerifiedCheckpoint,
        received: &VerifiedCheckpoint,
        fetch_proof: &mut impl FnMut(u64, u64) -> Result<Vec<Hash>>,
    ) -> Result<CheckpointRelation> {
        let (from, to) = (trusted.checkpoint(), received.checkpoint());
        let outcome = if !needs_proof(from, to) {
            compare_in_history(from, to, None)
        } else {
            match fetch_proof(from.size, to.size) {
                Ok(path) => {
                    let proof = ConsistencyProof { held_size: from.size, path };
                    compare_in_history(from, to, Some(&proof))
                }
                Err(error) if is_proof_refused(error.code()) => {
                    Err(match order_by_log_generation(from, to) {
                        Some((earlier, later)) => forked_history_error(earlier, &later.origin),
                        None => integrity_error(format!(
                            "no consistency proof connects the {} entries shown with the {} entries held of {}, so \
                         there was a rollback or a fork: {}",
                            to.size,
                            from.size,
                            from.origin,
                            error.detail()
                        )),
                    })
                }
                Err(error) => return Err(error),
            }
        };
        outcome.map_err(|error| {
            // The later log is accepted already, so the advice must be about the earlier one.
            let is_earlier =
                order_by_log_generation(from, to).is_some_and(|(earlier, _)| earlier == to);
            let error =
                if is_earlier { replaced_log_error(&to.origin, &from.origin) } else { error };
            self.save_evidence(error, trusted, received)
        })
    }

    /// Keeps both notes of a fork or a rollback as evidence, and adds the path of the evidence to the error.
    fn save_evidence(
        &self,
        error: Error,
        trusted: &VerifiedCheckpoint,
        received: &VerifiedCheckpoint,
    ) -> Error {
        let Some(file) = &self.file else {
            return error.note("without a state file, no evidence is kept");
        };
        match file.save_evidence(trusted.note(), received.note()) {
            Ok(path) => error.note(format!("both checkpoints are kept in {}", path.display())),
            Err(save_error) => error.note(format!("the evidence could not be kept: {save_error}")),
        }
    }

    /// Stores the new checkpoint, or returns the held one that it must be compared with first.
    fn next_step(
        &self,
        received: &Arc<VerifiedCheckpoint>,
        comparisons: &[CheckpointComparison],
    ) -> Result<ObserveStep> {
        if let Some(step) = self.next_step_in_memory(received, comparisons) {
            return Ok(step);
        }
        let mut contents = self.file_contents.lock();
        // The held checkpoint may have changed while this thread waited for the lock.
        if let Some(step) = self.next_step_in_memory(received, comparisons) {
            return Ok(step);
        }
        self.store_checkpoint(received, comparisons, &mut contents)
    }

    /// Returns the next step, or `None` if the new checkpoint must be stored.
    fn next_step_in_memory(
        &self,
        received: &Arc<VerifiedCheckpoint>,
        comparisons: &[CheckpointComparison],
    ) -> Option<ObserveStep> {
        let origin = &received.checkpoint().origin;
        let trusted = self.remembered_checkpoint(origin)?;
        let Some(relation) = relation_to(&trusted, comparisons) else {
            return Some(ObserveStep::Compare(trusted));
        };
        if should_replace(received, &trusted, relation) {
            return None;
        }
        if let Some(log) = self.logs.write().get_mut(origin)
            && Arc::ptr_eq(&log.largest_verified, &trusted)
        {
            log.last_verified = cache_entry(received, relation);
        }
        let checkpoint = Arc::clone(received);
        Some(ObserveStep::Done(ObservedCheckpoint { checkpoint, progress: Some(relation) }))
    }

    /// Stores and then holds the new checkpoint, or a larger one that another handle has stored meanwhile. The caller
    /// holds the lock `file_contents`.
    fn store_checkpoint(
        &self,
        received: &Arc<VerifiedCheckpoint>,
        comparisons: &[CheckpointComparison],
        contents: &mut StateContents,
    ) -> Result<ObserveStep> {
        let origin = &received.checkpoint().origin;
        let trusted = self.remembered_checkpoint(origin);
        // Read the file under its lock, because another handle may have stored a checkpoint.
        let locked_file = match &self.file {
            Some(file) => Some((file, file.lock()?)),
            None => None,
        };
        let mut newest = trusted;
        if let Some((file, _)) = &locked_file {
            *contents = self.read_state_file(file, contents)?;
            if let Some(StateEntry::Verified(stored)) = contents.get(origin) {
                if relation_to(stored, comparisons).is_none() {
                    return Ok(ObserveStep::Compare(Arc::clone(stored)));
                }
                newest = Some(match newest {
                    Some(trusted) if tree_size(&trusted) > tree_size(stored) => trusted,
                    _ => Arc::clone(stored),
                });
            }
        }
        // New leaves must also agree with the other logs of the same name.
        let relation = newest.as_ref().and_then(|newest| relation_to(newest, comparisons));
        let mut related_log_relation = None;
        if relation.is_none_or(|progress| progress == CheckpointRelation::Ahead) {
            self.require_not_superseded(origin)?;
            if let Some(related_checkpoint) =
                self.checkpoint_of_related_log(origin, newest.is_none(), contents)
            {
                related_log_relation = relation_to(&related_checkpoint, comparisons);
                if related_log_relation.is_none() {
                    return Ok(ObserveStep::Compare(related_checkpoint));
                }
            }
        }
        // Choose the checkpoint to hold, and make it durable before it is visible in memory.
        let (next_held, last_verified) = match (newest, relation) {
            (Some(newest), Some(progress)) if !should_replace(received, &newest, progress) => {
                (newest, cache_entry(received, progress))
            }
            (Some(newest), Some(CheckpointRelation::Ahead)) => {
                (Arc::clone(received), cache_entry(&newest, CheckpointRelation::Behind))
            }
            (Some(newest), _) => {
                (Arc::clone(received), cache_entry(&newest, CheckpointRelation::Same))
            }
            (None, _) => (Arc::clone(received), None),
        };
        let merged = self.merge(contents, &next_held)?;
        if let Some((file, _)) = &locked_file {
            file.replace(merged.values().map(StateEntry::note))?;
        }
        *contents = merged;
        self.seen_logs.record(origin);
        self.logs
            .write()
            .insert(origin.clone(), TrustedLog { largest_verified: next_held, last_verified });
        Ok(ObserveStep::Done(ObservedCheckpoint {
            checkpoint: Arc::clone(received),
            progress: relation.or(related_log_relation),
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
        let logs: Vec<_> =
            self.logs.read().values().map(|log| Arc::clone(&log.largest_verified)).collect();
        for trusted in logs {
            let origin = &trusted.checkpoint().origin;
            if let Some(StateEntry::Verified(stored)) = merged.get(origin) {
                if tree_size(stored) == tree_size(&trusted) {
                    compare(trusted.checkpoint(), stored.checkpoint(), None)
                        .map_err(|error| self.save_evidence(error, &trusted, stored))?;
                }
                if tree_size(stored) >= tree_size(&trusted) {
                    continue;
                }
            }
            merged.insert(origin.clone(), StateEntry::Verified(trusted));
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
        if let Some(trusted) = self
            .remembered_checkpoint(stored.origin)
            .filter(|trusted| trusted.note() == stored.note)
        {
            return Ok(StateEntry::Verified(trusted));
        }
        let location = format!("{} line {}", file.path().display(), stored.first_line_number);
        if self.keys.log_keys_for(stored.origin).is_empty() {
            check_note_without_key(stored)
                .map_err(|error| integrity_error(format!("{location}: {}", error.detail())))?;
            return Ok(StateEntry::WithoutTrustedKey(stored.note.to_owned()));
        }
        let verified = VerifiedCheckpoint::verify(stored.note, &self.keys).map_err(|error| {
            integrity_error(format!(
                "{location}: {}; if its key was rotated or revoked, configure the old key in addition to \
                 the new one; to forget that log, remove lines {} to {}",
                error.detail(),
                stored.first_line_number - 1,
                stored.first_line_number + stored.line_count - 1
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

fn tree_size(verified: &VerifiedCheckpoint) -> u64 {
    verified.checkpoint().size
}

/// Returns the relation of the new checkpoint to `trusted`, if they were compared.
fn relation_to(
    trusted: &Arc<VerifiedCheckpoint>,
    comparisons: &[CheckpointComparison],
) -> Option<CheckpointRelation> {
    let is_same_checkpoint = |other: &Arc<VerifiedCheckpoint>| {
        Arc::ptr_eq(other, trusted) || other.note() == trusted.note()
    };
    comparisons.iter().find(|(other, _)| is_same_checkpoint(other)).map(|(_, progress)| *progress)
}

/// True if the new checkpoint replaces the held one. It must be larger, or have the same leaves and
/// signatures of more configured keys or witnesses. The second rule lets a log that does not grow be verified
/// after a key rotation. Such replacements end, because the set of signers only grows.
fn should_replace(
    received: &VerifiedCheckpoint,
    trusted: &VerifiedCheckpoint,
    relation: CheckpointRelation,
) -> bool {
    let key_count = |verified: &VerifiedCheckpoint| verified.log_key_ids().len();
    let witness_count = |verified: &VerifiedCheckpoint| verified.witnesses().len();
    match relation {
        CheckpointRelation::Ahead => true,
        CheckpointRelation::Behind => false,
        CheckpointRelation::Same => {
            let has_all_signers =
                trusted.log_key_ids().iter().all(|id| received.log_key_ids().contains(id))
                    && trusted.witnesses().iter().all(|witness| {
                        received.witnesses().iter().any(|other| other.name == witness.name)
                    });
            has_all_signers
                && (key_count(received) > key_count(trusted)
                    || witness_count(received) > witness_count(trusted))
        }
    }
}

/// Keeps a note so that it is recognized later, unless it is too long.
fn cache_entry(
    verified: &Arc<VerifiedCheckpoint>,
    relation: CheckpointRelation,
) -> Option<CheckpointComparison> {
    let is_short = verified.note().len() <= TRUST_CACHED_NOTE_BYTES_MAX;
    is_short.then(|| (Arc::clone(verified), relation))
}

/// True if the error means that the log has no such proof. Other errors mean that the log could not be asked.
fn is_proof_refused(code: Code) -> bool {
    matches!(code, Code::NotFound | Code::InvalidArgument | Code::IntegrityViolation)
}

/// An `integrity_violation` with this detail.
fn integrity_error(detail: impl Into<String>) -> Error {
    Error::new(Code::IntegrityViolation, detail)
}
