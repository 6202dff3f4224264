//! Signed notes, C2SP signed-note v1.0.0: a text, a blank line, and lines that sign the text.
//!
//! A parsed note is written again byte for byte. A lookup of the signatures of given keys returns the
//! valid ones, and an error if one of them is invalid. Signatures of all other keys are ignored, as the
//! specification demands.

use std::fmt;

use super::integrity_error;
use super::keys::VerifierKey;
use super::text_encoding::{from_base64, lenient_base64_len, to_base64};
use crate::error::{Error, Result};
use crate::limits::{KEY_NAME_BYTES_MAX, NOTE_BYTES_MAX, NOTE_SIGNATURES_MAX};

/// The beginning of every signature line: an em dash and a space.
const SIGNATURE_PREFIX: &str = "\u{2014} ";
/// The key id in front of a signature.
const KEY_ID_BYTES: usize = 4;

/// A text and the lines that sign it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    text: String,
    signatures: Vec<NoteSignature>,
    foreign_lines: Vec<ForeignLine>,
}

/// A signature line that no key of BlockDB can have made. It is kept so that the note can be written
/// again.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ForeignLine {
    /// The number of signature lines before it.
    index: usize,
    /// The whole line.
    line: String,
}

/// One signature line: the name and id of a key, and the signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NoteSignature {
    /// The key's name.
    pub name: String,
    /// The key's id. Name and id together identify the key and its algorithm.
    pub key_id: u32,
    /// The signature: 64 bytes if a log has signed. The signature of a witness is a time of eight
    /// bytes, followed by 64 (Ed25519) or 2,420 bytes (ML-DSA-44).
    pub signature: Vec<u8>,
}

/// A valid signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Signer {
    /// The index of the key in the list that the caller passed.
    pub key: usize,
    /// The time that a witness states, in seconds since 1970. `None` for a log.
    pub time_s: Option<u64>,
}

impl Note {
    /// A note without signatures. Returns `invalid_argument` if the text does not end with a
    /// newline, is too long, or contains a control character.
    pub fn unsigned(text: impl Into<String>) -> Result<Self> {
        let text = text.into();
        if !text.ends_with('\n') || has_control_chars(&text) || text.len() > NOTE_BYTES_MAX {
            return Err(Error::invalid(format!(
                "invalid text of a note: it must end with a newline, have at most {NOTE_BYTES_MAX} \
                 bytes, and contain no control characters"
            )));
        }
        Ok(Note { text, signatures: Vec::new(), foreign_lines: Vec::new() })
    }

    /// Adds a signature line. Returns `invalid_argument` if the name is invalid or the note is full.
    pub fn push(&mut self, signature: NoteSignature) -> Result<()> {
        check_name(&signature.name)?;
        if self.signatures.len() + self.foreign_lines.len() >= NOTE_SIGNATURES_MAX {
            let detail =
                format!("the note already has {NOTE_SIGNATURES_MAX} signatures, the limit");
            return Err(Error::invalid(detail));
        }
        self.signatures.push(signature);
        Ok(())
    }

    /// Adds a signature line, or replaces the one of the same key. Errors are those of [`Note::push`].
    pub fn add_or_replace_signature(&mut self, signature: NoteSignature) -> Result<()> {
        let is_same =
            |line: &NoteSignature| line.key_id == signature.key_id && line.name == signature.name;
        match self.signatures.iter().position(is_same) {
            Some(index) => self.signatures[index] = signature,
            None => self.push(signature)?,
        }
        Ok(())
    }

    /// Returns the same text with only the valid signatures of `keys`, and the indexes of these keys in the list.
    /// Errors are those of [`Note::signers`].
    pub fn signed_by(&self, keys: &[VerifierKey]) -> Result<(Note, Vec<usize>)> {
        let key_indexes: Vec<usize> = self.signers(keys)?.iter().map(|signer| signer.key).collect();
        let matches_key = |line: &NoteSignature, key: &VerifierKey| {
            key.id() == line.key_id && key.name() == line.name
        };
        let mut note =
            Note { text: self.text.clone(), signatures: Vec::new(), foreign_lines: Vec::new() };
        for index in &key_indexes {
            let line = self.signatures.iter().find(|line| matches_key(line, &keys[*index]));
            note.signatures.extend(line.cloned());
        }
        Ok((note, key_indexes))
    }

    /// Parses a note with at least one signature line. The text ends at the last blank line.
    pub fn parse(note: &str) -> Result<Self> {
        if note.len() > NOTE_BYTES_MAX {
            let note_len = note.len();
            let detail = format!("the note has {note_len} bytes, the limit is {NOTE_BYTES_MAX}");
            return Err(integrity_error(detail));
        }
        if has_control_chars(note) {
            return Err(integrity_error("the note contains a control character"));
        }
        let end =
            note.rfind("\n\n").ok_or_else(|| integrity_error("the note has no blank line"))? + 1;
        let text = &note[..end];
        let lines = &note[end + 1..];
        let lines = lines
            .strip_suffix('\n')
            .ok_or_else(|| integrity_error("the note does not end in a signature line"))?;
        let mut signatures = Vec::new();
        let mut foreign_lines = Vec::new();
        for (index, line) in lines.split('\n').enumerate() {
            if index == NOTE_SIGNATURES_MAX {
                let detail = format!("the note has more than {NOTE_SIGNATURES_MAX} signatures");
                return Err(integrity_error(detail));
            }
            match NoteSignature::parse(line) {
                Ok(signature) => signatures.push(signature),
                Err(_) if is_foreign_signature_line(line) => {
                    foreign_lines.push(ForeignLine { index, line: line.to_owned() })
                }
                Err(error) => return Err(error),
            }
        }
        Ok(Note { text: text.to_owned(), signatures, foreign_lines })
    }

    /// The signed text, including its last newline.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The signature lines in their order, without those that no key of BlockDB can have made.
    pub fn signatures(&self) -> &[NoteSignature] {
        &self.signatures
    }

    /// Returns the valid signatures of `keys` in the order of the lines, one per key. An invalid
    /// signature of one of `keys` makes the whole note invalid. Signatures of other keys are ignored.
    pub fn signers(&self, keys: &[VerifierKey]) -> Result<Vec<Signer>> {
        let has_name =
            |key: &VerifierKey, line: &str| signature_line_name(line) == Some(key.name());
        for ForeignLine { line, .. } in &self.foreign_lines {
            if let Some(key) = keys.iter().find(|key| key.signs_notes() && has_name(key, line)) {
                let detail = format!("the signature of {} is not in canonical base64", key.name());
                return Err(integrity_error(detail));
            }
        }
        let mut signers: Vec<Signer> = Vec::new();
        for line in &self.signatures {
            let matches_line = |key: &VerifierKey| {
                key.signs_notes() && key.id() == line.key_id && key.name() == line.name
            };
            // Two keys can have the same name and id by accident. One of them must match then.
            let mut candidates =
                keys.iter().enumerate().filter(|(_, key)| matches_line(key)).peekable();
            if candidates.peek().is_none() {
                continue;
            }
            let verified = candidates.find_map(|(index, key)| {
                let time_s = key.verify_note(&self.text, &line.signature).ok()?;
                Some(Signer { key: index, time_s })
            });
            let Some(signer) = verified else {
                let detail = format!("the signature of {} is invalid", line.name);
                return Err(integrity_error(detail));
            };
            if signers.iter().all(|earlier| earlier.key != signer.key) {
                signers.push(signer);
            }
        }
        Ok(signers)
    }
}

impl fmt::Display for Note {
    /// Writes the note in the form in which it is stored and sent. Without signatures it ends with a
    /// blank line and is incomplete.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.text)?;
        let mut signatures = self.signatures.iter();
        let mut foreign_lines = self.foreign_lines.iter().peekable();
        for index in 0..self.signatures.len() + self.foreign_lines.len() {
            if let Some(ForeignLine { line, .. }) =
                foreign_lines.next_if(|next| next.index == index)
            {
                writeln!(f, "{line}")?;
            } else if let Some(signature) = signatures.next() {
                writeln!(f, "{signature}")?;
            }
        }
        Ok(())
    }
}

impl NoteSignature {
    /// Parses a signature line without its newline.
    pub fn parse(line: &str) -> Result<Self> {
        let rest = line
            .strip_prefix(SIGNATURE_PREFIX)
            .ok_or_else(|| integrity_error("a signature line does not begin with an em dash"))?;
        let (name, signature) = rest
            .split_once(' ')
            .ok_or_else(|| integrity_error("a signature line has a name, but no signature"))?;
        check_name(name).map_err(|error| integrity_error(error.detail()))?;
        let bytes = from_base64(signature, "a signature")?;
        match bytes.split_first_chunk::<KEY_ID_BYTES>() {
            Some((id, signature)) if !signature.is_empty() => Ok(NoteSignature {
                name: name.to_owned(),
                key_id: u32::from_be_bytes(*id),
                signature: signature.to_vec(),
            }),
            _ => Err(integrity_error("a signature line has a key id, but no signature")),
        }
    }
}

impl fmt::Display for NoteSignature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = [&self.key_id.to_be_bytes(), &self.signature[..]].concat();
        write!(f, "{SIGNATURE_PREFIX}{} {}", self.name, to_base64(&bytes))
    }
}

/// The name in a signature line.
fn signature_line_name(line: &str) -> Option<&str> {
    line.strip_prefix(SIGNATURE_PREFIX)?.split(' ').next()
}

/// Whether a line that [`NoteSignature::parse`] refuses can be the signature of another program's
/// key. Other programs allow longer names, and base64 in which the unused last bits are set.
fn is_foreign_signature_line(line: &str) -> bool {
    let Some(name) = signature_line_name(line) else { return false };
    let is_name = !name.is_empty() && !name.contains(|c: char| c.is_whitespace() || c == '+');
    let signature = &line[SIGNATURE_PREFIX.len() + name.len()..];
    let signature_bytes = signature.strip_prefix(' ').and_then(lenient_base64_len);
    is_name && signature_bytes.is_some_and(|bytes| bytes > KEY_ID_BYTES)
}

/// Refuses invalid names of keys and origins. A name has 1 to 255 bytes and contains no white space
/// of Unicode, no plus sign and no control character.
pub fn check_name(name: &str) -> Result<()> {
    let problem = if name.is_empty() {
        "is empty".to_owned()
    } else if name.len() > KEY_NAME_BYTES_MAX {
        format!("has {} bytes, the limit is {KEY_NAME_BYTES_MAX}", name.len())
    } else if let Some(invalid_char) =
        name.chars().find(|c| c.is_whitespace() || c.is_control() || *c == '+')
    {
        format!("contains {invalid_char:?}; spaces, control characters and + are not allowed")
    } else {
        return Ok(());
    };
    Err(Error::invalid(format!("the name {name:?} of a key {problem}")))
}

fn has_control_chars(text: &str) -> bool {
    text.bytes().any(|byte| byte < 0x20 && byte != b'\n')
}
