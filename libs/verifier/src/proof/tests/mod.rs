//! Tests of proofs, one file per format, and their common parts: hexadecimal conversion, the
//! fixture that third-party verifiers accept, and a small log of records with all of its proofs.

mod batch;
mod checkpoints;
mod cose;
mod cosignatures;
mod documented;
mod keys;
mod leaves;
mod notes;
mod ranges;
mod receipts;
mod reference_tree;
mod tiles;
mod tlog_proofs;
mod tree;
mod vectors;
mod witnesses;

use super::*;
use crate::error::{Code, Result};
use crate::text::hex;

pub(super) fn unhex(text: &str) -> Vec<u8> {
    let text: String = text.split_whitespace().collect();
    (0..text.len())
        .step_by(2)
        .map(|offset| u8::from_str_radix(&text[offset..offset + 2], 16).unwrap())
        .collect()
}

pub(super) fn hash_from_hex(text: &str) -> Hash {
    unhex(text).try_into().unwrap()
}

pub(super) fn is_integrity_violation<T>(outcome: Result<T>) -> bool {
    outcome.is_err_and(|error| error.code() == Code::IntegrityViolation)
}

/// The fixture of five leaves, which eight third-party verifiers accept. The seed of the log is 00
/// 01 … 1f, that of the witness 20 … 3f.
pub(super) mod fixture {
    use super::*;

    pub const ORIGIN: &str = "blockdb.example/orders";
    pub const LOG_VERIFIER_KEY: &str =
        "blockdb.example/orders+b47e2f55+AQOhB7/zzhC+HXDdGOdLwJln5NYwm6UNXx3chmQSVTG4";
    pub const WITNESS_VERIFIER_KEY: &str =
        "witness.example/w1+20324abe+BCmsuuFBvMrwsi4alNNNC8c2HlJtC/4SyJeUvJMilm3X";
    pub const WITNESS_TIME_S: u64 = 1_767_225_600;
    pub const ROOT_AT_SIZE_3: &str =
        "aeb6bcfe274b70a14fb067a5e5578264db0fa9b51af5e0ba159158f329e06e77";
    pub const ROOT_AT_SIZE_5: &str =
        "4e3bbb1f7b478dcfe71fb631631519a3bca12c9aefca1612bfce4c13a86264d4";
    pub const TLOG_PROOF: &str = "c2sp.org/tlog-proof@v1\n\
        index 3\n\
        ApjRIpBtz8EIkstTpzmS/FufST6kybrbJ7eRtBJ6f+c=\n\
        +sVCA+fMaWzw38tCySodnbr3CtnmIfS9jZhmLwDjwSU=\n\
        vBoGQ7EuTS18d5GPROD095qDi2z57FtcKD4fTYhZnms=\n\
        \n\
        blockdb.example/orders\n\
        5\n\
        Tju7H3tHjc/nH7YxYxUZo7yhLJrvyhYSv85ME6hiZNQ=\n\
        \n\
        \u{2014} blockdb.example/orders tH4vVShI8t7hBHNqMIWnalRgsgTpWockKDCJQVutvpLFeFzea/kcNlG+7M8VNS62wvzESRbDeMmXG5WS3Wh6CoP0EQY=\n\
        \u{2014} witness.example/w1 IDJKvgAAAABpVbkAhHwAFjNXolBhwIaC9mytpvJieSVnOKOd+jVIc5RHKVuKOrNyu9rxxap5KRvC0s5EvbN/piULvcU4IeQRsbr2Dw==\n";
    pub const COSE_RECEIPT_HEX: &str = "d28447a2012719018b01a119018ca12081586a8305038358200298d122906dcfc10892cb53a73992fc5b9f493ea4c9badb27b791b4127a7fe75820fac54203e7cc696cf0dfcb42c92a1d9dbaf70ad9e621f4bd8d98662f00e3c1255820bc1a0643b12e4d2d7c77918f44e0f4f79a838b6cf9ec5b5c283e1f4d88599e6bf65840886daa5849cb0d89ab8dab04ec5a02fef9fe1181b8a97ca137bbd9300c77ab9740b75071e36b81edabf23acc55fa47a3a2622bfbe99490baa80be6143849e50c";

    /// 32 ascending bytes, starting with `first`.
    pub fn test_key_seed(first: u8) -> [u8; 32] {
        std::array::from_fn(|n| first + n as u8)
    }

    pub fn log_key() -> SigningKey {
        SigningKey::from_seed(ORIGIN, KeyKind::Log, &test_key_seed(0)).unwrap()
    }

    pub fn witness_key() -> SigningKey {
        SigningKey::from_seed("witness.example/w1", KeyKind::Witness, &test_key_seed(0x20)).unwrap()
    }

    /// The keys of the log and the witness.
    pub fn keys() -> VerifierKeys {
        VerifierKeys::parse(&format!("{LOG_VERIFIER_KEY}\n{WITNESS_VERIFIER_KEY}\n")).unwrap()
    }
}

/// A collection in memory, with a header after every fourth leaf.
pub(super) struct TestLog {
    pub leaves: Vec<Vec<u8>>,
    salts_and_bodies: Vec<Option<Opening>>,
    /// The header of each block, with its position.
    headers: Vec<(u64, BlockHeader)>,
}

pub(super) const DATABASE_NAME: &str = "blockdb.example/shop";
pub(super) const ORDERS_ORIGIN: &str = "blockdb.example/shop/orders";
const COLLECTION_ID: [u8; 16] = [0xc0; 16];
const BLOCK_RECORDS: u64 = 4;

impl HashSource for TestLog {
    fn node(&self, level: u8, index: u64) -> Result<Hash> {
        let start = (index << level) as usize;
        let hashes: Vec<Hash> =
            self.leaves[start..start + (1 << level)].iter().map(|leaf| hash_leaf(leaf)).collect();
        tile::perfect_root(&hashes)
    }
}

impl TestLog {
    /// A log of `size` leaves with keys `k-<seq>`, documents `{"n": seq}`, and salts whose bytes
    /// are all equal.
    pub fn new(size: u64) -> Self {
        let mut log =
            TestLog { leaves: Vec::new(), salts_and_bodies: Vec::new(), headers: Vec::new() };
        for seq in 0..size {
            let first_seq = log.headers.last().map_or(0, |(seq, _)| seq + 1);
            if seq - first_seq == BLOCK_RECORDS {
                log.seal(seq, first_seq);
            } else {
                log.insert(seq);
            }
        }
        log
    }

    fn insert(&mut self, seq: u64) {
        let opening =
            Opening { salt: [seq as u8; 16], body: vec![0xa1, 0x61, 0x6e, seq as u8 % 24] };
        let key = format!("k-{seq}");
        let leaf = LeafRef {
            kind: LeafKind::Record,
            seq,
            collection: COLLECTION_ID,
            key: Some(key.as_bytes()),
            revision: Some(1),
            prev_seq: None,
            time_us: 1_795_496_400_000_000 + seq as i64,
            schema: Some(0),
            txn: None,
            actor: None,
            commit_alg: COMMITMENT_SHA256,
            commitment: commitment(&opening.salt, &opening.body),
            body_len: opening.body.len() as u64,
        };
        self.leaves.push(leaf.to_owned().encode());
        self.salts_and_bodies.push(Some(opening));
    }

    fn seal(&mut self, seq: u64, first_seq: u64) {
        let previous = self.headers.last();
        let header = BlockHeader {
            id: self.headers.len() as u64,
            previous_hash: previous
                .map_or([0; 32], |(seq, header)| header.hash(COLLECTION_ID, *seq)),
            first_seq,
            count: seq - first_seq,
            merkle_root: root_at(self, seq).unwrap(),
            timestamp: 1_795_496_400_000_000 + seq as i64,
        };
        self.leaves.push(header.leaf(COLLECTION_ID, seq));
        self.salts_and_bodies.push(None);
        self.headers.push((seq, header));
    }

    pub fn checkpoint(&self, size: u64) -> Checkpoint {
        Checkpoint::new(ORDERS_ORIGIN, size, root_at(self, size).unwrap()).unwrap()
    }

    /// The checkpoint of `size`, signed and cosigned.
    pub fn signed_note(&self, size: u64) -> String {
        let mut note = self.checkpoint(size).sign(&[&shop_log_key()]).unwrap();
        let cosignature =
            fixture::witness_key().cosign(note.text(), fixture::WITNESS_TIME_S).unwrap();
        note.push(cosignature).unwrap();
        note.to_string()
    }

    pub fn tlog_proof(&self, seq: u64, size: u64) -> TlogProof {
        TlogProof::new(seq, inclusion_path(self, seq, size).unwrap(), self.signed_note(size))
            .unwrap()
    }

    pub fn cose_receipt(&self, seq: u64, size: u64) -> CoseReceipt {
        let claims = CoseClaims { issuer: ORDERS_ORIGIN.to_owned(), subject: format!("k-{seq}") };
        let path = inclusion_path(self, seq, size).unwrap();
        let proof = CoseProof::Inclusion { size, index: seq, path };
        let root = root_at(self, size).unwrap();
        CoseReceipt::sign(&shop_cose_key(), Some(claims), proof, &root).unwrap()
    }

    pub fn consistency_proof(&self, held_size: u64, size: u64) -> ConsistencyProof {
        let path = consistency_path(self, held_size.min(size), held_size.max(size)).unwrap();
        ConsistencyProof { held_size, path }
    }

    /// A receipt with all optional parts.
    pub fn receipt(&self, seq: u64, size: u64, held_size: u64) -> Receipt {
        let (header_seq, header) =
            self.headers.iter().find(|(position, _)| *position > seq).unwrap();
        let mut receipt =
            Receipt::new(self.leaves[seq as usize].clone(), &self.tlog_proof(seq, size));
        receipt.opening = self.salts_and_bodies[seq as usize].clone();
        receipt.cose = Some(self.cose_receipt(seq, size).encode());
        receipt.block = Some(BlockProof {
            leaf: self.leaves[*header_seq as usize].clone(),
            proof: self.tlog_proof(*header_seq, size).to_string(),
            body: header.body(),
        });
        receipt.since = Some(self.consistency_proof(held_size, size));
        receipt
    }
}

pub(super) fn shop_log_key() -> SigningKey {
    SigningKey::from_seed(DATABASE_NAME, KeyKind::Log, &fixture::test_key_seed(0x40)).unwrap()
}

pub(super) fn shop_cose_key() -> SigningKey {
    SigningKey::from_seed(DATABASE_NAME, KeyKind::Cose, &fixture::test_key_seed(0x60)).unwrap()
}

/// The keys of the database and the witness.
pub(super) fn shop_verifier_keys() -> VerifierKeys {
    let mut keys = VerifierKeys::new();
    for key in [shop_log_key(), shop_cose_key(), fixture::witness_key()] {
        keys.push(key.verifier()).unwrap();
    }
    keys
}
