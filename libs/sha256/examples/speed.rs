//! Prints the time per message of each backend that this processor can run.
//!
//! `cargo run --release -p blockdb-sha256 --example speed`

#![allow(clippy::disallowed_methods, reason = "it measures time")]

use std::hint::black_box;
use std::time::{Duration, Instant};

use blockdb_sha256::{Backend, Hash};

const MESSAGE_COUNT: usize = 1000;

/// Nanoseconds per message: the fastest of many runs, because other programs slow down some of them.
fn nanoseconds_per_message(mut run: impl FnMut()) -> f64 {
    let durations = (0..200).map(|_| {
        let start = Instant::now();
        run();
        start.elapsed()
    });
    durations.min().unwrap_or(Duration::ZERO).as_nanos() as f64 / MESSAGE_COUNT as f64
}

fn main() {
    const LENGTHS: [usize; 5] = [32, 64, 112, 300, 1000];
    print!("{:24}", "nanoseconds");
    LENGTHS.iter().for_each(|length| print!("{length:>6} B"));
    println!("{:>8}", "pair");
    for backend in Backend::all() {
        print!("{:24}", backend.to_string());
        let mut hashes = vec![[0; 32]; MESSAGE_COUNT];
        for length in LENGTHS {
            let bytes: Vec<u8> = (0..MESSAGE_COUNT * length).map(|index| index as u8).collect();
            let messages: Vec<[&[u8]; 2]> =
                bytes.chunks(length).map(|message| message.split_at(16).into()).collect();
            let nanoseconds =
                nanoseconds_per_message(|| backend.hash_each(black_box(&messages), &mut hashes));
            print!("{nanoseconds:>8.0}");
        }
        let pairs: Vec<[Hash; 2]> = hashes.iter().map(|hash| [*hash; 2]).collect();
        let nanoseconds =
            // The prefix 1 marks an inner node of a Merkle tree.
            nanoseconds_per_message(|| backend.hash_pairs(1, black_box(&pairs), &mut hashes));
        println!("{nanoseconds:>8.0}");
    }
}
