//! Tests of the ledger, and their common parts: an in-memory disk, leaves derived from their
//! sequence number, and a direct implementation of the tree of RFC 6962.

mod copy;
mod crash;
mod damage;
mod erasure;
mod levels;
mod memory;
mod proofs;
mod purge;
mod recovery;
mod roundtrip;
mod speed;
mod tree;

use std::path::PathBuf;
use std::sync::Arc;

use super::{
    Ledger, LedgerBodySlot, LedgerFault, LedgerOptions, LedgerPosition, PendingLeaf, SealedBlock,
    StoredLeaf, VerifyScope, VerifySummary, verify,
};
use crate::disk::Vfs;
use crate::disk::compression::Compression;
use crate::disk::pool::FilePool;
use crate::disk::simulated::SimDisk;
use crate::error::Result;
use crate::lsm::cache::BlockCache;
use crate::proof::{Hash, LeafKind, commitment, hash_leaf, hash_node};

const COLLECTION_ID: [u8; 16] = *b"collection-0001!";

/// Whether a ledger stores the hashes of its leaves. New ledgers do not, those of earlier versions do.
const STORES_LEAF_HASHES_CASES: [bool; 2] = [false, true];

/// An owned leaf that is derived from its number.
#[derive(Clone, Debug)]
struct SampleLeaf {
    kind: LeafKind,
    key: Option<Vec<u8>>,
    revision: Option<u64>,
    prev_seq: Option<u64>,
    time_us: i64,
    schema_version: Option<u64>,
    txn: Option<Vec<u8>>,
    actor: Option<String>,
    salt: [u8; 16],
    body: Vec<u8>,
}

impl SampleLeaf {
    /// A record with a body of `body_bytes`.
    fn record_with_body_bytes(seq: u64, body_bytes: usize) -> SampleLeaf {
        let mut salt = [0x5a; 16];
        salt[..8].copy_from_slice(&seq.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_le_bytes());
        let text = format!("{{\"number\":{seq},\"text\":\"the quick brown fox\"}}");
        SampleLeaf {
            kind: LeafKind::Record,
            key: Some(format!("key-{seq:08}").into_bytes()),
            revision: Some(1),
            prev_seq: None,
            time_us: 1_700_000_000_000_000 + seq as i64 * 37,
            schema_version: Some(0),
            txn: None,
            actor: None,
            salt,
            body: text.bytes().cycle().take(body_bytes).collect(),
        }
    }

    /// A leaf of any kind.
    fn with_kind_by_seq(seq: u64) -> SampleLeaf {
        let mut sample = SampleLeaf::record_with_body_bytes(seq, (seq as usize * 37) % 190);
        match seq % 11 {
            0 => {
                sample.kind = LeafKind::Genesis;
                sample.key = None;
                sample.revision = None;
                sample.schema_version = None;
            }
            1 => sample.txn = Some(vec![seq as u8; 16]),
            2 => sample.actor = Some("Käthe".to_owned()),
            3 => (sample.revision, sample.prev_seq) = (Some(7), Some(seq / 2)),
            4 => (sample.kind, sample.body) = (LeafKind::Settings, Vec::new()),
            5 => (sample.kind, sample.key) = (LeafKind::Erasure, None),
            6 => (sample.kind, sample.schema_version) = (LeafKind::Incarnation, None),
            7 => sample.body = (0..5000u32).map(|index| ((index * index) >> 3) as u8).collect(),
            8 => (sample.time_us, sample.schema_version) = (-5, Some(u64::MAX)),
            9 => sample.key = Some(vec![b'k'; 1024]),
            _ => (sample.txn, sample.actor) = (Some(vec![1]), Some(String::new())),
        }
        sample
    }

    fn as_pending(&self) -> PendingLeaf<'_> {
        PendingLeaf {
            kind: self.kind,
            key: self.key.as_deref(),
            revision: self.revision,
            prev_seq: self.prev_seq,
            time_us: self.time_us,
            schema_version: self.schema_version,
            txn: self.txn.as_deref(),
            actor: self.actor.as_deref(),
            salt: self.salt,
            body: &self.body,
            commitment: commitment(&self.salt, &self.body),
        }
    }

    fn assert_matches(&self, stored: &StoredLeaf) {
        let seq = stored.seq;
        assert_eq!(stored.kind, self.kind, "{seq}");
        assert_eq!(stored.key.as_deref(), self.key.as_deref(), "{seq}");
        assert_eq!(stored.revision, self.revision, "{seq}");
        assert_eq!(stored.prev_seq, self.prev_seq, "{seq}");
        assert_eq!(stored.time_us, self.time_us, "{seq}");
        assert_eq!(stored.schema_version, self.schema_version, "{seq}");
        assert_eq!(stored.txn.as_deref(), self.txn.as_deref(), "{seq}");
        assert_eq!(stored.actor, self.actor, "{seq}");
        assert_eq!(stored.body_len, self.body.len() as u64, "{seq}");
        match &stored.body_slot {
            LedgerBodySlot::Live { salt, body } => {
                assert_eq!((salt, &body[..]), (&self.salt, &self.body[..]))
            }
            LedgerBodySlot::Erased(hash) => assert_eq!(*hash, self.as_pending().commitment),
            slot => panic!("leaf {seq} has {slot:?}"),
        }
    }
}

/// A disk with the folder of one ledger.
struct LedgerFixture {
    disk: SimDisk,
    options: LedgerOptions,
}

impl LedgerFixture {
    fn new(segment_bytes: u64, frame_bytes: usize) -> LedgerFixture {
        let disk = SimDisk::new();
        disk.create_dir(&ledger_dir()).expect("an empty disk");
        disk.sync_dir(std::path::Path::new("/")).expect("an empty disk");
        LedgerFixture::on_disk(disk, segment_bytes, frame_bytes)
    }

    fn on_disk(disk: SimDisk, segment_bytes: u64, frame_bytes: usize) -> LedgerFixture {
        let compression = Compression::Lz4;
        LedgerFixture {
            disk,
            options: LedgerOptions { segment_bytes, frame_bytes, compression, is_read_only: false },
        }
    }

    fn open(&self, position: LedgerPosition) -> Ledger {
        let pool = Arc::new(FilePool::new(Arc::new(self.disk.clone()), 8));
        let cache = Arc::new(BlockCache::new(1 << 20));
        Ledger::open(pool, cache, ledger_dir(), COLLECTION_ID, self.options.clone(), position)
    }

    /// An empty ledger that stores its leaf level or not.
    fn create(&self, has_leaf_level: bool) -> Ledger {
        let ledger = self.open(LedgerPosition::default());
        ledger.files.file_headers.leaf_level_presence.set(has_leaf_level);
        ledger
    }

    /// All files with their content.
    fn files(&self) -> Vec<(PathBuf, Vec<u8>)> {
        let files = self.disk.files().into_iter();
        files.map(|file| (file.clone(), self.disk.read_file(file))).collect()
    }
}

fn ledger_dir() -> PathBuf {
    PathBuf::from("/col")
}

/// Seals and appends the next `count` leaves. `make_leaf` gets their sequence numbers.
fn append_block(ledger: &Ledger, count: u64, make_leaf: impl Fn(u64) -> SampleLeaf) {
    let block = seal_block(ledger, count, make_leaf).expect("a seal of good leaves");
    ledger.append(block).expect("a working disk");
}

fn seal_block(
    ledger: &Ledger,
    count: u64,
    make_leaf: impl Fn(u64) -> SampleLeaf,
) -> Result<SealedBlock> {
    let first_seq = ledger.sealed_end_seq();
    let samples: Vec<SampleLeaf> = (first_seq..first_seq + count).map(make_leaf).collect();
    let timestamp_us = 1_700_000_000_000_000 + first_seq as i64;
    ledger.seal(timestamp_us, &mut samples.iter().map(SampleLeaf::as_pending), count)
}

fn is_header_leaf(ledger: &Ledger, seq: u64) -> bool {
    let (header, _) =
        ledger.block_header_containing(seq).expect("readable").expect("below the end");
    seq == header.first_seq + header.count
}

/// The hashes of all leaves of a ledger, computed from their encodings.
fn leaf_hashes(ledger: &Ledger) -> Vec<Hash> {
    leaf_hashes_from(ledger, 0)
}

/// The hashes of the leaves from `seq` on.
fn leaf_hashes_from(ledger: &Ledger, seq: u64) -> Vec<Hash> {
    ledger
        .iter(seq)
        .map(|leaf| {
            let mut bytes = Vec::new();
            leaf.expect("readable").encode(COLLECTION_ID, &mut bytes).expect("with its body");
            hash_leaf(&bytes)
        })
        .collect()
}

/// A direct implementation of RFC 6962 section 2.1.
fn naive_root(leaves: &[Hash]) -> Hash {
    match leaves.len() {
        0 => crate::proof::empty_root(),
        1 => leaves[0],
        size => {
            let left_size = size.next_power_of_two() / 2;
            hash_node(&naive_root(&leaves[..left_size]), &naive_root(&leaves[left_size..]))
        }
    }
}

fn verify_all(ledger: &Ledger, thread_count: usize) -> (VerifySummary, Vec<LedgerFault>, u64) {
    let mut faults = Vec::new();
    let mut leaf_count = 0;
    let on_block = &mut |leaves: &[StoredLeaf]| {
        leaf_count += leaves.len() as u64;
        Ok(())
    };
    let workers = crate::host::parallel::Workers::with_count(thread_count);
    let scope = VerifyScope::all_blocks(&workers);
    let summary = verify(ledger, &scope, on_block, &mut |fault| faults.push(fault), &|_| ());
    (summary.expect("a working disk"), faults, leaf_count)
}

fn assert_verifies(ledger: &Ledger) -> VerifySummary {
    let (summary, faults, leaf_count) = verify_all(ledger, 1);
    assert_eq!(faults, []);
    assert_eq!(leaf_count, summary.end_seq);
    assert_eq!(summary.end_seq, ledger.position().end_seq);
    summary
}
