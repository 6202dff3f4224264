//! Bodies that contain the key of their record. In a collection with personal keys, the leaf of a record has no key.
//! Its commitment covers key and document together. So nobody can confirm a guess of the key without the salt, and an
//! erasure of the body removes the key too.
//!
//! Such a body is a CBOR array of the key, as a text, and the document, in the deterministic encoding of RFC 8949
//! section 4.2.1.

use sha2::{Digest, Sha256};

use super::{Leaf, LeafKind, LeafRef};
use crate::error::Result;
use crate::proof::{BODY_DOMAIN, Hash, integrity_error};

/// The head of an array of two items.
const PAIR_HEAD: u8 = 4 << 5 | 2;
/// The head of an empty text. The head of a short text contains its length.
const TEXT_HEAD: u8 = 3 << 5;

/// The bytes before a key of this length, and their number.
#[doc(hidden)]
pub fn keyed_body_prefix(key_bytes: u16) -> ([u8; 4], usize) {
    let [high, low] = key_bytes.to_be_bytes();
    match key_bytes {
        0..=0x17 => ([PAIR_HEAD, TEXT_HEAD | low, 0, 0], 2),
        0x18..=0xff => ([PAIR_HEAD, TEXT_HEAD | 24, low, 0], 3),
        _ => ([PAIR_HEAD, TEXT_HEAD | 25, high, low], 4),
    }
}

/// Splits a body into key and document. Returns `None` if it does not contain both.
#[doc(hidden)]
pub fn split_keyed_body(body: &[u8]) -> Option<(&[u8], &[u8])> {
    let key_bytes = match *body.get(1)? {
        head if head < TEXT_HEAD | 24 => u16::from(head.checked_sub(TEXT_HEAD)?),
        0x78 => u16::from(*body.get(2)?),
        0x79 => u16::from_be_bytes([*body.get(2)?, *body.get(3)?]),
        _ => return None,
    };
    let (head, head_bytes) = keyed_body_prefix(key_bytes);
    let rest = body.strip_prefix(&head[..head_bytes])?;
    let (key, document) = rest.split_at_checked(usize::from(key_bytes))?;
    (!key.is_empty() && !document.is_empty()).then_some((key, document))
}

/// [`commitment`](crate::proof::commitment) to the body that contains `key` and `document`.
#[doc(hidden)]
pub fn keyed_commitment(salt: &[u8; 16], key: &[u8], document: &[u8]) -> Hash {
    let (head, head_bytes) = keyed_body_prefix(key.len() as u16);
    let hash = Sha256::new().chain_update(BODY_DOMAIN).chain_update(salt);
    let hash = hash.chain_update(&head[..head_bytes]).chain_update(key).chain_update(document);
    hash.finalize().into()
}

impl LeafRef<'_> {
    /// The key and the document of a record with this body. The caller must have checked the body with
    /// [`LeafRef::check_body`].
    pub fn key_and_document<'b>(&'b self, body: &'b [u8]) -> Result<(&'b str, &'b [u8])> {
        let (key, document) = match (self.kind, self.key) {
            (LeafKind::Record, Some(key)) => (key, body),
            (LeafKind::Record, None) => split_keyed_body(body)
                .ok_or_else(|| integrity_error("it does not contain key and document"))?,
            (kind, _) => return Err(integrity_error(format!("a {kind:?} leaf has no document"))),
        };
        let key = std::str::from_utf8(key).map_err(|_| integrity_error("the key is not UTF-8"))?;
        Ok((key, document))
    }
}

/// Removes the key from the body of a record, if the body contains it.
pub(in crate::proof) fn strip_key_from_body(leaf: &Leaf, mut body: Vec<u8>) -> Vec<u8> {
    if let (LeafKind::Record, None) = (leaf.kind, &leaf.key) {
        let document_bytes =
            split_keyed_body(&body).map_or(body.len(), |(_, document)| document.len());
        body.drain(..body.len() - document_bytes);
    }
    body
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proof::commitment;

    fn keyed_body(key: &str, document: &[u8]) -> Vec<u8> {
        let (head, head_bytes) = keyed_body_prefix(key.len() as u16);
        [&head[..head_bytes], key.as_bytes(), document].concat()
    }

    #[test]
    fn a_body_gives_back_its_key_and_document() {
        for key_bytes in [1, 23, 24, 255, 256, 1024] {
            let key = "k".repeat(key_bytes);
            let body = keyed_body(&key, &[0xa0]);
            assert_eq!(split_keyed_body(&body), Some((key.as_bytes(), &[0xa0][..])));
            let mut expected_prefix = Vec::new();
            minicbor::Encoder::new(&mut expected_prefix).array(2).unwrap().str(&key).unwrap();
            assert_eq!(expected_prefix, body[..body.len() - 1], "it is CBOR");
            let expected_commitment = commitment(&[7; 16], &body);
            assert_eq!(keyed_commitment(&[7; 16], key.as_bytes(), &[0xa0]), expected_commitment);
        }
    }

    #[test]
    fn other_bodies_are_refused() {
        let valid_body = keyed_body("ada", &[0xa0]);
        for length in 0..valid_body.len() {
            assert_eq!(split_keyed_body(&valid_body[..length]), None, "{length} bytes");
        }
        let longer_head = [&[PAIR_HEAD, TEXT_HEAD | 24, 3][..], b"ada", &[0xa0]].concat();
        let bytes_for_text = [&[PAIR_HEAD, 0x43][..], b"ada", &[0xa0]].concat();
        for body in [longer_head, bytes_for_text, keyed_body("", &[0xa0]), vec![0xa0; 9]] {
            assert_eq!(split_keyed_body(&body), None, "{body:?}");
        }
    }
}
