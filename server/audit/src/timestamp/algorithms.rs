//! The signature algorithms of tokens and their certificates. ring has RSA, Ed25519 and four pairs of a curve and a hash.
//! RustCrypto has the other pairs.

use ecdsa::signature::hazmat::PrehashVerifier;
use ring::digest::{self, SHA256, SHA384, SHA512};
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id,
};
use webpki::{ALL_VERIFICATION_ALGS, ring as provided};

/// `id-ecPublicKey` with the curves `brainpoolP256r1` and `brainpoolP384r1` (RFC 5639 section 4.1), in DER without the head of
/// the sequence.
const BRAINPOOL_P256: AlgorithmIdentifier = AlgorithmIdentifier::from_slice(
    b"\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x09\x2b\x24\x03\x03\x02\x08\x01\x01\x07",
);
const BRAINPOOL_P384: AlgorithmIdentifier = AlgorithmIdentifier::from_slice(
    b"\x06\x07\x2a\x86\x48\xce\x3d\x02\x01\x06\x09\x2b\x24\x03\x03\x02\x08\x01\x01\x0b",
);
/// `id-RSASSA-PSS` without parameters: an RSA key that is only for PSS (RFC 4055 section 1.2).
const RSA_FOR_PSS: AlgorithmIdentifier =
    AlgorithmIdentifier::from_slice(b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x0a");

/// Verifies an ECDSA signature. The arguments are the key, the hash of the message, and the signature in DER.
type EcdsaVerifyFn = fn(&[u8], &[u8], &[u8]) -> ecdsa::Result<()>;

macro_rules! ecdsa_verifier {
    ($curve:ty) => {
        |key: &[u8], hash: &[u8], signature: &[u8]| {
            let signature = ecdsa::Signature::<$curve>::from_der(signature)?;
            ecdsa::VerifyingKey::<$curve>::from_sec1_bytes(key)?.verify_prehash(hash, &signature)
        }
    };
}

/// The to-be-signed part of a certificate that was patched, so that webpki accepts it.
#[derive(Debug)]
pub struct PatchedTbs {
    /// The bytes that webpki gets.
    pub patched: Vec<u8>,
    /// The bytes that the issuer has signed.
    pub signed: Vec<u8>,
}

/// One kind of key with one kind of signature.
#[derive(Debug)]
pub struct SignatureAlgorithm<'a> {
    key_algorithm: AlgorithmIdentifier,
    signature_algorithm: AlgorithmIdentifier,
    verifier: Verifier,
    patches: &'a [PatchedTbs],
}

#[derive(Debug)]
enum Verifier {
    Ring(&'static dyn SignatureVerificationAlgorithm),
    Ecdsa(EcdsaVerifyFn, &'static digest::Algorithm),
}

/// All supported algorithms. For a message in `patches`, they verify the original bytes instead of the patched ones.
pub fn supported_algorithms(patches: &[PatchedTbs]) -> Vec<SignatureAlgorithm<'_>> {
    let from_ring = |key_algorithm, algorithm: &'static dyn SignatureVerificationAlgorithm| {
        let signature_algorithm = algorithm.signature_alg_id();
        let verifier = Verifier::Ring(algorithm);
        SignatureAlgorithm { key_algorithm, signature_algorithm, verifier, patches }
    };
    let mut algorithms: Vec<_> =
        ALL_VERIFICATION_ALGS.iter().map(|it| from_ring(it.public_key_alg_id(), *it)).collect();
    for pss in [
        provided::RSA_PSS_2048_8192_SHA256_LEGACY_KEY,
        provided::RSA_PSS_2048_8192_SHA384_LEGACY_KEY,
        provided::RSA_PSS_2048_8192_SHA512_LEGACY_KEY,
    ] {
        // A key for PSS can also name the parameters of its signatures.
        algorithms.extend([RSA_FOR_PSS, pss.signature_alg_id()].map(|key| from_ring(key, pss)));
    }
    let curves: [(AlgorithmIdentifier, EcdsaVerifyFn); 5] = [
        (alg_id::ECDSA_P256, ecdsa_verifier!(p256::NistP256)),
        (alg_id::ECDSA_P384, ecdsa_verifier!(p384::NistP384)),
        (alg_id::ECDSA_P521, ecdsa_verifier!(p521::NistP521)),
        (BRAINPOOL_P256, ecdsa_verifier!(bp256::BrainpoolP256r1)),
        (BRAINPOOL_P384, ecdsa_verifier!(bp384::BrainpoolP384r1)),
    ];
    let hashes = [
        (alg_id::ECDSA_SHA256, &SHA256),
        (alg_id::ECDSA_SHA384, &SHA384),
        (alg_id::ECDSA_SHA512, &SHA512),
    ];
    for (key_algorithm, verify_ecdsa) in curves {
        for (signature_algorithm, hash) in hashes {
            if !algorithms.iter().any(|known| {
                known.key_algorithm == key_algorithm
                    && known.signature_algorithm == signature_algorithm
            }) {
                algorithms.push(SignatureAlgorithm {
                    key_algorithm,
                    signature_algorithm,
                    verifier: Verifier::Ecdsa(verify_ecdsa, hash),
                    patches,
                });
            }
        }
    }
    algorithms
}

impl SignatureVerificationAlgorithm for SignatureAlgorithm<'_> {
    fn verify_signature(
        &self,
        key: &[u8],
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        let patch = self.patches.iter().find(|it| it.patched.as_slice() == message);
        let message = patch.map_or(message, |it| it.signed.as_slice());
        match self.verifier {
            Verifier::Ring(algorithm) => algorithm.verify_signature(key, message, signature),
            Verifier::Ecdsa(verify_ecdsa, hash) => {
                verify_ecdsa(key, digest::digest(hash, message).as_ref(), signature)
                    .map_err(|_| InvalidSignature)
            }
        }
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.key_algorithm
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.signature_algorithm
    }
}
