//! The proof that the record of a receipt was erased. A receipt has no field for it, and earlier verifiers refuse
//! further keys. So the erasure leaf is a signature line of the receipt's checkpoint, which they ignore.

use minicbor::Decoder;

use super::ShownLeaf;
use super::facts::key_id;
use super::file::{read_hashes, read_leaf, read_list, write_leaves, written};
use super::page::Log;
use crate::document::{Document, Timestamp};
use crate::error::Result;
use crate::proof::{Checkpoint, Erasure, Hash, LeafKind, Note, NoteSignature, violation};

const NAME: &str = "blockdb/erasure";

/// The signature line with an erasure leaf and its proof.
pub fn erasure_line(erasure: ShownLeaf, path: &[Hash]) -> NoteSignature {
    let signature = written(Vec::new(), |out| write_leaves(&[erasure], path, out));
    NoteSignature { name: NAME.to_owned(), key_id: key_id(NAME), signature }
}

/// Proves the line in the `note` of a verified `checkpoint`. Returns a sentence about the erasure of the record `seq`,
/// or `None` without such a line.
pub(crate) fn proven_erasure(
    note: &str,
    checkpoint: &Checkpoint,
    seq: u64,
) -> Result<Option<String>> {
    let note = Note::parse(note)?;
    let line =
        note.signatures().iter().find(|line| line.name == NAME && line.key_id == key_id(NAME));
    let Some(line) = line else { return Ok(None) };
    let invalid =
        || violation(format!("the line {NAME} does not prove the erasure of this record"));
    let mut from = Decoder::new(&line.signature);
    let shown = read_list(&mut from, read_leaf).map_err(|_| invalid())?;
    let path = read_hashes(&mut from).map_err(|_| invalid())?;
    let [ShownLeaf { opening: Some(opening), .. }] = &shown[..] else { return Err(invalid()) };
    let leaf = Log { size: checkpoint.size, root: checkpoint.root }.check(&shown, &path)?.0[0];
    let erasure =
        Erasure::from_document(&Document::from_canonical(opening.body.clone().into())?, leaf.seq)?;
    if leaf.kind != LeafKind::Erasure || !erasure.positions.contains(seq) {
        return Err(invalid());
    }
    let by = leaf.actor.map(|actor| format!(" by {actor:?}")).unwrap_or_default();
    let time = Timestamp::from_micros(leaf.time_us);
    Ok(Some(format!(
        "the content of the record was erased at {time}{by}, reason {:?}",
        erasure.reason
    )))
}
