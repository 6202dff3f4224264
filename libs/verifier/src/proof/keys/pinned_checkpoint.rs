//! Finds signed checkpoints between the other lines of a file. They stay as `blockdb checkpoint` prints them, so files
//! can be joined.

use crate::error::{Error, Result};
use crate::proof::checkpoint::Checkpoint;
use crate::proof::note::Note;
use crate::proof::text_encoding::{hash_from_base64, parse_decimal};

/// A checkpoint that the reader has pinned, so that the log must continue it. Its signatures are not verified yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptCheckpoint {
    /// What it states.
    pub checkpoint: Checkpoint,
    /// The signed note.
    pub note: String,
}

impl KeptCheckpoint {
    /// Parses one or more checkpoints that follow each other.
    pub fn parse_all(text: &str) -> Result<Vec<KeptCheckpoint>> {
        let lines: Vec<&str> =
            text.lines().map(|line| line.trim_start_matches('\u{FEFF}')).collect();
        let mut checkpoints = Vec::new();
        let mut lines_read = 0;
        while let Some(blank_line_count) =
            lines[lines_read..].iter().position(|line| !line.trim().is_empty())
        {
            let Some((pinned, line_count)) =
                KeptCheckpoint::parse_at_start(&lines[lines_read + blank_line_count..])?
            else {
                return Err(Error::invalid(format!(
                    "line {} does not begin a checkpoint",
                    lines_read + blank_line_count + 1
                )));
            };
            checkpoints.push(pinned);
            lines_read += blank_line_count + line_count;
        }
        if checkpoints.is_empty() {
            Err(Error::invalid("it has no checkpoint"))
        } else {
            Ok(checkpoints)
        }
    }

    /// The checkpoint that `lines` begin with, and its number of lines. `None` if they begin with something else.
    pub(super) fn parse_at_start(lines: &[&str]) -> Result<Option<(KeptCheckpoint, usize)>> {
        let [_, size, root, ..] = lines else { return Ok(None) };
        if parse_decimal(size, "").is_err() || hash_from_base64(root, "").is_err() {
            return Ok(None);
        }
        let text_line_count = lines.iter().take_while(|line| !line.is_empty()).count();
        let rest = lines.get(text_line_count + 1..).unwrap_or_default();
        let signature_count = rest.iter().take_while(|line| line.starts_with('\u{2014}')).count();
        if signature_count == 0 {
            return Err(Error::invalid(
                "this checkpoint has no signature; an empty line and a line that begins with a dash (\u{2014}) must follow it",
            ));
        }
        let line_count = text_line_count + 1 + signature_count;
        let note = lines[..line_count].join("\n") + "\n";
        let checkpoint = Checkpoint::parse_text(Note::parse(&note)?.text())?;
        Ok(Some((KeptCheckpoint { checkpoint, note }, line_count)))
    }
}
