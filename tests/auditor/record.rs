//! Leaves and block headers: two CBOR arrays, with the fields in the order of the tables in the format document.

use sha2::{Digest, Sha256};

use super::Hash;
use super::cbor::{self, CborItem};

/// The leaf kinds that have rules of their own here.
pub const RECORD_KIND: u64 = 1;
const BLOCK_HEADER_KIND: u64 = 2;

/// The fields of a leaf that the auditor uses.
pub struct Leaf<'a> {
    pub kind: u64,
    pub seq: u64,
    collection_id: [u8; 16],
    pub key: Option<&'a [u8]>,
    pub revision: Option<u64>,
    time_us: i64,
    commitment: Hash,
    body_len: u64,
}

/// Decodes a leaf of version 1, or of version 2, which is a record without a key.
pub fn decode_leaf(bytes: &[u8]) -> Option<Leaf<'_>> {
    let item = cbor::decode(bytes).filter(|_| bytes.len() <= 65_535)?;
    let [
        version,
        kind,
        seq,
        collection,
        key,
        revision,
        prev_seq,
        time_us,
        schema,
        txn,
        actor,
        rest @ ..,
    ] = item.as_array()?
    else {
        return None;
    };
    let [commitment_algorithm, commitment, body_len] = rest else { return None };
    let kind = kind.as_u64().filter(|kind| *kind <= 5)?;
    let is_null =
        [key, revision, prev_seq, schema, txn, actor].map(|field| *field == CborItem::Null);
    let is_well_formed = match (version.as_u64()?, kind) {
        (1, RECORD_KIND) => !is_null[0] && !is_null[1] && !is_null[3],
        (2, RECORD_KIND) => is_null[0] && !is_null[1] && !is_null[3],
        (1, BLOCK_HEADER_KIND) => is_null == [true; 6],
        (version, _) => version == 1,
    };
    prev_seq.decode_nullable(CborItem::as_u64)?;
    schema.decode_nullable(CborItem::as_u64)?;
    txn.decode_nullable(CborItem::as_bytes)?;
    actor.decode_nullable(CborItem::as_str)?;
    // The field has one byte, but only algorithm 1 is defined.
    let commitment_algorithm = commitment_algorithm.as_u64().filter(|number| *number < 256)?;
    (is_well_formed && commitment_algorithm == 1).then_some(Leaf {
        kind,
        seq: seq.as_u64()?,
        collection_id: collection.as_byte_array()?,
        key: key.decode_nullable(CborItem::as_bytes)?,
        revision: revision.decode_nullable(CborItem::as_u64)?,
        time_us: time_us.as_i64()?,
        commitment: commitment.as_byte_array()?,
        body_len: body_len.as_u64()?,
    })
}

impl Leaf<'_> {
    /// Returns true if the leaf commits to this salt and body.
    pub fn commits_to(&self, salt: &[u8], body: &[u8]) -> bool {
        let digest = Sha256::digest([b"blockdb/body/v1\n", salt, body].concat());
        salt.len() == 16 && body.len() as u64 == self.body_len && digest[..] == self.commitment
    }

    /// Returns the key of a record with this body. Without a body, the key is empty if the leaf does not contain it.
    pub fn record_key(&self, body: Option<&[u8]>) -> Option<String> {
        match (self.key, body) {
            (Some(key), _) => std::str::from_utf8(key).ok().map(str::to_owned),
            (None, None) => Some(String::new()),
            (None, Some(body)) => {
                let key = cbor::decode_first_of_pair(body)?.as_str()?.to_owned();
                (!key.is_empty()).then_some(key)
            }
        }
    }

    /// Returns the id of the block whose header is the body of this leaf, if the header is valid here and its block
    /// contains `record`.
    pub fn containing_block_id(&self, body: &[u8], record: &Leaf<'_>) -> Option<u64> {
        let item = cbor::decode(body)?;
        let [id, previous_hash, first_seq, count, merkle_root, timestamp] = item.as_array()? else {
            return None;
        };
        previous_hash.as_byte_array::<32>()?;
        merkle_root.as_byte_array::<32>()?;
        let first_seq = first_seq.as_u64()?;
        let is_valid = self.kind == BLOCK_HEADER_KIND
            && self.collection_id == record.collection_id
            && self.commits_to(&[0; 16], body)
            && first_seq.checked_add(count.as_u64()?)? == self.seq
            && timestamp.as_i64()? == self.time_us
            && (first_seq..self.seq).contains(&record.seq);
        if is_valid { id.as_u64() } else { None }
    }
}
