//! Encryption of one buffer. Both ciphers add a tag that detects every change of the buffer and of its
//! associated data (AEAD, RFC 5116).

use ring::aead::{AES_256_GCM, Aad, Algorithm, CHACHA20_POLY1305, LessSafeKey, Tag, UnboundKey};
use zeroize::Zeroizing;

use crate::host::Random;

/// Length of a secret key.
pub const KEY_BYTES: usize = 32;
/// Length of a nonce.
pub const NONCE_BYTES: usize = 12;
/// Length of a tag.
pub const TAG_BYTES: usize = 16;

/// A number that is used once with a key. All are random: a key encrypts at most 2^32 buffers of a file, so
/// two of them get the same nonce with a probability of 2^-33.
pub type Nonce = [u8; NONCE_BYTES];

/// A secret key. Its memory is cleared when it is dropped, and its debug text does not contain it.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SecretKeyBytes(Zeroizing<[u8; KEY_BYTES]>);

impl std::fmt::Debug for SecretKeyBytes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret")
    }
}

impl SecretKeyBytes {
    /// A new secret.
    pub fn random(random: &dyn Random) -> SecretKeyBytes {
        let mut secret = SecretKeyBytes::default();
        // Unlike `fill`, this also gives different bytes in processes restored from one snapshot of a virtual
        // machine.
        random.fill_snapshot_safe(secret.bytes_mut());
        secret
    }

    /// The secret itself.
    pub fn bytes(&self) -> &[u8; KEY_BYTES] {
        &self.0
    }

    /// The secret, to be filled.
    pub fn bytes_mut(&mut self) -> &mut [u8; KEY_BYTES] {
        &mut self.0
    }
}

/// The cipher of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum Cipher {
    /// AES-256-GCM (NIST SP 800-38D).
    Aes256Gcm = 1,
    /// ChaCha20-Poly1305 (RFC 8439), which is faster on processors without instructions for AES.
    ChaCha20Poly1305 = 2,
}

impl Cipher {
    /// The faster cipher on this processor.
    pub fn fastest() -> Self {
        if has_aes() { Cipher::Aes256Gcm } else { Cipher::ChaCha20Poly1305 }
    }

    /// Returns the cipher for a number read from disk.
    pub fn from_number(number: u32) -> Option<Self> {
        match number {
            1 => Some(Cipher::Aes256Gcm),
            2 => Some(Cipher::ChaCha20Poly1305),
            _ => None,
        }
    }

    fn algorithm(self) -> &'static Algorithm {
        match self {
            Cipher::Aes256Gcm => &AES_256_GCM,
            Cipher::ChaCha20Poly1305 => &CHACHA20_POLY1305,
        }
    }
}

#[cfg(any(target_arch = "x86", target_arch = "x86_64"))]
fn has_aes() -> bool {
    std::arch::is_x86_feature_detected!("aes") && std::arch::is_x86_feature_detected!("pclmulqdq")
}

#[cfg(target_arch = "aarch64")]
fn has_aes() -> bool {
    std::arch::is_aarch64_feature_detected!("aes")
}

#[cfg(not(any(target_arch = "x86", target_arch = "x86_64", target_arch = "aarch64")))]
fn has_aes() -> bool {
    false
}

/// A key that is ready for use. Its debug text does not contain the secret.
#[derive(Clone, Debug)]
pub struct DataKey(LessSafeKey);

impl DataKey {
    /// Prepares a secret for a cipher.
    pub fn new(cipher: Cipher, secret: &SecretKeyBytes) -> Self {
        let key = UnboundKey::new(cipher.algorithm(), secret.bytes());
        DataKey(LessSafeKey::new(key.expect("both ciphers have keys of 32 bytes")))
    }

    /// Encrypts `data` in place and returns its tag, which also covers the associated data `aad`. `nonce` must be new.
    pub fn encrypt(&self, nonce: Nonce, aad: &[u8], data: &mut [u8]) -> [u8; TAG_BYTES] {
        let nonce = ring::aead::Nonce::assume_unique_for_key(nonce);
        let tag = self.0.seal_in_place_separate_tag(nonce, Aad::from(aad), data);
        let tag = tag.expect("no piece has 64 GiB, the limit of the ciphers");
        tag.as_ref().try_into().expect("tags have 16 bytes")
    }

    /// Decrypts `data` in place. Returns false if it was changed, or if the key or `aad` differs. Its content is then
    /// undefined.
    #[must_use]
    pub fn decrypt(&self, nonce: Nonce, aad: &[u8], data: &mut [u8], tag: &[u8]) -> bool {
        let Ok(tag) = Tag::try_from(tag) else { return false };
        let nonce = ring::aead::Nonce::assume_unique_for_key(nonce);
        let result = self.0.open_in_place_separate_tag(nonce, Aad::from(aad), tag, data, 0..);
        result.is_ok()
    }
}

/// `count` new nonces.
pub fn new_nonces(random: &dyn Random, count: usize) -> Vec<Nonce> {
    let mut nonces = vec![Nonce::default(); count];
    random.fill_snapshot_safe(nonces.as_flattened_mut());
    nonces
}

/// A new nonce.
pub fn new_nonce(random: &dyn Random) -> Nonce {
    let mut nonce = Nonce::default();
    random.fill_snapshot_safe(&mut nonce);
    nonce
}

/// Encrypts a secret with another key: nonce, encrypted secret, tag.
pub fn wrap_key(
    key: &DataKey,
    random: &dyn Random,
    aad: &[u8],
    secret: &SecretKeyBytes,
) -> [u8; WRAPPED_KEY_BYTES] {
    let mut wrapped = [0; WRAPPED_KEY_BYTES];
    let nonce = new_nonce(random);
    let (nonce_and_key, tag) = wrapped.split_at_mut(NONCE_BYTES + KEY_BYTES);
    nonce_and_key[..NONCE_BYTES].copy_from_slice(&nonce);
    nonce_and_key[NONCE_BYTES..].copy_from_slice(secret.bytes());
    tag.copy_from_slice(&key.encrypt(nonce, aad, &mut nonce_and_key[NONCE_BYTES..]));
    wrapped
}

/// Length of a secret that is encrypted with another key.
pub const WRAPPED_KEY_BYTES: usize = NONCE_BYTES + KEY_BYTES + TAG_BYTES;

/// Decrypts a secret that [`wrap_key`] has encrypted. Returns `None` for another key, or if it was changed.
pub fn unwrap_key(
    key: &DataKey,
    aad: &[u8],
    wrapped: &[u8; WRAPPED_KEY_BYTES],
) -> Option<SecretKeyBytes> {
    let (nonce_and_key, tag) = wrapped.split_at(NONCE_BYTES + KEY_BYTES);
    let (nonce, encrypted) =
        nonce_and_key.split_first_chunk().expect("the head begins with the nonce");
    let mut secret = SecretKeyBytes::default();
    secret.bytes_mut().copy_from_slice(encrypted);
    key.decrypt(*nonce, aad, secret.bytes_mut(), tag).then_some(secret)
}

#[cfg(test)]
#[cfg(not(schedule_exploration))]
mod tests {
    use super::*;
    use crate::host::simulated::SimRandom;

    #[test]
    fn every_change_of_the_ciphertext_and_of_its_associated_data_is_detected() {
        let random = SimRandom::new(1);
        for cipher in [Cipher::Aes256Gcm, Cipher::ChaCha20Poly1305] {
            assert_eq!(Cipher::from_number(cipher as u32), Some(cipher));
            let key = DataKey::new(cipher, &SecretKeyBytes::random(&random));
            let nonce = new_nonce(&random);
            let mut text = *b"marked text";
            let tag = key.encrypt(nonce, b"place", &mut text);
            assert_ne!(&text, b"marked text");
            let can_decrypt = |nonce, aad: &[u8], mut text: [u8; 11], tag: &[u8]| {
                key.decrypt(nonce, aad, &mut text, tag) && &text == b"marked text"
            };
            assert!(can_decrypt(nonce, b"place", text, &tag));
            assert!(!can_decrypt(new_nonce(&random), b"place", text, &tag));
            assert!(!can_decrypt(nonce, b"other", text, &tag));
            assert!(!can_decrypt(nonce, b"place", text, &tag[1..]));
            for index in 0..text.len() {
                let mut corrupted = text;
                corrupted[index] ^= 1;
                assert!(!can_decrypt(nonce, b"place", corrupted, &tag));
            }
        }
    }

    #[test]
    fn a_wrapped_secret_opens_with_its_key_only() {
        let random = SimRandom::new(2);
        let [master, other] =
            [(); 2].map(|()| DataKey::new(Cipher::Aes256Gcm, &SecretKeyBytes::random(&random)));
        let secret = SecretKeyBytes::random(&random);
        let wrapped = wrap_key(&master, &random, b"1", &secret);
        assert_eq!(unwrap_key(&master, b"1", &wrapped), Some(secret));
        assert_eq!(unwrap_key(&master, b"2", &wrapped), None);
        assert_eq!(unwrap_key(&other, b"1", &wrapped), None);
    }
}
