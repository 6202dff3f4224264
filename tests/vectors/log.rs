//! A collection in memory, built from public parts of `blockdb::proof`. The test vectors describe it.

use blockdb::doc;
use blockdb::proof::{
    BlockHeader, BlockProof, COMMITMENT_SHA256, Checkpoint, ConsistencyProof, CoseClaims,
    CoseProof, CoseReceipt, Hash, HashSource, KeyKind, Leaf, LeafKind, Opening, Receipt,
    SigningKey, TlogProof, commitment, consistency_path, hash_leaf, inclusion_path, root_at,
};

use super::SplitMix64;
use crate::auditor::ReferenceTree;

/// The name of the database in all test vectors.
pub const DATABASE_NAME: &str = "vectors.example/shop";
/// The origin of the log in all test vectors.
pub const ORIGIN: &str = "vectors.example/shop/orders";

/// The keys of all signers.
pub struct VectorSigners {
    /// The key of the database for checkpoints.
    pub log_key: SigningKey,
    /// The key before the last rotation.
    pub previous_log_key: SigningKey,
    /// The key for COSE receipts.
    pub cose_key: SigningKey,
    /// A witness.
    pub witness: SigningKey,
    /// A witness whose key the reader does not have.
    pub unknown_witness: SigningKey,
}

impl VectorSigners {
    /// Creates all keys from one source of random numbers.
    pub fn new(rng: &mut SplitMix64) -> Self {
        let mut key = |name: &str, kind| {
            SigningKey::from_seed(name, kind, &rng.bytes()).expect("the names are good")
        };
        VectorSigners {
            log_key: key(DATABASE_NAME, KeyKind::Log),
            previous_log_key: key(DATABASE_NAME, KeyKind::Log),
            cose_key: key(DATABASE_NAME, KeyKind::Cose),
            witness: key("witness.example/one", KeyKind::Witness),
            unknown_witness: key("witness.example/other", KeyKind::Witness),
        }
    }

    /// Returns the file of verifier keys that a reader configures.
    pub fn verifier_key_file(&self) -> String {
        let keys = [&self.log_key, &self.previous_log_key, &self.cose_key, &self.witness];
        keys.iter().map(|key| format!("{}\n", key.verifier())).collect()
    }

    /// Returns the file with the database keys revoked after a checkpoint of `size` leaves.
    pub fn revoked_key_file(&self, size: u64) -> String {
        let keys =
            [&self.log_key, &self.cose_key].map(|key| format!("{} until {size}\n", key.verifier()));
        format!("{}{}{}\n", keys[0], keys[1], self.witness.verifier())
    }
}

/// A log of records with a block header after about every seventh leaf.
pub struct VectorLog {
    /// Whether the keys are in the bodies, and not in the leaves.
    has_personal_keys: bool,
    /// The bytes of all leaves.
    pub leaves: Vec<Vec<u8>>,
    /// The salt and body of each leaf, which open its commitment.
    openings: Vec<Opening>,
    /// Each block header with the sequence number of its leaf.
    headers: Vec<(u64, BlockHeader)>,
    tree: ReferenceTree,
    /// Whether checkpoints have a line of a witness whose key the reader does not have.
    pub has_unknown_witness: bool,
}

const COLLECTION_ID: [u8; 16] = *b"vectors, orders.";
const TIME_US: i64 = 1_795_496_400_000_000;

impl HashSource for VectorLog {
    fn node(&self, level: u8, index: u64) -> blockdb::Result<Hash> {
        let start = (index << level) as usize;
        Ok(self.tree.range_hash(start, start + (1 << level)))
    }
}

impl VectorLog {
    /// Creates a log of `size` leaves.
    pub fn new(size: u64, rng: &mut SplitMix64) -> Self {
        VectorLog::build(size, false, rng)
    }

    /// Creates a log of `size` leaves whose records have personal keys.
    pub fn with_personal_keys(size: u64, rng: &mut SplitMix64) -> Self {
        VectorLog::build(size, true, rng)
    }

    fn build(size: u64, has_personal_keys: bool, rng: &mut SplitMix64) -> Self {
        let mut leaves = Vec::new();
        let mut openings = Vec::new();
        let mut headers = Vec::new();
        let mut first_seq = 0;
        for seq in 0..size {
            if seq - first_seq > 4 + rng.next_below(4) {
                let hashes = leaves.iter().map(|leaf: &Vec<u8>| hash_leaf(leaf)).collect();
                let header = block_header(
                    &headers,
                    first_seq,
                    seq,
                    ReferenceTree::new(hashes).range_hash(0, seq as usize),
                );
                leaves.push(header.leaf(COLLECTION_ID, seq));
                openings.push(Opening { salt: [0; 16], body: header.body() });
                headers.push((seq, header));
                first_seq = seq + 1;
            } else {
                let mut opening = random_opening(seq, rng);
                if has_personal_keys {
                    opening.body = body_with_key(&key_for_seq(seq), &opening.body);
                }
                let key = (!has_personal_keys).then(|| key_for_seq(seq).into_bytes());
                leaves.push(encode_record_leaf(seq, key, &opening, rng));
                openings.push(opening);
            }
        }
        let tree = ReferenceTree::new(leaves.iter().map(|leaf| hash_leaf(leaf)).collect());
        VectorLog { has_personal_keys, leaves, openings, headers, tree, has_unknown_witness: false }
    }

    /// Returns true if the leaf at `seq` is a record.
    pub fn is_record(&self, seq: u64) -> bool {
        self.headers.iter().all(|(header_seq, _)| *header_seq != seq)
    }

    /// Returns the root at `size`.
    pub fn root(&self, size: u64) -> Hash {
        self.tree.range_hash(0, size as usize)
    }

    /// Returns salt and body of the leaf at `seq`.
    pub fn opening(&self, seq: u64) -> &Opening {
        &self.openings[seq as usize]
    }

    /// Returns the id of the block of the record at `seq`, if the block is sealed at `size`.
    pub fn block_id(&self, seq: u64, size: u64) -> Option<u64> {
        let header = self.headers.iter().find(|(header, _)| *header > seq && *header < size);
        header.map(|(_, header)| header.id)
    }

    /// Returns the key of the record at `seq`.
    pub fn key(&self, seq: u64) -> String {
        key_for_seq(seq)
    }

    /// Returns the unsigned checkpoint at `size`.
    pub fn checkpoint(&self, size: u64) -> Checkpoint {
        let root = root_at(self, size).expect("the tree is in memory");
        Checkpoint::new(ORIGIN, size, root).expect("the origin is good")
    }

    /// Returns the signed checkpoint at `size`.
    pub fn signed_checkpoint(&self, size: u64, signers: &VectorSigners) -> String {
        let mut note =
            self.checkpoint(size).sign(&[&signers.log_key]).expect("the key covers the origin");
        let unknown_witness = self.has_unknown_witness.then_some((&signers.unknown_witness, 7));
        let witness = (&signers.witness, 1_795_496_460);
        for (witness, time_s) in unknown_witness.into_iter().chain([witness]) {
            let line = witness.cosign(note.text(), time_s).expect("it is a witness");
            note.push(line).expect("a note has room for two more lines");
        }
        note.to_string()
    }

    /// Returns the proof of the leaf at `seq`.
    pub fn inclusion_proof(&self, seq: u64, size: u64, signers: &VectorSigners) -> TlogProof {
        let path = inclusion_path(self, seq, size).expect("the tree is in memory");
        TlogProof::new(seq, path, self.signed_checkpoint(size, signers))
            .expect("it is within the limits")
    }

    /// Returns the COSE receipt of the leaf at `seq`, or `None` for a tree of one leaf.
    pub fn cose_receipt(
        &self,
        seq: u64,
        size: u64,
        signers: &VectorSigners,
    ) -> Option<CoseReceipt> {
        let path = inclusion_path(self, seq, size).expect("the tree is in memory");
        let subject = if self.has_personal_keys { ORIGIN.to_owned() } else { self.key(seq) };
        let claims = CoseClaims { issuer: ORIGIN.to_owned(), subject };
        let proof = CoseProof::Inclusion { size, index: seq, path };
        CoseReceipt::sign(&signers.cose_key, Some(claims), proof, &self.checkpoint(size).root).ok()
    }

    /// Returns the consistency proof between `size` and `held_size`, the size of the reader's own checkpoint.
    pub fn consistency_proof(&self, held_size: u64, size: u64) -> ConsistencyProof {
        let path = consistency_path(self, held_size.min(size), held_size.max(size));
        ConsistencyProof { held_size, path: path.expect("the tree is in memory") }
    }

    /// Returns a receipt of the record at `seq`. Each bit of `part_flags` adds a part: body, COSE receipt, block, and
    /// consistency proof from `held_size`.
    pub fn receipt(
        &self,
        seq: u64,
        size: u64,
        held_size: u64,
        part_flags: u64,
        signers: &VectorSigners,
    ) -> Receipt {
        let leaf = self.leaves[seq as usize].clone();
        let mut receipt = Receipt::new(leaf, &self.inclusion_proof(seq, size, signers));
        if part_flags & 1 != 0 {
            receipt.opening = Some(self.openings[seq as usize].clone());
        }
        if part_flags & 2 != 0 {
            receipt.cose = self.cose_receipt(seq, size, signers).map(|receipt| receipt.encode());
        }
        let header = self.headers.iter().find(|(header, _)| *header > seq && *header < size);
        if let Some((header_seq, header)) = header.filter(|_| part_flags & 4 != 0) {
            receipt.block = Some(BlockProof {
                leaf: self.leaves[*header_seq as usize].clone(),
                proof: self.inclusion_proof(*header_seq, size, signers).to_string(),
                body: header.body(),
            });
        }
        if part_flags & 8 != 0 {
            receipt.since = Some(self.consistency_proof(held_size, size));
        }
        receipt
    }
}

fn key_for_seq(seq: u64) -> String {
    match seq % 3 {
        0 => format!("order-{seq:04}"),
        1 => format!("ключ/{seq}"),
        _ => format!("{seq} \u{1f4e6}"),
    }
}

fn block_header(
    headers: &[(u64, BlockHeader)],
    first_seq: u64,
    seq: u64,
    merkle_root: Hash,
) -> BlockHeader {
    BlockHeader {
        id: headers.len() as u64,
        previous_hash: headers.last().map_or([0; 32], |(seq, last)| last.hash(COLLECTION_ID, *seq)),
        first_seq,
        count: seq - first_seq,
        merkle_root,
        timestamp: TIME_US + seq as i64,
    }
}

fn random_opening(seq: u64, rng: &mut SplitMix64) -> Opening {
    let text = "x".repeat(rng.next_below(40) as usize);
    let document = doc! { "n": seq as i64, "cents": rng.next_below(100_000) as i64, "text": text };
    Opening { salt: rng.bytes(), body: document.as_bytes().to_vec() }
}

/// The body that contains key and document: a CBOR array of both.
fn body_with_key(key: &str, document: &[u8]) -> Vec<u8> {
    assert!(key.len() < 24, "the head of a longer text has more bytes");
    [&[0x82, 0x60 | key.len() as u8], key.as_bytes(), document].concat()
}

fn encode_record_leaf(
    seq: u64,
    key: Option<Vec<u8>>,
    opening: &Opening,
    rng: &mut SplitMix64,
) -> Vec<u8> {
    let revision = 1 + u64::from(rng.next_below(4) == 0);
    Leaf {
        kind: LeafKind::Record,
        seq,
        collection: COLLECTION_ID,
        key,
        revision: Some(revision),
        prev_seq: (revision > 1).then_some(seq / 2),
        time_us: TIME_US + seq as i64,
        schema: Some(rng.next_below(3)),
        txn: (rng.next_below(3) == 0).then(|| rng.bytes::<16>().to_vec()),
        actor: (rng.next_below(3) == 0).then(|| "ada@example".to_owned()),
        commit_alg: COMMITMENT_SHA256,
        commitment: commitment(&opening.salt, &opening.body),
        body_len: opening.body.len() as u64,
    }
    .encode()
}
