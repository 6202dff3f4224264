//! One leaf before it is written to the ledger ([`PendingLeaf`]) and after it is read
//! ([`StoredLeaf`]). Both have the fields of the encoded leaf in `proof`. The ledger does not store
//! encoded leaves, because sequence number, collection and commitment can be recomputed.
//!
//! In a collection with personal keys, the body of a record contains the key and the document
//! (`proof/leaf/keyed_body.rs`). The ledger stores, hashes and erases such a body like any other. Readers get the key and
//! the document.
//!
//! The types repeat their fields because a common struct would fit only [`PendingLeaf`] and [`BorrowedLeaf`]:
//! [`StoredLeaf`] owns its texts, so each conversion and each reader would still name the fields one by one, at two
//! depths.

use bytes::Bytes;

use crate::document::Document;
use crate::error::{Code, Error, Result};
use crate::host::memory::{FREE_BODY_BYTES, charge_body};
use crate::limits::LEAF_BYTES_MAX;
use crate::proof::header::HEADER_SALT;
use crate::proof::{
    BlockHeader, COMMITMENT_SHA256, Hash, LeafKind, LeafRef, commitment, encode_leaf,
    keyed_body_prefix, keyed_commitment, split_keyed_body,
};

/// Total length of key, transaction and actor of one leaf. It keeps an encoded leaf within its
/// limit, because all other fields need at most 160 bytes.
const TEXT_BYTES_MAX: usize = LEAF_BYTES_MAX - 160;

/// Whether a leaf can be encoded: it has all fields that its kind needs, and its texts (the lengths
/// of key, transaction and actor) are short enough.
#[inline]
pub(in crate::ledger) fn is_encodable(
    kind: LeafKind,
    revision: Option<u64>,
    schema_version: Option<u64>,
    text_lengths: [Option<usize>; 3],
) -> bool {
    let has_required_fields = match kind {
        LeafKind::Record => revision.is_some() && schema_version.is_some(),
        LeafKind::BlockHeader => false,
        _ => true,
    };
    has_required_fields && text_lengths.into_iter().flatten().sum::<usize>() <= TEXT_BYTES_MAX
}

/// One leaf to seal, with borrowed data.
#[derive(Clone, Copy, Debug)]
pub struct PendingLeaf<'a> {
    /// The kind of the leaf. It is never a block header; sealing creates that leaf.
    pub kind: LeafKind,
    /// The record's key, unless the body contains it.
    pub key: Option<&'a [u8]>,
    /// The record's revision, from 1.
    pub revision: Option<u64>,
    /// Sequence number of the key's previous revision.
    pub prev_seq: Option<u64>,
    /// Microseconds since 1970, UTC.
    pub time_us: i64,
    /// The schema version with which the body was checked.
    pub schema_version: Option<u64>,
    /// The transaction that wrote the leaf.
    pub txn: Option<&'a [u8]>,
    /// The principal that wrote the leaf.
    pub actor: Option<&'a str>,
    /// The random salt of the commitment.
    pub salt: [u8; 16],
    /// The document, or key and document.
    pub body: &'a [u8],
    /// `proof::commitment(&salt, body)`.
    pub commitment: Hash,
}

impl<'a> PendingLeaf<'a> {
    /// The leaf as `proof` encodes it.
    pub(in crate::ledger) fn leaf_ref(&self, collection_id: [u8; 16], seq: u64) -> LeafRef<'a> {
        LeafRef {
            kind: self.kind,
            seq,
            collection: collection_id,
            key: self.key,
            revision: self.revision,
            prev_seq: self.prev_seq,
            time_us: self.time_us,
            schema: self.schema_version,
            txn: self.txn,
            actor: self.actor,
            commit_alg: COMMITMENT_SHA256,
            commitment: self.commitment,
            body_len: self.body.len() as u64,
        }
    }
}

/// The state of a leaf's body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LedgerBodySlot {
    /// The body and its salt.
    Live {
        /// The commitment's salt.
        salt: [u8; 16],
        /// The document. This is a slice of the cached frame, not a copy.
        body: Bytes,
    },
    /// The body was erased. The commitment still proves its former content.
    Erased(Hash),
    /// The leaf is a block header. Its body is computed from these fields.
    Header(Box<BlockHeader>),
    /// The caller did not request the body.
    Skipped,
}

/// One leaf as stored in the ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredLeaf {
    /// Its position in the collection's Merkle log.
    pub seq: u64,
    /// The kind of the leaf.
    pub kind: LeafKind,
    /// The record's key. `None` for other kinds, and if an erasure has removed the key.
    pub key: Option<Bytes>,
    /// Whether the leaf has no key, because `key` and the document in `body_slot` are its body.
    pub is_key_in_body: bool,
    /// The record's revision, from 1.
    pub revision: Option<u64>,
    /// Sequence number of the key's previous revision.
    pub prev_seq: Option<u64>,
    /// Microseconds since 1970, UTC.
    pub time_us: i64,
    /// The schema version with which the body was checked.
    pub schema_version: Option<u64>,
    /// The transaction that wrote the leaf.
    pub txn: Option<Bytes>,
    /// The principal that wrote the leaf.
    pub actor: Option<String>,
    /// The commitment algorithm.
    pub commitment_algorithm: u8,
    /// Length of the body, as in the leaf. It is known even if the body was erased.
    pub body_len: u64,
    /// The document or its state.
    pub body_slot: LedgerBodySlot,
}

/// The body of a [`BorrowedLeaf`].
#[derive(Clone, Copy, Debug)]
pub enum BorrowedBody<'a> {
    /// The document.
    Live {
        /// The memory that contains the document. `slice_ref` returns a reference that can be kept.
        backing_bytes: &'a Bytes,
        /// The document, as a part of `backing_bytes`.
        body: &'a [u8],
    },
    /// The body was erased.
    Erased,
    /// The leaf has no document, or it was not read.
    Missing,
}

/// A stored leaf whose texts and body are borrowed. A reader that converts each leaf at once need
/// not count references to its frames.
#[derive(Clone, Copy, Debug)]
pub struct BorrowedLeaf<'a> {
    /// Its position in the collection's Merkle log.
    pub seq: u64,
    /// The kind of the leaf.
    pub kind: LeafKind,
    /// The record's key.
    pub key: Option<&'a [u8]>,
    /// The record's revision, from 1.
    pub revision: Option<u64>,
    /// Sequence number of the key's previous revision.
    pub prev_seq: Option<u64>,
    /// Microseconds since 1970, UTC.
    pub time_us: i64,
    /// The schema version with which the body was checked.
    pub schema_version: Option<u64>,
    /// The transaction that wrote the leaf.
    pub txn: Option<&'a [u8]>,
    /// The principal that wrote the leaf.
    pub actor: Option<&'a str>,
    /// Length of the body. It is known even if the body was erased.
    pub body_len: u64,
    /// The body or its state.
    pub body: BorrowedBody<'a>,
}

impl BorrowedLeaf<'_> {
    /// Takes the key out of the body, like [`StoredLeaf::move_key_out_of_body`].
    #[inline]
    pub(in crate::ledger) fn extract_key_from_body(&mut self) -> bool {
        if self.key.is_some() || self.kind != LeafKind::Record {
            return true;
        }
        let BorrowedBody::Live { backing_bytes: owner, body } = self.body else { return true };
        let Some((key, document)) = split_keyed_body(body) else { return false };
        self.key = Some(key);
        self.body = BorrowedBody::Live { backing_bytes: owner, body: document };
        true
    }

    /// The leaf that closes a block. All its fields follow from the header.
    pub(in crate::ledger) fn from_header(header: &BlockHeader) -> BorrowedLeaf<'static> {
        BorrowedLeaf {
            seq: header.first_seq + header.count,
            kind: LeafKind::BlockHeader,
            key: None,
            revision: None,
            prev_seq: None,
            time_us: header.timestamp,
            schema_version: None,
            txn: None,
            actor: None,
            body_len: header.body().len() as u64,
            body: BorrowedBody::Missing,
        }
    }

    /// Converts the leaf into an owned one without a body. `to_owned` copies or slices the key and the transaction
    /// id.
    #[inline]
    pub(in crate::ledger) fn into_stored(self, to_owned: impl Fn(&[u8]) -> Bytes) -> StoredLeaf {
        StoredLeaf {
            seq: self.seq,
            kind: self.kind,
            key: self.key.map(&to_owned),
            is_key_in_body: false,
            revision: self.revision,
            prev_seq: self.prev_seq,
            time_us: self.time_us,
            schema_version: self.schema_version,
            txn: self.txn.map(&to_owned),
            actor: self.actor.map(str::to_owned),
            commitment_algorithm: COMMITMENT_SHA256,
            body_len: self.body_len,
            body_slot: LedgerBodySlot::Skipped,
        }
    }
}

impl StoredLeaf {
    /// The leaf that closes a block. All its fields follow from the header.
    pub(in crate::ledger) fn from_header(header: BlockHeader) -> StoredLeaf {
        let leaf = BorrowedLeaf::from_header(&header).into_stored(Bytes::copy_from_slice);
        StoredLeaf { body_slot: LedgerBodySlot::Header(Box::new(header)), ..leaf }
    }

    /// The leaf with borrowed texts and body.
    pub fn as_borrowed(&self) -> BorrowedLeaf<'_> {
        BorrowedLeaf {
            seq: self.seq,
            kind: self.kind,
            key: self.key.as_deref(),
            revision: self.revision,
            prev_seq: self.prev_seq,
            time_us: self.time_us,
            schema_version: self.schema_version,
            txn: self.txn.as_deref(),
            actor: self.actor.as_deref(),
            body_len: self.body_len,
            body: match &self.body_slot {
                LedgerBodySlot::Live { body, .. } => {
                    BorrowedBody::Live { backing_bytes: body, body }
                }
                LedgerBodySlot::Erased(_) => BorrowedBody::Erased,
                LedgerBodySlot::Header(_) | LedgerBodySlot::Skipped => BorrowedBody::Missing,
            },
        }
    }

    /// Whether the document was erased.
    pub fn is_erased(&self) -> bool {
        matches!(self.body_slot, LedgerBodySlot::Erased(_))
    }

    /// Returns the document of a record. `None` for other leaves, and if the document is erased or was not read.
    pub fn record_document(&self) -> Option<Document> {
        let (LeafKind::Record, LedgerBodySlot::Live { body, .. }) = (self.kind, &self.body_slot)
        else {
            return None;
        };
        Some(Document::from_trusted(body.clone()))
    }

    /// The leaf without salt and document. If the key was in the body, it is removed too.
    pub fn into_erased(mut self) -> StoredLeaf {
        self.erase();
        self
    }

    /// Charges the body of a leaf that does not come from the ledger, as the ledger would.
    #[inline]
    pub(crate) fn into_charged(mut self) -> Result<StoredLeaf> {
        if let LedgerBodySlot::Live { body, .. } = &mut self.body_slot
            && body.len() > FREE_BODY_BYTES
        {
            *body = charge_body(body.len(), || Ok(body.clone()))?;
        }
        Ok(self)
    }

    /// Replaces the leaf by [`StoredLeaf::into_erased`].
    pub(in crate::ledger) fn erase(&mut self) {
        if let LedgerBodySlot::Live { .. } = self.body_slot
            && let Some(commitment) = self.commitment()
        {
            self.body_slot = LedgerBodySlot::Erased(commitment);
            if std::mem::take(&mut self.is_key_in_body) {
                self.key = None;
            }
        }
    }

    /// Whether only the body contains the key.
    #[inline]
    pub(in crate::ledger) fn needs_key_from_body(&self) -> bool {
        self.key.is_none() && self.kind == LeafKind::Record
    }

    /// Takes the key out of the body, if it is there, so that readers get key and document. Returns false if the body
    /// is malformed.
    #[inline]
    pub(in crate::ledger) fn move_key_out_of_body(&mut self) -> bool {
        !self.needs_key_from_body() || self.split_body()
    }

    fn split_body(&mut self) -> bool {
        let LedgerBodySlot::Live { body, .. } = &mut self.body_slot else { return true };
        let Some((key, document)) = split_keyed_body(body) else { return false };
        let key = body.slice_ref(key);
        let document = body.slice_ref(document);
        *body = document;
        self.key = Some(key);
        self.is_key_in_body = true;
        true
    }

    /// The body as it was hashed: as stored for a record, encoded again for a header, `None` if erased or skipped.
    pub fn body(&self) -> Option<Bytes> {
        match (&self.body_slot, &self.key) {
            (LedgerBodySlot::Live { body, .. }, Some(key)) if self.is_key_in_body => {
                let (head, head_bytes) = keyed_body_prefix(key.len() as u16);
                Some(Bytes::from([&head[..head_bytes], key, body].concat()))
            }
            (LedgerBodySlot::Live { body, .. }, _) => Some(body.clone()),
            (LedgerBodySlot::Header(header), _) => Some(Bytes::from(header.body())),
            (LedgerBodySlot::Erased(_) | LedgerBodySlot::Skipped, _) => None,
        }
    }

    /// The commitment in the leaf. It is computed from salt and body, or stored if they were
    /// erased. `None` if the body was skipped.
    pub fn commitment(&self) -> Option<Hash> {
        match (&self.body_slot, &self.key) {
            (LedgerBodySlot::Live { salt, body }, Some(key)) if self.is_key_in_body => {
                Some(keyed_commitment(salt, key, body))
            }
            (LedgerBodySlot::Live { salt, body }, _) => Some(commitment(salt, body)),
            (LedgerBodySlot::Erased(commitment), _) => Some(*commitment),
            (LedgerBodySlot::Header(header), _) => Some(commitment(&HEADER_SALT, &header.body())),
            (LedgerBodySlot::Skipped, _) => None,
        }
    }

    /// Appends the encoded leaf, whose hash is in the Merkle log. Returns `invalid_argument` if the leaf was read
    /// without its body.
    pub fn encode(&self, collection_id: [u8; 16], out: &mut Vec<u8>) -> Result<()> {
        if let LedgerBodySlot::Header(header) = &self.body_slot {
            out.extend_from_slice(&header.leaf(collection_id, self.seq));
            return Ok(());
        }
        let commitment = self.commitment().ok_or_else(StoredLeaf::missing_body_error)?;
        encode_leaf(&self.leaf_ref(collection_id, commitment), out);
        Ok(())
    }

    /// The error for a leaf that was read without its body although the body is needed.
    pub(in crate::ledger) fn missing_body_error() -> Error {
        Error::new(Code::InvalidArgument, "the leaf was read without its body")
    }

    /// The leaf as `proof` encodes it, with a commitment that the caller has already computed.
    pub(in crate::ledger) fn leaf_ref(
        &self,
        collection_id: [u8; 16],
        commitment: Hash,
    ) -> LeafRef<'_> {
        LeafRef {
            kind: self.kind,
            seq: self.seq,
            collection: collection_id,
            key: self.key.as_deref().filter(|_| !self.is_key_in_body),
            revision: self.revision,
            prev_seq: self.prev_seq,
            time_us: self.time_us,
            schema: self.schema_version,
            txn: self.txn.as_deref(),
            actor: self.actor.as_deref(),
            commit_alg: self.commitment_algorithm,
            commitment,
            body_len: self.body_len,
        }
    }
}

/// The amount that a group of leaves adds to a [`crate::ledger::LedgerPosition`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::ledger) struct LeafTotals {
    pub record_count: u64,
    pub key_count: u64,
    pub body_bytes: u64,
    pub last_time_us: i64,
    /// Length of encoded leaves and bodies. It determines when a new segment begins.
    pub raw_bytes: u64,
}

impl LeafTotals {
    /// Counts one leaf.
    pub fn add(&mut self, kind: LeafKind, revision: Option<u64>, time_us: i64, body_bytes: u64) {
        if kind == LeafKind::Record {
            self.record_count += 1;
            self.key_count += u64::from(revision == Some(1));
            self.body_bytes += body_bytes;
        }
        self.last_time_us = self.last_time_us.max(time_us);
    }

    /// Counts the leaves of `other`.
    pub fn merge(&mut self, other: &LeafTotals) {
        self.record_count += other.record_count;
        self.key_count += other.key_count;
        self.body_bytes += other.body_bytes;
        self.raw_bytes += other.raw_bytes;
        self.last_time_us = self.last_time_us.max(other.last_time_us);
    }
}
