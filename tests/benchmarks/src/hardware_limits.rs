//! The limits of a durable write on this machine: writing and syncing the same keys and values without a database, and
//! hashing them as BlockDB does.

use anyhow::Result;
use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::time::Instant;

use crate::data::{self, KeyOrder};

const RECORD_BYTES: usize = data::KEY_BYTES + data::VALUE_BYTES;
const PAGE_BYTES: usize = 4096;
/// The file is overwritten from its beginning when it is full, like a log whose files are reused.
const FILE_BYTES: usize = 16 << 20;

#[cfg(target_os = "linux")]
const O_DIRECT: i32 = rustix::fs::OFlags::DIRECT.bits() as i32;
#[cfg(not(target_os = "linux"))]
const O_DIRECT: i32 = 0;

/// Records per second of one thread.
#[derive(Clone, Copy, serde::Serialize)]
pub struct HardwareLimits {
    /// The faster one of writing through the page cache and writing past it.
    pub writing: f64,
    /// `None` in a build without BlockDB.
    pub hashing: Option<f64>,
}

impl HardwareLimits {
    /// Measures both limits for about `seconds`, with a sync after every `batch_records` records.
    pub fn measure(dir: &Path, batch_records: usize, seconds: f64) -> Result<Self> {
        // "bare" stands for writes without a database.
        let path = dir.join("bare");
        let buffered_file = File::create(&path)?;
        // No later sync has to store a new length. Small writes keep the pages of the cache small.
        for offset in (0..FILE_BYTES).step_by(PAGE_BYTES) {
            buffered_file.write_all_at(&[0; PAGE_BYTES], offset as u64)?;
        }
        buffered_file.sync_all()?;
        let mut writing = measure_write_rate(&buffered_file, batch_records, seconds / 2.0)?;
        // Some file systems have no direct writes.
        if let Ok(direct) = OpenOptions::new().write(true).custom_flags(O_DIRECT).open(&path) {
            writing = writing.max(measure_write_rate(&direct, batch_records, seconds / 2.0)?);
        }
        fs::remove_file(&path)?;
        #[cfg(feature = "blockdb")]
        let hashing = Some(measure_hash_rate(seconds / 4.0));
        #[cfg(not(feature = "blockdb"))]
        let hashing = None;
        Ok(HardwareLimits { writing, hashing })
    }
}

/// Writes one batch after the other, each with the whole pages that it touches, and syncs each.
fn measure_write_rate(file: &File, batch_records: usize, seconds: f64) -> Result<f64> {
    let batch_bytes = batch_records * RECORD_BYTES;
    let items = (0..).map(|index| data::item(KeyOrder::Ascending, index));
    let content = items.flat_map(|item| item.key.into_iter().chain(item.value));
    let unaligned_buffer: Vec<u8> = content.take(batch_bytes + 3 * PAGE_BYTES).collect();
    let pages = &unaligned_buffer[unaligned_buffer.as_ptr().align_offset(PAGE_BYTES)..];
    let (mut offset, mut records) = (0, 0);
    let started = Instant::now();
    while records == 0 || started.elapsed().as_secs_f64() < seconds {
        if offset + batch_bytes > FILE_BYTES {
            offset = 0;
        }
        let page_start = offset / PAGE_BYTES * PAGE_BYTES;
        offset += batch_bytes;
        file.write_all_at(
            &pages[..offset.next_multiple_of(PAGE_BYTES) - page_start],
            page_start as u64,
        )?;
        file.sync_data()?;
        records += batch_records;
    }
    Ok(records as f64 / started.elapsed().as_secs_f64())
}

/// Computes the commitments, the leaf hashes and the tree of one block after the other.
#[cfg(feature = "blockdb")]
fn measure_hash_rate(seconds: f64) -> f64 {
    use blockdb::proof::{COMMITMENT_SHA256, LeafKind, LeafRef, batch, encode_leaf};
    use std::hint::black_box;
    use std::iter::repeat_n;

    const BLOCK_RECORDS: usize = 1024;
    let item = data::item(KeyOrder::Ascending, 0);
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
            assert!(HardwareLimits::measure(dir.path(), batch, 0.01).unwrap().writing > 0.0);
        }
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
