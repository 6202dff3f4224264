//! What a receipt of a later log says about the earlier log of its name. The statement is a signature line of the
//! receipt's checkpoint, so verifiers that do not know it ignore it (C2SP signed-note).
//!
//! A restored log proves its statement with the leaf that the restore has added. A log that began empty has nothing to
//! prove: it claims no earlier leaves.

use std::fmt;

use sha2::{Digest, Sha256};

use super::checkpoint::Checkpoint;
use super::history::LogName;
use super::leaf::{LeafKind, decode_leaf};
use super::merkle::verify_inclusion;
use super::note::{Note, NoteSignature};
use super::receipt::Opening;
use super::{Hash, hash_leaf, integrity_error};
use crate::document::{Document, Timestamp, Value};
use crate::error::{Error, Result};

/// The name in the line.
const SIGNATURE_LINE_NAME: &str = "blockdb/replaces";
/// The signature type: 0xff, which C2SP signed-note reserves for types without a number, and a name.
const SIGNATURE_TYPE: &[u8] = b"\xffblockdb/replaces@1";
/// The first byte of the line of a log that began empty, and of a restored one.
const CREATED_TAG: u8 = 0;
const RESTORED_TAG: u8 = 1;

/// How a log that is not the first one of its name began. `to_string` gives a sentence for users.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Replacement {
    /// It was restored from a backup. The restored database cannot know whether the earlier log had more leaves.
    Restored {
        /// The origin of the log in the backup.
        earlier: String,
        /// The number of leaves that both logs have in common.
        size: u64,
        /// When it was restored, by the clock of the database.
        time: Timestamp,
    },
    /// It continues a replica whose group had lost its majority. The lost replicas can have had more leaves.
    Recovered {
        /// The origin of the log before the recovery.
        earlier: String,
        /// The number of leaves that both logs have in common.
        size: u64,
        /// When it was recovered, by the clock of the database.
        time: Timestamp,
    },
    /// It began empty.
    Created {
        /// The origin of the dropped collection. `None` if the database knows none, because it was restored.
        earlier: Option<String>,
    },
    /// The receipt does not say. Earlier versions of BlockDB made such receipts.
    Unknown,
}

impl Replacement {
    /// Whether the log can contain a checkpoint of an earlier log with `size` leaves.
    pub fn may_contain(&self, size: u64) -> bool {
        match self {
            Replacement::Restored { size: common_size, .. }
            | Replacement::Recovered { size: common_size, .. } => size <= *common_size,
            Replacement::Created { .. } => size == 0,
            Replacement::Unknown => true,
        }
    }

    /// How the log began, for a reader who does not know the names of logs.
    pub fn description_for_reader(&self) -> String {
        match self {
            Replacement::Restored { time, .. } => format!(
                "the collection was restored from a backup at {time}, which loses what was stored after that backup"
            ),
            Replacement::Recovered { time, .. } => format!(
                "the collection was recovered from one replica at {time}, which can lose the last records before that"
            ),
            Replacement::Created { earlier: None } => {
                "the collection was created after a restore, which may have lost an earlier one of its name".to_owned()
            }
            Replacement::Created { earlier: Some(_) } => {
                "the collection began empty, in the place of an earlier one of its name".to_owned()
            }
            Replacement::Unknown => "the collection was restored or created again".to_owned(),
        }
    }

    /// Reads the statement in the signed `note` of `checkpoint`. `None` for the first log of a name.
    pub(super) fn from_note(note: &str, checkpoint: &Checkpoint) -> Result<Option<Self>> {
        let log = LogName::of(&checkpoint.origin);
        if log.number == 1 {
            return Ok(None);
        }
        let note = Note::parse(note)?;
        let id = key_id();
        let line = note
            .signatures()
            .iter()
            .find(|line| line.name == SIGNATURE_LINE_NAME && line.key_id == id);
        let replacement = match line.map(|line| &line.signature[..]) {
            None => Replacement::Unknown,
            Some([CREATED_TAG, number @ ..]) => {
                let number =
                    u64::from_be_bytes(number.try_into().map_err(|_| malformed_line_error())?);
                if number >= log.number {
                    return Err(malformed_line_error());
                }
                let earlier = (number > 0).then(|| LogName { number, ..log }.to_string());
                Replacement::Created { earlier }
            }
            Some([RESTORED_TAG, proof @ ..]) => verify_restored(proof, checkpoint)?,
            Some(_) => return Err(malformed_line_error()),
        };
        Ok(Some(replacement))
    }
}

impl fmt::Display for Replacement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Replacement::Restored { earlier, size, time } => write!(
                f,
                "{earlier}, by a restore at {time}: it continues the first {size} entries of that log, and no later ones"
            ),
            Replacement::Recovered { earlier, size, time } => write!(
                f,
                "{earlier}, by a recovery at {time}: it continues the first {size} entries of that log, and no later ones"
            ),
            Replacement::Created { earlier: Some(earlier) } => {
                write!(f, "{earlier}, which was dropped: it began empty and does not continue that log")
            }
            Replacement::Created { earlier: None } => {
                f.write_str("any log of this name from before a restore: it began empty and continues none")
            }
            Replacement::Unknown => {
                f.write_str("an earlier log of this name: the receipt does not show whether it continues that log")
            }
        }
    }
}

/// The line of a log that began empty. `earlier_log_number` is the number of the dropped log, if one is known.
pub fn created_line(earlier_log_number: Option<u64>) -> NoteSignature {
    signature_line([&[CREATED_TAG][..], &earlier_log_number.unwrap_or(0).to_be_bytes()].concat())
}

/// The line of a restored log: the leaf that the restore has added, its opening, and its inclusion path.
pub fn restored_line(leaf: &[u8], opening: &Opening, path: &[Hash]) -> NoteSignature {
    let mut bytes = vec![RESTORED_TAG];
    for part in [leaf, &opening.body[..]] {
        bytes.extend((part.len() as u32).to_be_bytes());
        bytes.extend(part);
    }
    bytes.extend(opening.salt);
    bytes.extend(path.iter().flatten());
    signature_line(bytes)
}

fn signature_line(signature: Vec<u8>) -> NoteSignature {
    NoteSignature { name: SIGNATURE_LINE_NAME.to_owned(), key_id: key_id(), signature }
}

/// The key id of C2SP signed-note, with an empty public key.
fn key_id() -> u32 {
    let hash = Sha256::new()
        .chain_update(SIGNATURE_LINE_NAME)
        .chain_update(b"\n")
        .chain_update(SIGNATURE_TYPE)
        .finalize();
    u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]])
}

/// Verifies the bytes of [`restored_line`] after the first one.
fn verify_restored(bytes: &[u8], checkpoint: &Checkpoint) -> Result<Replacement> {
    let (encoded_leaf, rest) = split_length_prefixed(bytes)?;
    let (body, rest) = split_length_prefixed(rest)?;
    let (salt, path) = rest.split_first_chunk::<16>().ok_or_else(malformed_line_error)?;
    let (path, []) = path.as_chunks::<32>() else { return Err(malformed_line_error()) };
    let leaf = decode_leaf(encoded_leaf)?;
    verify_inclusion(&hash_leaf(encoded_leaf), leaf.seq, checkpoint.size, path, &checkpoint.root)?;
    leaf.check_body(salt, body)?;

    // The leaf of an earlier restore is in the log too, so the number must be that of this log.
    let body = Document::from_canonical(body.to_vec().into())?.try_to_object()?;
    let log = LogName::of(&checkpoint.origin);
    let number = body.get("incarnation").and_then(Value::as_i64).map(i64::cast_unsigned);
    let earlier = body.get("continues").and_then(Value::as_str).map(LogName::of);
    let earlier = earlier.filter(|earlier| earlier.name == log.collection());
    match earlier {
        Some(earlier) if leaf.kind == LeafKind::Incarnation && number == Some(log.number) => {
            let earlier = LogName { name: log.name, ..earlier }.to_string();
            let time = Timestamp::from_micros(leaf.time_us);
            Ok(match body.get("cause").and_then(Value::as_str) {
                Some("recovery") => Replacement::Recovered { earlier, size: leaf.seq, time },
                _ => Replacement::Restored { earlier, size: leaf.seq, time },
            })
        }
        _ => Err(integrity_error(format!("leaf {} does not begin the log {log}", leaf.seq))),
    }
}

/// Splits off bytes that follow their length.
fn split_length_prefixed(bytes: &[u8]) -> Result<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk::<4>().ok_or_else(malformed_line_error)?;
    rest.split_at_checked(u32::from_be_bytes(*length) as usize).ok_or_else(malformed_line_error)
}

fn malformed_line_error() -> Error {
    integrity_error(format!("the line {SIGNATURE_LINE_NAME} is malformed"))
}
