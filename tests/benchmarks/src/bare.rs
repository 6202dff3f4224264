//! The limits of a durable write on this machine: writing and syncing the same keys and values without a database, and
//! hashing them as BlockDB does.

use anyhow::Result;
use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::time::Instant;

use crate::data::{self, Order};

const RECORD_BYTES: usize = data::KEY_BYTES + data::VALUE_BYTES;
const PAGE_BYTES: usize = 4096;
/// The file is overwritten from its beginning when it is full, like a log whose files are reused.
const FILE_BYTES: usize = 16 << 20;

#[cfg(target_os = "linux")]
const DIRECT: i32 = rustix::fs::OFlags::DIRECT.bits() as i32;
#[cfg(not(target_os = "linux"))]
const DIRECT: i32 = 0;

/// Records per second of one thread.
#[derive(Clone, Copy, serde::Serialize)]
pub struct Bare {
    /// The faster one of writing through the page cache and writing past it.
    pub writing: f64,
    /// `None` in a build without BlockDB.
    pub hashing: Option<f64>,
}

impl Bare {
    /// Measures both limits for about `seconds`, with a sync after every `batch` records.
    pub fn measure(dir: &Path, batch: usize, seconds: f64) -> Result<Self> {
        let path = dir.join("bare");
        let cached = File::create(&path)?;
        // No later sync has to store a new length. Small writes keep the pages of the cache small.
        for offset in (0..FILE_BYTES).step_by(PAGE_BYTES) {
            cached.write_all_at(&[0; PAGE_BYTES], offset as u64)?;
        }
        cached.sync_all()?;
        let mut writing = write(&cached, batch, seconds / 2.0)?;
        // Some file systems have no direct writes.
        if let Ok(direct) = OpenOptions::new().write(true).custom_flags(DIRECT).open(&path) {
            writing = writing.max(write(&direct, batch, seconds / 2.0)?);
        }
        fs::remove_file(&path)?;
        #[cfg(feature = "blockdb")]
        let hashing = Some(hash(seconds / 4.0));
        #[cfg(not(feature = "blockdb"))]
        let hashing = None;
        Ok(Bare { writing, hashing })
    }
}

/// Writes one batch after the other, each with the whole pages that it touches, and syncs each.
fn write(file: &File, batch: usize, seconds: f64) -> Result<f64> {
    let bytes = batch * RECORD_BYTES;
    let items = (0..).map(|index| data::item(Order::Time, index));
    let content = items.flat_map(|item| item.key.into_iter().chain(item.value));
    let memory: Vec<u8> = content.take(bytes + 3 * PAGE_BYTES).collect();
    let pages = &memory[memory.as_ptr().align_offset(PAGE_BYTES)..];
    let (mut offset, mut records) = (0, 0);
    let started = Instant::now();
    while records == 0 || started.elapsed().as_secs_f64() < seconds {
        if offset + bytes > FILE_BYTES {
            offset = 0;
        }
        let first = offset / PAGE_BYTES * PAGE_BYTES;
        offset += bytes;
        file.write_all_at(&pages[..offset.next_multiple_of(PAGE_BYTES) - first], first as u64)?;
        file.sync_data()?;
        records += batch;
    }
    Ok(records as f64 / started.elapsed().as_secs_f64())
}

/// Computes the commitments, the leaf hashes and the tree of one block after the other.
#[cfg(feature = "blockdb")]
fn hash(seconds: f64) -> f64 {
    use blockdb::proof::{COMMITMENT_SHA256, LeafKind, LeafRef, batch, encode_leaf};
    use std::hint::black_box;
    use std::iter::repeat_n;

    const BLOCK_RECORDS: usize = 1024;
    let item = data::item(Order::Time, 0);
    let document = blockdb::doc! { "v": blockdb::Value::Binary(item.value.to_vec()) };
    let fields = LeafRef {
        kind: LeafKind::Record,
        seq: 1_000_000,
        collection: [1; 16],
        key: Some(&item.key[..]),
        revision: Some(1),
        prev_seq: None,
        time_us: 1_700_000_000_000_000,
        schema: Some(0),
        txn: None,
        actor: None,
        commit_alg: COMMITMENT_SHA256,
        commitment: [2; 32],
        body_len: document.len_bytes() as u64,
    };
    let (salt, mut leaf, mut records) = ([3_u8; 16], Vec::new(), 0);
    encode_leaf(&fields, &mut leaf);
    let started = Instant::now();
    while records == 0 || started.elapsed().as_secs_f64() < seconds {
        black_box(batch::commitments(repeat_n((&salt, document.as_bytes()), BLOCK_RECORDS)));
        let mut nodes = batch::hash_leaves(repeat_n(&leaf[..], BLOCK_RECORDS));
        while nodes.len() > 1 {
            nodes = batch::parents(&nodes);
        }
        black_box(nodes);
        records += BLOCK_RECORDS;
    }
    records as f64 / started.elapsed().as_secs_f64()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_measurement_leaves_no_file() {
        let dir = tempfile::tempdir().unwrap();
        for batch in [1, 1000] {
            assert!(Bare::measure(dir.path(), batch, 0.01).unwrap().writing > 0.0);
        }
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
