//! The proof that the record of a receipt was erased. A receipt has no field for it, and earlier verifiers refuse
//! further keys. So the erasure leaf is a signature line of the receipt's checkpoint, which they ignore.

use minicbor::Decoder;

use super::DisclosedLeaf;
use super::encoding::{encode_cbor, read_hashes, read_leaf, read_list, write_leaves};
use super::log_facts::signature_line_key_id;
use super::page::SignedTree;
use crate::document::{Document, Timestamp};
use crate::error::Result;
use crate::proof::{Checkpoint, Erasure, Hash, LeafKind, Note, NoteSignature, integrity_error};

const SIGNATURE_LINE_NAME: &str = "blockdb/erasure";

/// The signature line with an erasure leaf and its proof.
pub fn erasure_signature_line(erasure: DisclosedLeaf, path: &[Hash]) -> NoteSignature {
    let signature = encode_cbor(Vec::new(), |out| write_leaves(&[erasure], path, out));
    NoteSignature {
        name: SIGNATURE_LINE_NAME.to_owned(),
        key_id: signature_line_key_id(SIGNATURE_LINE_NAME),
        signature,
    }
}

/// Proves the line in the `note` of a verified `checkpoint`. Returns a sentence about the erasure of the record `seq`,
/// or `None` without such a line.
pub(crate) fn verify_erasure_line(
    note: &str,
    checkpoint: &Checkpoint,
    seq: u64,
) -> Result<Option<String>> {
    let note = Note::parse(note)?;
    let line = note.signatures().iter().find(|line| {
        line.name == SIGNATURE_LINE_NAME
            && line.key_id == signature_line_key_id(SIGNATURE_LINE_NAME)
    });
    let Some(line) = line else { return Ok(None) };
    let invalid_error = || {
        integrity_error(format!(
            "the line {SIGNATURE_LINE_NAME} does not prove the erasure of this record"
        ))
    };
    let mut decoder = Decoder::new(&line.signature);
    let disclosed_leaves = read_list(&mut decoder, read_leaf).map_err(|_| invalid_error())?;
    let path = read_hashes(&mut decoder).map_err(|_| invalid_error())?;
    let [DisclosedLeaf { opening: Some(opening), .. }] = &disclosed_leaves[..] else {
        return Err(invalid_error());
    };
    // The first part of the result has the decoded leaves, now proven to be in the log.
    let leaf = SignedTree { size: checkpoint.size, root: checkpoint.root }
        .verify_leaves(&disclosed_leaves, &path)?
        .0[0];
    let erasure =
        Erasure::from_document(&Document::from_canonical(opening.body.clone().into())?, leaf.seq)?;
    if leaf.kind != LeafKind::Erasure || !erasure.positions.contains(seq) {
        return Err(invalid_error());
    }
    let actor_suffix = leaf.actor.map(|actor| format!(" by {actor:?}")).unwrap_or_default();
    let time = Timestamp::from_micros(leaf.time_us);
    Ok(Some(format!(
        "the content of the record was erased at {time}{actor_suffix}, reason {:?}",
        erasure.reason
    )))
}
