//! COSE receipts (RFC 9942). They contain the same paths as BlockDB's own proofs, in a format that
//! other ecosystems read. A separate Ed25519 key signs them (RFC 9052 section 4.4). The root is the
//! detached payload.
//!
//! Ed25519 has two algorithm numbers. Both are read. Receipts are written with the older one, -8,
//! because earlier versions of BlockDB read no other.
//!
//! The signature covers only the root, neither the index nor the size. So a genuine receipt of leaf
//! 2 of 3 can be rewritten into one of leaf 1 of 2. A leaf of BlockDB contains its own index, and
//! [`CoseReceipt::verify_leaf`] compares it. The size is trusted only if a signed checkpoint
//! contains it. Only one encoding of each receipt is accepted.

use minicbor::data::{Tag, Type};
use minicbor::decode::Error as Malformed;
use minicbor::{Decoder, Encoder};

use super::keys::{KeyKind, Signer, VerifierKey, VerifierKeys, check_key_kind, sign_and_verify};
use super::leaf::{DecodeResult, decode_leaf, to_byte_array};
use super::merkle::{PATH_HASHES_MAX, inclusion_root, verify_consistency};
use super::{Hash, hash_leaf, integrity_error};
use crate::error::{Code, Error, Result, check_limit};
use crate::limits::COSE_RECEIPT_BYTES_MAX;

/// COSE_Sign1, RFC 9052 section 4.2.
const SIGN1_TAG: u64 = 18;
/// Header parameters: algorithm, key id, CWT claims (RFC 9597), the verifiable data structure and
/// its proofs (RFC 9942).
const ALG_LABEL: i64 = 1;
const KID_LABEL: i64 = 4;
const CWT_CLAIMS_LABEL: i64 = 15;
const DATA_STRUCTURE_LABEL: i64 = 395;
const PROOFS_LABEL: i64 = 396;
/// EdDSA, RFC 9053 section 2.2.
const EDDSA: i64 = -8;
/// Ed25519, by which RFC 9864 section 2.2 replaces EdDSA.
const ED25519: i64 = -19;
/// RFC9162_SHA256.
const RFC9162_SHA256: i64 = 1;
/// Kinds of proofs.
const INCLUSION_PROOF_LABEL: i64 = -1;
const CONSISTENCY_PROOF_LABEL: i64 = -2;
/// CWT claims, RFC 8392.
const ISSUER_CLAIM: i64 = 1;
const SUBJECT_CLAIM: i64 = 2;

const VEC_WRITE_CANNOT_FAIL: &str = "writing to a vector cannot fail";
const NOT_INCLUSION_MESSAGE: &str = "the COSE receipt proves consistency, expected inclusion";

/// The data that the signature covers in addition to the root.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CoseHeaders {
    /// The id of the signing key. BlockDB writes four bytes, big-endian.
    pub kid: Option<Vec<u8>>,
    /// The issuer and the subject of the receipt.
    pub claims: Option<CoseClaims>,
}

/// The two CWT claims that SCITT (RFC 9943) requires in a receipt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CoseClaims {
    /// BlockDB writes the origin of the log.
    pub issuer: String,
    /// BlockDB writes the key of the record. For a consistency proof, and for a record whose leaf has no key, it
    /// writes the origin.
    pub subject: String,
}

/// The proof in a receipt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CoseProof {
    /// Proves that a leaf is in a log.
    Inclusion {
        /// The claimed size of the log. The signature does not cover it.
        size: u64,
        /// The index of the leaf. The signature does not cover it either.
        index: u64,
        /// The path from the leaf to the root. Never empty (RFC 9942).
        path: Vec<Hash>,
    },
    /// Proves that a log continues a smaller one.
    Consistency {
        /// The smaller size.
        old_size: u64,
        /// The larger size.
        new_size: u64,
        /// The path of RFC 9162 section 2.1.4. Never empty (RFC 9942).
        path: Vec<Hash>,
    },
}

impl CoseProof {
    /// The label of the kind, the two numbers in the order of their encoding, and the path.
    fn parts(&self) -> (i64, u64, u64, &[Hash]) {
        match self {
            CoseProof::Inclusion { size, index, path } => {
                (INCLUSION_PROOF_LABEL, *size, *index, path)
            }
            CoseProof::Consistency { old_size, new_size, path } => {
                (CONSISTENCY_PROOF_LABEL, *old_size, *new_size, path)
            }
        }
    }
}

/// A signed proof.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CoseReceipt {
    /// The data that the signature covers in addition to the root.
    pub headers: CoseHeaders,
    /// The proof.
    pub proof: CoseProof,
    /// The Ed25519 signature.
    pub signature: [u8; 64],
}

impl CoseReceipt {
    /// Signs `root`, the root that `proof` results in. `key` must be a key for COSE receipts that
    /// covers the issuer. Returns `invalid_argument` for an empty path, which RFC 9942 excludes.
    pub fn sign(
        key: &dyn Signer,
        claims: Option<CoseClaims>,
        proof: CoseProof,
        root: &Hash,
    ) -> Result<Self> {
        // This is the public key. It covers the origin that equals its name, and those one level below it.
        let verifier = key.verifier();
        check_key_kind(&verifier, KeyKind::Cose)?;
        if let Some(CoseClaims { issuer, .. }) = &claims
            && !verifier.covers(issuer)
        {
            let detail =
                format!("the key {} does not cover the issuer {issuer:?}", verifier.name());
            return Err(Error::invalid(detail));
        }
        let kid = Some(verifier.id().to_be_bytes().to_vec());
        CoseReceipt::sign_with(key, CoseHeaders { kid, claims }, proof, root)
    }

    /// [`CoseReceipt::sign`] with headers of the caller's choice.
    pub fn sign_with(
        key: &dyn Signer,
        headers: CoseHeaders,
        proof: CoseProof,
        root: &Hash,
    ) -> Result<Self> {
        check_key_kind(&key.verifier(), KeyKind::Cose)?;
        let (.., path) = proof.parts();
        if path.is_empty() || path.len() > PATH_HASHES_MAX {
            let hash_count = path.len();
            return Err(Error::invalid(format!(
                "a COSE receipt needs a path of 1 to {PATH_HASHES_MAX} hashes, found {hash_count}"
            )));
        }
        let signature = sign_and_verify(key, &CoseReceipt::message(&headers, root))?;
        let receipt = CoseReceipt { headers, proof, signature };
        let bytes = receipt.encode().len();
        check_limit("the size of a COSE receipt in bytes", bytes, COSE_RECEIPT_BYTES_MAX)?;
        Ok(receipt)
    }

    /// The bytes to sign, for a key that is held by an external program or a device. Its signature
    /// completes the fields of a receipt. The algorithm is -8 (EdDSA).
    pub fn message(headers: &CoseHeaders, root: &Hash) -> Vec<u8> {
        sig_structure(&protected_header(headers, EDDSA), root)
    }

    /// The size that a receipt of inclusion claims.
    pub fn size(&self) -> Option<u64> {
        match self.proof {
            CoseProof::Inclusion { size, .. } => Some(size),
            CoseProof::Consistency { .. } => None,
        }
    }

    /// The bytes of the receipt, in deterministic CBOR. The algorithm is -8 (EdDSA).
    pub fn encode(&self) -> Vec<u8> {
        self.encode_as(EDDSA)
    }

    fn encode_as(&self, algorithm: i64) -> Vec<u8> {
        let mut out = Vec::new();
        self.write(&mut Encoder::new(&mut out), algorithm).expect(VEC_WRITE_CANNOT_FAIL);
        out
    }

    fn write(&self, encoder: &mut Encoder<&mut Vec<u8>>, algorithm: i64) -> EncodeResult {
        let (kind, first, second, path) = self.proof.parts();
        let mut proof = Vec::new();
        let mut proof_encoder = Encoder::new(&mut proof);
        proof_encoder.array(3)?.u64(first)?.u64(second)?.array(path.len() as u64)?;
        for hash in path {
            proof_encoder.bytes(hash)?;
        }
        encoder.tag(Tag::new(SIGN1_TAG))?.array(4)?;
        encoder.bytes(&protected_header(&self.headers, algorithm))?;
        encoder.map(1)?.i64(PROOFS_LABEL)?.map(1)?.i64(kind)?.array(1)?.bytes(&proof)?;
        encoder.null()?.bytes(&self.signature)?.ok()
    }

    /// Reads a receipt. Accepts one encoding only: one proof, no payload, no header but the four
    /// known ones, and the algorithm -8 (EdDSA) or -19 (Ed25519).
    ///
    /// The fields have no place for the algorithm. So the `verify` functions accept a signature with
    /// either number, and [`CoseReceipt::encode`] does not return the bytes of a receipt with -19:
    /// keep the original ones.
    pub fn decode(bytes: &[u8]) -> Result<Self> {
        CoseReceipt::decode_with_algorithm(bytes).map(|(receipt, _)| receipt)
    }

    /// [`CoseReceipt::decode`], and the algorithm number that the signature must cover.
    pub(super) fn decode_with_algorithm(bytes: &[u8]) -> Result<(Self, i64)> {
        if bytes.len() > COSE_RECEIPT_BYTES_MAX {
            return Err(integrity_error(format!(
                "the COSE receipt has {} bytes, the limit is {COSE_RECEIPT_BYTES_MAX}",
                bytes.len()
            )));
        }
        let (receipt, algorithm) = read_receipt(&mut Decoder::new(bytes))
            .map_err(|error| integrity_error(format!("not a COSE receipt: {error}")))?;
        if receipt.encode_as(algorithm) != bytes {
            return Err(integrity_error("not the canonical encoding of a COSE receipt"));
        }
        Ok((receipt, algorithm))
    }

    /// Verifies a receipt of any log as RFC 9942 defines it: one of `keys` must have signed the root
    /// that results from `entry` and the path. Returns this root. Index and size are not proven. For
    /// leaves of BlockDB use [`CoseReceipt::verify_leaf`].
    pub fn verify_entry(&self, entry: &[u8], keys: &[VerifierKey]) -> Result<Hash> {
        let root = self.entry_root(entry)?;
        self.verify_root(&root, None, keys, &[EDDSA, ED25519])?;
        Ok(root)
    }

    /// Verifies a receipt of a leaf of BlockDB. A key of `keys` that covers `origin` must have signed
    /// the root. The index must be the one in the leaf. Claims, if present, must name this log and
    /// this record. Returns the root. The size is not proven, so revoked keys are not accepted, even
    /// if they are still valid up to a size.
    pub fn verify_leaf(&self, leaf: &[u8], origin: &str, keys: &VerifierKeys) -> Result<Hash> {
        let root = self.compute_root_from_leaf(leaf, origin)?;
        self.verify_root(&root, None, &keys.cose_keys_for(origin), &[EDDSA, ED25519])?;
        Ok(root)
    }

    /// Like [`CoseReceipt::verify_leaf`], but does not verify the signature.
    pub(super) fn compute_root_from_leaf(&self, leaf: &[u8], origin: &str) -> Result<Hash> {
        let decoded_leaf = decode_leaf(leaf)?;
        let CoseProof::Inclusion { index, .. } = &self.proof else {
            return Err(integrity_error(NOT_INCLUSION_MESSAGE));
        };
        if *index != decoded_leaf.seq {
            let detail = format!("the COSE receipt is of leaf {index}, not {}", decoded_leaf.seq);
            return Err(integrity_error(detail));
        }
        if let Some(claims) = &self.headers.claims {
            let subject = decoded_leaf.key.unwrap_or(origin.as_bytes());
            if claims.issuer != origin || claims.subject.as_bytes() != subject {
                let CoseClaims { issuer, subject } = claims;
                let detail =
                    format!("the COSE receipt is of another record: {subject:?} in {issuer:?}");
                return Err(integrity_error(detail));
            }
        }
        self.entry_root(leaf)
    }

    fn entry_root(&self, entry: &[u8]) -> Result<Hash> {
        match &self.proof {
            CoseProof::Inclusion { size, index, path } => {
                inclusion_root(&hash_leaf(entry), *index, *size, path)
            }
            CoseProof::Consistency { .. } => Err(integrity_error(NOT_INCLUSION_MESSAGE)),
        }
    }

    /// Verifies that the log `new` continues the log `old`. Both are (size, root) from checkpoints
    /// that the caller has verified. A key of `keys` that covers `origin` must have signed the new
    /// root.
    pub fn verify_consistency(
        &self,
        old: (u64, &Hash),
        new: (u64, &Hash),
        origin: &str,
        keys: &VerifierKeys,
    ) -> Result<()> {
        let CoseProof::Consistency { old_size, new_size, path } = &self.proof else {
            return Err(integrity_error("the COSE receipt proves inclusion, expected consistency"));
        };
        if (*old_size, *new_size) != (old.0, new.0) {
            return Err(integrity_error(format!(
                "the COSE receipt is for the sizes {old_size} and {new_size}, not {} and {}",
                old.0, new.0
            )));
        }
        if self.headers.claims.as_ref().is_some_and(|claims| claims.issuer != origin) {
            return Err(integrity_error("the COSE receipt is of another log"));
        }
        verify_consistency(old.0, old.1, new.0, new.1, path)?;
        self.verify_root(new.1, Some(new.0), &keys.cose_keys_for(origin), &[EDDSA, ED25519])
    }

    /// Verifies that one of `keys` signed the root with one of `algorithms`. `size` is the size of
    /// the log, if a checkpoint proves it. A revoked key is only accepted with a proven size.
    pub(super) fn verify_root(
        &self,
        root: &Hash,
        size: Option<u64>,
        keys: &[VerifierKey],
        algorithms: &[i64],
    ) -> Result<()> {
        if keys.iter().all(|key| key.kind() != KeyKind::Cose) {
            let detail = "no key for COSE receipts is configured for this log";
            return Err(Error::new(Code::Unverified, detail));
        }
        let message =
            |algorithm: &i64| sig_structure(&protected_header(&self.headers, *algorithm), root);
        let messages: Vec<Vec<u8>> = algorithms.iter().map(message).collect();
        let kid = self.headers.kid.as_deref();
        let is_signed = keys.iter().any(|key| {
            key.kind() == KeyKind::Cose
                && kid.is_none_or(|kid| kid == key.id().to_be_bytes())
                && key
                    .trusted_until_size()
                    .is_none_or(|until| size.is_some_and(|size| size <= until))
                && messages.iter().any(|message| key.verify(message, &self.signature).is_ok())
        });
        if is_signed {
            Ok(())
        } else {
            Err(integrity_error("no configured key for COSE receipts has signed this root"))
        }
    }
}

type EncodeResult = Result<(), minicbor::encode::Error<std::convert::Infallible>>;

/// The protected header, as the bytes that are signed.
fn protected_header(headers: &CoseHeaders, algorithm: i64) -> Vec<u8> {
    let mut out = Vec::new();
    write_protected(&mut Encoder::new(&mut out), headers, algorithm).expect(VEC_WRITE_CANNOT_FAIL);
    out
}

fn write_protected(
    encoder: &mut Encoder<&mut Vec<u8>>,
    headers: &CoseHeaders,
    algorithm: i64,
) -> EncodeResult {
    let optional_header_count =
        u64::from(headers.kid.is_some()) + u64::from(headers.claims.is_some());
    encoder.map(2 + optional_header_count)?.i64(ALG_LABEL)?.i64(algorithm)?;
    if let Some(kid) = &headers.kid {
        encoder.i64(KID_LABEL)?.bytes(kid)?;
    }
    if let Some(CoseClaims { issuer, subject }) = &headers.claims {
        encoder
            .i64(CWT_CLAIMS_LABEL)?
            .map(2)?
            .i64(ISSUER_CLAIM)?
            .str(issuer)?
            .i64(SUBJECT_CLAIM)?
            .str(subject)?;
    }
    encoder.i64(DATA_STRUCTURE_LABEL)?.i64(RFC9162_SHA256)?.ok()
}

/// The Sig_structure of RFC 9052 section 4.4, without external data.
fn sig_structure(protected: &[u8], root: &Hash) -> Vec<u8> {
    let mut out = Vec::new();
    let mut encoder = Encoder::new(&mut out);
    let mut write = || -> EncodeResult {
        encoder.array(4)?.str("Signature1")?.bytes(protected)?.bytes(&[])?.bytes(root)?.ok()
    };
    write().expect(VEC_WRITE_CANNOT_FAIL);
    out
}

/// Reads every field. Returns the algorithm too. The caller encodes the result again and compares it
/// with the input, which finds numbers that are not in their shortest form, and additional bytes.
fn read_receipt(decoder: &mut Decoder<'_>) -> DecodeResult<(CoseReceipt, i64)> {
    ensure(decoder.tag()?.as_u64() == SIGN1_TAG, "the tag is not 18")?;
    ensure(decoder.array()? == Some(4), "not an array of four items")?;
    let (headers, algorithm) = read_protected(&mut Decoder::new(decoder.bytes()?))?;
    let is_proof = decoder.map()? == Some(1) && decoder.i64()? == PROOFS_LABEL;
    ensure(is_proof, "expected the one unprotected header 396")?;
    ensure(decoder.map()? == Some(1), "proofs of more than one kind")?;
    let kind = decoder.i64()?;
    ensure(decoder.array()? == Some(1), "not exactly one proof")?;
    let proof = read_proof(kind, &mut Decoder::new(decoder.bytes()?))?;
    decoder.null()?;
    Ok((CoseReceipt { headers, proof, signature: to_byte_array(decoder.bytes()?)? }, algorithm))
}

fn read_protected(decoder: &mut Decoder<'_>) -> DecodeResult<(CoseHeaders, i64)> {
    let count = decoder.map()?.filter(|count| (2..=4).contains(count));
    let count =
        count.ok_or_else(|| Malformed::message("expected two to four protected headers"))?;
    let mut headers = CoseHeaders::default();
    let mut algorithm = None;
    for _ in 0..count {
        match decoder.i64()? {
            ALG_LABEL => match decoder.i64()? {
                number @ (EDDSA | ED25519) => algorithm = Some(number),
                other => {
                    return Err(Malformed::message(format!(
                        "unsupported algorithm {other}; use -8 (EdDSA) or -19 (Ed25519)"
                    )));
                }
            },
            KID_LABEL => headers.kid = Some(decoder.bytes()?.to_vec()),
            CWT_CLAIMS_LABEL => headers.claims = Some(read_claims(decoder)?),
            DATA_STRUCTURE_LABEL => {
                ensure(decoder.i64()? == RFC9162_SHA256, "the tree is not RFC9162_SHA256")?
            }
            _ => return Err(Malformed::message("an unknown protected header")),
        }
    }
    let algorithm = algorithm.ok_or_else(|| Malformed::message("the algorithm is missing"))?;
    Ok((headers, algorithm))
}

fn read_claims(decoder: &mut Decoder<'_>) -> DecodeResult<CoseClaims> {
    let error_message = "expected the claims issuer and subject";
    ensure(decoder.map()? == Some(2) && decoder.i64()? == ISSUER_CLAIM, error_message)?;
    let issuer = decoder.str()?.to_owned();
    ensure(decoder.i64()? == SUBJECT_CLAIM, error_message)?;
    Ok(CoseClaims { issuer, subject: decoder.str()?.to_owned() })
}

fn read_proof(kind: i64, decoder: &mut Decoder<'_>) -> DecodeResult<CoseProof> {
    ensure(decoder.array()? == Some(3), "a proof without three fields")?;
    let first = decoder.u64()?;
    let second = decoder.u64()?;
    let path = read_hash_path(decoder)?;
    ensure(!path.is_empty(), "a path without hashes")?;
    match kind {
        INCLUSION_PROOF_LABEL => Ok(CoseProof::Inclusion { size: first, index: second, path }),
        CONSISTENCY_PROOF_LABEL => {
            Ok(CoseProof::Consistency { old_size: first, new_size: second, path })
        }
        _ => Err(Malformed::message("an unknown kind of proof")),
    }
}

/// An array of at most 63 hashes.
pub(super) fn read_hash_path(decoder: &mut Decoder<'_>) -> DecodeResult<Vec<Hash>> {
    let count = decoder.array()?.filter(|count| *count <= PATH_HASHES_MAX as u64);
    let count = count.ok_or_else(|| Malformed::message("a path of more than 63 hashes"))?;
    (0..count)
        .map(|_| match decoder.datatype()? {
            Type::Bytes => to_byte_array(decoder.bytes()?),
            _ => Err(Malformed::message("a path with an item that is not a byte string")),
        })
        .collect()
}

fn ensure(condition: bool, message: &'static str) -> DecodeResult<()> {
    if condition { Ok(()) } else { Err(Malformed::message(message)) }
}
