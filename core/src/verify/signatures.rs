//! Compares signed data with the ledger. The sources are the checkpoint in a collection's folder,
//! the last signature recorded in the log and the restart point, the tombstone of a dropped
//! collection, and the checkpoint and receipt from the caller. Each of them promises a root for a
//! size. The walk over the ledger computes the roots again, and both are compared.
//!
//! Signatures are verified with the caller's keys or, without any, with the keys in the system
//! collection.

mod cosigned;
mod unsigned_span;

use std::path::PathBuf;

use self::unsigned_span::{UnsignedSpan, span_duration_us};
use crate::collection::CollectionStatus;
use crate::database::proofs::keyring::{KeyPair, Keyring, verifier_key_lines};
use crate::error::{Code, Error, Reason, Result};
use crate::ledger::{StoredLeaf, VerifySummary, hash_leaves};
use crate::proof::{self, BlockHeader, Frontier, Hash, LeafKind, VerifiedCheckpoint, VerifierKeys};
use crate::shard::entry::signed::TreeHead;
use crate::shard::open_collection::checkpoint_file::{checkpoint_note_path, load_note_unless_torn};
use crate::shard::pending_records;
use crate::shard::restart_point::RestartPoint;
use crate::shard::signing::SIGN_INTERVAL_US;
use crate::shard::state::CollectionView;
use crate::verify::{Fault, Verification, VerifyReport, add_fault_once, error_to_fault};

/// A running writer has signed each leaf at this age.
const UNSIGNED_AGE_US_MAX: u64 = 60_000_000;

/// The keys for verifying signatures.
pub(crate) struct KnownKeys {
    /// The keys in the system collection, oldest first.
    pub recorded_key_pairs: Vec<KeyPair>,
    /// The keys that are used: those of the caller if given, otherwise the recorded ones. `None` if
    /// there are neither.
    pub trusted: Option<VerifierKeys>,
    /// The keys that the database names.
    pub recorded_keys: Option<VerifierKeys>,
    /// Whether the keys come from the caller.
    pub are_from_caller: bool,
    /// Whether the recorded keys could not be read. The first fault of the report is about this.
    pub are_recorded_keys_unreadable: bool,
}

impl KnownKeys {
    /// The origin of a collection's log; `None` without recorded keys.
    pub(crate) fn origin(&self, view: &CollectionView) -> Option<String> {
        let first = self.recorded_key_pairs.first()?;
        Some(format!("{}/{}", first.log.name(), view.descriptor.log_name()))
    }

    /// Verifies a signed checkpoint.
    pub fn verify(&self, note: &str) -> Result<VerifiedCheckpoint> {
        let keys = self
            .trusted
            .as_ref()
            .ok_or_else(|| Error::new(Code::Unverified, "the database has no key to verify it"))?;
        VerifiedCheckpoint::verify(note, keys)
    }
}

/// A root that a signature promises for a size.
#[derive(Clone, Debug)]
pub(crate) struct ExpectedRoot {
    /// The source of this root, as worded in a fault.
    pub description: &'static str,
    /// The file that a fault names.
    pub file: PathBuf,
    pub leaf_count: u64,
    pub root: Hash,
    /// The fault if the ledger lacks this root, for a checkpoint of another log with the same name.
    pub fork_message: Option<String>,
    /// Whether it comes from the caller, and not from the folder.
    pub is_from_caller: bool,
}

impl ExpectedRoot {
    pub fn new(description: &'static str, file: PathBuf, size: u64, root: Hash) -> Self {
        ExpectedRoot {
            description,
            file,
            leaf_count: size,
            root,
            fork_message: None,
            is_from_caller: false,
        }
    }
}

/// The expected roots of one collection, and the data to check them.
pub(crate) struct SignatureCheck {
    expected_roots: Vec<ExpectedRoot>,
    /// The checkpoint in the folder, if its signature is valid.
    checkpoint: Option<TreeHead>,
    unsigned_span: UnsignedSpan,
    /// Whether files can be newer than the leaves and signatures that are visible here.
    is_behind_files: bool,
    /// The number of leaves that are signed without a valid checkpoint here, for example by the leader of a cluster.
    signed_elsewhere_size: u64,
}

impl Verification<'_> {
    /// Determines the keys for this verification.
    pub(crate) fn known_keys(&self, report: &mut VerifyReport) -> Result<KnownKeys> {
        let recorded = Keyring::read_pairs(self.database.group_handle().group_zero_shard())
            .and_then(|pairs| {
                let lines = verifier_key_lines(&pairs, &|_| true)?.join("\n");
                let keys = (!pairs.is_empty()).then(|| VerifierKeys::parse(&lines)).transpose()?;
                Ok((pairs, keys))
            });
        let are_unreadable = recorded.is_err();
        let (pairs, recorded_keys) = match recorded {
            Ok(recorded) => recorded,
            Err(error) => {
                let state = self.shard.snapshot();
                let system = &state.collections[&state.system_collection_id];
                let name = &system.descriptor.name;
                // Errors without a file come from parsing the records.
                let is_parse_error = error.file_and_offset().is_none();
                let error =
                    if is_parse_error { Error::new(Code::Corrupt, error.detail()) } else { error };
                report.faults.push(error_to_fault(name, &system.collection.dir, error)?);
                Default::default()
            }
        };
        let are_from_caller = self.options.verifier_keys.is_some();
        let trusted = self.options.verifier_keys.clone().or_else(|| recorded_keys.clone());
        if trusted.is_none() {
            let reason =
                if are_unreadable { "the keys cannot be read" } else { "the database has no keys" };
            report.not_checked.push(format!("signatures: {reason}"));
        }
        Ok(KnownKeys {
            recorded_key_pairs: pairs,
            trusted,
            recorded_keys,
            are_from_caller,
            are_recorded_keys_unreadable: are_unreadable,
        })
    }

    /// Reads the signed checkpoint of a collection and verifies its signature. Must be called
    /// before the ledger is read, so that the ledger contains everything that was signed.
    pub(crate) fn begin_signature_check(
        &self,
        view: &CollectionView,
        keys: &KnownKeys,
        faults: &mut Vec<Fault>,
        report: &mut VerifyReport,
    ) -> Result<SignatureCheck> {
        let since_us = keys.recorded_key_pairs.first().map_or(i64::MIN, |pair| pair.created_us);
        let unsigned_span = UnsignedSpan::starting_at(since_us);
        let path = checkpoint_note_path(&view.collection);
        // This is read before the state, which is complete from then on.
        let is_behind_files =
            self.shard.env.has_external_writer || self.shard.recovery.is_behind_files();
        let signed_elsewhere_size = view
            .last_signed_checkpoint
            .filter(|_| self.is_cluster_member())
            .map_or(0, |signed| signed.size);
        let expected_roots = Vec::new();
        let mut check = SignatureCheck {
            expected_roots,
            checkpoint: None,
            unsigned_span,
            is_behind_files,
            signed_elsewhere_size,
        };
        let stored_note = match load_note_unless_torn(&self.shard.env, &view.collection) {
            Ok(stored) => stored,
            Err(error) => {
                faults.push(error_to_fault(&view.descriptor.name, &path, error)?);
                return Ok(check);
            }
        };
        // A checkpoint is recorded in the log before its file is written. Therefore the file is
        // read first.
        let state = self.shard.snapshot();
        let logged_head =
            state.collections.get(&view.collection.id).and_then(|view| view.last_signed_checkpoint);
        if let Some(note) = &stored_note {
            match self.verify_checkpoint(view, &note.text, keys) {
                Ok(_) => check.checkpoint = Some(note.tree_head),
                Err(_) if keys.are_recorded_keys_unreadable && !keys.are_from_caller => {}
                // The writer may have rotated the key, and the record of that is not visible here yet.
                Err(error)
                    if self.shard.env.has_external_writer
                        && !keys.are_from_caller
                        && error.reason() == Some(Reason::UnknownSigner) =>
                {
                    check.signed_elsewhere_size = note.tree_head.size;
                    report.not_checked.push(format!(
                        "{}: its key is not recorded in the closed blocks; verify again, or name the verifier key",
                        path.display()
                    ));
                }
                Err(error) => {
                    // One fault is enough. The leaves of this checkpoint are not also reported as overdue.
                    check.signed_elsewhere_size =
                        check.signed_elsewhere_size.max(note.tree_head.size);
                    faults.push(Fault::invalid_signature(view, path.clone(), &error));
                }
            }
        }
        if !is_behind_files {
            let stored_head = stored_note.map(|note| note.tree_head);
            self.compare_with_logged(view, stored_head, logged_head, faults, report);
        }
        // Collect the roots that the ledger must have.
        if let Some(TreeHead { size, root }) = check.checkpoint {
            check.expected_roots.push(ExpectedRoot::new("the checkpoint", path, size, root));
        }
        if let Some(TreeHead { size, root }) =
            logged_head.filter(|_| check.checkpoint != logged_head)
        {
            let file = RestartPoint::path(&self.shard.env.dir, self.shard.env.shard_number);
            check.expected_roots.push(ExpectedRoot::new(
                "the last recorded signature",
                file,
                size,
                root,
            ));
        }
        if let Some(tombstone) = &view.descriptor.tombstone {
            let file = state.collections[&state.system_collection_id].collection.dir.clone();
            let description = "the record of its drop";
            let size = tombstone.size;
            let root = tombstone.root;
            check.expected_roots.push(ExpectedRoot::new(description, file, size, root));
        }
        check.expected_roots.extend(self.cosigned_root(view, keys, faults, report)?);
        Ok(check)
    }

    /// Whether the folder belongs to a node of a cluster.
    fn is_cluster_member(&self) -> bool {
        self.shard.restart_point_member_state().is_some()
    }

    /// Verifies the signature of a checkpoint, and that it belongs to this collection's log.
    pub(crate) fn verify_checkpoint(
        &self,
        view: &CollectionView,
        note: &str,
        keys: &KnownKeys,
    ) -> Result<VerifiedCheckpoint> {
        let verified = match keys
            .recorded_keys
            .as_ref()
            .filter(|_| keys.caller_lacks_key_for(&view.descriptor.name))
        {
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
    fn compare_with_logged(
        &self,
        view: &CollectionView,
        stored_head: Option<TreeHead>,
        logged_head: Option<TreeHead>,
        faults: &mut Vec<Fault>,
        report: &mut VerifyReport,
    ) {
        let path = checkpoint_note_path(&view.collection);
        let mut fault = |description: String| {
            faults.push(Fault::in_file(view, path.clone(), None, description))
        };
        let with_path = |description: &str| format!("{}: {description}", path.display());
        match (stored_head, logged_head) {
            (Some(stored_head), Some(logged)) if stored_head.size < logged.size => {
                report.not_checked.push(with_path(&format!(
                    "it covers {} entries, but {} were signed later; the next signature replaces it",
                    stored_head.size, logged.size
                )));
            }
            (Some(stored_head), Some(logged))
                if stored_head.size == logged.size && stored_head.root != logged.root =>
            {
                fault(format!(
                    "its root for {} entries is not the one that was signed last",
                    logged.size
                ));
            }
            (Some(stored_head), last) if last.is_none_or(|last| last.size < stored_head.size) => {
                let logged_size = last.map_or(0, |last| last.size);
                fault(format!(
                    "it covers {} entries, but log and restart point know of only {logged_size}: they are \
                     older",
                    stored_head.size
                ));
            }
            (None, Some(_))
                if self.database.is_unchanged_since_close() && !self.is_open_for_writing() =>
            {
                fault("the checkpoint is missing".to_owned());
            }
            (None, Some(_)) => {
                report.not_checked.push(with_path("missing; it is created again when needed"));
            }
            _ => {}
        }
    }
}

impl SignatureCheck {
    /// Adds the roots that the caller expects.
    pub fn add_expected_roots(&mut self, expected_roots: impl IntoIterator<Item = ExpectedRoot>) {
        self.expected_roots.extend(expected_roots);
    }

    /// The sizes for which roots are needed, ascending.
    pub fn root_sizes(&self) -> Vec<u64> {
        let mut sizes: Vec<u64> =
            self.expected_roots.iter().map(|expected| expected.leaf_count).collect();
        sizes.sort_unstable();
        sizes.dedup();
        sizes
    }

    /// Records the time of a leaf, if no checkpoint covers it.
    pub fn add_leaf(&mut self, leaf: &StoredLeaf) {
        if leaf.kind == LeafKind::Incarnation {
            // Earlier leaves were signed under another origin.
            self.unsigned_span = UnsignedSpan::starting_at(self.unsigned_span.since_us);
        }
        // A follower stores the leader's checkpoints in files only when it stops.
        if leaf.seq >= self.signed_size().max(self.signed_elsewhere_size) {
            self.unsigned_span.add(leaf);
        }
    }

    /// The number of leaves that the checkpoint in the folder covers. The size recorded in the log
    /// is ignored here, because anyone with write access to the files can change it.
    fn signed_size(&self) -> u64 {
        self.checkpoint.map_or(0, |tree_head| tree_head.size)
    }

    /// Compares every expected root with the computed one. Returns the number of leaves under a valid signature.
    pub fn finish(
        self,
        verification: &Verification<'_>,
        view: &CollectionView,
        keys: &KnownKeys,
        summary: &VerifySummary,
        faults: &mut Vec<Fault>,
        report: &mut VerifyReport,
    ) -> Result<Option<u64>> {
        let name = &view.descriptor.name;
        let roots = ComputedRoots::new(view, summary, &self.root_sizes())?;
        // The expected roots can be newer than `view`, and a follower writes its blocks after it learns of their
        // signatures.
        let state = verification.shard.snapshot();
        let current_view = state.collections.get(&view.collection.id).unwrap_or(view);
        let end_seq = current_view.end_seq.max(view.collection.ledger.position().end_seq);
        // Only whole blocks are signed.
        let sealed_end_seq = view.collection.progress.lock().first_unsealed_seq;
        let mut signed_size = None;
        for expected in &self.expected_roots {
            let ExpectedRoot {
                description,
                file,
                leaf_count: size,
                root,
                fork_message,
                is_from_caller,
            } = expected;
            let fault = |description: String| Fault {
                reason: fork_message.as_ref().map(|_| Reason::OtherHistory),
                ..Fault::in_file(
                    view,
                    file.clone(),
                    None,
                    fork_message.clone().unwrap_or(description),
                )
            };
            let mut report_skipped = |description: String| {
                if *is_from_caller {
                    report.add_not_compared(name, description, false)
                } else {
                    report.not_checked.push(format!("{name}: {description}"))
                }
            };
            let is_checkpoint_file = *file == checkpoint_note_path(&view.collection);
            let is_from_caller_or_collection_dir =
                *is_from_caller || file.starts_with(&view.collection.dir);
            if *size > end_seq && is_from_caller_or_collection_dir && self.is_behind_files {
                report_skipped(format!(
                    "{description} of {size} leaves is newer than the {end_seq} leaves that are visible here"
                ));
            } else if *size > end_seq {
                faults.push(fault(format!(
                    "{description} is of {size} entries, the log has {end_seq}: it was rolled back, or this \
                     is an older copy"
                )));
            } else {
                match roots.root_at(*size) {
                    Ok(Some(computed)) if computed == *root => {
                        signed_size = signed_size.max(is_checkpoint_file.then_some(*size));
                    }
                    Ok(Some(_)) => faults.push(fault(format!(
                        "the first {size} entries do not have the root of {description}: history was \
                         rewritten since, or it is of another history"
                    ))),
                    Ok(None) if *size > sealed_end_seq && !self.is_behind_files => faults.push(fault(format!(
                        "{description} is of {size} entries, the blocks of the log have {sealed_end_seq}: it was \
                         rolled back, or this is an older copy"
                    ))),
                    Ok(None) => report_skipped(format!(
                        "{description} of {size} leaves, because not all of them could be read"
                    )),
                    Err(error) => add_fault_once(name, &view.collection.dir, error, faults)?,
                }
            }
        }
        if summary.resume_block.is_none() && keys.trusted.is_some() {
            self.check_unsigned_tail(verification, view, summary, faults, report);
        }
        if keys.caller_lacks_key_for(name) && view.descriptor.status == CollectionStatus::Live {
            let text = format!("no verifier key covers the log of {name:?}");
            report.assessment.add_warning("signature", proof::CheckStatus::Open, text);
        }
        Ok(signed_size.filter(|_| !keys.caller_lacks_key_for(name)))
    }

    /// Reports leaves that no signature covers, and a fault if they should have been signed.
    fn check_unsigned_tail(
        &self,
        verification: &Verification<'_>,
        view: &CollectionView,
        summary: &VerifySummary,
        faults: &mut Vec<Fault>,
        report: &mut VerifyReport,
    ) {
        let name = &view.descriptor.name;
        let signed_size = self.signed_size();
        let unsigned_count = summary.end_seq.saturating_sub(signed_size);
        if unsigned_count > 0 {
            report.not_checked.push(format!(
                "{name}: {unsigned_count} entries from {signed_size} on are not signed yet"
            ));
        }
        // Closing signs all leaves. A running or killed process gets a grace period while blocks
        // arrive: one interval to sign, and another until the checkpoint file survives a power
        // loss.
        let was_closed = verification.database.is_unchanged_since_close()
            && !verification.shard.env.has_external_writer;
        let is_overdue = if was_closed {
            span_duration_us(self.unsigned_span.leaf_time_range_us) > SIGN_INTERVAL_US
        } else {
            self.unsigned_span.longest_active_period_us > 3 * SIGN_INTERVAL_US
        };
        let is_live = view.descriptor.status == CollectionStatus::Live;
        // The signatures of a running follower are only in its log.
        let are_signatures_in_log_only = self.is_behind_files && verification.is_cluster_member();
        let now_us = verification.shard.env.host.clock.wall_us();
        let has_old_leaf = (self.unsigned_span.leaf_time_range_us)
            .is_some_and(|(first_us, _)| now_us.abs_diff(first_us) > UNSIGNED_AGE_US_MAX);
        // Without a writer, nothing signs the end of the log, and readers also get the records that are in no block.
        let has_no_writer =
            !verification.is_open_for_writing() && !verification.shard.env.has_external_writer;
        // Only a process that has the key knows that the first signature will follow.
        let can_sign =
            verification.is_open_for_writing() && verification.shard.signer.signer().is_some();
        let is_late = !are_signatures_in_log_only
            && (signed_size == 0 && !can_sign || has_no_writer || has_old_leaf);
        let unsigned_count = if has_no_writer {
            unsigned_count.max(view.end_seq.saturating_sub(signed_size))
        } else {
            unsigned_count
        };
        if unsigned_count > 0 && is_live && is_late && verification.options.verifier_keys.is_some()
        {
            let text = format!(
                "no signature covers the last {unsigned_count} entries of {name:?}, so anyone with access to the folder can have added them"
            );
            report.assessment.add_warning("signature", proof::CheckStatus::Open, text);
            report
                .assessment
                .requirements
                .last_mut()
                .into_iter()
                .for_each(|it| it.is_required = true);
        }
        if is_overdue
            && is_live
            && !verification.is_open_for_writing()
            && !are_signatures_in_log_only
        {
            let seconds = span_duration_us(self.unsigned_span.leaf_time_range_us) / 1_000_000;
            let description = format!(
                "no checkpoint covers the entries from {signed_size} on, though they span {seconds} s: it \
                 was removed, or nothing was signed (durability none, or the key was not available)"
            );
            faults.push(Fault::in_file(
                view,
                checkpoint_note_path(&view.collection),
                None,
                description,
            ));
        }
    }
}

/// The computed roots, from all sources.
struct ComputedRoots<'a> {
    view: &'a CollectionView,
    summary: &'a VerifySummary,
    /// Roots of leaves that are in the log but not yet in the ledger.
    replayed_roots: Vec<(u64, Hash)>,
}

impl<'a> ComputedRoots<'a> {
    fn new(view: &'a CollectionView, summary: &'a VerifySummary, sizes: &[u64]) -> Result<Self> {
        let is_beyond_ledger = sizes.last().is_some_and(|last| *last > summary.end_seq);
        let replayed_roots = match &summary.frontier {
            Some(frontier) if is_beyond_ledger && summary.resume_block.is_none() => {
                replayed_block_roots(view, frontier.clone())?
            }
            _ => Vec::new(),
        };
        Ok(ComputedRoots { view, summary, replayed_roots })
    }

    /// The root of the first `size` leaves; `None` if it could not be computed.
    fn root_at(&self, size: u64) -> Result<Option<Hash>> {
        if size < self.summary.from_seq {
            return self.root_from_tiles(size);
        }
        let mut computed_roots = self.summary.roots.iter().chain(&self.replayed_roots);
        Ok(computed_roots.find(|(known, _)| *known == size).map(|(_, root)| *root))
    }

    /// The root of leaves that were not read, taken from the tiles. It is accepted only with a
    /// consistency proof to the tree at which reading started.
    fn root_from_tiles(&self, size: u64) -> Result<Option<Hash>> {
        let tiles = self.view.collection.ledger.tiles();
        let from_seq = self.summary.from_seq;
        let root = proof::root_at(&tiles, size)?;
        if size > 0 {
            let start_root = proof::root_at(&tiles, from_seq)?;
            let path = proof::consistency_path(&tiles, size, from_seq)?;
            if proof::verify_consistency(size, &root, from_seq, &start_root, &path).is_err() {
                return Ok(None);
            }
        }
        Ok(Some(root))
    }
}

/// The roots at the ends of sealed blocks that are only in the log. `frontier` is the tree at the
/// end of the ledger.
fn replayed_block_roots(view: &CollectionView, mut frontier: Frontier) -> Result<Vec<(u64, Hash)>> {
    let open_collection = &view.collection;
    let collection_id = view.collection.id.0;
    let position = open_collection.ledger.position();
    let mut previous_hash = position.head_hash;
    let mut roots = Vec::new();
    let seal_queue = open_collection.seal_queue.lock();
    let jobs = seal_queue.iter().filter(|job| job.first_seq >= position.end_seq);
    for (id, job) in (position.block_count..).zip(jobs) {
        if frontier.size() != job.first_seq {
            break;
        }
        for part in open_collection.pending.block_parts(job.first_seq, job.leaf_count) {
            let leaves: Vec<_> = pending_records::stored_leaves(&part).collect();
            frontier.extend(&hash_leaves(collection_id, &leaves)?);
        }
        let header = BlockHeader {
            id,
            previous_hash,
            first_seq: job.first_seq,
            count: job.leaf_count,
            merkle_root: frontier.root(),
            timestamp: job.timestamp_us,
        };
        let hash = header.hash(collection_id, job.first_seq + job.leaf_count);
        frontier.push(hash);
        roots.push((frontier.size(), frontier.root()));
        previous_hash = hash;
    }
    Ok(roots)
}
