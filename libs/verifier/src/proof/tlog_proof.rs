//! Proofs in text form, C2SP tlog-proof@v1: the index of a leaf, the inclusion path, and the
//! unchanged signed checkpoint that contains the root. Together with the leaf, this is sufficient
//! for third parties.

use std::fmt;

use super::checkpoint::Checkpoint;
use super::merkle::{PATH_HASHES_MAX, verify_inclusion};
use super::text_encoding::{decode_hash_in_place, from_base64, parse_decimal, to_base64};
use super::{Hash, integrity_error};
use crate::error::{Error, Result};
use crate::limits::{NOTE_BYTES_MAX, TLOG_PROOF_BYTES_MAX, TLOG_PROOF_EXTRA_BYTES_MAX};

/// The first line.
const HEADER_LINE: &str = "c2sp.org/tlog-proof@v1";

/// Length of a line of the path, with its newline.
const PATH_LINE_BYTES: usize = 45;

/// A proof that one leaf is in a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlogProof {
    /// Unauthenticated bytes. Proofs of BlockDB have none, and receipts refuse them.
    pub extra: Option<Vec<u8>>,
    /// The index of the leaf, starting at 0.
    pub index: u64,
    /// Hashes from the leaf's sibling up to the children of the root.
    pub path: Vec<Hash>,
    /// The signed checkpoint as published.
    pub checkpoint: String,
}

impl TlogProof {
    /// A proof without `extra`. Returns `invalid_argument` if the path or the note exceeds the
    /// limits.
    pub fn new(index: u64, path: Vec<Hash>, checkpoint: impl Into<String>) -> Result<Self> {
        let checkpoint = checkpoint.into();
        if path.len() > PATH_HASHES_MAX || checkpoint.len() > NOTE_BYTES_MAX {
            let detail = format!(
                "the path or the note is too long: {} hashes, {} bytes",
                path.len(),
                checkpoint.len()
            );
            return Err(Error::invalid(detail));
        }
        Ok(TlogProof { extra: None, index, path, checkpoint })
    }

    /// Parses the text form. The checkpoint is stored without parsing; that happens when it is
    /// verified.
    pub fn parse(text: &str) -> Result<Self> {
        if text.len() > TLOG_PROOF_BYTES_MAX {
            let actual_len = text.len();
            let detail =
                format!("the proof has {actual_len} bytes, the limit is {TLOG_PROOF_BYTES_MAX}");
            return Err(integrity_error(detail));
        }
        let mut rest = text;
        if take_line(&mut rest)? != HEADER_LINE {
            return Err(integrity_error(format!(
                "not a proof: the first line is not {HEADER_LINE}"
            )));
        }
        let mut line = take_line(&mut rest)?;
        let extra = line.strip_prefix("extra ").map(read_extra).transpose()?;
        if extra.is_some() {
            line = take_line(&mut rest)?;
        }
        let index = line
            .strip_prefix("index ")
            .ok_or_else(|| integrity_error("invalid proof: the index line is missing"))?;
        let index = parse_decimal(index, "the index of a leaf")?;
        let path = read_path(&mut rest)?;
        let checkpoint = &rest[1..];
        if checkpoint.is_empty() || checkpoint.len() > NOTE_BYTES_MAX {
            let actual_len = checkpoint.len();
            return Err(integrity_error(format!(
                "invalid checkpoint in the proof: it has {actual_len} bytes, expected 1 to \
                 {NOTE_BYTES_MAX}"
            )));
        }
        Ok(TlogProof { extra, index, path, checkpoint: checkpoint.to_owned() })
    }

    /// Returns `Ok` only if the leaf with `leaf_hash` is at the index in the tree of `checkpoint`.
    /// The caller must have verified the checkpoint.
    pub fn verify(&self, leaf_hash: &Hash, checkpoint: &Checkpoint) -> Result<()> {
        verify_inclusion(leaf_hash, self.index, checkpoint.size, &self.path, &checkpoint.root)
    }
}

/// Removes the path from `rest`, up to the blank line that follows it.
fn read_path(rest: &mut &str) -> Result<Vec<Hash>> {
    // One entry more than the maximum; see `decode_hash_in_place`.
    let mut path = vec![[0; 32]; PATH_HASHES_MAX.min(rest.len() / PATH_LINE_BYTES) + 1];
    let mut count = 0;
    while rest.as_bytes().first() != Some(&b'\n') {
        if count == PATH_HASHES_MAX {
            return Err(integrity_error(format!(
                "the path has more than {PATH_HASHES_MAX} hashes"
            )));
        }
        decode_hash_in_place(take_path_line(rest)?, &mut path[count..], "a line of the path")?;
        count += 1;
    }
    path.truncate(count);
    Ok(path)
}

/// Removes the next line from `rest` and returns it without its newline.
fn take_line<'a>(rest: &mut &'a str) -> Result<&'a str> {
    let (line, tail) = rest
        .split_once('\n')
        .ok_or_else(|| integrity_error("invalid proof: a line does not end with a newline"))?;
    *rest = tail;
    Ok(line)
}

/// Removes a line of the path from `rest`. All have the same length, so there is no search for the
/// newline.
fn take_path_line<'a>(rest: &mut &'a str) -> Result<&'a str> {
    match rest.split_at_checked(PATH_LINE_BYTES) {
        Some((line, tail)) if line.as_bytes()[PATH_LINE_BYTES - 1] == b'\n' => {
            *rest = tail;
            Ok(&line[..PATH_LINE_BYTES - 1])
        }
        _ => Err(integrity_error(
            "invalid path: each line must have 44 characters, and a blank line must follow the \
             last",
        )),
    }
}

fn read_extra(text: &str) -> Result<Vec<u8>> {
    let extra = from_base64(text, "the extra line")?;
    if extra.len() > TLOG_PROOF_EXTRA_BYTES_MAX {
        let actual_len = extra.len();
        let detail = format!(
            "the extra line has {actual_len} bytes, the limit is {TLOG_PROOF_EXTRA_BYTES_MAX}"
        );
        return Err(integrity_error(detail));
    }
    Ok(extra)
}

impl fmt::Display for TlogProof {
    /// The text form, which [`TlogProof::parse`] reads.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{HEADER_LINE}")?;
        if let Some(extra) = &self.extra {
            writeln!(f, "extra {}", to_base64(extra))?;
        }
        writeln!(f, "index {}", self.index)?;
        self.path.iter().try_for_each(|hash| writeln!(f, "{}", to_base64(hash)))?;
        write!(f, "\n{}", self.checkpoint)
    }
}
