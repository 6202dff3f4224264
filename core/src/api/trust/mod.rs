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

pub(super) mod against;
mod config;
mod contents;
mod file;
mod history;
mod kept;
mod names;
pub(crate) mod omissions;
mod state;
mod warnings;

#[cfg(test)]
#[cfg(not(explored))]
mod tests;

use std::collections::HashMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use self::contents::{Contents, Kept, check_foreign, check_room};
use self::file::StateFile;
use self::names::Names;
use self::state::Stored;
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
pub use state::{held_in_state, is_state, notes_in_state};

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
    memory: RwLock<HashMap<String, Remembered>>,
    /// Pinned checkpoints that are not yet known to be in the held ones (`pinned.rs`).
    waiting: RwLock<Vec<Arc<VerifiedCheckpoint>>>,
    /// The generations of the logs that were seen under each name. It has its own lock.
    names: Names,
    /// The warnings of verified reads, until the caller takes them.
    warnings: Mutex<warnings::Warnings>,
    /// The state file. Without one, the checkpoints are only in memory.
    file: Option<StateFile>,
    /// The lock for replacing the file. It guards the contents of the file as this handle last read or wrote
    /// them.
    turn: Mutex<Contents>,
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
struct Remembered {
    /// The largest verified checkpoint.
    held: Arc<VerifiedCheckpoint>,
    /// The note that was verified last, apart from the held one, and its relation to the held one. The
    /// relation remains valid, because the held checkpoint is replaced only by one that contains it.
    recent: Option<(Arc<VerifiedCheckpoint>, Progress)>,
}

/// A checkpoint that was held, and the relation of the new checkpoint to it.
type Compared = (Arc<VerifiedCheckpoint>, Progress);

/// The next step of [`Trust::observe`]. Steps are chosen under locks, which are released while a consistency
/// proof is fetched.
enum Step {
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
            memory: Default::default(),
            waiting: Default::default(),
            names: Default::default(),
            warnings: Default::default(),
            file,
            turn: Default::default(),
        };
        if let Some(file) = trust.file.as_ref().filter(|_| !trust.keys.is_empty()) {
            let contents = trust.read(file, &Contents::new())?;
            let mut memory = trust.memory.write();
            for (origin, kept) in &contents {
                if let Kept::Ours(held) = kept {
                    trust.names.note(origin);
                    let remembered = Remembered { held: Arc::clone(held), recent: None };
                    memory.insert(origin.clone(), remembered);
                }
            }
            drop(memory);
            *trust.turn.lock() = contents;
        }
        trust.hold_kept()?;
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
        self.memory.read().get(origin).map(|remembered| Arc::clone(&remembered.held))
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
        self.compare_waiting(origin, note, &mut proof)?;
        if let Some(observed) = self.recall(origin, note) {
            return Ok(observed);
        }
        self.require_key()?;
        let shown = Arc::new(VerifiedCheckpoint::verify(note, &self.keys)?);
        let found = &shown.checkpoint().origin;
        if found != origin {
            return Err(violation(format!("expected a checkpoint of {origin:?}, got {found:?}")));
        }
        self.warn(|assessment, keys| assessment.signers(keys, note));
        let mut compared: Vec<Compared> = Vec::new();
        while compared.len() < COMPARISONS_MAX {
            match self.settle(&shown, &compared)? {
                Step::Done(observed) => return Ok(observed),
                Step::Compare(held) => {
                    let progress = self.compare(&held, &shown, &mut proof)?;
                    compared.push((held, progress));
                }
            }
        }
        let detail =
            format!("the checkpoint held for {origin} changed {COMPARISONS_MAX} times; try again");
        Err(Error::new(Code::Unavailable, detail))
    }

    /// Returns the result for a note that was verified before.
    fn recall(&self, origin: &str, note: &str) -> Option<Observed> {
        let memory = self.memory.read();
        let remembered = memory.get(origin)?;
        let observed = |checkpoint: &Arc<_>, progress| Observed {
            checkpoint: Arc::clone(checkpoint),
            progress: Some(progress),
        };
        if remembered.held.note() == note {
            return Some(observed(&remembered.held, Progress::Same));
        }
        match &remembered.recent {
            Some((recent, progress)) if recent.note() == note => Some(observed(recent, *progress)),
            _ => None,
        }
    }

    /// Compares two verified checkpoints of one history, with a consistency proof if one is needed.
    fn compare(
        &self,
        held: &VerifiedCheckpoint,
        shown: &VerifiedCheckpoint,
        proof: &mut impl FnMut(u64, u64) -> Result<Vec<Hash>>,
    ) -> Result<Progress> {
        let (from, to) = (held.checkpoint(), shown.checkpoint());
        let judged = if !needs_proof(from, to) {
            compare_in_history(from, to, None)
        } else {
            match proof(from.size, to.size) {
                Ok(path) => {
                    let proof = ConsistencyProof { held_size: from.size, path };
                    compare_in_history(from, to, Some(&proof))
                }
                Err(error) if denies_a_path(error.code()) => Err(match succession(from, to) {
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
        judged.map_err(|error| {
            // The later log is accepted already, so the advice must be about the earlier one.
            let is_earlier = succession(from, to).is_some_and(|(earlier, _)| earlier == to);
            let error = if is_earlier { replaced_log(&to.origin, &from.origin) } else { error };
            self.accuse(error, held, shown)
        })
    }

    /// Keeps both notes of a fork or a rollback as evidence, and adds the path of the evidence to the error.
    fn accuse(&self, error: Error, held: &VerifiedCheckpoint, shown: &VerifiedCheckpoint) -> Error {
        let Some(file) = &self.file else {
            return error.note("without a state file, no evidence is kept");
        };
        match file.keep_evidence(held.note(), shown.note()) {
            Ok(path) => error.note(format!("both checkpoints are kept in {}", path.display())),
            Err(failed) => error.note(format!("the evidence could not be kept: {failed}")),
        }
    }

    /// Stores the new checkpoint, or returns the held one that it must be compared with first.
    fn settle(&self, shown: &Arc<VerifiedCheckpoint>, compared: &[Compared]) -> Result<Step> {
        if let Some(step) = self.settle_in_memory(shown, compared) {
            return Ok(step);
        }
        let mut contents = self.turn.lock();
        // The held checkpoint may have changed while this thread waited for the lock.
        if let Some(step) = self.settle_in_memory(shown, compared) {
            return Ok(step);
        }
        self.advance(shown, compared, &mut contents)
    }

    /// Returns the next step, or `None` if the new checkpoint must be stored.
    fn settle_in_memory(
        &self,
        shown: &Arc<VerifiedCheckpoint>,
        compared: &[Compared],
    ) -> Option<Step> {
        let origin = &shown.checkpoint().origin;
        let held = self.held(origin)?;
        let Some(progress) = standing(&held, compared) else { return Some(Step::Compare(held)) };
        if replaces(shown, &held, progress) {
            return None;
        }
        if let Some(remembered) = self.memory.write().get_mut(origin)
            && Arc::ptr_eq(&remembered.held, &held)
        {
            remembered.recent = recognizable(shown, progress);
        }
        let checkpoint = Arc::clone(shown);
        Some(Step::Done(Observed { checkpoint, progress: Some(progress) }))
    }

    /// Stores and then holds the new checkpoint, or a larger one that another handle has stored meanwhile. The caller
    /// holds the lock `file_contents`.
    fn advance(
        &self,
        shown: &Arc<VerifiedCheckpoint>,
        compared: &[Compared],
        contents: &mut Contents,
    ) -> Result<Step> {
        let origin = &shown.checkpoint().origin;
        let held = self.held(origin);
        // Read the file under its lock, because another handle may have stored a checkpoint.
        let locked = match &self.file {
            Some(file) => Some((file, file.lock()?)),
            None => None,
        };
        let mut newest = held;
        if let Some((file, _)) = &locked {
            *contents = self.read(file, contents)?;
            if let Some(Kept::Ours(stored)) = contents.get(origin) {
                if standing(stored, compared).is_none() {
                    return Ok(Step::Compare(Arc::clone(stored)));
                }
                newest = Some(match newest {
                    Some(held) if size(&held) > size(stored) => held,
                    _ => Arc::clone(stored),
                });
            }
        }
        // New leaves must also agree with the other logs of the same name.
        let progress = newest.as_ref().and_then(|newest| standing(newest, compared));
        let mut related = None;
        if progress.is_none_or(|progress| progress == Progress::Ahead) {
            self.require_open(origin)?;
            if let Some(relative) = self.relative(origin, newest.is_none(), contents) {
                related = standing(&relative, compared);
                if related.is_none() {
                    return Ok(Step::Compare(relative));
                }
            }
        }
        // Choose the checkpoint to hold, and make it durable before it is visible in memory.
        let (next, recent) = match (newest, progress) {
            (Some(newest), Some(progress)) if !replaces(shown, &newest, progress) => {
                (newest, recognizable(shown, progress))
            }
            (Some(newest), Some(Progress::Ahead)) => {
                (Arc::clone(shown), recognizable(&newest, Progress::Behind))
            }
            (Some(newest), _) => (Arc::clone(shown), recognizable(&newest, Progress::Same)),
            (None, _) => (Arc::clone(shown), None),
        };
        let merged = self.merge(contents, &next)?;
        if let Some((file, _)) = &locked {
            file.replace(merged.values().map(Kept::note))?;
        }
        *contents = merged;
        self.names.note(origin);
        self.memory.write().insert(origin.clone(), Remembered { held: next, recent });
        Ok(Step::Done(Observed { checkpoint: Arc::clone(shown), progress: progress.or(related) }))
    }

    /// Returns the new contents of the file: for each log the larger of the stored and the held checkpoint,
    /// and `next` for its own log.
    fn merge(&self, contents: &Contents, next: &Arc<VerifiedCheckpoint>) -> Result<Contents> {
        let mut merged = contents.clone();
        let memory: Vec<_> =
            self.memory.read().values().map(|remembered| Arc::clone(&remembered.held)).collect();
        for held in memory {
            let origin = &held.checkpoint().origin;
            if let Some(Kept::Ours(stored)) = merged.get(origin) {
                if size(stored) == size(&held) {
                    compare(held.checkpoint(), stored.checkpoint(), None)
                        .map_err(|error| self.accuse(error, &held, stored))?;
                }
                if size(stored) >= size(&held) {
                    continue;
                }
            }
            merged.insert(origin.clone(), Kept::Ours(held));
        }
        merged.insert(next.checkpoint().origin.clone(), Kept::Ours(Arc::clone(next)));
        check_room(&merged)?;
        Ok(merged)
    }

    /// Reads and verifies the file. A note is not verified again if the same bytes are in `known` or in
    /// memory.
    fn read(&self, file: &StateFile, known: &Contents) -> Result<Contents> {
        let Some(bytes) = file.read()? else { return Ok(Contents::new()) };
        let mut contents = Contents::new();
        for stored in state::parse(&bytes, file.path())? {
            let kept = match known.get(stored.origin) {
                Some(kept) if kept.note() == stored.note => kept.clone(),
                _ => self.judge(&stored, file)?,
            };
            contents.insert(stored.origin.to_owned(), kept);
        }
        Ok(contents)
    }

    fn judge(&self, stored: &Stored<'_>, file: &StateFile) -> Result<Kept> {
        if let Some(held) = self.held(stored.origin).filter(|held| held.note() == stored.note) {
            return Ok(Kept::Ours(held));
        }
        let place = format!("{} line {}", file.path().display(), stored.line);
        if self.keys.logs(stored.origin).is_empty() {
            check_foreign(stored)
                .map_err(|error| violation(format!("{place}: {}", error.detail())))?;
            return Ok(Kept::Foreign(stored.note.to_owned()));
        }
        let verified = VerifiedCheckpoint::verify(stored.note, &self.keys).map_err(|error| {
            violation(format!(
                "{place}: {}; if its key was rotated or revoked, configure the old key in addition to \
                 the new one; to forget that log, remove lines {} to {}",
                error.detail(),
                stored.line - 1,
                stored.line + stored.lines - 1
            ))
        })?;
        Ok(Kept::Ours(Arc::new(verified)))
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
fn standing(held: &Arc<VerifiedCheckpoint>, compared: &[Compared]) -> Option<Progress> {
    let is_held =
        |other: &Arc<VerifiedCheckpoint>| Arc::ptr_eq(other, held) || other.note() == held.note();
    compared.iter().find(|(other, _)| is_held(other)).map(|(_, progress)| *progress)
}

/// True if the new checkpoint replaces the held one. It must be larger, or have the same leaves and
/// signatures of more configured keys or witnesses. The second rule lets a log that does not grow be verified
/// after a key rotation. Such replacements end, because the set of signers only grows.
fn replaces(shown: &VerifiedCheckpoint, held: &VerifiedCheckpoint, progress: Progress) -> bool {
    let keys = |verified: &VerifiedCheckpoint| verified.log_key_ids().len();
    let witnesses = |verified: &VerifiedCheckpoint| verified.witnesses().len();
    match progress {
        Progress::Ahead => true,
        Progress::Behind => false,
        Progress::Same => {
            let has_all = held.log_key_ids().iter().all(|id| shown.log_key_ids().contains(id))
                && held.witnesses().iter().all(|witness| {
                    shown.witnesses().iter().any(|other| other.name == witness.name)
                });
            has_all && (keys(shown) > keys(held) || witnesses(shown) > witnesses(held))
        }
    }
}

/// Keeps a note so that it is recognized later, unless it is too long.
fn recognizable(verified: &Arc<VerifiedCheckpoint>, progress: Progress) -> Option<Compared> {
    let short = verified.note().len() <= TRUST_RECENT_BYTES_MAX;
    short.then(|| (Arc::clone(verified), progress))
}

/// True if the error means that the log has no such proof. Other errors mean that the log could not be asked.
fn denies_a_path(code: Code) -> bool {
    matches!(code, Code::NotFound | Code::InvalidArgument | Code::IntegrityViolation)
}

/// An `integrity_violation` with this detail.
fn violation(detail: impl Into<String>) -> Error {
    Error::new(Code::IntegrityViolation, detail)
}
