//! Adds the erasure leaf to the receipt of an erased record, so that the receipt proves when and why it was erased.

use super::{Proven, Prover};
use crate::error::{Code, Result};
use crate::ledger::Slot;
use crate::limits::NOTE_BYTES_MAX;
use crate::proof::answer::{ShownLeaf, erasure_line};
use crate::proof::multi::multi_path;
use crate::proof::{Note, Opening};
use crate::shard::entry::signed::SignedNote;
use crate::shard::state::View;

/// In base64, such a body leaves room for the other lines of a note.
const ERASURE_BYTES_MAX: usize = NOTE_BYTES_MAX / 2;

impl Prover<'_> {
    /// The proof of the same record, with a checkpoint that carries its erasure. `None` if the record is not erased,
    /// or if its erasure is too long or cannot be signed. The check of the receipt then warns that the document can be
    /// withheld.
    pub(super) fn with_erasure(&self, record: &Proven) -> Result<Option<Proven>> {
        if !record.leaf.is_erased() {
            return Ok(None);
        }
        let Some(seq) = erasure_of(&record.view, record.leaf.seq)? else { return Ok(None) };
        let (view, note) = match self.signed_beyond(&record.view, seq) {
            Err(error) if error.code() == Code::ReadOnly => return Ok(None),
            signed => signed?,
        };
        let erasure = Proven::new(view.clone(), view.collection.read(seq)?, note)?;
        let erasure = self.below_cosigned(self.checked(erasure)?)?;
        let opening = match &erasure.leaf.slot {
            Slot::Live { salt, body } if body.len() <= ERASURE_BYTES_MAX => {
                Opening { salt: *salt, body: body.to_vec() }
            }
            _ => return Ok(None),
        };
        let signed = erasure.note.signed;
        let path = multi_path(&view.collection.ledger.tiles().path(), &[seq], signed.size)?;
        let mut note = Note::parse(&erasure.note.text)?;
        note.put(erasure_line(
            ShownLeaf { leaf: erasure.leaf_bytes, opening: Some(opening) },
            &path,
        ))?;
        let note = SignedNote { signed, text: note.to_string() };
        Proven::new(view, record.leaf.clone(), note.into()).map(Some)
    }
}

/// The position of the leaf in `view` that erases the record at `seq`.
fn erasure_of(view: &View, seq: u64) -> Result<Option<u64>> {
    for leaf in
        view.collection.erasures_for_table().leaves_about(seq).filter(|it| *it < view.end_seq)
    {
        if view.collection.erasure_at(leaf)?.positions.contains(seq) {
            return Ok(Some(leaf));
        }
    }
    Ok(None)
}
