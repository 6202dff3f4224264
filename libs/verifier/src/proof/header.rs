//! The header that closes a block. It is stored as the body of a separate leaf. It contains the
//! root of all leaves before it and the hash of the previous header, so the log and the chain of
//! headers commit to each other. Proofs use only the tree.

use minicbor::{Decoder, Encoder};

use super::leaf::{COMMITMENT_SHA256, LeafKind, LeafRef, encode_leaf, to_byte_array};
use super::{Hash, commitment, hash_leaf, integrity_error};
use crate::error::Result;

/// The salt of a header's commitment. It is constant because a header contains nothing secret.
pub const HEADER_SALT: [u8; 16] = [0; 16];
/// The longest body: an array head, two hashes with heads, and four numbers of nine bytes.
pub const HEADER_BODY_BYTES_MAX: usize = 1 + 2 * 34 + 4 * 9;

/// The header of one block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockHeader {
    /// The position of the block in the chain.
    pub id: u64,
    /// The [`BlockHeader::hash`] of the previous block; zeros in the first block.
    pub previous_hash: Hash,
    /// Sequence number of the first leaf in the block.
    pub first_seq: u64,
    /// The number of leaves in the block, without the header.
    pub count: u64,
    /// The root of the tree of all leaves before the header.
    pub merkle_root: Hash,
    /// The time of sealing, in microseconds since 1970, UTC.
    pub timestamp: i64,
}

impl BlockHeader {
    /// The deterministic CBOR array `[id, previous_hash, first_seq, count, merkle_root, timestamp]`.
    pub fn body(&self) -> Vec<u8> {
        let mut body = Vec::with_capacity(HEADER_BODY_BYTES_MAX);
        self.write(&mut Encoder::new(&mut body)).expect("writing to a vector cannot fail");
        body
    }

    fn write(
        &self,
        encoder: &mut Encoder<&mut Vec<u8>>,
    ) -> Result<(), minicbor::encode::Error<std::convert::Infallible>> {
        encoder.array(6)?.u64(self.id)?.bytes(&self.previous_hash)?;
        encoder.u64(self.first_seq)?.u64(self.count)?.bytes(&self.merkle_root)?;
        encoder.i64(self.timestamp)?.ok()
    }

    /// Decodes a body. Accepts only the exact bytes of [`BlockHeader::body`].
    pub fn decode(body: &[u8]) -> Result<Self> {
        let header = BlockHeader::read(&mut Decoder::new(body))
            .map_err(|error| integrity_error(format!("not a block header: {error}")))?;
        if header.body() != body {
            return Err(integrity_error("not the canonical encoding of a block header"));
        }
        Ok(header)
    }

    fn read(decoder: &mut Decoder<'_>) -> Result<Self, minicbor::decode::Error> {
        if decoder.array()? != Some(6) {
            return Err(minicbor::decode::Error::message("not an array of six"));
        }
        Ok(BlockHeader {
            id: decoder.u64()?,
            previous_hash: to_byte_array(decoder.bytes()?)?,
            first_seq: decoder.u64()?,
            count: decoder.u64()?,
            merkle_root: to_byte_array(decoder.bytes()?)?,
            timestamp: decoder.i64()?,
        })
    }

    /// The encoded leaf at `seq` of `collection` that contains this header.
    pub fn leaf(&self, collection: [u8; 16], seq: u64) -> Vec<u8> {
        let body = self.body();
        let leaf = LeafRef {
            kind: LeafKind::BlockHeader,
            seq,
            collection,
            key: None,
            revision: None,
            prev_seq: None,
            time_us: self.timestamp,
            schema: None,
            txn: None,
            actor: None,
            commit_alg: COMMITMENT_SHA256,
            commitment: commitment(&HEADER_SALT, &body),
            body_len: body.len() as u64,
        };
        let mut out = Vec::new();
        encode_leaf(&leaf, &mut out);
        out
    }

    /// The hash of the header's leaf, which serves as the hash of the block.
    pub fn hash(&self, collection: [u8; 16], seq: u64) -> Hash {
        hash_leaf(&self.leaf(collection, seq))
    }
}
