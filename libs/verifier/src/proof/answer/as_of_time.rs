//! The time of a completeness proof about an earlier state. The proof's head has no field for it, so a block
//! header from that time is a signature line of the checkpoint, which earlier verifiers ignore. Unlike the
//! leaf of a record, a header reveals no key and no user.

use minicbor::Decoder;

use super::DisclosedLeaf;
use super::encoding::{encode_cbor, read_hashes, read_leaf, read_list, write_leaves};
use super::log_facts::signature_line_key_id;
use super::page::SignedTree;
use crate::error::Result;
use crate::proof::{Hash, LeafKind, Note, NoteSignature, integrity_error};

const SIGNATURE_LINE_NAME: &str = "blockdb/as-of";

/// The signature line with one leaf and its proof.
pub fn as_of_time_line(leaves: &[DisclosedLeaf], path: &[Hash]) -> NoteSignature {
    let signature = encode_cbor(Vec::new(), |out| write_leaves(leaves, path, out));
    NoteSignature {
        name: SIGNATURE_LINE_NAME.to_owned(),
        key_id: signature_line_key_id(SIGNATURE_LINE_NAME),
        signature,
    }
}

/// Proves the line in `note`, and returns its time. No record after `as_of_seq` is older. `None` without such a line.
pub(super) fn verify_as_of_time(
    note: &str,
    log: &SignedTree,
    as_of_seq: Option<u64>,
) -> Result<Option<i64>> {
    // A server checks its own later pages without a note.
    let Some(as_of_seq) = as_of_seq.filter(|_| note.contains(SIGNATURE_LINE_NAME)) else {
        return Ok(None);
    };
    let note = Note::parse(note)?;
    let line = note.signatures().iter().find(|line| {
        line.name == SIGNATURE_LINE_NAME
            && line.key_id == signature_line_key_id(SIGNATURE_LINE_NAME)
    });
    let Some(line) = line else { return Ok(None) };
    let invalid_error = || {
        integrity_error(format!(
            "the line {SIGNATURE_LINE_NAME} does not prove the date of this state"
        ))
    };
    let mut decoder = Decoder::new(&line.signature);
    let disclosed_leaves = read_list(&mut decoder, read_leaf).map_err(|_| invalid_error())?;
    let path = read_hashes(&mut decoder).map_err(|_| invalid_error())?;
    // The first part of the result has the decoded leaves, now proven to be in the log.
    match log.verify_leaves(&disclosed_leaves, &path)?.0[..] {
        [leaf] if leaf.kind != LeafKind::Record && leaf.seq.saturating_sub(1) <= as_of_seq => {
            Ok(Some(leaf.time_us))
        }
        _ => Err(invalid_error()),
    }
}
