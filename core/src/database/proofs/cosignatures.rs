//! Cosignatures of witnesses: storing them, and adding them to checkpoints and receipts.
//!
//! A collection keeps one cosigned checkpoint. A newer one replaces it when enough witnesses have signed that. So
//! receipts satisfy the policy while a witness is absent, if their records are old enough.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::collection::CollectionId;
use crate::database::proofs::{LeafInclusion, Prover, is_checkpoint_of_log};
use crate::error::{Code, Error, Result};
use crate::proof::timestamp::is_timestamp;
use crate::proof::{self, Checkpoint, Note, NoteSignature, VerifierKey};
use crate::shard::entry::signed::{SignedNote, TreeHead};
use crate::shard::signing::WitnessRefusal;
use crate::shard::state::CollectionView;

impl Prover<'_> {
    /// Stores the cosignatures in `note`, a signed checkpoint of the collection `name`. `witnesses` are the keys of
    /// the witnesses. If another checkpoint has the cosignatures of `witnesses_min` witnesses, only one with as many
    /// replaces it. Returns the number of witnesses that have signed this one.
    ///
    /// Errors: `invalid_argument` if the note has no valid signature of the database or of a witness;
    /// `integrity_violation` if a signature is invalid, or if the log never had this checkpoint.
    pub fn add_cosignatures(
        &self,
        name: &str,
        note: &str,
        witnesses: &[VerifierKey],
        witnesses_min: usize,
    ) -> Result<usize> {
        self.handle.check_writable()?;
        let view = self.shard.snapshot().by_name(name)?.clone();
        let parsed_note = Note::parse(note)?;
        let checkpoint = Checkpoint::parse_text(parsed_note.text())?;
        let origin = self.keys.origin(&view)?;
        if checkpoint.origin != origin {
            let detail = format!("the checkpoint is of {:?}, not of {origin:?}", checkpoint.origin);
            return Err(Error::invalid(detail));
        }
        // Keep the signatures of the database and of the witnesses, and leave out all others.
        let keyring = self.keys.require_keyring()?;
        // The keyring has one `log` key, which signs checkpoints, in each of its pairs.
        let database_keys = keyring.pairs().iter().map(|pair| pair.log.for_origin(&origin));
        let mut keys = database_keys.collect::<Result<Vec<VerifierKey>>>()?;
        let database_key_count = keys.len();
        keys.extend_from_slice(witnesses);
        // The server has verified the time stamps before it stores them.
        let timestamps = parsed_note.signatures().iter().filter(|line| is_timestamp(line)).cloned();
        let timestamps: Vec<NoteSignature> = timestamps.collect();
        let (mut parsed_note, signer_key_indexes) = parsed_note.signed_by(&keys)?;
        let is_database_key = |key_index: &usize| *key_index < database_key_count;
        if !signer_key_indexes.iter().any(is_database_key)
            || (signer_key_indexes.iter().all(is_database_key) && timestamps.is_empty())
        {
            let detail = "the checkpoint needs a signature of the database and one of a witness";
            return Err(Error::invalid(detail));
        }
        timestamps.into_iter().try_for_each(|stamp| parsed_note.push(stamp))?;
        let tree_head = TreeHead { size: checkpoint.size, root: checkpoint.root };
        if !is_checkpoint_of_log(&view, &checkpoint)? {
            let detail =
                format!("{origin} never had this checkpoint of {} leaves", checkpoint.size);
            return Err(Error::new(Code::IntegrityViolation, detail));
        }
        let signed_witness_count = witness_count(&parsed_note, &origin);
        let is_replaced = view.collection.cosigned_file.replace(
            &self.shard.env,
            &view.collection.dir,
            |previous| {
                let stored_checkpoint = match previous {
                    Some(note) => Some((note.tree_head, Note::parse(&note.text)?)),
                    None => None,
                };
                let next = choose_checkpoint(
                    stored_checkpoint,
                    (tree_head, parsed_note),
                    &origin,
                    witnesses_min,
                )?;
                Ok(next.map(|note| SignedNote { tree_head, text: note.to_string() }))
            },
        )?;
        if is_replaced {
            self.shard.sealer.mark_ledgers_dirty([view.collection.id]);
        }
        Ok(signed_witness_count)
    }

    /// Returns the last checkpoint of the collection `name` that witnesses have cosigned.
    pub fn last_cosigned_checkpoint(&self, name: &str) -> Result<Option<Arc<SignedNote>>> {
        self.handle.check_open()?;
        let view = self.shard.snapshot().by_name(name)?.clone();
        match self.shard.signer.latest_signed_note(self.shard, &view)? {
            Some(newest) => self.cosigned_with_same_keys(&view, &newest),
            None => Ok(None),
        }
    }

    /// Replaces the refusals of witnesses that this group reports to auditors. They are not stored.
    pub fn set_witness_refusals(&self, refusals: BTreeMap<CollectionId, Vec<WitnessRefusal>>) {
        *self.shard.signer.witness_refusals.lock() = refusals;
    }

    /// The witnesses that refuse the newest checkpoint of the collection `name`.
    pub fn witness_refusals(&self, name: &str) -> Result<Vec<WitnessRefusal>> {
        let id = self.shard.snapshot().by_name(name)?.collection.id;
        Ok(self.shard.signer.witness_refusals.lock().get(&id).cloned().unwrap_or_default())
    }

    /// The last checkpoint of a collection that a witness or an authority has signed on this node.
    pub fn last_cosigned(&self, name: &str) -> Result<Option<Arc<SignedNote>>> {
        let view = self.shard.snapshot().by_name(name)?.clone();
        view.collection.cosigned_file.signed_note(&self.shard.env, &view.collection.dir)
    }

    /// Returns the same proof up to the last cosigned checkpoint, if the record is in that.
    pub(super) fn prefer_cosigned(&self, inclusion: LeafInclusion) -> Result<LeafInclusion> {
        let Some(checkpoint) =
            self.cosigned_with_same_keys(&inclusion.view, &inclusion.checkpoint)?
        else {
            return Ok(inclusion);
        };
        let tiles = inclusion.view.collection.ledger.tiles();
        if checkpoint.tree_head.size <= inclusion.leaf.seq
            || checkpoint.tree_head.size > tiles.size()
        {
            return Ok(inclusion);
        }
        let path = proof::inclusion_path(
            &tiles.proof_source(),
            inclusion.leaf.seq,
            checkpoint.tree_head.size,
        )?;
        self.verify_inclusion(LeafInclusion { path, checkpoint, ..inclusion })
    }

    /// Returns the last cosigned checkpoint, if the keys that have signed `newest` have signed it too. After a
    /// rotation of the keys, some clients know only the new one.
    pub(super) fn cosigned_with_same_keys(
        &self,
        view: &CollectionView,
        newest: &SignedNote,
    ) -> Result<Option<Arc<SignedNote>>> {
        let Some(cosigned) =
            view.collection.cosigned_file.signed_note(&self.shard.env, &view.collection.dir)?
        else {
            return Ok(None);
        };
        let parsed_note = Note::parse(&cosigned.text)?;
        let newest = Note::parse(&newest.text)?;
        let has_signature = |name: &str, id: u32| {
            parsed_note.signatures().iter().any(|line| line.name == name && line.key_id == id)
        };
        let has_same_keys =
            newest.signatures().iter().all(|line| has_signature(&line.name, line.key_id));
        Ok(has_same_keys.then_some(cosigned))
    }
}

/// Chooses between the stored checkpoint and `next`. Returns the note to store, or `None` to keep the stored one.
fn choose_checkpoint(
    stored: Option<(TreeHead, Note)>,
    next: (TreeHead, Note),
    origin: &str,
    witnesses_min: usize,
) -> Result<Option<Note>> {
    let Some((stored_head, mut note)) = stored else { return Ok(Some(next.1)) };
    if stored_head == next.0 {
        let previous = note.clone();
        next.1
            .signatures()
            .iter()
            .try_for_each(|line| note.add_or_replace_signature(line.clone()))?;
        return Ok(Some(note).filter(|note| *note != previous));
    }
    let has_quorum = |note: &Note| witness_count(note, origin) >= witnesses_min;
    let should_replace =
        stored_head.size < next.0.size && (has_quorum(&next.1) || !has_quorum(&note));
    Ok(should_replace.then_some(next.1))
}

/// The number of witnesses that have signed a checkpoint. A witness can sign with several keys.
fn witness_count(note: &Note, origin: &str) -> usize {
    let lines = note.signatures().iter().filter(|line| !is_timestamp(line));
    let mut names: Vec<&str> = lines.map(|line| &*line.name).collect();
    names.retain(|name| *name != origin);
    names.sort_unstable();
    names.dedup();
    names.len()
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;

    const ORIGIN: &str = "log.example";

    fn cosigned_note(size: u64, witnesses: &[&str]) -> (TreeHead, Note) {
        let root = [size as u8; 32];
        let mut note = Note::unsigned(format!("{ORIGIN}\n{size}\n")).unwrap();
        for (id, name) in [ORIGIN].iter().chain(witnesses).enumerate() {
            let name = (*name).to_owned();
            note.push(NoteSignature { name, key_id: id as u32, signature: vec![1] }).unwrap();
        }
        (TreeHead { size, root }, note)
    }

    #[test]
    fn a_newer_checkpoint_replaces_the_stored_one_if_enough_witnesses_have_signed_it() {
        let choose = |stored: Option<(TreeHead, Note)>, next: (TreeHead, Note)| {
            let chosen = choose_checkpoint(stored, next, ORIGIN, 2).unwrap();
            chosen.map(|note| (note.text().to_owned(), witness_count(&note, ORIGIN)))
        };
        let text = |size: u64| format!("{ORIGIN}\n{size}\n");
        assert_eq!(choose(None, cosigned_note(5, &["a"])), Some((text(5), 1)));
        assert_eq!(
            choose(Some(cosigned_note(5, &["a"])), cosigned_note(9, &["b"])),
            Some((text(9), 1))
        );
        assert_eq!(choose(Some(cosigned_note(5, &["a", "b"])), cosigned_note(9, &["b"])), None);
        assert_eq!(
            choose(Some(cosigned_note(5, &["a", "b"])), cosigned_note(9, &["a", "b"])),
            Some((text(9), 2))
        );
        assert_eq!(choose(Some(cosigned_note(9, &["a"])), cosigned_note(5, &["a", "b"])), None);
        // Both are the same checkpoint.
        assert_eq!(choose(Some(cosigned_note(5, &["a", "b"])), cosigned_note(5, &["a"])), None);
        assert_eq!(
            choose(Some(cosigned_note(5, &["a"])), cosigned_note(5, &["a", "b"])),
            Some((text(5), 2))
        );
    }
}
