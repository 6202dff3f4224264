//! Adds the erasure leaf to the receipt of an erased record, so that the receipt proves when and why it was erased.

use super::{LeafInclusion, Prover};
use crate::error::{Code, Result};
use crate::ledger::LedgerBodySlot;
use crate::limits::NOTE_BYTES_MAX;
use crate::proof::answer::{DisclosedLeaf, erasure_signature_line};
use crate::proof::multi::multi_path;
use crate::proof::{Note, Opening};
use crate::shard::entry::signed::SignedNote;
use crate::shard::state::CollectionView;

/// In base64, such a body leaves room for the other lines of a note.
const ERASURE_BODY_BYTES_MAX: usize = NOTE_BYTES_MAX / 2;

impl Prover<'_> {
    /// The proof of the same record, with a checkpoint that carries its erasure. `None` if the record is not erased,
    /// or if its erasure is too long or cannot be signed. The check of the receipt then warns that the document can be
    /// withheld.
    pub(super) fn with_erasure_proof(
        &self,
        record: &LeafInclusion,
    ) -> Result<Option<LeafInclusion>> {
        if !record.leaf.is_erased() {
            return Ok(None);
        }
        let Some(seq) = find_erasure_seq(&record.view, record.leaf.seq)? else { return Ok(None) };
        let (view, note) = match self.checkpoint_covering(&record.view, seq) {
            Err(error) if error.code() == Code::ReadOnly => return Ok(None),
            result => result?,
        };
        let erasure = LeafInclusion::new(view.clone(), view.collection.read(seq)?, note)?;
        let erasure = self.prefer_cosigned(self.verify_inclusion(erasure)?)?;
        let salted_body = match &erasure.leaf.body_slot {
            LedgerBodySlot::Live { salt, body } if body.len() <= ERASURE_BODY_BYTES_MAX => {
                Opening { salt: *salt, body: body.to_vec() }
            }
            _ => return Ok(None),
        };
        let tree_head = erasure.checkpoint.tree_head;
        let path =
            multi_path(&view.collection.ledger.tiles().proof_source(), &[seq], tree_head.size)?;
        let mut note = Note::parse(&erasure.checkpoint.text)?;
        note.add_or_replace_signature(erasure_signature_line(
            DisclosedLeaf { leaf: erasure.leaf_bytes, opening: Some(salted_body) },
            &path,
        ))?;
        let note = SignedNote { tree_head, text: note.to_string() };
        LeafInclusion::new(view, record.leaf.clone(), note.into()).map(Some)
    }
}

/// The position of the leaf in `view` that erases the record at `seq`.
fn find_erasure_seq(view: &CollectionView, seq: u64) -> Result<Option<u64>> {
    for erasure_seq in view
        .collection
        .erasures_including_pending()
        .candidate_leaves_for(seq)
        .filter(|it| *it < view.end_seq)
    {
        if view.collection.erasure_at(erasure_seq)?.positions.contains(seq) {
            return Ok(Some(erasure_seq));
        }
    }
    Ok(None)
}
