//! The pause of writers while their collection moves to another group.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::cluster::Cluster;
use super::load::{document, insert, new_key, run_under_load};
use super::table::ResultRow;
use crate::{CLIENTS_PER_CONNECTION, ROUNDS, VALUE_BYTES, median};

const COLLECTION: &str = "values";
const WRITERS: usize = CLIENTS_PER_CONNECTION;

/// Moves a collection with `size_mb` of values once per round, each time to a new group. A few moves have no 99th percentile, so
/// the figure is the longest write of all of them.
pub fn measure(round_duration: Duration, size_mb: usize) -> Result<Vec<ResultRow>> {
    let cluster = Cluster::start_with_groups(ROUNDS as u32)?;
    let records = (0..size_mb * 1_000_000 / VALUE_BYTES).map(|_| (new_key(), document()));
    let loaded = cluster.db.collection(COLLECTION).insert_many(records)?;
    ensure!(loaded.rejected == 0, "the collection has rejected records: {:?}", loaded.errors);

    let write = |_| insert(&cluster.db, COLLECTION);
    let (mut longest_during_move_ms, mut longest_without_move_ms, mut move_seconds) =
        (0.0_f64, 0.0_f64, Vec::new());
    for target_group in 1..=ROUNDS as u32 {
        let sleep_one_round = || {
            std::thread::sleep(round_duration);
            Ok(())
        };
        longest_without_move_ms =
            longest_without_move_ms.max(run_under_load(WRITERS, write, sleep_one_round)?.1);
        let (move_duration, longest_ms) = run_under_load(WRITERS, write, || {
            cluster.begin_move(COLLECTION, target_group)?;
            let started = Instant::now();
            cluster.wait_for_move(COLLECTION, target_group)?;
            Ok(started.elapsed())
        })?;
        longest_during_move_ms = longest_during_move_ms.max(longest_ms);
        move_seconds.push(move_duration.as_secs_f64());
    }
    let name = format!("{ROUNDS} moves of {size_mb} MB, {WRITERS} writers");
    Ok(vec![
        ResultRow::new(format!("{name}: longest write"), "ms", longest_during_move_ms)
            .with_baseline("no move", longest_without_move_ms),
        ResultRow::new(format!("{name}: time of a move"), "s", median(move_seconds)),
    ])
}
