//! Finds signed checkpoints between the other lines of a file. They stay as `blockdb checkpoint` prints them, so files can be joined.

use crate::error::{Error, Result};
use crate::proof::checkpoint::Checkpoint;
use crate::proof::note::Note;
use crate::proof::text::{decimal, hash_from_base64};

/// A checkpoint that the reader has kept. Its signatures are not verified yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptCheckpoint {
    /// What it states.
    pub checkpoint: Checkpoint,
    /// The signed note.
    pub note: String,
}

impl KeptCheckpoint {
    /// The checkpoint that `lines` begin with, and its number of lines. `None` if they begin with something else.
    pub(super) fn at_start(lines: &[&str]) -> Result<Option<(KeptCheckpoint, usize)>> {
        let [_, size, root, ..] = lines else { return Ok(None) };
        if decimal(size, "").is_err() || hash_from_base64(root, "").is_err() {
            return Ok(None);
        }
        let text = lines.iter().take_while(|line| !line.is_empty()).count();
        let rest = lines.get(text + 1..).unwrap_or_default();
        let signatures = rest.iter().take_while(|line| line.starts_with('\u{2014}')).count();
        if signatures == 0 {
            return Err(Error::invalid(
                "this checkpoint has no signature; an empty line and a line that begins with a dash (\u{2014}) must follow it",
            ));
        }
        let count = text + 1 + signatures;
        let note = lines[..count].join("\n") + "\n";
        let checkpoint = Checkpoint::parse_text(Note::parse(&note)?.text())?;
        Ok(Some((KeptCheckpoint { checkpoint, note }, count)))
    }
}
