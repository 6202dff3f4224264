//! Storage of the operation counters: one small file per shard, replaced with each restart point and at close. Numbers
//! that the ledger contains (records, bytes, blocks) are not stored here. A crash loses the counts since the last
//! restart point. They are not worth a log entry each.
//!
//! File: header 64 (kind 7, owner database id, number shard), `body_len u32, crc32c u32` of the body,
//! then the body: `counters u32, collections u32`, and per collection `id 16` and its counters, u64
//! each, in the order of `operations.rs`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use crate::collection::CollectionId;
use crate::disk::fields::Field;
use crate::disk::header::{FileHeader, FileKind, body_of, decode_header, encode_file};
use crate::disk::if_exists::remove_if_exists;
use crate::disk::replace::{FileReplacement, ReplaceSync};
use crate::error::{Code, Error, Result};
use crate::host::sync::Mutex;
use crate::shard::context::ShardContext;
use crate::shard::environment::ShardEnv;
use crate::shard::metrics::STORED_COUNTERS;

/// Operation counters by collection.
pub type CountersByCollection = BTreeMap<CollectionId, [u64; STORED_COUNTERS]>;

/// Returns the path of a shard's file. `dir` is the folder of the database.
pub fn path(dir: &Path, shard: u32) -> PathBuf {
    dir.join("shard").join(shard.to_string()).join("statistics")
}

fn header(database_id: CollectionId, shard: u32) -> FileHeader {
    FileHeader { kind: FileKind::Statistics, owner: database_id.0, number: shard }
}

fn encode(counters: &CountersByCollection, database_id: CollectionId, shard: u32) -> Vec<u8> {
    let mut body = Vec::with_capacity(8 + counters.len() * (16 + 8 * STORED_COUNTERS));
    (STORED_COUNTERS as u32, counters.len() as u32).put(&mut body);
    for (id, numbers) in counters {
        id.put(&mut body);
        numbers.iter().for_each(|number| number.put(&mut body));
    }
    encode_file(header(database_id, shard).encode(), &body)
}

/// Decodes a shard's file.
pub fn decode(
    bytes: &[u8],
    database_id: CollectionId,
    shard: u32,
    path: &Path,
) -> Result<CountersByCollection> {
    header(database_id, shard).check(decode_header(bytes, path)?, path)?;
    let malformed = || Error::corrupt(path, 72, "the statistics are malformed");
    decode_body(body_of(bytes, path)?).ok_or_else(malformed)
}

fn decode_body(mut body: &[u8]) -> Option<CountersByCollection> {
    let (width, count): (u32, u32) = Field::take(&mut body)?;
    let mut counters = CountersByCollection::new();
    for _ in 0..count {
        // A newer version may have more counters, and an older one fewer.
        let id = Field::take(&mut body)?;
        let numbers: Option<Vec<u64>> = (0..width).map(|_| Field::take(&mut body)).collect();
        let mut values = [0; STORED_COUNTERS];
        values.iter_mut().zip(numbers?).for_each(|(value, number)| *value = number);
        counters.insert(id, values);
    }
    body.is_empty().then_some(counters)
}

/// The counters of all collections as last stored.
#[derive(Default)]
pub(crate) struct StatisticsFile {
    /// The content of the file. The lock is held while the file is replaced.
    stored: Mutex<CountersByCollection>,
}

impl StatisticsFile {
    /// Returns the stored counters of a collection.
    pub fn counters(&self, id: CollectionId) -> Option<[u64; STORED_COUNTERS]> {
        self.stored.lock().get(&id).copied()
    }

    /// Reads the stored counters. The file does not exist when a new database is opened. If it is damaged, a writable
    /// database starts again from zero, because nothing else depends on it.
    pub fn load(&self, env: &ShardEnv) -> Result<()> {
        let path = path(&env.dir, env.shard_number);
        let Some(bytes) = env.read_file(&path)? else { return Ok(()) };
        match decode(&bytes, env.database_id, env.shard_number, &path) {
            Err(error) if error.code() == Code::Corrupt && !env.read_only => {
                let damages = env.pool.damages();
                damages.report(&error);
                self.remove(env)?;
                damages.mark_repaired(|file| file == path);
            }
            counters => *self.stored.lock() = counters?,
        }
        Ok(())
    }

    /// Deletes the stored counters, for a repair.
    pub fn remove(&self, env: &ShardEnv) -> Result<()> {
        remove_if_exists(&*env.host.vfs, &path(&env.dir, env.shard_number))
    }

    /// Stores the counters if they have changed since the last time. The next restart point syncs the folder of the
    /// file. Until then, a power loss can bring the previous counters back.
    pub(in crate::shard) fn store(&self, cx: ShardContext<'_>) -> Result<()> {
        let state = cx.snapshot();
        let counted =
            state.collections.iter().map(|(id, view)| (*id, view.collection.operations.to_array()));
        let counters: CountersByCollection =
            counted.filter(|(_, row)| row.iter().any(|n| *n > 0)).collect();
        let mut last = self.stored.lock();
        if *last != counters {
            let bytes = encode(&counters, cx.env.database_id, cx.env.shard_number);
            let path = path(&cx.env.dir, cx.env.shard_number);
            FileReplacement::new(&path)
                .sync(ReplaceSync::Content)
                .write(&*cx.env.host.vfs, &bytes)?;
            *last = counters;
        }
        Ok(())
    }
}
