//! Every backend that this processor can run, compared with the crate `sha2`.

use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};
use sha2::{Digest, Sha256};

use crate::{Backend, Hash, hash_pair};

fn random_bytes(random: &mut StdRng, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    random.fill_bytes(&mut bytes);
    bytes
}

/// Hashes each message whole and in three parts, and compares.
#[track_caller]
fn assert_hashes(backend: Backend, messages: &[Vec<u8>], random: &mut StdRng) {
    let expected: Vec<Hash> =
        messages.iter().map(|message| Sha256::digest(message).into()).collect();
    let mut actual = vec![[0; 32]; messages.len()];
    let whole: Vec<[&[u8]; 1]> = messages.iter().map(|message| [&message[..]]).collect();
    backend.hash_each(&whole, &mut actual);
    assert!(actual == expected, "{backend}: wrong hashes of whole messages");
    let parts: Vec<[&[u8]; 3]> = messages
        .iter()
        .map(|message| {
            let (first, rest) = message.split_at(random.random_range(0..=message.len()));
            let (second, third) = rest.split_at(random.random_range(0..=rest.len()));
            [first, second, third]
        })
        .collect();
    actual.fill([0; 32]);
    backend.hash_each(&parts, &mut actual);
    assert!(actual == expected, "{backend}: wrong hashes of messages in parts");
}

#[test]
fn every_length_up_to_300_bytes_has_the_hash_that_sha2_computes() {
    let mut random = StdRng::seed_from_u64(1);
    for backend in Backend::all() {
        let messages: Vec<_> = (0..=300).map(|length| random_bytes(&mut random, length)).collect();
        assert_hashes(backend, &messages, &mut random);
        // Alone and in a batch of its own length, too: then all lanes end at once.
        for length in 0..=300 {
            let messages = vec![random_bytes(&mut random, length); 1 + length % 17];
            assert_hashes(backend, &messages, &mut random);
        }
    }
}

#[test]
fn batches_of_any_size_and_random_lengths_have_the_hashes_that_sha2_computes() {
    let mut random = StdRng::seed_from_u64(2);
    for backend in Backend::all() {
        for count in (0..40).chain([100, 257]) {
            let length_max = [10, 200, 5000][count % 3];
            let messages: Vec<_> = (0..count)
                .map(|_| {
                    let length = random.random_range(0..=length_max);
                    random_bytes(&mut random, length)
                })
                .collect();
            assert_hashes(backend, &messages, &mut random);
        }
    }
}

#[test]
fn arrays_of_one_and_of_two_blocks_have_the_hashes_that_sha2_computes() {
    fn compare<const L: usize>(backend: Backend, count: usize, random: &mut StdRng) {
        let mut messages = vec![[0; L]; count];
        let mut actual = vec![[0; 32]; count];
        messages.iter_mut().for_each(|message| random.fill_bytes(message));
        backend.hash_arrays(&messages, &mut actual);
        let expected: Vec<Hash> = messages.iter().map(|it| Sha256::digest(it).into()).collect();
        assert!(actual == expected, "{backend}: wrong hashes of {count} arrays of {L} bytes");
    }
    let mut random = StdRng::seed_from_u64(4);
    for backend in Backend::all() {
        for count in 0..50 {
            compare::<0>(backend, count, &mut random);
            compare::<34>(backend, count, &mut random);
            compare::<55>(backend, count, &mut random);
            compare::<56>(backend, count, &mut random);
            compare::<65>(backend, count, &mut random);
        }
    }
}

#[test]
fn one_long_message_among_short_ones_is_hashed_to_its_end() {
    let mut random = StdRng::seed_from_u64(3);
    for backend in Backend::all() {
        let mut messages: Vec<_> =
            (0..50).map(|length| random_bytes(&mut random, length)).collect();
        messages[7] = random_bytes(&mut random, 100_001);
        assert_hashes(backend, &messages, &mut random);
    }
}

#[test]
fn pairs_have_the_hash_of_prefix_left_and_right() {
    let mut random = StdRng::seed_from_u64(4);
    for backend in Backend::all() {
        for count in (0..40).chain([100]) {
            let prefix: u8 = random.random();
            let pairs: Vec<[Hash; 2]> = (0..count).map(|_| random.random()).collect();
            let expected: Vec<Hash> = pairs
                .iter()
                .map(|pair| Sha256::new().chain_update([prefix]).chain_update(pair.as_flattened()))
                .map(|hasher| hasher.finalize().into())
                .collect();
            let mut actual = vec![[0; 32]; count];
            backend.hash_pairs(prefix, &pairs, &mut actual);
            assert!(actual == expected, "{backend}: wrong hashes of {count} pairs");
            let single_hashes: Vec<Hash> =
                pairs.iter().map(|[left, right]| hash_pair(prefix, left, right)).collect();
            assert!(single_hashes == expected, "wrong hash of a single pair");
        }
    }
}

#[test]
#[should_panic(expected = "each message has one hash")]
fn a_batch_with_fewer_hashes_than_messages_is_refused() {
    Backend::in_use().hash_each(&[[&b"a"[..]], [b"b"]], &mut [[0; 32]]);
}

/// The code for the SHA instructions of x86 runs on a model of them where the processor has none.
#[cfg(target_arch = "x86_64")]
#[test]
fn the_interleaved_code_is_right_on_a_model_of_the_sha_instructions() {
    use crate::code::LaneFunctions;
    use crate::{lanes, x86};

    let functions = LaneFunctions {
        compress: x86::sha::modelled::compress,
        hash_pairs: None,
        sequential_count_max: || 0,
    };
    if !is_x86_feature_detected!("ssse3") {
        return;
    }
    let mut random = StdRng::seed_from_u64(5);
    let messages: Vec<_> = (0..=300).map(|length| random_bytes(&mut random, length)).collect();
    let parts: Vec<[&[u8]; 1]> = messages.iter().map(|message| [&message[..]]).collect();
    let mut actual = vec![[0; 32]; messages.len()];
    lanes::hash_each(&functions, &parts, &mut actual);
    for (message, actual) in messages.iter().zip(actual) {
        assert_eq!(actual, *Sha256::digest(message), "{} bytes", message.len());
    }
    let pairs: Vec<[Hash; 2]> = (0..7).map(|_| random.random()).collect();
    let mut parents = [[0; 32]; 7];
    crate::pair::hash_pairs(&functions, 1, &pairs, &mut parents);
    assert!(
        parents
            .iter()
            .zip(&pairs)
            .all(|(parent, [left, right])| *parent == hash_pair(1, left, right))
    );
}
