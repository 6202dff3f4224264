//! Time stamps of RFC 3161 in checkpoints. A time stamp is a signature line under the name of the authority. Its
//! signature is the token for the text of the checkpoint. Readers that do not know such lines ignore them (C2SP
//! signed-note).
//!
//! A receipt can also have a line with the time stamp of an earlier checkpoint ([`EarlierStamp`]). So its own
//! checkpoint can be a recent one, with the signatures of today's keys and witnesses, and it still proves the first
//! time.

use sha2::{Digest, Sha256};

use super::note::{NoteSignature, check_name};
use super::{Checkpoint, Hash, integrity_error, verify_consistency};
use crate::error::{Error, Result};

/// The signature type: 0xff, which C2SP signed-note reserves for types without a number, and a name.
const TIMESTAMP_SIGNATURE_TYPE: &[u8] = b"\xffblockdb/rfc3161@1";
/// The signature type of an [`EarlierStamp`].
const EARLIER_STAMP_SIGNATURE_TYPE: &[u8] = b"\xffblockdb/rfc3161-earlier@1";

/// The line with the token of an authority.
pub fn timestamp_line(authority: &str, token: Vec<u8>) -> Result<NoteSignature> {
    check_name(authority)?;
    Ok(NoteSignature {
        name: authority.to_owned(),
        key_id: key_id(authority, TIMESTAMP_SIGNATURE_TYPE),
        signature: token,
    })
}

/// Whether the line contains a time stamp. Its token is not verified.
pub fn is_timestamp(line: &NoteSignature) -> bool {
    line.key_id == key_id(&line.name, TIMESTAMP_SIGNATURE_TYPE)
}

/// The time stamp of another checkpoint of the same history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EarlierStamp {
    /// The name of the authority.
    pub authority: String,
    /// The text of the stamped checkpoint. After a restore, it has the earlier origin.
    pub text: String,
    /// The consistency proof between the stamped checkpoint and that of the note, from the smaller to the larger one.
    pub path: Vec<Hash>,
    /// The token for `text`.
    pub token: Vec<u8>,
}

impl EarlierStamp {
    /// Encodes it as a signature line: the length of the text in 16 bits, the text, the number of hashes in 8 bits,
    /// the hashes, and the token.
    pub fn to_line(&self) -> Result<NoteSignature> {
        check_name(&self.authority)?;
        let too_long_error = |_| Error::invalid("the stamped checkpoint or its proof is too long");
        let mut signature =
            u16::try_from(self.text.len()).map_err(too_long_error)?.to_be_bytes().to_vec();
        signature.extend(self.text.as_bytes());
        signature.push(u8::try_from(self.path.len()).map_err(too_long_error)?);
        signature.extend(self.path.as_flattened());
        signature.extend(&self.token);
        let key_id = key_id(&self.authority, EARLIER_STAMP_SIGNATURE_TYPE);
        Ok(NoteSignature { name: self.authority.clone(), key_id, signature })
    }

    /// Decodes a signature line. Returns `None` for a line of another type, and `integrity_violation` for a malformed
    /// one.
    pub fn from_signature_line(line: &NoteSignature) -> Result<Option<Self>> {
        if line.key_id != key_id(&line.name, EARLIER_STAMP_SIGNATURE_TYPE) {
            return Ok(None);
        }
        let decode = || {
            let (length, rest) = line.signature.split_first_chunk()?;
            let (text, rest) = rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))?;
            let (hash_count, rest) = rest.split_first()?;
            let (path, token) =
                rest.split_at_checked(usize::from(*hash_count) * size_of::<Hash>())?;
            Some(EarlierStamp {
                authority: line.name.clone(),
                text: std::str::from_utf8(text).ok()?.to_owned(),
                path: path.as_chunks().0.to_vec(),
                token: token.to_vec(),
            })
        };
        decode()
            .map(Some)
            .ok_or_else(|| integrity_error("invalid time stamp: its line is malformed"))
    }

    /// Checks that the stamped checkpoint contains the leaf `index` of the checkpoint `presented`. The caller must
    /// verify the token for [`EarlierStamp::text`].
    pub fn check_contains(&self, presented: &Checkpoint, index: u64) -> Result<()> {
        let stamped = Checkpoint::parse_text(&self.text)?;
        let (old, new) = if stamped.size <= presented.size {
            (&stamped, presented)
        } else {
            (presented, &stamped)
        };
        if index >= old.size {
            return Err(integrity_error(
                "invalid time stamp: its checkpoint does not contain the record",
            ));
        }
        verify_consistency(old.size, &old.root, new.size, &new.root, &self.path)
            .map_err(|_| integrity_error("invalid time stamp: it belongs to another history"))
    }
}

/// The key id of C2SP signed-note, with an empty public key, because a token names its certificate itself.
fn key_id(authority: &str, signature_type: &[u8]) -> u32 {
    let hash =
        Sha256::new().chain_update(authority).chain_update(b"\n").chain_update(signature_type);
    let hash: [u8; 32] = hash.finalize().into();
    u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proof::{KeyKind, Note, SigningKey};

    #[test]
    fn a_line_with_a_time_stamp_is_known_by_its_id_and_ignored_by_other_readers() {
        let line = timestamp_line("tsa.example", vec![0x30, 0]).unwrap();
        let other = NoteSignature { name: "tsa2.example".to_owned(), ..line.clone() };
        assert!(is_timestamp(&line) && !is_timestamp(&other));
        assert!(timestamp_line("tsa example", vec![1]).is_err());

        let key = SigningKey::from_seed("tsa.example", KeyKind::Log, &[1; 32]).unwrap();
        let mut note = Note::unsigned("text\n").unwrap();
        note.push(line.clone()).unwrap();
        let reparsed = Note::parse(&note.to_string()).unwrap();
        assert_eq!(reparsed.signatures(), [line]);
        assert_eq!(reparsed.signers(&[key.verifier().clone()]).unwrap(), []);
    }
}
