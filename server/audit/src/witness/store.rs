//! The folder of a witness:
//!
//! ```text
//!   LOCK                     held while the witness runs
//!   witness.key              the secret key
//!   logs/<hash>              the last cosigned checkpoint of a log; the hash is SHA-256 of its origin
//!   logs/<hash>.fork.evidence-<n>      two checkpoints of the same size with different roots
//!   logs/<hash>.evidence-<n>           two checkpoints that no valid path has connected
//! ```
//!
//! A checkpoint is durable before its cosignature leaves the witness. So after a crash the witness never signs another
//! tree of the same size, and none that does not continue the last one. That also holds for a later log of the same name
//! (`log_successions.rs`).

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

use blockdb::api::trust::save_evidence;
use blockdb::proof::history::forked_history_error;
use blockdb::proof::{Checkpoint, LogName, Note, Refusal, Submission, VerifierKey, WitnessKey};
use blockdb::unstable::limits::NOTE_BYTES_MAX;
use blockdb::unstable::system::{
    Host, Mutex, Vfs, VfsLock, list_if_exists, make_private_folder, read_if_exists, replace_file,
};
use blockdb::unstable::text::hex;
use blockdb::{Code, Error, Result};
use ring::digest::{SHA256, digest};

use super::accepted_logs::AcceptedLogs;
use super::key;
use super::log_successions::CosignedLineages;

/// Logs that a witness remembers. The owner of a key can create any number of logs.
const LOGS_MAX: usize = 100_000;
/// Number of locks over which the names of logs are hashed. Requests for different logs rarely share one.
const NAME_LOCK_COUNT: usize = 64;
/// The length of a log's hash in hexadecimal.
const HASH_CHARS: usize = 64;

/// The state of a witness.
#[derive(Debug)]
pub struct WitnessStore {
    host: Host,
    /// The folder with one checkpoint file for each log. The lock of the log's name guards writes to its file.
    logs_dir: PathBuf,
    key: WitnessKey,
    /// The public keys of `key`.
    verifier_keys: [VerifierKey; 2],
    /// Held from the comparison with the last checkpoint of a name until the new one is stored.
    name_locks: [Mutex<()>; NAME_LOCK_COUNT],
    /// The number of stored logs. No common lock guards it, so concurrent requests can slightly exceed `LOGS_MAX`.
    log_count: AtomicUsize,
    /// The cosigned logs of each name. It has its own mutex, which is taken after the lock of the name.
    lineages: CosignedLineages,
    _lock: Box<dyn VfsLock>,
}

/// The last cosigned checkpoint of a log.
struct StoredCheckpoint {
    note: String,
    checkpoint: Checkpoint,
}

impl WitnessStore {
    /// Opens the folder `dir`, and creates it if it is missing. A new witness is called `name`. Errors: `locked` if it
    /// runs already.
    pub fn open(host: &Host, dir: &Path, name: Option<&str>) -> Result<WitnessStore> {
        let vfs = &*host.vfs;
        let logs_dir = dir.join("logs");
        let lock = lock_folder(vfs, dir)?;
        make_private_folder(vfs, &logs_dir)?;
        let key = key::read_or_create(host, dir, name)?;
        vfs.sync_dir(dir).map_err(|error| Error::storage("sync folder", dir, error))?;
        let entries = list_if_exists(vfs, &logs_dir)?;
        let mut count = 0;
        let lineages = CosignedLineages::default();
        for entry in entries.iter().filter(|entry| entry.name.len() == HASH_CHARS) {
            count += 1;
            let path = logs_dir.join(&entry.name);
            let note = read_if_exists(vfs, &path, NOTE_BYTES_MAX + 1)?.unwrap_or_default();
            let note = String::from_utf8_lossy(&note);
            match note.lines().next().filter(|origin| checkpoint_file_name(origin) == entry.name) {
                Some(origin) => lineages.record(origin),
                None => {
                    tracing::error!(file = %path.display(), "damaged: the origin of this checkpoint is unknown")
                }
            }
        }
        Ok(WitnessStore {
            host: host.clone(),
            logs_dir,
            verifier_keys: key.verifiers(),
            key,
            name_locks: [(); NAME_LOCK_COUNT].map(Mutex::new),
            log_count: AtomicUsize::new(count),
            lineages,
            _lock: lock,
        })
    }

    /// The public keys of the witness.
    pub fn verifier_keys(&self) -> &[VerifierKey] {
        &self.verifier_keys
    }

    /// Cosigns a checkpoint if it continues the last one of its history. Returns the signature lines. If it does not, keeps both
    /// signed notes as evidence. An error means that the state cannot be read or stored; then nothing is signed.
    pub fn cosign(
        &self,
        submission: &Submission,
        logs: &AcceptedLogs,
    ) -> Result<Result<String, Refusal>> {
        let origin = &submission.checkpoint.origin;
        let log = LogName::of(origin);
        let path = self.logs_dir.join(checkpoint_file_name(origin));
        let lock_index = digest(&SHA256, log.name.as_bytes()).as_ref()[0];
        let _guard = self.name_locks[usize::from(lock_index) % NAME_LOCK_COUNT].lock();
        // Compare with the last checkpoint of this log, or with that of its predecessor if the log is new.
        let previous = self.read_stored(&path)?;
        let predecessor =
            match logs.database_keys(origin).map(|keys| self.lineages.predecessor(log, keys)) {
                Some(Err(error)) => {
                    tracing::error!(origin, "refused: {}", error.detail());
                    return Ok(Err(Refusal::Inconsistent(error)));
                }
                Some(Ok(Some(predecessor))) if previous.is_none() => self.read_stored(
                    &self.logs_dir.join(checkpoint_file_name(&predecessor.to_string())),
                )?,
                _ => None,
            };
        if let Err(refusal) =
            self.check_continuity(submission, &path, previous.as_ref().or(predecessor.as_ref()))
        {
            return Ok(Err(refusal));
        }
        if previous.is_none() && self.log_count.load(Ordering::Relaxed) >= LOGS_MAX {
            let found = LOGS_MAX as u64 + 1;
            return Err(Error::too_large(
                "the number of logs of a witness",
                found,
                LOGS_MAX as u64,
            ));
        }
        // Sign, and make the checkpoint durable before the signature is returned.
        let time_s = u64::try_from(self.host.clock.wall_us() / 1_000_000).unwrap_or_default();
        let signatures = self.key.cosign(submission.note.text(), time_s)?;
        let mut note = submission.note.clone();
        for line in &signatures {
            note.add_or_replace_signature(line.clone())?;
        }
        let write_result = replace_file(&*self.host.vfs, &path, note.to_string().as_bytes());
        // After an error the file may exist too, and the next request would find it.
        if write_result.is_ok() || !matches!(self.read_stored(&path), Ok(None)) {
            self.lineages.record(origin);
        }
        write_result?;
        if previous.is_none() {
            self.log_count.fetch_add(1, Ordering::Relaxed);
            if log.number > 1 {
                let continues = predecessor.map(|predecessor| predecessor.checkpoint.origin);
                tracing::info!(origin, continues, "cosigned the first checkpoint of a later log");
            }
        }
        Ok(Ok(signatures.map(|line| format!("{line}\n")).concat()))
    }

    /// The last cosigned checkpoint of the log whose origin has this hash, in hexadecimal.
    pub fn checkpoint(&self, hash: &str) -> Result<Option<String>> {
        let is_hex = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
        if hash.len() != HASH_CHARS || !hash.bytes().all(is_hex) {
            return Ok(None);
        }
        Ok(self.read_stored(&self.logs_dir.join(hash))?.map(|previous| previous.note))
    }

    /// Reads a checkpoint. A damaged file is an error: the witness could otherwise sign another history.
    fn read_stored(&self, path: &Path) -> Result<Option<StoredCheckpoint>> {
        let Some(bytes) = read_if_exists(&*self.host.vfs, path, NOTE_BYTES_MAX + 1)? else {
            return Ok(None);
        };
        let corrupt_error =
            |detail: &str| Error::corrupt(path, 0, format!("not a cosigned note: {detail}"));
        let note = String::from_utf8(bytes).map_err(|error| corrupt_error(&error.to_string()))?;
        let read = || -> Result<_> {
            let parsed = Note::parse(&note)?;
            Ok((parsed.signers(&self.verifier_keys)?, Checkpoint::parse_text(parsed.text())?))
        };
        let (signers, checkpoint) = read().map_err(|error| corrupt_error(error.detail()))?;
        if signers.is_empty() {
            return Err(corrupt_error("this witness has not signed it"));
        }
        Ok(Some(StoredCheckpoint { note, checkpoint }))
    }

    /// Checks that the checkpoint continues `last`, the last one of its log or of the log before it. Keeps both notes if they
    /// contradict each other. An outdated request is not evidence.
    fn check_continuity(
        &self,
        submission: &Submission,
        path: &Path,
        last: Option<&StoredCheckpoint>,
    ) -> Result<(), Refusal> {
        let check_result = submission.check(last.map(|last| &last.checkpoint));
        let (Err(refusal), Some(last)) = (&check_result, last) else { return check_result };
        let previous = &last.checkpoint;
        let next = &submission.checkpoint;
        // Two roots for one size are a fork, whatever else the request contains.
        let is_fork = next.size == previous.size && next.root != previous.root;
        let is_contradiction = matches!(refusal, Refusal::Inconsistent(_) | Refusal::Shrunk(_))
            && submission.old_size == previous.size;
        let is_smaller = next.size < previous.size;
        if previous.origin != next.origin && (is_fork || is_contradiction || is_smaller) {
            let error = forked_history_error(previous, &next.origin);
            self.save_evidence(path, last, submission, error.detail());
            return Err(Refusal::Inconsistent(error));
        }
        if is_fork || is_contradiction {
            // Anyone can send a genuine checkpoint with a wrong path. Forks get their own files, so that such pairs
            // cannot displace their evidence.
            let file = if is_fork { path.with_extension("fork") } else { path.to_owned() };
            self.save_evidence(
                &file,
                last,
                submission,
                "the log does not continue its last checkpoint",
            );
        } else if is_smaller {
            let origin = &next.origin;
            let note = submission.note.to_string();
            tracing::warn!(
                origin,
                cosigned = previous.size,
                size = next.size,
                note,
                "refused: a signed checkpoint is smaller than the cosigned one; the log was rolled back, or the request is late"
            );
        }
        check_result
    }

    /// Keeps both notes next to `file`, and logs the refusal.
    fn save_evidence(
        &self,
        file: &Path,
        previous: &StoredCheckpoint,
        submission: &Submission,
        reason: &str,
    ) {
        let origin = &submission.checkpoint.origin;
        let submitted = submission.note.to_string();
        match save_evidence(self.host.vfs.clone(), file, &previous.note, &submitted) {
            Ok(evidence) => {
                tracing::error!(origin, evidence = %evidence.display(), "refused: {reason}")
            }
            Err(error) => {
                tracing::error!(origin, %error, "refused, and the evidence cannot be stored: {reason}");
            }
        }
    }
}

/// The name of the file with the last checkpoint of a log.
fn checkpoint_file_name(origin: &str) -> String {
    hex(digest(&SHA256, origin.as_bytes()).as_ref())
}

/// Returns the public keys of the witness in the folder `dir`, which may be running. A new witness is called `name`.
pub fn verifier_keys(host: &Host, dir: &Path, name: Option<&str>) -> Result<[VerifierKey; 2]> {
    if let Some(key) = key::read(host, dir, name)? {
        return Ok(key.verifiers());
    }
    // Otherwise two processes could create different keys.
    let _lock = lock_folder(&*host.vfs, dir)?;
    Ok(key::read_or_create(host, dir, name)?.verifiers())
}

/// Creates the folder of a witness if it is missing, and takes its lock.
fn lock_folder(vfs: &dyn Vfs, dir: &Path) -> Result<Box<dyn VfsLock>> {
    make_private_folder(vfs, dir)?;
    let path = dir.join("LOCK");
    vfs.lock(&path, "a witness\n").map_err(|error| match error.kind() {
        ErrorKind::WouldBlock => {
            Error::new(Code::Locked, format!("a witness already runs in {}", dir.display()))
        }
        _ => Error::storage("lock", &path, error),
    })
}

#[cfg(test)]
mod tests;
