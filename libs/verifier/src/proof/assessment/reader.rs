//! The requirements that follow from what the reader brings: keys, witnesses, checkpoints and the name of a
//! log.

use std::collections::BTreeSet;

use super::{Assessment, CheckStatus, HistoryMatch, VerifiedHistory};
use crate::error::{Reason, Result};
use crate::proof::check::{check_origin, check_since, part_error};
use crate::proof::history::{needs_proof, order_by_log_generation};
use crate::proof::{
    CheckOptions, Checkpoint, CheckpointRelation, ConsistencyProof, Cosigner, KeyKind, LogName,
    Replacement, VerifiedCheckpoint, VerifierKeys, integrity_error,
};

const OLDER_THAN_KEY_FILE_ADVICE: &str = "the file is older than your key file, which does not list its state; ask the auditor to check it, and then for a new key file";
const BEFORE_ACCEPTED_LOSS_WARNING: &str = "this file is from before a restore or a drop that you have accepted, so the database can lack its records today";

/// The person or program that checks a file. Write it as `Reader { collection, ..Reader::new(keys) }`, because it can
/// get more fields.
#[derive(Clone, Copy, Debug)]
pub struct Reader<'a> {
    /// The reader's own file, with its keys, required witnesses and checkpoints.
    pub keys: &'a VerifierKeys,
    /// The reader's clock, in microseconds since 1970. A result that claims to be complete up to a later time is not
    /// proven.
    pub now_us: Option<i64>,
    /// The required collection. Unlike an origin, it stays the same after a restore.
    pub collection: Option<&'a str>,
    /// The time up to which a result must be complete.
    pub complete_until_us: Option<i64>,
    /// Whether the caller compares the file with a stored checkpoint of this collection afterwards.
    pub has_state: bool,
    /// The history that the reader has verified.
    pub memory: Option<&'a dyn VerifiedHistory>,
}

/// A verified checkpoint in a file.
#[derive(Clone, Copy, Debug)]
pub struct PresentedCheckpoint<'a> {
    /// What it states.
    pub checkpoint: &'a Checkpoint,
    /// The reader's witnesses that have cosigned it.
    pub witnesses: &'a [Cosigner],
    /// The file's consistency proof from a checkpoint of the reader.
    pub proof: Option<&'a ConsistencyProof>,
    /// How its log began.
    pub replaces: Option<&'a Replacement>,
}

impl<'a> Reader<'a> {
    /// A reader without a clock, who requires only what `keys` require.
    pub fn new(keys: &'a VerifierKeys) -> Self {
        Reader {
            keys,
            now_us: None,
            collection: None,
            complete_until_us: None,
            has_state: false,
            memory: None,
        }
    }

    /// Begins the assessment of a file with its log. `cosigner_count` is the smallest number of witnesses on its
    /// checkpoints. Also returns the relation to the reader's checkpoint. Fails for another log than the required one,
    /// and for a second history.
    pub fn assess_log(
        &self,
        presented: PresentedCheckpoint<'_>,
        cosigner_count: usize,
        options: CheckOptions<'_>,
    ) -> Result<(Assessment, Option<CheckpointRelation>)> {
        let origin = &presented.checkpoint.origin;
        let log = LogName::of(origin);
        require_collection(self.collection, log.collection())?;
        let replaced_log = options.origin.map(LogName::of);
        let replaced_log = replaced_log.filter(|it| it.name == log.name && it.number < log.number);
        if replaced_log.is_none() {
            check_origin(presented.checkpoint, options).map_err(|error| {
                part_error("checkpoint", error).with_reason(Reason::InvalidCheckpoint)
            })?;
        }
        let mut assessment = Assessment::default();
        let text =
            format!("the collection {:?} is signed with the key that you trust", log.collection());
        assessment.add_requirement("signature", CheckStatus::Proven, text);
        let is_other_database = |name: &str| {
            name.contains('/') && !origin.starts_with(name) && !name.starts_with(log.database())
        };
        if options.origin.is_none()
            && self
                .keys
                .iter()
                .any(|key| key.kind() == KeyKind::Log && is_other_database(key.name()))
        {
            let text = format!(
                "you trust the keys of several databases, and this file is of {}",
                log.database().trim_end_matches('/')
            );
            assessment.add_warning("database", CheckStatus::Open, text);
        }
        if let Some(replacement) = presented.replaces {
            assessment.add_note(
                "restores",
                CheckStatus::Open,
                replacement.description_for_reader(),
            );
        }
        if self.keys.successor(log).is_some() {
            assessment.add_warning("restores", CheckStatus::Open, BEFORE_ACCEPTED_LOSS_WARNING);
        }
        assessment.assess_witnesses(self.keys, options.witnesses_min, cosigner_count);
        self.append_witness_names(&mut assessment, presented.witnesses, cosigner_count);
        let required_witness_count = options.witnesses_min.max(self.keys.witnesses_min());
        let detects_forks =
            self.has_state || (1..=cosigner_count).contains(&required_witness_count);
        let comparison =
            self.assess_history(&mut assessment, presented, options.since, detects_forks)?;
        if let Some(memory) = self.memory {
            for text in memory.warnings(origin)? {
                assessment.add_warning("alarms", CheckStatus::Open, text);
            }
        }
        let is_continued =
            |log| comparison.iter().any(|(held, _)| LogName::of(&held.origin) == log);
        if let Some(expected) = replaced_log.filter(|expected| !is_continued(*expected)) {
            let text = format!(
                "expected the log {expected}, which {origin} has replaced; give a checkpoint of the earlier log, or require only \
                 the collection"
            );
            assessment.add_requirement("history", CheckStatus::Open, text);
        }
        Ok((assessment, comparison.map(|(_, checkpoint_relation)| checkpoint_relation)))
    }

    /// Appends to the sentence about the witnesses which of them have signed, and when. A count alone would hide a
    /// witness that the operator has added to the file. The time lets a reader notice an old copy of the database.
    fn append_witness_names(
        &self,
        assessment: &mut Assessment,
        cosigners: &[Cosigner],
        cosigner_count: usize,
    ) {
        let Some(last) = assessment.requirements.last_mut() else { return };
        if cosigner_count == 0 || cosigner_count != cosigners.len() {
            return;
        }
        let names: BTreeSet<&str> = cosigners.iter().map(|it| &it.name[..]).collect();
        let configured_names: BTreeSet<&str> =
            self.keys.witnesses().map(|key| key.name()).collect();
        let list = |names: &BTreeSet<&str>| names.iter().copied().collect::<Vec<_>>().join(", ");
        last.text += &format!("; signed by {}", list(&names));
        if let Some(time) = Cosigner::newest_time(cosigners) {
            last.text += &format!(" at {time}");
        }
        if !configured_names.is_subset(&names) {
            last.text += &format!(", but not by {}", list(&(&configured_names - &names)));
        }
    }

    /// Compares `presented` with `since`, or else with the newest checkpoint of its name in the reader's file. A file
    /// has room for one consistency proof, so the other checkpoints can only contradict it.
    ///
    /// A missing proof prevents success, because a forger would just leave it out. It is only a warning if
    /// `detects_forks`: then witnesses or a state file would notice a second history.
    fn assess_history(
        &self,
        assessment: &mut Assessment,
        presented: PresentedCheckpoint<'_>,
        since: Option<&str>,
        detects_forks: bool,
    ) -> Result<Option<(Checkpoint, CheckpointRelation)>> {
        let origin = &presented.checkpoint.origin;
        let newest = self.keys.kept_checkpoint_for(origin);
        // Compare with each checkpoint in the reader's file.
        let mut is_connected = false;
        let mut is_contained = self.keys.lists_as_earlier_state(presented.checkpoint);
        for pinned in self.keys.checkpoints_of(origin) {
            let (_, checkpoint_relation) = self.compare_with_trusted(&pinned.note, presented)?;
            is_connected |= checkpoint_relation.is_some() && Some(pinned) == newest;
            is_contained |= matches!(
                checkpoint_relation,
                Some(CheckpointRelation::Same | CheckpointRelation::Behind)
            );
        }
        // Compare with the history that the reader has verified.
        let mut advice = None;
        if let Some(memory) = self.memory {
            // The flag says that nothing else connects the checkpoint with that history.
            match memory.recall(presented.checkpoint, !is_connected && !is_contained)? {
                HistoryMatch::Same => is_contained = true,
                HistoryMatch::Continues if since.is_none() => {
                    assessment.add_requirement(
                        "history",
                        CheckStatus::Proven,
                        describe_relation(CheckpointRelation::Ahead, "your"),
                    );
                    return Ok(None);
                }
                HistoryMatch::Continues => {}
                HistoryMatch::Other => {
                    let detail = format!(
                        "the file is of another history of {origin} than the one that you have verified, and the operator has signed both; keep the file and your folder, which prove this"
                    );
                    return Err(integrity_error(detail).with_reason(Reason::OtherHistory));
                }
                HistoryMatch::Unknown(text) => advice = Some(text),
                HistoryMatch::First => {
                    let text = "this is your first file of this collection, so only later ones can be compared with it";
                    assessment.add_note("coverage", CheckStatus::Open, text);
                }
            }
        }
        // A file that only continues an earlier checkpoint can have left the history before the newest one, so it does
        // not count.
        if is_contained && !is_connected && since.is_none() {
            assessment.add_requirement(
                "history",
                CheckStatus::Proven,
                "the file is a part of the history that you have verified",
            );
            return Ok(None);
        }
        let Some(note) = self.trusted_checkpoint_note(origin, since) else {
            if let Some(advice) = advice.filter(|_| !detects_forks) {
                let text = format!("you have never verified this collection: {advice}");
                assessment.add_requirement("history", CheckStatus::Open, text);
            } else if self.memory.is_none() && presented.witnesses.is_empty() && !self.has_state {
                let text = "nothing is remembered of this collection, so a file from an older or a rewritten copy would pass too (`blockdb auditor init` begins to remember)";
                assessment.add_note("history", CheckStatus::Open, text);
            }
            return Ok(None);
        };
        // Otherwise a consistency proof or a common witness must connect the two checkpoints.
        let (verified, checkpoint_relation) = self.compare_with_trusted(note, presented)?;
        let held = verified.checkpoint();
        if let Some(checkpoint_relation) = checkpoint_relation {
            assessment.add_requirement(
                "history",
                CheckStatus::Proven,
                describe_relation(checkpoint_relation, "your"),
            );
            return Ok(Some((held.clone(), checkpoint_relation)));
        }
        let has_signed_both = |cosigner: &&Cosigner| {
            held.origin == *origin && verified.witnesses().iter().any(|it| it.name == cosigner.name)
        };
        let text = "it is not compared with your checkpoint, so it can be of a second history";
        match (since, presented.witnesses.iter().find(has_signed_both)) {
            (None, Some(Cosigner { name, .. })) => {
                let text =
                    format!("the witness {name} has signed both this log and your checkpoint");
                assessment.add_requirement("history", CheckStatus::Proven, text);
            }
            (None, None) if detects_forks => {
                assessment.add_warning("history", CheckStatus::Open, text)
            }
            _ => {
                let default_advice = match since {
                    None if presented.checkpoint.size < held.size => OLDER_THAN_KEY_FILE_ADVICE,
                    None => "send your key file with the request for a new file",
                    Some(_) => "send your checkpoint with the request for a new file",
                };
                let advice = advice.as_deref().unwrap_or(default_advice);
                let text = format!("{text}; {advice}");
                assessment.add_requirement("history", CheckStatus::Open, text);
            }
        }
        Ok(None)
    }

    /// The note of the checkpoint that a file of the log `origin` must continue.
    pub(super) fn trusted_checkpoint_note<'n>(
        &'n self,
        origin: &str,
        since: Option<&'n str>,
    ) -> Option<&'n str> {
        since.or_else(|| self.keys.kept_checkpoint_for(origin).map(|pinned| &pinned.note[..]))
    }

    /// Verifies the reader's checkpoint `note`, and relates `presented` to it. There is no relation if only the
    /// consistency proof is missing.
    fn compare_with_trusted(
        &self,
        note: &str,
        presented: PresentedCheckpoint<'_>,
    ) -> Result<(VerifiedCheckpoint, Option<CheckpointRelation>)> {
        let verified = VerifiedCheckpoint::verify(note, self.keys)
            .map_err(|error| part_error("since", part_error("the checkpoint you hold", error)))?;
        let held = verified.checkpoint();
        let PresentedCheckpoint { checkpoint, replaces, .. } = presented;
        let proof = presented.proof.filter(|proof| proof.held_size == held.size);
        let held_log = LogName::of(&held.origin);
        let log = LogName::of(&checkpoint.origin);
        let lacks_held_checkpoint = order_by_log_generation(held, checkpoint)
            .is_some_and(|(earlier, _)| earlier == held)
            && replaces.is_some_and(|replacement| !replacement.may_contain(held.size));
        let is_undecided =
            held_log.name == log.name && needs_proof(held, checkpoint) && !lacks_held_checkpoint;
        if proof.is_none()
            && is_undecided
            && !self.keys.accepts_as_separate_histories(held_log, log)
        {
            return Ok((verified, None));
        }
        let options = CheckOptions { since: Some(note), ..CheckOptions::default() };
        let checkpoint_relation = check_since(options, proof, checkpoint, replaces, self.keys);
        Ok((verified, checkpoint_relation.map_err(|error| part_error("since", error))?))
    }
}

/// Fails with `integrity_violation` if a file is of another collection than the `expected` one.
pub fn require_collection(expected: Option<&str>, found: &str) -> Result<()> {
    let Some(expected) = expected.filter(|it| *it != found) else { return Ok(()) };
    let detail = format!("expected the collection {expected:?}, found {found:?}");
    Err(integrity_error(detail).with_reason(Reason::OtherQuestion))
}

/// The sentence about a compared checkpoint. `whose` is `your` or `the stored`.
pub fn describe_relation(checkpoint_relation: CheckpointRelation, whose: &str) -> String {
    match checkpoint_relation {
        CheckpointRelation::Ahead => format!("the log only grew since {whose} checkpoint"),
        CheckpointRelation::Behind => {
            format!("the file is older than {whose} checkpoint of the same log")
        }
        CheckpointRelation::Same => format!("the log is the same as at {whose} checkpoint"),
    }
}

impl Assessment {
    /// Adds the witnesses of `keys`, of which `cosigner_count` have cosigned. For several checkpoints, pass the
    /// smallest number. `requested_min` is the number that the reader requires apart from the file.
    ///
    /// A file that names a witness without requiring it gives a warning, because a new record has no such signature
    /// yet.
    pub fn assess_witnesses(
        &mut self,
        keys: &VerifierKeys,
        requested_min: usize,
        cosigner_count: usize,
    ) {
        let configured_count = keys.witness_count();
        let required_count = requested_min.max(keys.witnesses_min());
        let count_text =
            format!("{cosigner_count} of {configured_count} configured witnesses signed");
        if cosigner_count < required_count {
            let verb = if required_count == 1 { "is" } else { "are" };
            let text = format!(
                "{cosigner_count} of the configured witnesses cosigned it, but {required_count} {verb} required; witnesses sign new records \
                 within seconds, so ask again; if their signatures stay missing, they are not asked or they refuse this history"
            );
            self.add_requirement("witnesses", CheckStatus::Open, text);
        } else if required_count > 0 {
            self.add_requirement("witnesses", CheckStatus::Proven, count_text);
        } else if configured_count == 0 {
            self.add_note("witnesses", CheckStatus::Open, "no witness confirms the history");
        } else if cosigner_count == configured_count {
            self.add_warning("witnesses", CheckStatus::Proven, count_text);
        } else {
            let subject = match (configured_count, keys.witnesses().next()) {
                (1, Some(key)) => format!("the witness {} has", key.name()),
                _ => format!(
                    "{} of your {configured_count} witnesses have",
                    configured_count.saturating_sub(cosigner_count)
                ),
            };
            let text = format!("{subject} not signed, so this can be a second history");
            self.add_warning("witnesses", CheckStatus::Open, text);
        }
    }
}
