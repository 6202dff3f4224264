//! Signed checkpoints, parsed by signed_note and tlog_tiles.

use serde_json::Value;
use signed_note::{Note, StandardVerifier, VerifierList};
use tlog_tiles::Checkpoint;

use super::{Tool, hash, number, text};

pub const TOOL: Tool = Tool {
    name: "signed_note and tlog_tiles",
    kinds: &["checkpoint"],
    accepts,
    blind: &[
        ("witness name", NO_WITNESSES),
        ("witness id", NO_WITNESSES),
        ("witness time", NO_WITNESSES),
        ("witness signature, R", NO_WITNESSES),
        ("witness signature, S", NO_WITNESSES),
    ],
};

const NO_WITNESSES: &str = "signed_note 0.2.0 has no verifier for cosignatures (type 0x04)";

fn accepts(input: &Value, keys: &Value) -> Option<()> {
    let checkpoint = checkpoint(text(input, "note"), keys)?;
    let is_it = checkpoint.size() == number(input, "size")
        && checkpoint.hash().0 == hash(input, "root")
        && checkpoint.origin() == text(keys, "origin");
    is_it.then_some(())
}

/// Returns the checkpoint of a note, if the log has signed it.
pub fn checkpoint(note: &str, keys: &Value) -> Option<Checkpoint> {
    let verifier = StandardVerifier::new(text(keys, "log")).ok()?;
    let note = Note::from_bytes(note.as_bytes()).ok()?;
    note.verify(&VerifierList::new(vec![Box::new(verifier)])).ok()?;
    Checkpoint::from_bytes(note.text()).ok()
}
