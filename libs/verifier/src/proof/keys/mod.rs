//! Keys for signing and verifying checkpoints, cosignatures and COSE receipts, and their text
//! forms.
//!
//! A database has one key for checkpoints and one for COSE receipts, named `<name>/<database>`.
//! Each of its collections is a separate log. Its origin is the key name, a slash and the
//! collection name. A key *covers* the origin that equals its name and the origins one level below
//! it. A signature line uses the origin as its name, and a key id computed with that name, so that tools
//! that expect `name = origin` can verify it.
//!
//! Only keys in the caller's [`VerifierKeys`] are trusted, never keys sent by a server. Secrets are
//! wiped from memory when dropped, and `Debug` never prints them.

mod file;
mod log_state_hash;
mod pinned_checkpoint;
mod trusted;
mod witness;

use std::fmt;
use std::sync::Arc;

use ed25519_dalek::{Signature, Signer as _, VerifyingKey};
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

use super::cosignature::{self, ML_DSA_44_KEY_BYTES};
use super::history::LogName;
use super::integrity_error;
use super::note::{Note, NoteSignature, check_name};
use super::text_encoding::{from_base64, to_base64};
use crate::bugs::seeded_bug;
use crate::error::{Error, Result};

pub use log_state_hash::LogStateHash;
pub use pinned_checkpoint::KeptCheckpoint;
pub use trusted::VerifierKeys;
pub use witness::WitnessKey;

/// Length of an Ed25519 public key, of a secret seed, and of half a signature.
const KEY_BYTES: usize = 32;
/// Length of an Ed25519 signature.
const SIGNATURE_BYTES: usize = 64;
/// Prefix of a secret key in text form.
const SECRET_PREFIX: &str = "PRIVATE+KEY+";
/// Prefix of an Ed25519 public key in DER, RFC 8410 section 4.
const SPKI_PREFIX: [u8; 12] = [0x30, 0x2a, 0x30, 0x05, 6, 3, 0x2b, 0x65, 0x70, 0x03, 0x21, 0];
/// Prefix of an ML-DSA-44 public key in DER, RFC 9881 section 4.
const ML_DSA_44_SPKI_PREFIX: [u8; 22] = [
    0x30, 0x82, 0x05, 0x32, 0x30, 0x0b, 6, 9, 0x60, 0x86, 0x48, 0x01, 0x65, 0x03, 0x04, 0x03, 0x11,
    0x03, 0x82, 0x05, 0x21, 0,
];
/// Characters in a line of PEM, RFC 7468 section 2.
const PEM_LINE_CHARS: usize = 64;
/// The signature type of ML-DSA-44 witnesses.
const ML_DSA_44_TYPE: u8 = 0x06;

/// The purpose of a key. Keys are Ed25519 (RFC 8032). A witness can also have an ML-DSA-44 key
/// (FIPS 204). The signature type is part of the key id, so a signature for one purpose is not
/// accepted for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum KeyKind {
    /// Checkpoints of a log: signature type 0x01 of signed-note.
    Log,
    /// Cosignatures of a witness, tlog-cosignature: type 0x04 (Ed25519) or 0x06 (ML-DSA-44).
    Witness,
    /// COSE receipts: type 0xff with a name specific to BlockDB.
    Cose,
}

impl KeyKind {
    /// The signature type of an Ed25519 key, which precedes the key's bytes.
    fn type_prefix(self) -> &'static [u8] {
        match self {
            KeyKind::Log => &[0x01],
            KeyKind::Witness => &[0x04],
            KeyKind::Cose => b"\xffblockdb/cose/v1\n",
        }
    }

    /// Splits the signature type from the bytes of an Ed25519 key.
    fn split_type_prefix(bytes: &[u8]) -> Result<(KeyKind, [u8; KEY_BYTES])> {
        for kind in [KeyKind::Log, KeyKind::Witness, KeyKind::Cose] {
            if let Some(Ok(key)) = bytes.strip_prefix(kind.type_prefix()).map(TryInto::try_into) {
                return Ok((kind, key));
            }
        }
        let type_byte = bytes.first().copied().unwrap_or_default();
        Err(Error::invalid(format!(
            "unsupported key type {type_byte:#04x} with {} bytes: use Ed25519 keys of 32 bytes for a \
             log (type 0x01), a witness (0x04) or COSE receipts (0xff)",
            bytes.len()
        )))
    }
}

/// The first four bytes of `SHA-256(name || 0x0a || type || public key)`.
fn key_id(name: &str, type_prefix: &[u8], public: &[u8]) -> u32 {
    let hash = Sha256::new()
        .chain_update(name)
        .chain_update(b"\n")
        .chain_update(type_prefix)
        .chain_update(public)
        .finalize();
    u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]])
}

/// Splits a key's text, without any prefix, into name, id and decoded bytes.
fn split_key_text(text: &str) -> Result<(&str, u32, Zeroizing<Vec<u8>>)> {
    let mut parts = text.splitn(3, '+');
    let (Some(name), Some(id), Some(bytes)) = (parts.next(), parts.next(), parts.next()) else {
        return Err(Error::invalid("invalid key: use the form name+id+base64"));
    };
    check_name(name)?;
    let is_hex = |byte: u8| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte);
    let is_canonical = id.len() == 8 && id.bytes().all(is_hex);
    let id = is_canonical.then(|| u32::from_str_radix(id, 16).ok()).flatten();
    let id = id.ok_or_else(|| {
        Error::invalid(format!(
            "the id of the key {name} must be eight lower-case hexadecimal digits"
        ))
    })?;
    let bytes = from_base64(bytes, "the key").map(Zeroizing::new);
    // The decoder's error is dropped, because it would quote a character of a secret.
    Ok((name, id, bytes.map_err(|_| Error::invalid(format!("the key {name} is not base64")))?))
}

/// A public key of one of the supported algorithms.
#[derive(Clone, PartialEq, Eq)]
enum PublicKey {
    Ed25519(VerifyingKey),
    /// Shared, because it is long and keys are cloned for each note.
    MlDsa44(Arc<[u8; ML_DSA_44_KEY_BYTES]>),
}

impl PublicKey {
    fn as_bytes(&self) -> &[u8] {
        match self {
            PublicKey::Ed25519(public) => public.as_bytes(),
            PublicKey::MlDsa44(public) => &public[..],
        }
    }
}

/// A public key with its name, in the text form of signed-note:
/// `name+hex(id)+base64(type || public key)`.
#[derive(Clone, PartialEq, Eq)]
pub struct VerifierKey {
    name: String,
    kind: KeyKind,
    id: u32,
    public_key: PublicKey,
    revoked_after_size: Option<u64>,
}

impl VerifierKey {
    /// Creates an Ed25519 key from 32 bytes. Returns `invalid_argument` if they are not the
    /// canonical encoding of a point, or if the point is weak, which means that anyone can make
    /// valid signatures for it.
    pub fn new(name: &str, kind: KeyKind, public: &[u8; KEY_BYTES]) -> Result<Self> {
        check_name(name)?;
        let point = VerifyingKey::from_bytes(public)
            .ok()
            .filter(|point| !point.is_weak() && point.to_edwards().compress().as_bytes() == public);
        let public = point.ok_or_else(|| {
            Error::invalid(format!("the key {name} is not an Ed25519 public key"))
        })?;
        let id = key_id(name, kind.type_prefix(), public.as_bytes());
        let public = PublicKey::Ed25519(public);
        Ok(VerifierKey {
            name: name.to_owned(),
            kind,
            id,
            public_key: public,
            revoked_after_size: None,
        })
    }

    /// Creates the ML-DSA-44 key of a witness from the 1,312 bytes of FIPS 204. All values of these
    /// bytes are valid. Returns `invalid_argument` if the name is not allowed.
    pub fn new_ml_dsa_44(name: &str, public: &[u8; ML_DSA_44_KEY_BYTES]) -> Result<Self> {
        check_name(name)?;
        Ok(VerifierKey {
            name: name.to_owned(),
            kind: KeyKind::Witness,
            id: key_id(name, &[ML_DSA_44_TYPE], public),
            public_key: PublicKey::MlDsa44(Arc::new(*public)),
            revoked_after_size: None,
        })
    }

    /// Parses the text form. Returns `invalid_argument` if it is malformed.
    pub fn parse(text: &str) -> Result<Self> {
        let (name, id, bytes) = split_key_text(text)?;
        let ml_dsa_44 = bytes.strip_prefix(&[ML_DSA_44_TYPE]);
        let ml_dsa_44 = ml_dsa_44.map(<&[u8; ML_DSA_44_KEY_BYTES]>::try_from);
        let key = if let Some(Ok(public)) = ml_dsa_44 {
            VerifierKey::new_ml_dsa_44(name, public)?
        } else {
            let (kind, public) = KeyKind::split_type_prefix(&bytes).map_err(|error| {
                Error::invalid(format!(
                    "{}; a witness can also have an ML-DSA-44 key of 1312 bytes (0x06)",
                    error.detail()
                ))
            })?;
            VerifierKey::new(name, kind, &public)?
        };
        if key.id != id {
            return Err(Error::invalid(format!(
                "the id of the key {name} is {:08x} and not {id:08x}: name or key were changed",
                key.id
            )));
        }
        Ok(key)
    }

    /// The key's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The key's id.
    pub fn id(&self) -> u32 {
        self.id
    }

    /// The purpose of the key.
    pub fn kind(&self) -> KeyKind {
        self.kind
    }

    /// The whole public key: 32 bytes for Ed25519 (RFC 8032), 1,312 for ML-DSA-44 (FIPS 204).
    pub fn as_bytes(&self) -> &[u8] {
        self.public_key.as_bytes()
    }

    /// The 32 bytes of an Ed25519 public key. An ML-DSA-44 key is longer, so its SHA-256 hash is
    /// returned, which also identifies the key; [`VerifierKey::as_bytes`] returns the key itself.
    pub fn public_bytes(&self) -> [u8; KEY_BYTES] {
        match &self.public_key {
            PublicKey::Ed25519(public) => public.to_bytes(),
            PublicKey::MlDsa44(public) => Sha256::digest(&public[..]).into(),
        }
    }

    /// The largest checkpoint size for which the key is trusted; `None` if it was not revoked.
    pub fn trusted_until_size(&self) -> Option<u64> {
        self.revoked_after_size
    }

    /// The same key, revoked: it is not trusted for checkpoints of more than `size` leaves.
    pub fn revoked_after(self, size: u64) -> Self {
        VerifierKey { revoked_after_size: Some(size), ..self }
    }

    /// Whether the key may sign for `origin`: the origin equals its name, or adds one log to it. Other spellings, such
    /// as `eu/orders` or `orders~01`, would let the owner of the key sign a second history that passes for `orders`.
    pub fn covers(&self, origin: &str) -> bool {
        let Some(rest) = origin.strip_prefix(&self.name) else { return false };
        let Some(log) = rest.strip_prefix('/') else { return rest.is_empty() };
        let collection = LogName::of(log).name;
        !collection.is_empty() && !collection.contains(['/', '~']) && !self.is_single_log_key()
    }

    /// Whether the name has the form `<name>/<database>/<collection>`. A database is named by a UUID.
    fn is_single_log_key(&self) -> bool {
        let is_uuid = |part: &str| {
            let groups = part.split('-');
            groups.clone().map(str::len).eq([8, 4, 4, 4, 12])
                && groups.flat_map(str::bytes).all(|byte| byte.is_ascii_hexdigit())
        };
        let mut parts = self.name.rsplit('/');
        parts.next().is_some_and(|last| !is_uuid(last)) && parts.next().is_some_and(is_uuid)
    }

    /// The key with an origin that it covers as its name. Its id is the one in that log's
    /// checkpoints. Third-party tools need this form.
    pub fn for_origin(&self, origin: &str) -> Result<Self> {
        check_covers_origin(&self.name, self.covers(origin), origin)?;
        let id = key_id(origin, self.type_prefix(), self.as_bytes());
        Ok(VerifierKey { name: origin.to_owned(), id, ..self.clone() })
    }

    /// The public key in PEM (RFC 8410, RFC 9881), for COSE tools.
    pub fn to_pem(&self) -> String {
        let prefix: &[u8] = match self.public_key {
            PublicKey::Ed25519(_) => &SPKI_PREFIX,
            PublicKey::MlDsa44(_) => &ML_DSA_44_SPKI_PREFIX,
        };
        let der_base64 = to_base64(&[prefix, self.as_bytes()].concat());
        let mut pem = "-----BEGIN PUBLIC KEY-----\n".to_owned();
        let mut rest = &der_base64[..];
        while !rest.is_empty() {
            let (line, next) = rest.split_at(rest.len().min(PEM_LINE_CHARS));
            pem.extend([line, "\n"]);
            rest = next;
        }
        pem + "-----END PUBLIC KEY-----\n"
    }

    /// The signature type, which precedes the key's bytes.
    fn type_prefix(&self) -> &'static [u8] {
        match self.public_key {
            PublicKey::Ed25519(_) => self.kind.type_prefix(),
            PublicKey::MlDsa44(_) => &[ML_DSA_44_TYPE],
        }
    }

    /// Whether notes can contain signatures of this key.
    pub(super) fn signs_notes(&self) -> bool {
        self.kind != KeyKind::Cose
    }

    /// Verifies one signature of a note's text. Returns the time claimed by a witness.
    pub(super) fn verify_note(&self, text: &str, signature: &[u8]) -> Result<Option<u64>> {
        match self.kind {
            KeyKind::Log => self.verify(text.as_bytes(), signature).map(|()| None),
            KeyKind::Witness => {
                let (time_s, signature) = cosignature::split_time(signature)?;
                let message = match self.public_key {
                    PublicKey::Ed25519(_) => cosignature::ed25519_cosigned_message(text, time_s),
                    PublicKey::MlDsa44(_) => {
                        cosignature::ml_dsa_cosigned_message(&self.name, text, time_s)?
                    }
                };
                self.verify(&message, signature)?;
                Ok(Some(time_s))
            }
            KeyKind::Cose => Err(integrity_error("a key for COSE receipts does not sign notes")),
        }
    }

    /// Verifies strictly: small-order points are refused, and each signature has only one valid
    /// encoding. A signature of a witness does not include its time here.
    #[doc(hidden)]
    pub fn verify(&self, message: &[u8], signature: &[u8]) -> Result<()> {
        let is_valid = match &self.public_key {
            PublicKey::Ed25519(public) => {
                let bytes: &[u8; SIGNATURE_BYTES] = signature.try_into().map_err(|_| {
                    integrity_error(format!("a signature of {} must have 64 bytes", self.name))
                })?;
                public.verify_strict(message, &Signature::from_bytes(bytes)).is_ok()
            }
            PublicKey::MlDsa44(public) => cosignature::verify_ml_dsa_44(public, message, signature),
        };
        match is_valid || seeded_bug!("any_signature_holds") {
            true => Ok(()),
            false => Err(integrity_error(format!("the signature of {} is invalid", self.name))),
        }
    }
}

fn check_covers_origin(name: &str, is_covered: bool, origin: &str) -> Result<()> {
    check_name(origin)?;
    if !is_covered {
        return Err(Error::invalid(format!("the key {name} does not cover the origin {origin:?}")));
    }
    Ok(())
}

impl fmt::Display for VerifierKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = [self.type_prefix(), self.as_bytes()].concat();
        write!(f, "{}+{:08x}+{}", self.name, self.id, to_base64(&bytes))
    }
}

impl fmt::Debug for VerifierKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "VerifierKey({self})")
    }
}

/// Signs with a key: a [`SigningKey`], or an implementation that keeps the secret elsewhere.
pub trait Signer: Send + Sync + fmt::Debug {
    /// The public key with its own name.
    fn verifier(&self) -> VerifierKey;
    /// The Ed25519 signature of `message`. Returns `unavailable` if the secret cannot be used at
    /// the moment.
    fn sign(&self, message: &[u8]) -> Result<[u8; SIGNATURE_BYTES]>;
}

impl Signer for SigningKey {
    fn verifier(&self) -> VerifierKey {
        SigningKey::verifier(self)
    }

    fn sign(&self, message: &[u8]) -> Result<[u8; SIGNATURE_BYTES]> {
        Ok(self.secret.sign(message).to_bytes())
    }
}

/// Signs a note's text for `origin` as the log. The signature is verified before it is used.
pub(super) fn sign_as_log(signer: &dyn Signer, origin: &str, text: &str) -> Result<NoteSignature> {
    let key = signer.verifier();
    check_key_kind(&key, KeyKind::Log)?;
    let key = key.for_origin(origin)?;
    let signature = sign_and_verify(signer, text.as_bytes())?;
    Ok(NoteSignature { name: key.name, key_id: key.id, signature: signature.to_vec() })
}

/// Signs a statement about keys with `signers` under their own names. Verifiers cannot mistake the
/// note for a checkpoint, because its second line is not a number.
pub fn sign_statement(text: &str, signers: &[&dyn Signer]) -> Result<Note> {
    let mut note = Note::unsigned(text)?;
    for signer in signers {
        let key = signer.verifier();
        note.push(sign_as_log(*signer, key.name(), text)?)?;
    }
    Ok(note)
}

/// A verified signature. An external signer might use another key than the one that it reports.
pub(super) fn sign_and_verify(
    signer: &dyn Signer,
    message: &[u8],
) -> Result<[u8; SIGNATURE_BYTES]> {
    let signature = signer.sign(message)?;
    signer.verifier().verify(message, &signature)?;
    Ok(signature)
}

pub(super) fn check_key_kind(key: &VerifierKey, kind: KeyKind) -> Result<()> {
    if key.kind != kind {
        let detail = format!("expected a {kind:?} key, but {} is a {:?} key", key.name, key.kind);
        return Err(Error::invalid(detail));
    }
    Ok(())
}

/// A secret key.
#[derive(Clone)]
pub struct SigningKey {
    name: String,
    kind: KeyKind,
    secret: ed25519_dalek::SigningKey,
}

impl SigningKey {
    /// Creates a key from 32 bytes of a secure random source.
    pub fn from_seed(name: &str, kind: KeyKind, seed: &[u8; KEY_BYTES]) -> Result<Self> {
        check_name(name)?;
        let secret = ed25519_dalek::SigningKey::from_bytes(seed);
        Ok(SigningKey { name: name.to_owned(), kind, secret })
    }

    /// Parses `PRIVATE+KEY+name+hex(id)+base64(type || seed)`, the form of Go's `note` package,
    /// with or without a trailing newline. Errors never contain any part of the secret.
    pub fn parse(text: &str) -> Result<Self> {
        let rest = text.strip_suffix('\n').unwrap_or(text).strip_prefix(SECRET_PREFIX).ok_or_else(
            || Error::invalid("invalid signing key: it must start with PRIVATE+KEY+"),
        )?;
        let (name, id, bytes) = split_key_text(rest)?;
        let (kind, seed) = KeyKind::split_type_prefix(&bytes)?;
        let key = SigningKey::from_seed(name, kind, &Zeroizing::new(seed))?;
        if key.verifier().id != id {
            let detail =
                format!("the id of the signing key {name} does not match its name and secret");
            return Err(Error::invalid(detail));
        }
        Ok(key)
    }

    /// The text form without a newline, wiped when dropped. Use it only for the key's file.
    pub fn to_text(&self) -> Zeroizing<String> {
        let bytes = Zeroizing::new([self.kind.type_prefix(), &self.secret.as_bytes()[..]].concat());
        let encoded = Zeroizing::new(to_base64(&bytes));
        let id = format!("{:08x}", self.verifier().id);
        // Concatenated in one allocation, because a growing string would leave copies of the secret
        // in memory.
        Zeroizing::new([SECRET_PREFIX, &self.name, "+", &id, "+", &encoded].concat())
    }

    /// The key's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The purpose of the key.
    pub fn kind(&self) -> KeyKind {
        self.kind
    }

    /// The public key.
    pub fn verifier(&self) -> VerifierKey {
        let public = self.secret.verifying_key();
        let id = key_id(&self.name, self.kind.type_prefix(), public.as_bytes());
        let public = PublicKey::Ed25519(public);
        VerifierKey {
            name: self.name.clone(),
            kind: self.kind,
            id,
            public_key: public,
            revoked_after_size: None,
        }
    }

    /// Signs a checkpoint's text as a witness that saw it at `time_s`, in seconds since 1970. The
    /// witness must have verified a consistency proof from the checkpoint that it cosigned before.
    pub fn cosign(&self, text: &str, time_s: u64) -> Result<NoteSignature> {
        check_key_kind(&self.verifier(), KeyKind::Witness)?;
        if time_s > i64::MAX as u64 {
            return Err(Error::invalid(format!("invalid time {time_s}: it must be below 2^63")));
        }
        let signature =
            self.secret.sign(&cosignature::ed25519_cosigned_message(text, time_s)).to_bytes();
        let signature = [&time_s.to_be_bytes()[..], &signature].concat();
        Ok(NoteSignature { name: self.name.clone(), key_id: self.verifier().id, signature })
    }
}

impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SigningKey").field(&self.verifier().to_string()).finish()
    }
}
