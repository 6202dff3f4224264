//! Tokens consist of `bdb_`, an id of 16 hexadecimal digits, `_`, and a random secret of 64 digits. Only the hash of
//! the secret is stored.

use sha2::{Digest, Sha256};

use crate::host::Random;
use crate::text::hex;

const PREFIX: &str = "bdb_";
const ID_DIGITS: usize = 16;
const SECRET_DIGITS: usize = 64;

/// The public part of a token.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct TokenId(pub String);

/// Whether a text has the format of a BlockDB token.
pub fn has_token_format(text: &str) -> bool {
    parse(text).is_some()
}

/// Creates a token. Returns its text, its id and the hash of its secret.
pub(super) fn generate(random: &dyn Random) -> (String, TokenId, String) {
    let mut id = [0; ID_DIGITS / 2];
    let mut secret = [0; SECRET_DIGITS / 2];
    random.fill(&mut id);
    random.fill(&mut secret);
    let id = hex(&id);
    let secret = hex(&secret);
    (format!("{PREFIX}{id}_{secret}"), TokenId(id), hash(&secret))
}

/// Splits a token into its id and its secret.
pub(super) fn parse(text: &str) -> Option<(&str, &str)> {
    let (id, secret) = text.strip_prefix(PREFIX)?.split_once('_')?;
    let is_hex = |text: &str| {
        text.bytes().all(|byte| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte))
    };
    let has_valid_length = id.len() == ID_DIGITS && secret.len() == SECRET_DIGITS;
    (has_valid_length && is_hex(id) && is_hex(secret)).then_some((id, secret))
}

/// Hashes a secret for storage. A fast hash is enough because the secret has 256 random bits.
pub(super) fn hash(secret: &str) -> String {
    hex(&Sha256::digest(secret.as_bytes()))
}

/// Compares two hashes in constant time.
pub(super) fn constant_time_eq(a: &str, b: &str) -> bool {
    let difference = a.bytes().zip(b.bytes()).fold(0, |sum, (a, b)| sum | (a ^ b));
    a.len() == b.len() && difference == 0
}
