//! Measurements, run by hand in a release build:
//! `cargo test --release -p blockdb --lib ledger::tests::speed -- --ignored --nocapture`.

use super::*;
use crate::disk::FileAccess;
use crate::disk::real::RealVfs;
use crate::proof::inclusion_path;

const RECORD_COUNT: u64 = 400_000;
const BLOCK_LEAVES: u64 = 16_000;

/// Bodies of 256 bytes that are about as compressible as real ones.
fn realistic_leaf(seq: u64) -> SampleLeaf {
    let mut state = seq.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut sample = SampleLeaf::record_with_body_bytes(seq, 0);
    let text = b"{\"name\":\"Ada Lovelace\",\"city\":\"London\",\"amount\":";
    sample.body.extend_from_slice(text);
    while sample.body.len() < 256 {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        let word = [&b",\"note\":\""[..], b"order", b"paid", b"invoice "][(state >> 62) as usize];
        sample.body.extend_from_slice(word);
        sample.body.extend_from_slice(format!("{:x}", state >> 40).as_bytes());
    }
    sample.body.truncate(256);
    for (index, byte) in sample.salt.iter_mut().enumerate() {
        *byte = (state >> (index * 3)) as u8;
    }
    sample
}

fn open_on_real_disk(dir: &tempfile::TempDir, cache_bytes: u64) -> Ledger {
    let pool = Arc::new(FilePool::new(Arc::new(RealVfs::new()), 64));
    let cache = Arc::new(BlockCache::new(cache_bytes));
    let options = LedgerOptions { segment_bytes: 64 << 20, ..LedgerOptions::default() };
    Ledger::open(pool, cache, dir.path().into(), COLLECTION_ID, options, LedgerPosition::default())
}

/// CPU time of this thread in nanoseconds (Linux). Other load on the machine affects it less than
/// elapsed time.
fn thread_cpu_ns() -> u64 {
    let path = std::path::Path::new("/proc/thread-self/schedstat");
    let file = RealVfs::new().open(path, FileAccess::Read).expect("a Linux system");
    let mut bytes = [0; 64];
    let count = file.read_at(&mut bytes, 0).expect("readable");
    let text = std::str::from_utf8(&bytes[..count]).expect("digits");
    text.split(' ').next().and_then(|ns| ns.parse().ok()).expect("a number")
}

fn measure(label: &str, count: u64, work: &mut dyn FnMut()) {
    let start = thread_cpu_ns();
    work();
    let ns = (thread_cpu_ns() - start) / count;
    println!("{label:44} {ns:7} ns each");
}

#[test]
#[ignore = "a measurement"]
fn measures_reads_from_the_processor_cache() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let ledger = open_on_real_disk(&dir, 64 << 20);
    for _ in 0..3 {
        append_block(&ledger, 5000, realistic_leaf);
    }
    let count = 3_000_000;
    measure("read, one frame over and over", count, &mut || {
        for round_index in 0..count {
            std::hint::black_box(ledger.read(1000 + round_index % 16).expect("readable"));
        }
    });
    measure("read_leaf, one frame over and over", count, &mut || {
        for round_index in 0..count {
            std::hint::black_box(
                ledger.read_leaf_without_body(1000 + round_index % 16).expect("readable"),
            );
        }
    });
    let mut reader = ledger.reader();
    measure("reader, one frame over and over", count, &mut || {
        for round_index in 0..count {
            std::hint::black_box(reader.read(1000 + round_index % 16).expect("readable"));
        }
    });
}

#[test]
#[ignore = "a measurement"]
fn measures_sealing_appending_and_reading() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let ledger = open_on_real_disk(&dir, 512 << 20);
    let mut seal_ns = 0;
    let mut append_ns = 0;
    let mut body_bytes = 0;
    for _ in 0..RECORD_COUNT / BLOCK_LEAVES {
        let first = ledger.sealed_end_seq();
        let samples: Vec<SampleLeaf> = (first..first + BLOCK_LEAVES).map(realistic_leaf).collect();
        let leaves: Vec<PendingLeaf<'_>> = samples.iter().map(SampleLeaf::as_pending).collect();
        let start = thread_cpu_ns();
        let block = ledger.seal(1, &mut leaves.iter().copied(), BLOCK_LEAVES).expect("good leaves");
        let sealed_at_ns = thread_cpu_ns();
        ledger.append(block).expect("a working disk");
        seal_ns += sealed_at_ns - start;
        append_ns += thread_cpu_ns() - sealed_at_ns;
        body_bytes += samples.iter().map(|sample| sample.body.len() as u64).sum::<u64>();
    }
    println!("{:44} {:7} ns each", "seal (leaf hash, tree, encode, LZ4)", seal_ns / RECORD_COUNT);
    println!("{:44} {:7} ns each", "append (page cache)", append_ns / RECORD_COUNT);
    let size_ratio = ledger.bytes_on_disk() as f64 / body_bytes as f64;
    println!("{:44} {size_ratio:7.3} of the bodies' bytes", "on disk, tiles included");
    let samples: Vec<SampleLeaf> = (0..1000).map(realistic_leaf).collect();
    measure("commitment of a body (before the seal)", 100_000, &mut || {
        for round in 0..100_000usize {
            let sample = &samples[round % 1000];
            std::hint::black_box(commitment(&sample.salt, &sample.body));
        }
    });
    let end = ledger.position().end_seq;
    let shuffled_seqs: Vec<u64> = (0..end).map(|index| index * 7919 % end).collect();
    for label in ["read, cold cache, warm page cache", "read, hot, all over", "read, hot, all over"]
    {
        measure(label, end, &mut || {
            for seq in &shuffled_seqs {
                std::hint::black_box(ledger.read(*seq).expect("readable"));
            }
        });
    }
    measure("read_leaf, hot, all over", end, &mut || {
        for seq in &shuffled_seqs {
            std::hint::black_box(ledger.read_leaf_without_body(*seq).expect("readable"));
        }
    });
    measure("reader, hot, in sequence", end, &mut || {
        let mut reader = ledger.reader();
        for seq in 0..end {
            std::hint::black_box(reader.read(seq).expect("readable"));
        }
    });
    measure("iter with bodies", end, &mut || {
        assert_eq!(ledger.iter(0).count() as u64, end);
    });
    let tiles = ledger.tiles();
    measure("inclusion path, hot", 100_000, &mut || {
        for seq in &shuffled_seqs[..100_000] {
            std::hint::black_box(inclusion_path(&tiles, *seq, end).expect("whole"));
        }
    });
    measure("verify", end, &mut || assert_eq!(verify_all(&ledger, 1).1, []));
}
