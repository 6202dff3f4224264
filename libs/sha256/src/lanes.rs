//! Distributes messages over lanes. All lanes advance by one block at a time. A lane whose message is
//! finished takes the next one, so that long and short messages of a batch keep all lanes busy.

use std::array;

use sha2::{Digest, Sha256};

use crate::code::LaneFunctions;
use crate::message::PaddedBlocks;
use crate::{Block, Hash, INITIAL_STATE, States, state_to_hash};

/// A message in a lane.
struct Lane<'a, const PARTS: usize> {
    blocks: PaddedBlocks<'a, PARTS>,
    buffer: Block,
    /// The index of the message in the batch; `None` once there are no more messages.
    message_index: Option<usize>,
}

/// Hashes `messages`, `N` at once.
pub(crate) fn hash_each<const N: usize, const PARTS: usize>(
    functions: &LaneFunctions<N>,
    messages: &[[&[u8]; PARTS]],
    hashes: &mut [Hash],
) {
    let sequential_count_max = (functions.sequential_count_max)();
    if messages.len() <= sequential_count_max {
        return hash_one_by_one(messages, hashes);
    }
    let mut pending_messages = messages.iter().enumerate();
    let mut lanes: [Lane<'_, PARTS>; N] = array::from_fn(|_| {
        let (message_index, parts) = match pending_messages.next() {
            Some((message_index, parts)) => (Some(message_index), *parts),
            None => (None, [&[][..]; PARTS]),
        };
        Lane { blocks: PaddedBlocks::new(parts), buffer: [0; 64], message_index }
    });
    let mut states: States<N> = INITIAL_STATE.map(|word| [word; N]);
    let mut busy_lanes = messages.len().min(N);
    while busy_lanes > sequential_count_max {
        let blocks = lanes.each_mut().map(|lane| lane.blocks.next_block(&mut lane.buffer));
        functions.compress(&mut states, &blocks);
        for (index, lane) in lanes.iter_mut().enumerate() {
            if !lane.blocks.is_empty() {
                continue;
            }
            let Some(message_index) = lane.message_index else { continue };
            hashes[message_index] = state_to_hash(&states.each_ref().map(|words| words[index]));
            match pending_messages.next() {
                Some((message_index, parts)) => {
                    lane.message_index = Some(message_index);
                    lane.blocks = PaddedBlocks::new(*parts);
                    for (words, initial) in states.iter_mut().zip(INITIAL_STATE) {
                        words[index] = initial;
                    }
                }
                None => {
                    lane.message_index = None;
                    busy_lanes -= 1;
                }
            }
        }
    }
    for (index, lane) in lanes.iter().enumerate() {
        if let Some(message_index) = lane.message_index {
            hashes[message_index] = lane.blocks.finish(states.each_ref().map(|words| words[index]));
        }
    }
}

/// Hashes `messages` without vectors.
pub(crate) fn hash_one_by_one<const PARTS: usize>(
    messages: &[[&[u8]; PARTS]],
    hashes: &mut [Hash],
) {
    for (hash, parts) in hashes.iter_mut().zip(messages) {
        let mut hasher = Sha256::new();
        parts.iter().for_each(|part| hasher.update(part));
        *hash = hasher.finalize().into();
    }
}
