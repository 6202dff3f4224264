//! A collection in memory, built from public parts of the module `proof`. The test vectors describe it.

use blockdb::doc;
use blockdb::proof::{
    BlockHeader, BlockProof, COMMITMENT_SHA256, Checkpoint, ConsistencyProof, CoseClaims,
    CoseProof, CoseReceipt, Hash, HashSource, KeyKind, Leaf, LeafKind, Opening, Receipt,
    SigningKey, TlogProof, commitment, consistency_path, hash_leaf, inclusion_path, root_at,
};

use super::Chance;
use crate::auditor::Tree;

/// The name of the database in all test vectors.
pub const DATABASE: &str = "vectors.example/shop";
/// The origin of the log in all test vectors.
pub const ORIGIN: &str = "vectors.example/shop/orders";

/// The keys of all signers.
pub struct Signers {
    /// The key of the database for checkpoints.
    pub log: SigningKey,
    /// The key before the last rotation.
    pub older: SigningKey,
    /// The key for COSE receipts.
    pub cose: SigningKey,
    /// A witness.
    pub witness: SigningKey,
    /// A witness whose key the reader does not have.
    pub stranger: SigningKey,
}

impl Signers {
    /// Creates all keys from one source of random numbers.
    pub fn new(chance: &mut Chance) -> Self {
        let mut key = |name: &str, kind| {
            SigningKey::from_seed(name, kind, &chance.bytes()).expect("the names are good")
        };
        Signers {
            log: key(DATABASE, KeyKind::Log),
            older: key(DATABASE, KeyKind::Log),
            cose: key(DATABASE, KeyKind::Cose),
            witness: key("witness.example/one", KeyKind::Witness),
            stranger: key("witness.example/other", KeyKind::Witness),
        }
    }

    /// Returns the file of verifier keys that a reader configures.
    pub fn file(&self) -> String {
        let keys = [&self.log, &self.older, &self.cose, &self.witness];
        keys.iter().map(|key| format!("{}\n", key.verifier())).collect()
    }

    /// Returns the file with the database keys revoked after a checkpoint of `size` leaves.
    pub fn revoked_file(&self, size: u64) -> String {
        let keys = [&self.log, &self.cose].map(|key| format!("{} until {size}\n", key.verifier()));
        format!("{}{}{}\n", keys[0], keys[1], self.witness.verifier())
    }
}

/// A log of records with a block header after about every seventh leaf.
pub struct Log {
    /// Whether the keys are in the bodies, and not in the leaves.
    has_personal_keys: bool,
    /// The bytes of all leaves.
    pub leaves: Vec<Vec<u8>>,
    openings: Vec<Opening>,
    headers: Vec<(u64, BlockHeader)>,
    tree: Tree,
    /// Whether checkpoints have a line of a witness whose key the reader does not have.
    pub has_stranger: bool,
}

const COLLECTION: [u8; 16] = *b"vectors, orders.";
const TIME_US: i64 = 1_795_496_400_000_000;

impl HashSource for Log {
    fn node(&self, level: u8, index: u64) -> blockdb::Result<Hash> {
        let start = (index << level) as usize;
        Ok(self.tree.hash(start, start + (1 << level)))
    }
}

impl Log {
    /// Creates a log of `size` leaves.
    pub fn new(size: u64, chance: &mut Chance) -> Self {
        Log::with(size, false, chance)
    }

    /// Creates a log of `size` leaves whose records have personal keys.
    pub fn with_personal_keys(size: u64, chance: &mut Chance) -> Self {
        Log::with(size, true, chance)
    }

    fn with(size: u64, has_personal_keys: bool, chance: &mut Chance) -> Self {
        let mut leaves = Vec::new();
        let mut openings = Vec::new();
        let mut headers = Vec::new();
        let mut first_seq = 0;
        for seq in 0..size {
            if seq - first_seq > 4 + chance.below(4) {
                let hashes = leaves.iter().map(|leaf: &Vec<u8>| hash_leaf(leaf)).collect();
                let header =
                    header(&headers, first_seq, seq, Tree::new(hashes).hash(0, seq as usize));
                leaves.push(header.leaf(COLLECTION, seq));
                openings.push(Opening { salt: [0; 16], body: header.body() });
                headers.push((seq, header));
                first_seq = seq + 1;
            } else {
                let mut opening = opening(seq, chance);
                if has_personal_keys {
                    opening.body = keyed(&key_of(seq), &opening.body);
                }
                let key = (!has_personal_keys).then(|| key_of(seq).into_bytes());
                leaves.push(record(seq, key, &opening, chance));
                openings.push(opening);
            }
        }
        let tree = Tree::new(leaves.iter().map(|leaf| hash_leaf(leaf)).collect());
        Log { has_personal_keys, leaves, openings, headers, tree, has_stranger: false }
    }

    /// Returns true if the leaf at `seq` is a record.
    pub fn is_record(&self, seq: u64) -> bool {
        self.headers.iter().all(|(header, _)| *header != seq)
    }

    /// Returns the root at `size`.
    pub fn root(&self, size: u64) -> Hash {
        self.tree.hash(0, size as usize)
    }

    /// Returns salt and body of the leaf at `seq`.
    pub fn opening(&self, seq: u64) -> &Opening {
        &self.openings[seq as usize]
    }

    /// Returns the id of the block of the record at `seq`, if the block is sealed at `size`.
    pub fn block(&self, seq: u64, size: u64) -> Option<u64> {
        let header = self.headers.iter().find(|(header, _)| *header > seq && *header < size);
        header.map(|(_, header)| header.id)
    }

    /// Returns the key of the record at `seq`.
    pub fn key(&self, seq: u64) -> String {
        key_of(seq)
    }

    /// Returns the unsigned checkpoint at `size`.
    pub fn head(&self, size: u64) -> Checkpoint {
        let root = root_at(self, size).expect("the tree is in memory");
        Checkpoint::new(ORIGIN, size, root).expect("the origin is good")
    }

    /// Returns the signed checkpoint at `size`.
    pub fn note(&self, size: u64, signers: &Signers) -> String {
        let mut note = self.head(size).sign(&[&signers.log]).expect("the key covers the origin");
        let stranger = self.has_stranger.then_some((&signers.stranger, 7));
        let witness = (&signers.witness, 1_795_496_460);
        for (witness, time_s) in stranger.into_iter().chain([witness]) {
            let line = witness.cosign(note.text(), time_s).expect("it is a witness");
            note.push(line).expect("a note has room for two more lines");
        }
        note.to_string()
    }

    /// Returns the proof of the leaf at `seq`.
    pub fn proof(&self, seq: u64, size: u64, signers: &Signers) -> TlogProof {
        let path = inclusion_path(self, seq, size).expect("the tree is in memory");
        TlogProof::new(seq, path, self.note(size, signers)).expect("it is within the limits")
    }

    /// Returns the COSE receipt of the leaf at `seq`, or `None` for a tree of one leaf.
    pub fn cose(&self, seq: u64, size: u64, signers: &Signers) -> Option<CoseReceipt> {
        let path = inclusion_path(self, seq, size).expect("the tree is in memory");
        let subject = if self.has_personal_keys { ORIGIN.to_owned() } else { self.key(seq) };
        let claims = CoseClaims { issuer: ORIGIN.to_owned(), subject };
        let proof = CoseProof::Inclusion { size, index: seq, path };
        CoseReceipt::sign(&signers.cose, Some(claims), proof, &self.head(size).root).ok()
    }

    /// Returns the consistency proof between two sizes.
    pub fn since(&self, held: u64, size: u64) -> ConsistencyProof {
        let path = consistency_path(self, held.min(size), held.max(size));
        ConsistencyProof { held_size: held, path: path.expect("the tree is in memory") }
    }

    /// Returns a receipt of the record at `seq`. Each bit of `parts` adds a part: body, COSE receipt, block, and
    /// consistency proof from `held`.
    pub fn receipt(
        &self,
        seq: u64,
        size: u64,
        held: u64,
        parts: u64,
        signers: &Signers,
    ) -> Receipt {
        let leaf = self.leaves[seq as usize].clone();
        let mut receipt = Receipt::new(leaf, &self.proof(seq, size, signers));
        if parts & 1 != 0 {
            receipt.opening = Some(self.openings[seq as usize].clone());
        }
        if parts & 2 != 0 {
            receipt.cose = self.cose(seq, size, signers).map(|receipt| receipt.encode());
        }
        let header = self.headers.iter().find(|(header, _)| *header > seq && *header < size);
        if let Some((header_seq, header)) = header.filter(|_| parts & 4 != 0) {
            receipt.block = Some(BlockProof {
                leaf: self.leaves[*header_seq as usize].clone(),
                proof: self.proof(*header_seq, size, signers).to_string(),
                body: header.body(),
            });
        }
        if parts & 8 != 0 {
            receipt.since = Some(self.since(held, size));
        }
        receipt
    }
}

fn key_of(seq: u64) -> String {
    match seq % 3 {
        0 => format!("order-{seq:04}"),
        1 => format!("ключ/{seq}"),
        _ => format!("{seq} \u{1f4e6}"),
    }
}

fn header(
    headers: &[(u64, BlockHeader)],
    first_seq: u64,
    seq: u64,
    merkle_root: Hash,
) -> BlockHeader {
    BlockHeader {
        id: headers.len() as u64,
        previous_hash: headers.last().map_or([0; 32], |(seq, last)| last.hash(COLLECTION, *seq)),
        first_seq,
        count: seq - first_seq,
        merkle_root,
        timestamp: TIME_US + seq as i64,
    }
}

fn opening(seq: u64, chance: &mut Chance) -> Opening {
    let text = "x".repeat(chance.below(40) as usize);
    let document = doc! { "n": seq as i64, "cents": chance.below(100_000) as i64, "text": text };
    Opening { salt: chance.bytes(), body: document.as_bytes().to_vec() }
}

/// The body that contains key and document: a CBOR array of both.
fn keyed(key: &str, document: &[u8]) -> Vec<u8> {
    assert!(key.len() < 24, "the head of a longer text has more bytes");
    [&[0x82, 0x60 | key.len() as u8], key.as_bytes(), document].concat()
}

fn record(seq: u64, key: Option<Vec<u8>>, opening: &Opening, chance: &mut Chance) -> Vec<u8> {
    let revision = 1 + u64::from(chance.below(4) == 0);
    Leaf {
        kind: LeafKind::Record,
        seq,
        collection: COLLECTION,
        key,
        revision: Some(revision),
        prev_seq: (revision > 1).then_some(seq / 2),
        time_us: TIME_US + seq as i64,
        schema: Some(chance.below(3)),
        txn: (chance.below(3) == 0).then(|| chance.bytes::<16>().to_vec()),
        actor: (chance.below(3) == 0).then(|| "ada@example".to_owned()),
        commit_alg: COMMITMENT_SHA256,
        commitment: commitment(&opening.salt, &opening.body),
        body_len: opening.body.len() as u64,
    }
    .encode()
}
