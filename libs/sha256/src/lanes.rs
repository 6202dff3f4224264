//! Distributes messages over lanes. All lanes advance by one block at a time. A lane whose message is
//! finished takes the next one, so that long and short messages of a batch keep all lanes busy.

use std::array;

use sha2::{Digest, Sha256};

use crate::code::Functions;
use crate::message::Blocks;
use crate::{Block, Hash, INITIAL_STATE, States, hash_of};

/// A message in a lane.
struct Lane<'a, const PARTS: usize> {
    blocks: Blocks<'a, PARTS>,
    buffer: Block,
    /// The message's place in the batch; `None` once there are no more messages.
    place: Option<usize>,
}

/// Hashes `messages`, `N` at once.
pub(crate) fn hash_each<const N: usize, const PARTS: usize>(
    functions: &Functions<N>,
    messages: &[[&[u8]; PARTS]],
    hashes: &mut [Hash],
) {
    let alone_max = (functions.alone_max)();
    if messages.len() <= alone_max {
        return hash_one_by_one(messages, hashes);
    }
    let mut waiting = messages.iter().enumerate();
    let mut lanes: [Lane<'_, PARTS>; N] = array::from_fn(|_| {
        let (place, parts) = match waiting.next() {
            Some((place, parts)) => (Some(place), *parts),
            None => (None, [&[][..]; PARTS]),
        };
        Lane { blocks: Blocks::new(parts), buffer: [0; 64], place }
    });
    let mut states: States<N> = INITIAL_STATE.map(|word| [word; N]);
    let mut busy = messages.len().min(N);
    while busy > alone_max {
        let blocks = lanes.each_mut().map(|lane| lane.blocks.next(&mut lane.buffer));
        functions.compress(&mut states, &blocks);
        for (index, lane) in lanes.iter_mut().enumerate() {
            if !lane.blocks.is_empty() {
                continue;
            }
            let Some(place) = lane.place else { continue };
            hashes[place] = hash_of(&states.each_ref().map(|words| words[index]));
            match waiting.next() {
                Some((place, parts)) => {
                    lane.place = Some(place);
                    lane.blocks = Blocks::new(*parts);
                    for (words, initial) in states.iter_mut().zip(INITIAL_STATE) {
                        words[index] = initial;
                    }
                }
                None => {
                    lane.place = None;
                    busy -= 1;
                }
            }
        }
    }
    for (index, lane) in lanes.iter().enumerate() {
        if let Some(place) = lane.place {
            hashes[place] = lane.blocks.finish(states.each_ref().map(|words| words[index]));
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
