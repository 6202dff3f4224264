//! The notes in a state file, which are either verified or belong to logs without a configured key, and the
//! checks that need no key. A state file has the newest signed checkpoint (a note) of each log that a client
//! has verified.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::integrity_error;
use super::state_format::{self, StoredNote};
use crate::error::{Result, check_limit};
use crate::limits::{TRUST_BYTES_MAX, TRUST_ORIGINS_MAX};
use crate::proof::note::Note;
use crate::proof::{Checkpoint, VerifiedCheckpoint};

/// A note in the file.
#[derive(Clone)]
pub(super) enum StateEntry {
    /// Verified with a configured key.
    Verified(Arc<VerifiedCheckpoint>),
    /// A note of a log that no configured key covers. It is not trusted. It is kept for other clients that
    /// have the key.
    WithoutTrustedKey(String),
}

impl StateEntry {
    pub fn note(&self) -> &str {
        match self {
            StateEntry::Verified(verified) => verified.note(),
            StateEntry::WithoutTrustedKey(note) => note,
        }
    }
}

/// The notes of the file, by origin.
pub(super) type StateContents = BTreeMap<String, StateEntry>;

/// Checks a note without a key. It must be a signed checkpoint, with a signature line in the name of its
/// origin.
pub(super) fn check_note_without_key(stored: &StoredNote<'_>) -> Result<()> {
    let note = Note::parse(stored.note)?;
    let checkpoint = Checkpoint::parse_text(note.text())?;
    if note.signatures().iter().all(|line| line.name != checkpoint.origin) {
        return Err(integrity_error(
            "no signature line of the checkpoint has the name of its origin",
        ));
    }
    Ok(())
}

pub(super) fn check_capacity(contents: &StateContents) -> Result<()> {
    const ADVICE: &str = "use separate state files for the logs of different operators";
    let bytes = state_format::rendered_bytes(contents.values().map(StateEntry::note));
    check_limit("the number of logs in a state file", contents.len(), TRUST_ORIGINS_MAX)
        .and_then(|()| check_limit("the size of a state file in bytes", bytes, TRUST_BYTES_MAX))
        .map_err(|error| error.note(ADVICE))
}
