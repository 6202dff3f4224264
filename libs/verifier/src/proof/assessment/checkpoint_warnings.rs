//! Warnings that follow from a valid signed checkpoint alone: who has signed it, and how its log began. An
//! *answer* is a completeness proof.

use super::{Assessment, CheckStatus};
use crate::proof::{Checkpoint, LogName, Note, Replacement, VerifiedCheckpoint, VerifierKeys};

impl Assessment {
    /// Warns if only revoked keys have signed `note`. A thief of such a key can sign another history below the size of
    /// its line `until`. A witness excludes this, and so does a kept checkpoint that covers these leaves. The caller
    /// reports an invalid note.
    pub fn warn_if_signers_revoked(&mut self, keys: &VerifierKeys, note: &str) {
        if keys.iter().all(|key| key.trusted_until_size().is_none()) {
            return;
        }
        let Ok(verified) = VerifiedCheckpoint::verify(note, keys) else { return };
        let Checkpoint { origin, size, .. } = verified.checkpoint();
        let has_current_key_signed = keys.log_keys_for(origin).iter().any(|key| {
            key.trusted_until_size().is_none() && verified.log_key_ids().contains(&key.id())
        });
        let is_pinned =
            keys.kept_checkpoint_for(origin).is_some_and(|it| it.checkpoint.size >= *size);
        if !has_current_key_signed && !is_pinned && verified.witnesses().is_empty() {
            let text = format!(
                "only a revoked key has signed {origin}, so a thief of this key can have written it; the current key \
                 signs this log after its next write"
            );
            self.add_warning("revocation", CheckStatus::Open, text);
        }
    }

    /// Warns if the log of `note` can have begun empty in the place of an earlier one, unless `keys` accept it. The
    /// caller reports an invalid note.
    pub fn warn_if_log_may_replace_earlier(&mut self, keys: &VerifierKeys, note: &str) {
        let parsed = Note::parse(note).and_then(|it| Checkpoint::parse_text(it.text()));
        let Ok(checkpoint) = parsed else { return };
        let log = LogName::of(&checkpoint.origin);
        let earlier_log_text = match Replacement::from_note(note, &checkpoint) {
            Ok(Some(replacement @ Replacement::Created { .. })) => replacement.to_string(),
            // Only the checkpoints in receipts and answers state how a log began.
            Ok(Some(Replacement::Unknown))
                if keys.kept_checkpoint_for(&checkpoint.origin).is_none() =>
            {
                format!("one of {:?}, after a drop or a restore", log.collection())
            }
            _ => return,
        };
        if !keys.accepts_as_separate_histories(LogName { number: 1, ..log }, log) {
            let text = format!(
                "further records can be in an earlier log, because this one replaces {earlier_log_text}"
            );
            self.add_warning("completeness", CheckStatus::Open, text);
        }
    }
}
