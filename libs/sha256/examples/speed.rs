//! Prints the time per message of each code that this processor can run.
//!
//! `cargo run --release -p blockdb-sha256 --example speed`

#![allow(clippy::disallowed_methods, reason = "it measures time")]

use std::hint::black_box;
use std::time::{Duration, Instant};

use blockdb_sha256::{Backend, Hash};

const MESSAGES: usize = 1000;

/// Nanoseconds per message: the fastest of many runs, because other programs slow down some of them.
fn nanoseconds(mut run: impl FnMut()) -> f64 {
    let fastest = (0..200).map(|_| {
        let start = Instant::now();
        run();
        start.elapsed()
    });
    fastest.min().unwrap_or(Duration::ZERO).as_nanos() as f64 / MESSAGES as f64
}

fn main() {
    const LENGTHS: [usize; 5] = [32, 64, 112, 300, 1000];
    print!("{:24}", "nanoseconds");
    LENGTHS.iter().for_each(|length| print!("{length:>6} B"));
    println!("{:>8}", "pair");
    for backend in Backend::all() {
        print!("{:24}", backend.to_string());
        let mut hashes = vec![[0; 32]; MESSAGES];
        for length in LENGTHS {
            let bytes: Vec<u8> = (0..MESSAGES * length).map(|at| at as u8).collect();
            let messages: Vec<[&[u8]; 2]> =
                bytes.chunks(length).map(|message| message.split_at(16).into()).collect();
            let time = nanoseconds(|| backend.hash_each(black_box(&messages), &mut hashes));
            print!("{time:>8.0}");
        }
        let pairs: Vec<[Hash; 2]> = hashes.iter().map(|hash| [*hash; 2]).collect();
        let time = nanoseconds(|| backend.hash_pairs(1, black_box(&pairs), &mut hashes));
        println!("{time:>8.0}");
    }
}
