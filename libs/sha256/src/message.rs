//! A message as the blocks that SHA-256 compresses: its bytes, a one bit, zeros, and its length in
//! bits (FIPS 180-4 section 5.1.1).

use crate::{Block, Hash, hash_of};

/// The blocks of a message that are not hashed yet.
#[derive(Clone, Copy)]
pub(crate) struct Blocks<'a, const PARTS: usize> {
    parts: [&'a [u8]; PARTS],
    /// The first part that has bytes left.
    part: usize,
    /// Blocks left.
    left: u64,
    /// Length of the message in bits.
    bits: u64,
    /// Whether the one bit after the message was written.
    ended: bool,
}

impl<'a, const PARTS: usize> Blocks<'a, PARTS> {
    /// All blocks of the message that consists of `parts`.
    pub fn new(parts: [&'a [u8]; PARTS]) -> Self {
        let bytes: u64 = parts.iter().map(|part| part.len() as u64).sum();
        // One byte for the one bit and eight for the length.
        let left = (bytes + 9).div_ceil(64);
        Blocks { parts, part: 0, left, bits: 8 * bytes, ended: false }
    }

    /// Whether no block is left.
    pub fn is_empty(&self) -> bool {
        self.left == 0
    }

    /// The next block. It is a part of the message, or it is put together in `buffer`.
    pub fn next<'b>(&mut self, buffer: &'b mut Block) -> &'b Block
    where
        'a: 'b,
    {
        self.left = self.left.saturating_sub(1);
        if let Some(part) = self.parts.get_mut(self.part)
            && let Some((block, rest)) = part.split_first_chunk()
        {
            *part = rest;
            return block;
        }
        *buffer = [0; 64];
        let mut filled = 0;
        while let Some(part) = self.parts.get_mut(self.part) {
            let (taken, rest) = part.split_at(part.len().min(64 - filled));
            buffer[filled..filled + taken.len()].copy_from_slice(taken);
            filled += taken.len();
            *part = rest;
            if filled == 64 {
                return buffer;
            }
            self.part += 1;
        }
        if !self.ended {
            buffer[filled] = 0x80;
            self.ended = true;
        }
        if self.left == 0 {
            buffer[56..].copy_from_slice(&self.bits.to_be_bytes());
        }
        buffer
    }

    /// The next blocks that are parts of the message, as many as follow each other in memory.
    fn next_run(&mut self) -> &'a [Block] {
        let Some(part) = self.parts.get_mut(self.part) else { return &[] };
        let (blocks, rest) = part.as_chunks();
        *part = rest;
        self.left -= blocks.len() as u64;
        blocks
    }

    /// Hashes the blocks left, one after the other.
    pub fn finish(mut self, mut state: [u32; 8]) -> Hash {
        let mut buffer = [0; 64];
        while !self.is_empty() {
            let run = match self.next_run() {
                [] => std::slice::from_ref(self.next(&mut buffer)),
                run => run,
            };
            sha2::block_api::compress256(&mut state, run);
        }
        hash_of(&state)
    }
}
