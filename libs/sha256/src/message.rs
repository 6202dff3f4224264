//! A message as the blocks that SHA-256 compresses: its bytes, a one bit, zeros, and its length in
//! bits (FIPS 180-4 section 5.1.1).

use crate::{Block, Hash, state_to_hash};

/// The blocks of a message that are not hashed yet.
#[derive(Clone, Copy)]
pub(crate) struct PaddedBlocks<'a, const PARTS: usize> {
    parts: [&'a [u8]; PARTS],
    /// The first part that has bytes left.
    part_index: usize,
    /// Blocks left.
    remaining_blocks: u64,
    /// Length of the message in bits.
    length_bits: u64,
    /// Whether the one bit after the message was written.
    has_end_bit: bool,
}

impl<'a, const PARTS: usize> PaddedBlocks<'a, PARTS> {
    /// All blocks of the message that consists of `parts`.
    pub fn new(parts: [&'a [u8]; PARTS]) -> Self {
        let bytes: u64 = parts.iter().map(|part| part.len() as u64).sum();
        // One byte for the one bit and eight for the length.
        let remaining_blocks = (bytes + 9).div_ceil(64);
        PaddedBlocks {
            parts,
            part_index: 0,
            remaining_blocks,
            length_bits: 8 * bytes,
            has_end_bit: false,
        }
    }

    /// Whether no block is left.
    pub fn is_empty(&self) -> bool {
        self.remaining_blocks == 0
    }

    /// The next block. It is a part of the message, or it is put together in `buffer`.
    pub fn next_block<'b>(&mut self, buffer: &'b mut Block) -> &'b Block
    where
        'a: 'b,
    {
        self.remaining_blocks = self.remaining_blocks.saturating_sub(1);
        if let Some(part) = self.parts.get_mut(self.part_index)
            && let Some((block, rest)) = part.split_first_chunk()
        {
            *part = rest;
            return block;
        }
        *buffer = [0; 64];
        let mut filled = 0;
        while let Some(part) = self.parts.get_mut(self.part_index) {
            let (taken, rest) = part.split_at(part.len().min(64 - filled));
            buffer[filled..filled + taken.len()].copy_from_slice(taken);
            filled += taken.len();
            *part = rest;
            if filled == 64 {
                return buffer;
            }
            self.part_index += 1;
        }
        if !self.has_end_bit {
            buffer[filled] = 0x80;
            self.has_end_bit = true;
        }
        if self.remaining_blocks == 0 {
            buffer[56..].copy_from_slice(&self.length_bits.to_be_bytes());
        }
        buffer
    }

    /// The next blocks that are parts of the message, as many as follow each other in memory.
    fn take_contiguous_blocks(&mut self) -> &'a [Block] {
        let Some(part) = self.parts.get_mut(self.part_index) else { return &[] };
        let (blocks, rest) = part.as_chunks();
        *part = rest;
        self.remaining_blocks -= blocks.len() as u64;
        blocks
    }

    /// Hashes the blocks left, one after the other.
    pub fn finish(mut self, mut state: [u32; 8]) -> Hash {
        let mut buffer = [0; 64];
        while !self.is_empty() {
            let run = match self.take_contiguous_blocks() {
                [] => std::slice::from_ref(self.next_block(&mut buffer)),
                run => run,
            };
            sha2::block_api::compress256(&mut state, run);
        }
        state_to_hash(&state)
    }
}
