//! The limits of documents and proofs, each with its reason. Sizes are in bytes unless the name says otherwise.

/// A document in canonical encoding. Store larger values in object storage, and their hash here.
pub const DOCUMENT_BYTES_MAX: usize = 16 << 20;
/// Nesting of arrays and objects in a document. Bounds the recursion of every decoder.
pub const DOCUMENT_DEPTH_MAX: usize = 100;
/// A key. Every leaf, table entry and index entry contains it, and leaves must stay below 64 KiB.
pub const KEY_BYTES_MAX: usize = 1024;
/// The body of a record's leaf: a document, and in a collection with personal keys also the key with its head.
pub const BODY_BYTES_MAX: usize = DOCUMENT_BYTES_MAX + KEY_BYTES_MAX + 4;
/// A leaf of the Merkle log. Bundles of C2SP tlog-tiles store its length in 16 bits.
pub const LEAF_BYTES_MAX: usize = 65_535;
/// Secondary indexes of a collection. Every write computes and stores the entries of each.
pub const INDEXES_MAX: usize = 64;
/// A key name or checkpoint origin. C2SP tlog-cosignature stores their lengths in one byte.
pub const KEY_NAME_BYTES_MAX: usize = 255;
/// Signature lines of a note. C2SP signed-note requires at least 16; other readers stop at 100.
pub const NOTE_SIGNATURES_MAX: usize = 100;
/// A new completeness proof reaches at least this close to the present. It is also the least time between
/// the leaves that proof requests add to a collection without writes.
pub const PROOF_FRESHNESS_US: i64 = 60_000_000;
/// A signed note: 100 post-quantum signatures of 2.4 KiB in base64, with their names.
pub const NOTE_BYTES_MAX: usize = 512 << 10;
/// The `extra` line of a tlog-proof before base64. Other readers accept lines of up to 64 KiB.
pub const TLOG_PROOF_EXTRA_BYTES_MAX: usize = 48 << 10;
/// A tlog-proof: a note, an `extra` line, and less than 4 KiB of hashes.
pub const TLOG_PROOF_BYTES_MAX: usize = NOTE_BYTES_MAX + (72 << 10);
/// A COSE receipt: 63 hashes, the names in its claims, and space for longer headers.
pub const COSE_RECEIPT_BYTES_MAX: usize = 8 << 10;
/// A receipt: a body, two leaves, two proofs, a block header, and less than 8 KiB of other
/// data.
pub const RECEIPT_BYTES_MAX: usize = BODY_BYTES_MAX
    + 2 * (LEAF_BYTES_MAX + TLOG_PROOF_BYTES_MAX)
    + COSE_RECEIPT_BYTES_MAX
    + (8 << 10);
/// Keys in a file of verifier keys. A revoked key has two lines for each log, so a database with thousands of
/// collections needs tens of thousands. Every signature of a note is compared with each of them.
pub const VERIFIER_KEYS_MAX: usize = 100_000;
/// A file of verifier keys: the maximum number of keys with the longest names, and comments.
pub const VERIFIER_KEYS_BYTES_MAX: u64 = 40 << 20;
/// A dotted path. The same limit as for a key.
pub const FIELD_PATH_BYTES_MAX: usize = 1024;
/// Fields of one index. With [`INDEX_VALUE_BYTES_MAX`], it keeps index keys below about 16 KiB.
pub const INDEX_FIELDS_MAX: usize = 16;
/// One encoded value in an index key. Indexes are meant for short values.
pub const INDEX_VALUE_BYTES_MAX: usize = 1024;
/// Length of a text that counts as a number. With at most three digits of an exponent, it bounds the size of a sum.
pub const DECIMAL_TEXT_BYTES_MAX: usize = 1000;
