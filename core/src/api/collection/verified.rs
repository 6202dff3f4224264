//! Verified reads: the calls of a collection that check each result with the keys that the caller trusts.

use super::Collection;
use crate::api::engine::Records;
use crate::api::leaves::VerifiedLeaves;
use crate::api::record::Record;
use crate::api::trust::ObservedCheckpoint;
use crate::api::trust::external_checkpoint::AgainstReport;
use crate::api::witnessed;
use crate::error::Result;
use crate::host::suspension;
use crate::proof::{self, Note, VerifiedCheckpoint};

impl Collection {
    /// Returns the newest revision of `key` after verifying that it is in the log. Only
    /// [`Collection::find_verified`] proves that a revision is the newest one. If the record is not in a signed block yet, the call waits for one.
    ///
    /// Errors: `unverified` if no verifier key is configured (`Options::verifier_key`,
    /// `BLOCKDB_VERIFIER_KEY`); `not_found` if the key does not exist; `integrity_violation` if the proof is
    /// invalid, or if the log contradicts the remembered checkpoint.
    ///
    /// ```
    /// # let dir = tempfile::tempdir().unwrap();
    /// use blockdb::{Db, Options, doc};
    ///
    /// # let path = dir.path().join("data");
    /// # let db = Db::open(&path)?;
    /// # db.create_collection("events", Default::default())?.insert(("e-1", doc! { "n": 1 }))?;
    /// # let line = db.verifier_key()?;
    /// # db.close()?;
    /// let db = Options::new().verifier_key(&line).state(dir.path().join("seen")).open(&path)?;
    /// let record = db.collection("events").get_verified("e-1")?;
    /// assert_eq!(record.key, "e-1");
    /// # Ok::<(), blockdb::Error>(())
    /// ```
    pub fn get_verified(&self, key: &str) -> Result<Record> {
        self.trust.require_key()?;
        let record = self.engine.get_verified(&self.name, key, &self.trust)?;
        if self.trust.keys().witnesses_min() > 0 {
            suspension::run_blocking(|| {
                witnessed::require_leaf_witnessed(self, &self.trust, record.seq)
            })?;
        }
        Ok(record)
    }

    /// Returns what the verified reads of this database's handle have not proven, such as the signature of a witness that the keys
    /// name without requiring it. Each warning is returned once.
    pub fn take_proof_warnings(&self) -> Vec<String> {
        self.trust.take_warnings()
    }

    /// Signs the log as [`Collection::checkpoint`] does, and verifies the checkpoint with the keys in this
    /// client's configuration. The log must continue the largest checkpoint that was verified before, which the
    /// state file remembers. Errors are those of [`Trust::verify_and_remember`](crate::Trust::verify_and_remember) and
    /// [`Trust::require_log`](crate::Trust::require_log).
    pub fn checkpoint_verified(&self) -> Result<ObservedCheckpoint> {
        self.trust.require_key()?;
        let note = self.checkpoint()?;
        // Only the first request of a call can wait without a thread.
        suspension::run_blocking(|| self.verify_checkpoint(&note))
    }

    /// Verifies a checkpoint of this collection's log, and compares it with the remembered one.
    pub(crate) fn verify_checkpoint(&self, note: &str) -> Result<ObservedCheckpoint> {
        let origin = proof::Checkpoint::parse_text(Note::parse(note)?.text())?.origin;
        // The origin must belong to this collection, and must not be older than another log seen with its name.
        self.trust.require_log(&origin, &self.name)?;
        self.check_consistency(&origin, note)
    }

    /// Like [`Collection::verify_checkpoint`], also for a checkpoint of an earlier log of this collection.
    fn check_consistency(&self, origin: &str, note: &str) -> Result<ObservedCheckpoint> {
        self.trust.verify_and_remember(origin, note, |trusted_size, received_size| {
            let from_size = trusted_size.min(received_size);
            let to_size = trusted_size.max(received_size);
            self.consistency(from_size, to_size).map(|proof| proof.path)
        })
    }

    /// Checks that the log contains everything that `note` has signed: a checkpoint of this log from another place, such as
    /// a published one. The log must also continue the checkpoint that this client remembers.
    ///
    /// Errors: `unverified` if no verifier key is configured, or if the keys accept a break after the log of `note`;
    /// `invalid_argument` if it is of another collection; `integrity_violation` if its signature is invalid, or if the log
    /// was rolled back or rewritten. With a state file, both signed notes are then kept next to it.
    ///
    /// ```
    /// use blockdb::{Db, doc};
    ///
    /// let db = Db::open(":memory:")?;
    /// let events = db.create_collection("events", Default::default())?;
    /// events.insert(("e-1", doc! { "n": 1 }))?;
    /// let published = events.checkpoint()?;
    /// events.insert(("e-2", doc! { "n": 2 }))?;
    /// assert!(events.verify_against(&published)?.log_size > 2);
    /// # Ok::<(), blockdb::Error>(())
    /// ```
    pub fn verify_against(&self, note: &str) -> Result<AgainstReport> {
        self.trust.require_key()?;
        let external = VerifiedCheckpoint::verify(note, self.trust.keys())?;
        let current = self.checkpoint_verified()?.checkpoint;
        let report =
            AgainstReport::new(external.checkpoint(), current.checkpoint(), self.trust.keys())?;
        suspension::run_blocking(|| self.check_consistency(&external.checkpoint().origin, note))?;
        Ok(report)
    }

    /// Returns the records with sequence numbers after `after` and up to `until`, in order, each of them
    /// verified. Without `until`, the range ends at the present. The range is complete, because sequence
    /// numbers have no gaps and every leaf is verified, including leaves that are not records. Errors are
    /// those of [`Collection::get_verified`], and `precondition_failed` if `after` is beyond the end of the log.
    /// The iterator ends after the first error. A record is left out only if a verified erasure leaf names it. Any other
    /// missing document is an `integrity_violation`. To find such a leaf, a client reads the log after the record, also
    /// beyond `until`.
    pub fn scan_verified(&self, after: Option<u64>, until: Option<u64>) -> Result<Records> {
        self.trust.require_key()?;
        let keys = self.trust.keys();
        if keys.witnesses_min() == 0 {
            return self.engine.scan_verified(&self.name, after, until, &self.trust);
        }
        suspension::run_blocking(|| {
            let newest = self.checkpoint_verified()?.checkpoint;
            let last_seq = witnessed::last_witnessed_seq(self, keys, newest.checkpoint(), until)?;
            let records =
                self.engine.scan_verified(&self.name, after, Some(last_seq), &self.trust)?;
            // The scan could have read a later log than the one that the witnesses have signed.
            self.trust.require_log(&newest.checkpoint().origin, &self.name).map(|()| records)
        })
    }

    /// Returns the leaves of the log from `first_seq` up to `end_seq` (exclusive), each of them verified. They include
    /// block headers and changes of settings. A missing document is checked as in [`Collection::scan_verified`]. `end_seq` must not be beyond the end of the log. Errors are those of
    /// [`Collection::get_verified`].
    pub fn leaves_verified(&self, first_seq: u64, end_seq: u64) -> Result<VerifiedLeaves> {
        self.trust.require_key()?;
        self.engine.leaves_verified(&self.name, first_seq, end_seq, &self.trust)
    }
}
