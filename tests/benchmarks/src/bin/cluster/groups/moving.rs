//! The pause of writers while their collection moves to another group.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::cluster::Cluster;
use super::load::{document, insert, new_key, under_load};
use super::table::Row;
use crate::{ROUNDS, SHARING, VALUE_BYTES, median};

const COLLECTION: &str = "values";
const WRITERS: usize = SHARING;

/// Moves a collection with `size_mb` of values once per round, each time to a new group. A few moves have no 99th percentile, so
/// the figure is the longest write of all of them.
pub fn measure(length: Duration, size_mb: usize) -> Result<Vec<Row>> {
    let cluster = Cluster::with_groups(ROUNDS as u32)?;
    let records = (0..size_mb * 1_000_000 / VALUE_BYTES).map(|_| (new_key(), document()));
    let loaded = cluster.db.collection(COLLECTION).insert_many(records)?;
    ensure!(loaded.rejected == 0, "the collection has rejected records: {:?}", loaded.errors);

    let write = |_| insert(&cluster.db, COLLECTION);
    let (mut moving_ms, mut resting_ms, mut seconds) = (0.0_f64, 0.0_f64, Vec::new());
    for to in 1..=ROUNDS as u32 {
        let rest = || {
            std::thread::sleep(length);
            Ok(())
        };
        resting_ms = resting_ms.max(under_load(WRITERS, write, rest)?.1);
        let (taken, longest_ms) = under_load(WRITERS, write, || {
            cluster.begin_move(COLLECTION, to)?;
            let begun = Instant::now();
            cluster.wait_for_move(COLLECTION, to)?;
            Ok(begun.elapsed())
        })?;
        moving_ms = moving_ms.max(longest_ms);
        seconds.push(taken.as_secs_f64());
    }
    let name = format!("{ROUNDS} moves of {size_mb} MB, {WRITERS} writers");
    Ok(vec![
        Row::new(format!("{name}: longest write"), "ms", moving_ms).peer("no move", resting_ms),
        Row::new(format!("{name}: time of a move"), "s", median(seconds)),
    ])
}
