//! The secret keys of a witness: Ed25519, which all verifiers know, and ML-DSA-44, which C2SP tlog-witness recommends.
//! Both are derived from one seed, so a witness keeps one secret.

use ml_dsa::{KeyInit, Keypair, MlDsa44, Signer as _};
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

use super::{KEY_BYTES, KeyKind, SigningKey, VerifierKey, check_key_kind};
use crate::error::{Error, Result};
use crate::proof::cosignature;
use crate::proof::note::NoteSignature;

/// Separates the seed of the ML-DSA-44 key from other hashes of the secret.
const ML_DSA_44_DOMAIN: &[u8] = b"blockdb/witness/ml-dsa-44/v1\n";

/// The secret keys of a witness.
#[derive(Clone, Debug)]
pub struct WitnessKey {
    ed25519: SigningKey,
}

impl WitnessKey {
    /// Creates the keys of the witness `name` from 32 bytes of a secure random source.
    pub fn from_seed(name: &str, seed: &[u8; KEY_BYTES]) -> Result<Self> {
        Ok(WitnessKey { ed25519: SigningKey::from_seed(name, KeyKind::Witness, seed)? })
    }

    /// Parses the text form of the Ed25519 key, as [`SigningKey::parse`] does.
    pub fn parse(text: &str) -> Result<Self> {
        let ed25519 = SigningKey::parse(text)?;
        check_key_kind(&ed25519.verifier(), KeyKind::Witness)?;
        Ok(WitnessKey { ed25519 })
    }

    /// The text form of the Ed25519 key, without a newline. Use it only for the key's file.
    pub fn to_text(&self) -> Zeroizing<String> {
        self.ed25519.to_text()
    }

    /// The name of the witness.
    pub fn name(&self) -> &str {
        self.ed25519.name()
    }

    /// The public keys: Ed25519, then ML-DSA-44.
    pub fn verifiers(&self) -> [VerifierKey; 2] {
        let public = self.derive_ml_dsa_44_key().verifying_key().encode();
        let public = public[..].try_into().expect("FIPS 204 fixes the length of a public key");
        let key = VerifierKey::new_ml_dsa_44(self.name(), public);
        [self.ed25519.verifier(), key.expect("the name was checked when the key was created")]
    }

    /// Signs a checkpoint's text with both keys, as seen at `time_s`, in seconds since 1970. The witness must have
    /// verified that the checkpoint continues the one that it cosigned before, and must have stored it.
    pub fn cosign(&self, text: &str, time_s: u64) -> Result<[NoteSignature; 2]> {
        if time_s == 0 {
            // tlog-witness does not allow a cosignature without a time.
            return Err(Error::invalid("a witness must state a time, but the clock shows 1970"));
        }
        let ed25519_line = self.ed25519.cosign(text, time_s)?;
        let message = cosignature::ml_dsa_cosigned_message(self.name(), text, time_s)?;
        let signature: ml_dsa::Signature<MlDsa44> = self.derive_ml_dsa_44_key().sign(&message);
        let [_, key] = self.verifiers();
        let ml_dsa_line = NoteSignature {
            name: self.name().to_owned(),
            key_id: key.id(),
            signature: [&time_s.to_be_bytes()[..], &signature.encode()[..]].concat(),
        };
        Ok([ed25519_line, ml_dsa_line])
    }

    fn derive_ml_dsa_44_key(&self) -> ml_dsa::SigningKey<MlDsa44> {
        let hash = Sha256::new()
            .chain_update(ML_DSA_44_DOMAIN)
            .chain_update(self.ed25519.secret.as_bytes())
            .finalize();
        let seed: Zeroizing<[u8; KEY_BYTES]> = Zeroizing::new(hash.into());
        ml_dsa::SigningKey::new_from_slice(&seed[..]).expect("a seed has 32 bytes")
    }
}
