//! Signed checkpoints, parsed by signed_note and tlog_tiles.

use serde_json::Value;
use signed_note::{Note, StandardVerifier, VerifierList};
use tlog_tiles::Checkpoint;

use super::{ThirdPartyVerifier, hash_field, text_field, u64_field};

pub const NOTE_VERIFIER: ThirdPartyVerifier = ThirdPartyVerifier {
    name: "signed_note and tlog_tiles",
    case_kinds: &["checkpoint"],
    accepts,
    unchecked_fields: &[
        ("witness name", NO_WITNESSES_REASON),
        ("witness id", NO_WITNESSES_REASON),
        ("witness time", NO_WITNESSES_REASON),
        ("witness signature, R", NO_WITNESSES_REASON),
        ("witness signature, S", NO_WITNESSES_REASON),
    ],
};

const NO_WITNESSES_REASON: &str = "signed_note 0.2.0 has no verifier for cosignatures (type 0x04)";

fn accepts(input: &Value, keys: &Value) -> Option<()> {
    let checkpoint = verified_checkpoint(text_field(input, "note"), keys)?;
    let is_expected = checkpoint.size() == u64_field(input, "size")
        && checkpoint.hash().0 == hash_field(input, "root")
        && checkpoint.origin() == text_field(keys, "origin");
    is_expected.then_some(())
}

/// Returns the checkpoint of a note, if the log has signed it.
pub fn verified_checkpoint(note: &str, keys: &Value) -> Option<Checkpoint> {
    let verifier = StandardVerifier::new(text_field(keys, "log")).ok()?;
    let note = Note::from_bytes(note.as_bytes()).ok()?;
    note.verify(&VerifierList::new(vec![Box::new(verifier)])).ok()?;
    Checkpoint::from_bytes(note.text()).ok()
}
