//! An LRU cache of archived chunks. A read of one record needs three parts of its chunk, and a scan needs
//! all of them.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::host::sync::Mutex;
use crate::proof::Hash;

/// A scan fetches up to 8 MiB at once.
const CAPACITY_BYTES_MIN: u64 = 16 << 20;
/// Frames and records that are needed again are in the block cache. This one only has to last for the reads in
/// progress.
const CAPACITY_BYTES_MAX: u64 = 64 << 20;
/// The chunks are searched one by one.
const CHUNKS_MAX: usize = 1024;

/// The blocks of checked chunks, by the hashes of these chunks.
#[derive(Debug)]
pub struct ChunkCache {
    /// The limit of the total size of `chunks`. Only a single chunk can exceed it.
    bytes_max: usize,
    /// The chunk that was used last is at the front.
    chunks: Mutex<VecDeque<(Hash, Bytes)>>,
}

impl ChunkCache {
    /// A cache for a database with this memory budget.
    pub fn for_memory(memory_bytes: u64) -> ChunkCache {
        let bytes_max = (memory_bytes / 8).clamp(CAPACITY_BYTES_MIN, CAPACITY_BYTES_MAX) as usize;
        ChunkCache { bytes_max, chunks: Mutex::default() }
    }

    /// The blocks of the chunk with this hash.
    pub fn get(&self, hash: &Hash) -> Option<Bytes> {
        let mut chunks = self.chunks.lock();
        let index = chunks.iter().position(|(cached_hash, _)| cached_hash == hash)?;
        let chunk = chunks.remove(index)?;
        chunks.push_front(chunk.clone());
        Some(chunk.1)
    }

    /// Adds a chunk. It stays until the next one even if it is larger than the cache.
    pub fn insert(&self, hash: Hash, blocks: Bytes) {
        let mut chunks = self.chunks.lock();
        chunks.retain(|(cached_hash, _)| *cached_hash != hash);
        chunks.push_front((hash, blocks));
        let mut bytes = 0;
        let fits = |(_, blocks): &&(Hash, Bytes)| {
            bytes += blocks.len();
            bytes <= self.bytes_max
        };
        let keep_count = chunks.iter().take_while(fits).count();
        chunks.truncate(keep_count.clamp(1, CHUNKS_MAX));
    }

    /// Removes all chunks.
    pub fn clear(&self) {
        self.chunks.lock().clear();
    }
}
