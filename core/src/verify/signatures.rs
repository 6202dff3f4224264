//! Compares signed data with the ledger. The sources are the checkpoint in a collection's folder,
//! the last signature recorded in the log and the restart point, the tombstone of a dropped
//! collection, and the checkpoint and receipt from the caller. Each of them promises a root for a
//! size. The walk over the ledger computes the roots again, and both are compared.
//!
//! Signatures are verified with the caller's keys or, without any, with the keys in the system
//! collection.

mod cosigned;
mod span;

use std::path::PathBuf;

use self::span::{Span, length_us};
use crate::collection::Status;
use crate::database::proofs::keyring::{KeyPair, Keyring, verifier_lines};
use crate::error::{Code, Error, Reason, Result};
use crate::ledger::{StoredLeaf, VerifySummary, hash_leaves};
use crate::proof::{self, BlockHeader, Frontier, Hash, LeafKind, VerifiedCheckpoint, VerifierKeys};
use crate::shard::entry::signed::Signed;
use crate::shard::open_collection::note_file::{note_path, stored_note};
use crate::shard::pending;
use crate::shard::restart_point::RestartPoint;
use crate::shard::signing::SIGN_INTERVAL_US;
use crate::shard::state::View;
use crate::verify::{Fault, Verification, VerifyReport, add_error, of_error};

/// A reader with keys is warned of leaves that are still unsigned at this age.
const UNSIGNED_US_MAX: u64 = 60_000_000;

/// The keys for verifying signatures.
pub(crate) struct KnownKeys {
    /// The keys in the system collection, oldest first.
    pub pairs: Vec<KeyPair>,
    /// The keys that are used: those of the caller if given, otherwise the recorded ones. `None` if
    /// there are neither.
    pub deciding: Option<VerifierKeys>,
    /// The keys that the database names.
    pub recorded: Option<VerifierKeys>,
    /// Whether the keys come from the caller.
    pub are_pinned: bool,
    /// Whether the recorded keys could not be read. The first fault of the report is about this.
    pub unreadable: bool,
}

impl KnownKeys {
    /// The origin of a collection's log; `None` without recorded keys.
    pub(crate) fn origin(&self, view: &View) -> Option<String> {
        let first = self.pairs.first()?;
        Some(format!("{}/{}", first.log.name(), view.descriptor.log_name()))
    }

    /// Verifies a signed checkpoint.
    pub fn verify(&self, note: &str) -> Result<VerifiedCheckpoint> {
        let keys = self
            .deciding
            .as_ref()
            .ok_or_else(|| Error::new(Code::Unverified, "the database has no key to verify it"))?;
        VerifiedCheckpoint::verify(note, keys)
    }
}

/// A root that a signature promises for a size.
#[derive(Clone, Debug)]
pub(crate) struct Promise {
    /// The source of this root, as worded in a fault.
    pub what: &'static str,
    /// The file that a fault names.
    pub file: PathBuf,
    pub size: u64,
    pub root: Hash,
    /// The fault if the ledger lacks this root, for a checkpoint of another log with the same name.
    pub of_other_log: Option<String>,
    /// Whether it comes from the caller, and not from the folder.
    pub is_given: bool,
}

impl Promise {
    pub fn new(what: &'static str, file: PathBuf, size: u64, root: Hash) -> Self {
        Promise { what, file, size, root, of_other_log: None, is_given: false }
    }
}

/// The expected roots of one collection, and the data to check them.
pub(crate) struct SignatureCheck {
    promises: Vec<Promise>,
    /// The checkpoint in the folder, if its signature is valid.
    note: Option<Signed>,
    unsigned: Span,
    /// Whether files can be newer than the leaves and signatures that are visible here.
    is_behind: bool,
    /// The number of leaves that are signed without a valid checkpoint here, for example by the leader of a cluster.
    agreed_size: u64,
}

impl Verification<'_> {
    /// Determines the keys for this verification.
    pub(crate) fn known_keys(&self, report: &mut VerifyReport) -> Result<KnownKeys> {
        let recorded = Keyring::recorded(self.database.scope().key_shard()).and_then(|pairs| {
            let lines = verifier_lines(&pairs, &|_| true)?.join("\n");
            let keys = (!pairs.is_empty()).then(|| VerifierKeys::parse(&lines)).transpose()?;
            Ok((pairs, keys))
        });
        let unreadable = recorded.is_err();
        let (pairs, own) = match recorded {
            Ok(recorded) => recorded,
            Err(error) => {
                let state = self.shard.snapshot();
                let system = &state.collections[&state.system];
                let name = &system.descriptor.name;
                // Errors without a file come from parsing the records.
                let is_parsed = error.place().is_none();
                let error =
                    if is_parsed { Error::new(Code::Corrupt, error.detail()) } else { error };
                report.faults.push(of_error(name, &system.collection.dir, error)?);
                Default::default()
            }
        };
        let are_pinned = self.options.verifier_keys.is_some();
        let deciding = self.options.verifier_keys.clone().or_else(|| own.clone());
        if deciding.is_none() {
            let why =
                if unreadable { "the keys cannot be read" } else { "the database has no keys" };
            report.not_checked.push(format!("signatures: {why}"));
        }
        Ok(KnownKeys { pairs, deciding, recorded: own, are_pinned, unreadable })
    }

    /// Reads the signed checkpoint of a collection and verifies its signature. Must be called
    /// before the ledger is read, so that the ledger contains everything that was signed.
    pub(crate) fn signature_check(
        &self,
        view: &View,
        keys: &KnownKeys,
        faults: &mut Vec<Fault>,
        report: &mut VerifyReport,
    ) -> Result<SignatureCheck> {
        let since_us = keys.pairs.first().map_or(i64::MIN, |pair| pair.created_us);
        let unsigned = Span::since(since_us);
        let path = note_path(&view.collection);
        // This is read before the state, which is complete from then on.
        let is_behind = self.shard.env.beside_writer || self.shard.opening.lacks_entries();
        let agreed_size = view.signed.filter(|_| self.is_member()).map_or(0, |signed| signed.size);
        let promises = Vec::new();
        let mut check = SignatureCheck { promises, note: None, unsigned, is_behind, agreed_size };
        let stored = match stored_note(&self.shard.env, &view.collection) {
            Ok(stored) => stored,
            Err(error) => {
                faults.push(of_error(&view.descriptor.name, &path, error)?);
                return Ok(check);
            }
        };
        // A checkpoint is recorded in the log before its file is written. Therefore the file is
        // read first.
        let state = self.shard.snapshot();
        let remembered = state.collections.get(&view.collection.id).and_then(|view| view.signed);
        if let Some(note) = &stored {
            match self.verified(view, &note.text, keys) {
                Ok(_) => check.note = Some(note.signed),
                Err(_) if keys.unreadable && !keys.are_pinned => {}
                // The writer may have rotated the key, and the record of that is not visible here yet.
                Err(error)
                    if self.shard.env.beside_writer
                        && !keys.are_pinned
                        && error.reason() == Some(Reason::UnknownSigner) =>
                {
                    check.agreed_size = note.signed.size;
                    report.not_checked.push(format!(
                        "{}: its key is not recorded in the closed blocks; verify again, or name the verifier key",
                        path.display()
                    ));
                }
                Err(error) => {
                    // One fault is enough. The leaves of this checkpoint are not also reported as overdue.
                    check.agreed_size = check.agreed_size.max(note.signed.size);
                    faults.push(Fault::of_signature(view, path.clone(), &error));
                }
            }
        }
        if !is_behind {
            let stored = stored.map(|note| note.signed);
            self.compare_with_memory(view, stored, remembered, faults, report);
        }
        // Collect the roots that the ledger must have.
        if let Some(Signed { size, root }) = check.note {
            check.promises.push(Promise::new("the checkpoint", path, size, root));
        }
        if let Some(Signed { size, root }) = remembered.filter(|_| check.note != remembered) {
            let file = RestartPoint::path(&self.shard.env.dir, self.shard.env.shard_number);
            check.promises.push(Promise::new("the last recorded signature", file, size, root));
        }
        if let Some(tombstone) = &view.descriptor.tombstone {
            let file = state.collections[&state.system].collection.dir.clone();
            let what = "the record of its drop";
            let size = tombstone.size;
            let root = tombstone.root;
            check.promises.push(Promise::new(what, file, size, root));
        }
        check.promises.extend(self.cosigned_promise(view, keys, faults, report)?);
        Ok(check)
    }

    /// Whether the folder belongs to a node of a cluster.
    fn is_member(&self) -> bool {
        self.shard.restart_member().is_some()
    }

    /// Verifies the signature of a checkpoint, and that it belongs to this collection's log.
    pub(crate) fn verified(
        &self,
        view: &View,
        note: &str,
        keys: &KnownKeys,
    ) -> Result<VerifiedCheckpoint> {
        let verified =
            match keys.recorded.as_ref().filter(|_| keys.leave_out(&view.descriptor.name)) {
                Some(recorded) => VerifiedCheckpoint::verify(note, recorded)?,
                None => keys.verify(note)?,
            };
        let origin = &verified.checkpoint().origin;
        match keys.origin(view) {
            Some(expected) if *origin != expected => Err(Error::new(
                Code::IntegrityViolation,
                format!("it is of {origin:?}, this log is {expected:?}"),
            )),
            _ => Ok(verified),
        }
    }

    /// Compares the checkpoint file with the last signature recorded in the log. The file may be
    /// older or missing after a crash. The log is never older than the file.
    fn compare_with_memory(
        &self,
        view: &View,
        stored: Option<Signed>,
        remembered: Option<Signed>,
        faults: &mut Vec<Fault>,
        report: &mut VerifyReport,
    ) {
        let path = note_path(&view.collection);
        let mut fault = |what: String| faults.push(Fault::of_file(view, path.clone(), None, what));
        let replaced = |what: &str| format!("{}: {what}", path.display());
        match (stored, remembered) {
            (Some(stored), Some(last)) if stored.size < last.size => {
                report.not_checked.push(replaced(&format!(
                    "it covers {} entries, but {} were signed later; the next signature replaces it",
                    stored.size, last.size
                )));
            }
            (Some(stored), Some(last)) if stored.size == last.size && stored.root != last.root => {
                fault(format!(
                    "its root for {} entries is not the one that was signed last",
                    last.size
                ));
            }
            (Some(stored), last) if last.is_none_or(|last| last.size < stored.size) => {
                let last = last.map_or(0, |last| last.size);
                fault(format!(
                    "it covers {} entries, but log and restart point know of only {last}: they are \
                     older",
                    stored.size
                ));
            }
            (None, Some(_)) if self.database.is_untouched() && !self.writes_live() => {
                fault("the checkpoint is missing".to_owned());
            }
            (None, Some(_)) => {
                report.not_checked.push(replaced("missing; it is created again when needed"));
            }
            _ => {}
        }
    }
}

impl SignatureCheck {
    /// Adds the roots that the caller expects.
    pub fn promised(&mut self, promises: impl IntoIterator<Item = Promise>) {
        self.promises.extend(promises);
    }

    /// The sizes for which roots are needed, ascending.
    pub fn sizes(&self) -> Vec<u64> {
        let mut sizes: Vec<u64> = self.promises.iter().map(|promise| promise.size).collect();
        sizes.sort_unstable();
        sizes.dedup();
        sizes
    }

    /// Records the time of a leaf, if no checkpoint covers it.
    pub fn add_leaf(&mut self, leaf: &StoredLeaf) {
        if leaf.kind == LeafKind::Incarnation {
            // Earlier leaves were signed under another origin.
            self.unsigned = Span::since(self.unsigned.since_us);
        }
        // A follower stores the leader's checkpoints in files only when it stops.
        if leaf.seq >= self.signed_size().max(self.agreed_size) {
            self.unsigned.add(leaf);
        }
    }

    /// The number of leaves that the checkpoint in the folder covers. The size recorded in the log
    /// is ignored here, because anyone with write access to the files can change it.
    fn signed_size(&self) -> u64 {
        self.note.map_or(0, |note| note.size)
    }

    /// Compares every expected root with the computed one. Returns the number of leaves under a valid signature.
    pub fn finish(
        self,
        verification: &Verification<'_>,
        view: &View,
        keys: &KnownKeys,
        summary: &VerifySummary,
        faults: &mut Vec<Fault>,
        report: &mut VerifyReport,
    ) -> Result<Option<u64>> {
        let name = &view.descriptor.name;
        let roots = Roots::new(view, summary, &self.sizes())?;
        // The expected roots can be newer than `view`, and a follower writes its blocks after it learns of their
        // signatures.
        let state = verification.shard.snapshot();
        let now = state.collections.get(&view.collection.id).unwrap_or(view);
        let end_seq = now.end_seq.max(view.collection.ledger.position().end_seq);
        // Only whole blocks are signed.
        let sealed_seq = view.collection.progress.lock().unsealed_first;
        let mut signed_size = None;
        for promise in &self.promises {
            let Promise { what, file, size, root, of_other_log, is_given } = promise;
            let fault = |what: String| Fault {
                reason: of_other_log.as_ref().map(|_| Reason::OtherHistory),
                ..Fault::of_file(view, file.clone(), None, of_other_log.clone().unwrap_or(what))
            };
            let mut skip = |what: String| match is_given {
                true => report.note_not_compared(name, what, false),
                false => report.not_checked.push(format!("{name}: {what}")),
            };
            let own = *file == note_path(&view.collection);
            let is_in_folder = *is_given || file.starts_with(&view.collection.dir);
            if *size > end_seq && is_in_folder && self.is_behind {
                skip(format!(
                    "{what} of {size} leaves is newer than the {end_seq} leaves that are visible here"
                ));
            } else if *size > end_seq {
                faults.push(fault(format!(
                    "{what} is of {size} entries, the log has {end_seq}: it was rolled back, or this \
                     is an older copy"
                )));
            } else {
                match roots.at(*size) {
                    Ok(Some(found)) if found == *root => {
                        signed_size = signed_size.max(own.then_some(*size));
                    }
                    Ok(Some(_)) => faults.push(fault(format!(
                        "the first {size} entries do not have the root of {what}: history was \
                         rewritten since, or it is of another history"
                    ))),
                    Ok(None) if *size > sealed_seq && !self.is_behind => faults.push(fault(format!(
                        "{what} is of {size} entries, the blocks of the log have {sealed_seq}: it was \
                         rolled back, or this is an older copy"
                    ))),
                    Ok(None) => skip(format!(
                        "{what} of {size} leaves, because not all of them could be read"
                    )),
                    Err(error) => add_error(name, &view.collection.dir, error, faults)?,
                }
            }
        }
        if summary.next_block.is_none() && keys.deciding.is_some() {
            self.judge_tail(verification, view, summary, faults, report);
        }
        Ok(signed_size.filter(|_| !keys.leave_out(name)))
    }

    /// Reports leaves that no signature covers, and a fault if they should have been signed.
    fn judge_tail(
        &self,
        verification: &Verification<'_>,
        view: &View,
        summary: &VerifySummary,
        faults: &mut Vec<Fault>,
        report: &mut VerifyReport,
    ) {
        let name = &view.descriptor.name;
        let size = self.signed_size();
        let count = summary.leaves.saturating_sub(size);
        if count > 0 {
            report
                .not_checked
                .push(format!("{name}: {count} entries from {size} on are not signed yet"));
        }
        // Closing signs all leaves. A running or killed process gets a grace period while blocks
        // arrive: one interval to sign, and another until the checkpoint file survives a power
        // loss.
        let closed = verification.database.is_untouched() && !verification.shard.env.beside_writer;
        let overdue = match closed {
            true => length_us(self.unsigned.leaves) > SIGN_INTERVAL_US,
            false => self.unsigned.busy_us_max > 3 * SIGN_INTERVAL_US,
        };
        let live = view.descriptor.status == Status::Live;
        // The signatures of a running follower are only in its log.
        let is_hidden = self.is_behind && verification.is_member();
        let age_us = verification.shard.env.host.clock.wall_us()
            - view.collection.ledger.position().last_time_us;
        // Without a writer, nothing signs the end of the log, and readers also get the records that are in no block.
        let is_stopped = !verification.writes_live() && !verification.shard.env.beside_writer;
        let is_late = !is_hidden && (is_stopped || age_us.unsigned_abs() > UNSIGNED_US_MAX);
        let count = if is_stopped { count.max(view.end_seq.saturating_sub(size)) } else { count };
        // `warn_of_unsigned` names the logs whose blocks have no signature at all.
        let is_partial = size > 0 || summary.leaves == 0;
        if count > 0
            && is_partial
            && live
            && is_late
            && verification.options.verifier_keys.is_some()
        {
            let text = format!(
                "no signature covers the last {count} entries of {name:?}, so anyone with access to the folder can have added them"
            );
            report.assessment.mention("signature", proof::Standing::Open, text);
            // A process that was killed a moment ago signs them at its next start.
            let is_due = is_stopped && (closed || age_us.unsigned_abs() > UNSIGNED_US_MAX);
            report
                .assessment
                .requirements
                .last_mut()
                .into_iter()
                .for_each(|it| it.is_required = is_due);
        }
        if overdue && live && !verification.writes_live() && !is_hidden {
            let seconds = length_us(self.unsigned.leaves) / 1_000_000;
            let what = format!(
                "no checkpoint covers the entries from {size} on, though they span {seconds} s: it \
                 was removed, or nothing was signed (durability none, or the key was not available)"
            );
            faults.push(Fault::of_file(view, note_path(&view.collection), None, what));
        }
    }
}

/// The computed roots, from all sources.
struct Roots<'a> {
    view: &'a View,
    summary: &'a VerifySummary,
    /// Roots of leaves that are in the log but not yet in the ledger.
    replayed: Vec<(u64, Hash)>,
}

impl<'a> Roots<'a> {
    fn new(view: &'a View, summary: &'a VerifySummary, sizes: &[u64]) -> Result<Self> {
        let beyond = sizes.last().is_some_and(|last| *last > summary.leaves);
        let replayed = match &summary.edge {
            Some(edge) if beyond && summary.next_block.is_none() => {
                roots_of_replayed(view, edge.clone())?
            }
            _ => Vec::new(),
        };
        Ok(Roots { view, summary, replayed })
    }

    /// The root of the first `size` leaves; `None` if it could not be computed.
    fn at(&self, size: u64) -> Result<Option<Hash>> {
        if size < self.summary.from_seq {
            return self.believed(size);
        }
        let mut known = self.summary.roots.iter().chain(&self.replayed);
        Ok(known.find(|(known, _)| *known == size).map(|(_, root)| *root))
    }

    /// The root of leaves that were not read, taken from the tiles. It is accepted only with a
    /// consistency proof to the tree at which reading started.
    fn believed(&self, size: u64) -> Result<Option<Hash>> {
        let tiles = self.view.collection.ledger.tiles();
        let from = self.summary.from_seq;
        let root = proof::root_at(&tiles, size)?;
        if size > 0 {
            let whole = proof::root_at(&tiles, from)?;
            let path = proof::consistency_path(&tiles, size, from)?;
            if proof::verify_consistency(size, &root, from, &whole, &path).is_err() {
                return Ok(None);
            }
        }
        Ok(Some(root))
    }
}

/// The roots at the ends of sealed blocks that are only in the log. `frontier` is the tree at the
/// end of the ledger.
fn roots_of_replayed(view: &View, mut edge: Frontier) -> Result<Vec<(u64, Hash)>> {
    let open = &view.collection;
    let collection = view.collection.id.0;
    let position = open.ledger.position();
    let mut id = position.blocks;
    let mut previous_hash = position.head;
    let mut roots = Vec::new();
    for job in open.sealing.lock().iter().filter(|job| job.first_seq >= position.end_seq) {
        if edge.size() != job.first_seq {
            break;
        }
        for part in open.pending.block(job.first_seq, job.count) {
            let leaves: Vec<_> = pending::stored(&part).collect();
            edge.extend(&hash_leaves(collection, &leaves)?);
        }
        let header = BlockHeader {
            id,
            previous_hash,
            first_seq: job.first_seq,
            count: job.count,
            merkle_root: edge.root(),
            timestamp: job.timestamp_us,
        };
        let hash = header.hash(collection, job.first_seq + job.count);
        edge.push(hash);
        roots.push((edge.size(), edge.root()));
        id += 1;
        previous_hash = hash;
    }
    Ok(roots)
}
