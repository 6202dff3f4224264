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
use crate::disk::atomic_replace::{FileReplacement, ReplaceSync};
use crate::disk::fields::BinaryField;
use crate::disk::header::{
    FileHeader, FileKind, checksum_verified_body, decode_header, encode_file,
};
use crate::disk::if_exists::remove_if_exists;
use crate::error::{Code, Error, Result};
use crate::host::sync::Mutex;
use crate::shard::context::ShardContext;
use crate::shard::environment::ShardEnv;
use crate::shard::metrics::STORED_COUNTER_COUNT;

/// Operation counters by collection.
pub type CountersByCollection = BTreeMap<CollectionId, [u64; STORED_COUNTER_COUNT]>;

/// Returns the path of a shard's file. `dir` is the folder of the database.
pub fn path(dir: &Path, shard: u32) -> PathBuf {
    dir.join("shard").join(shard.to_string()).join("statistics")
}

fn header(database_id: CollectionId, shard: u32) -> FileHeader {
    FileHeader { kind: FileKind::Statistics, owner_id: database_id.0, number: shard }
}

fn encode(counters: &CountersByCollection, database_id: CollectionId, shard: u32) -> Vec<u8> {
    let mut body = Vec::with_capacity(8 + counters.len() * (16 + 8 * STORED_COUNTER_COUNT));
    (STORED_COUNTER_COUNT as u32, counters.len() as u32).encode_to(&mut body);
    for (id, values) in counters {
        id.encode_to(&mut body);
        values.iter().for_each(|number| number.encode_to(&mut body));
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
    let malformed_error = || Error::corrupt(path, 72, "the statistics are malformed");
    decode_body(checksum_verified_body(bytes, path)?).ok_or_else(malformed_error)
}

fn decode_body(mut body: &[u8]) -> Option<CountersByCollection> {
    let (counters_per_collection, collection_count): (u32, u32) =
        BinaryField::decode_from(&mut body)?;
    let mut counters = CountersByCollection::new();
    for _ in 0..collection_count {
        // A newer version may have more counters, and an older one fewer.
        let id = BinaryField::decode_from(&mut body)?;
        let numbers: Option<Vec<u64>> =
            (0..counters_per_collection).map(|_| BinaryField::decode_from(&mut body)).collect();
        let mut values = [0; STORED_COUNTER_COUNT];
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
    pub fn counters(&self, id: CollectionId) -> Option<[u64; STORED_COUNTER_COUNT]> {
        self.stored.lock().get(&id).copied()
    }

    /// Reads the stored counters. The file does not exist when a new database is opened. If it is damaged, a writable
    /// database starts again from zero, because nothing else depends on it.
    pub fn load(&self, env: &ShardEnv) -> Result<()> {
        let path = path(&env.dir, env.shard_number);
        let Some(bytes) = env.read_file(&path)? else { return Ok(()) };
        match decode(&bytes, env.system_collection_id, env.shard_number, &path) {
            Err(error) if error.code() == Code::Corrupt && !env.read_only => {
                let damage_registry = env.file_pool.damage_registry();
                damage_registry.report(&error);
                self.remove(env)?;
                damage_registry.mark_repaired(|file| file == path);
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
        let all_counters = state
            .collections
            .iter()
            .map(|(id, view)| (*id, view.collection.operation_counters.to_array()));
        let counters: CountersByCollection =
            all_counters.filter(|(_, row)| row.iter().any(|n| *n > 0)).collect();
        let mut stored = self.stored.lock();
        if *stored != counters {
            let bytes = encode(&counters, cx.env.system_collection_id, cx.env.shard_number);
            let path = path(&cx.env.dir, cx.env.shard_number);
            FileReplacement::new(&path)
                .sync(ReplaceSync::ContentOnly)
                .write(&*cx.env.host.vfs, &bytes)?;
            *stored = counters;
        }
        Ok(())
    }
}
