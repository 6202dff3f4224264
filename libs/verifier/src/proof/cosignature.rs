//! Cosignatures of witnesses, C2SP tlog-cosignature: the messages that witnesses sign, and ML-DSA-44
//! (FIPS 204).
//!
//! A cosignature is a time of eight bytes followed by a signature. An Ed25519 witness signs the time
//! and the whole text of the checkpoint. An ML-DSA-44 witness signs a binary structure with its own
//! name, the time, and the origin, size and root of the log. That structure does not contain
//! extension lines, so an ML-DSA-44 witness does not sign them.

use ml_dsa::{KeyInit, MlDsa44, Signature, Verifier, VerifyingKey};

use super::checkpoint::Checkpoint;
use super::integrity_error;
use crate::error::Result;

/// Length of an ML-DSA-44 public key, FIPS 204 section 4.
pub(super) const ML_DSA_44_KEY_BYTES: usize = 1312;

/// The first field of the structure that ML-DSA-44 witnesses sign.
const SUBTREE_MESSAGE_LABEL: &[u8; 12] = b"subtree/v1\n\0";

/// Splits the time, in seconds since 1970, from the signature.
pub(super) fn split_time(cosignature: &[u8]) -> Result<(u64, &[u8])> {
    let (time_s, signature) = cosignature.split_first_chunk::<8>().ok_or_else(|| {
        integrity_error("the cosignature is too short: it must start with a time of eight bytes")
    })?;
    let time_s = u64::from_be_bytes(*time_s);
    if time_s > i64::MAX as u64 {
        return Err(integrity_error("invalid time in a cosignature: it must be below 2^63"));
    }
    Ok((time_s, signature))
}

/// The message of an Ed25519 witness: a line with the type, a line with the time, and the note's
/// text.
pub(super) fn ed25519_cosigned_message(text: &str, time_s: u64) -> Vec<u8> {
    format!("cosignature/v1\ntime {time_s}\n{text}").into_bytes()
}

/// The message of an ML-DSA-44 witness: the structure `cosigned_message` for all leaves of the
/// checkpoint in `text`.
pub(super) fn ml_dsa_cosigned_message(witness: &str, text: &str, time_s: u64) -> Result<Vec<u8>> {
    let checkpoint = Checkpoint::parse_text(text)?;
    let mut message = SUBTREE_MESSAGE_LABEL.to_vec();
    push_name(&mut message, witness)?;
    message.extend(time_s.to_be_bytes());
    push_name(&mut message, &checkpoint.origin)?;
    // The range of leaves, from 0 up to but not including the size.
    message.extend(0_u64.to_be_bytes());
    message.extend(checkpoint.size.to_be_bytes());
    message.extend(checkpoint.root);
    Ok(message)
}

/// Appends a name after its length in one byte.
fn push_name(message: &mut Vec<u8>, name: &str) -> Result<()> {
    let length = u8::try_from(name.len()).map_err(|_| {
        integrity_error(format!(
            "a name in a cosignature has {} bytes, the limit is 255",
            name.len()
        ))
    })?;
    message.push(length);
    message.extend(name.as_bytes());
    Ok(())
}

/// Whether `signature` is the ML-DSA-44 signature of `message` with an empty context string.
pub(super) fn verify_ml_dsa_44(
    public_key: &[u8; ML_DSA_44_KEY_BYTES],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = VerifyingKey::<MlDsa44>::new_from_slice(public_key);
    let signature = Signature::<MlDsa44>::try_from(signature);
    let (Ok(key), Ok(signature)) = (key, signature) else { return false };
    key.verify(message, &signature).is_ok()
}
