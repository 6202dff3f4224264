//! The date of an answer about an earlier state. A head has no field for it, so a block header from that time is a
//! signature line of the checkpoint, which earlier verifiers ignore. Unlike the leaf of a record, a header reveals no
//! key and no user.

use minicbor::Decoder;

use super::ShownLeaf;
use super::encoding::{encode_cbor, read_hashes, read_leaf, read_list, write_leaves};
use super::log_facts::key_id;
use super::page::SignedTree;
use crate::error::Result;
use crate::proof::{Hash, LeafKind, Note, NoteSignature, violation};

const LINE_NAME: &str = "blockdb/as-of";

/// The signature line with one leaf and its proof.
pub fn date_line(leaves: &[ShownLeaf], path: &[Hash]) -> NoteSignature {
    let signature = encode_cbor(Vec::new(), |out| write_leaves(leaves, path, out));
    NoteSignature { name: LINE_NAME.to_owned(), key_id: key_id(LINE_NAME), signature }
}

/// Proves the line in `note`, and returns its time. No record after `as_of_seq` is older. `None` without such a line.
pub(super) fn proven_date(
    note: &str,
    log: &SignedTree,
    as_of_seq: Option<u64>,
) -> Result<Option<i64>> {
    // A server checks its own later pages without a note.
    let Some(as_of_seq) = as_of_seq.filter(|_| note.contains(LINE_NAME)) else { return Ok(None) };
    let note = Note::parse(note)?;
    let line = note
        .signatures()
        .iter()
        .find(|line| line.name == LINE_NAME && line.key_id == key_id(LINE_NAME));
    let Some(line) = line else { return Ok(None) };
    let invalid =
        || violation(format!("the line {LINE_NAME} does not prove the date of this state"));
    let mut decoder = Decoder::new(&line.signature);
    let disclosed = read_list(&mut decoder, read_leaf).map_err(|_| invalid())?;
    let path = read_hashes(&mut decoder).map_err(|_| invalid())?;
    match log.verify_leaves(&disclosed, &path)?.0[..] {
        [leaf] if leaf.kind != LeafKind::Record && leaf.seq.saturating_sub(1) <= as_of_seq => {
            Ok(Some(leaf.time_us))
        }
        _ => Err(invalid()),
    }
}
