//! Transactions over several groups: their latency, cuts, and the loss of a coordinator.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use blockdb::{CollectionOptions, ConnectOptions, Db, Transaction, TransactionOptions};

use super::cluster::Cluster;
use super::load::{document, elapsed_ms, insert, new_key, under_load};
use super::table::Row;
use crate::{ROUNDS, SHARING, median, rate};

/// Pause between two cuts while clients write. Without it, the writers would mainly lose processor time.
const CUT_PAUSE: Duration = Duration::from_millis(50);
/// How long keys may stay locked before the measurement fails.
const FREE_WITHIN: Duration = Duration::from_secs(30);

/// Lets the systems take turns, and returns the median latency of each in milliseconds. `call` returns the latency of one call.
fn latencies_ms<S, const N: usize>(
    length: Duration,
    systems: [S; N],
    call: impl Fn(&S) -> Result<f64>,
) -> Result<[f64; N]> {
    let mut rounds = [(); N].map(|()| Vec::new());
    for _ in 0..ROUNDS {
        for (system, rounds) in systems.iter().zip(&mut rounds) {
            let begun = Instant::now();
            let mut calls = vec![call(system)?];
            // A quarter of a round is enough for some hundred calls.
            while begun.elapsed() < length / 4 {
                calls.push(call(system)?);
            }
            rounds.push(median(calls));
        }
    }
    Ok(rounds.map(median))
}

/// Measures one client whose transactions insert a record into each of two collections.
pub fn latency(length: Duration) -> Result<Vec<Row>> {
    let (several, one) = (Cluster::with_groups(2)?, Cluster::start()?);
    for (name, group) in [("a", 1), ("b", 1), ("c", 2)] {
        several.create(name, group, Default::default())?;
        one.create(name, 0, Default::default())?;
    }
    let mut rows = Vec::new();
    for (name, needs_numbers) in [
        ("transaction over 2 groups", false),
        ("transaction over 2 groups, with sequence numbers", true),
    ] {
        let systems = [(&several.db, ["a", "c"]), (&several.db, ["a", "b"]), (&one.db, ["a", "b"])];
        let [over, within, plain] = latencies_ms(length, systems, |(db, names)| {
            let body = |tx: &Transaction| {
                let insert = |name| tx.collection(name).insert((new_key(), document())).map(drop);
                names.iter().copied().try_for_each(insert)
            };
            let begun = Instant::now();
            if needs_numbers {
                // Only an explicit commit returns the sequence numbers, for which it waits for all groups.
                let tx = db.begin(TransactionOptions::default())?;
                body(&tx)?;
                tx.commit()?;
            } else {
                db.transaction(body)?;
            }
            Ok(elapsed_ms(begun))
        })?;
        rows.extend([
            Row::new(name, "ms", over).peer("within 1 group of this cluster", within),
            Row::new(name, "ms", over).peer("cluster of 1 group", plain),
        ]);
    }
    Ok(rows)
}

/// Measures the start of a read-only transaction, which takes a cut of all groups, and its effect on writers.
pub fn cut(length: Duration) -> Result<Vec<Row>> {
    const WRITERS: usize = 2 * SHARING;
    // A cut includes group 0.
    let (several, one) = (Cluster::with_groups(2)?, Cluster::start()?);
    several.create("a", 1, Default::default())?;
    let take = |db: &Db| {
        let begun = Instant::now();
        let _open = db.begin(TransactionOptions::read_only())?;
        anyhow::Ok(elapsed_ms(begun))
    };
    let [cut_ms, snapshot_ms] = latencies_ms(length, [&several.db, &one.db], |db| take(db))?;

    let connections = several.connections(WRITERS)?;
    let write = |client: usize| insert(&connections[client / SHARING], "a");
    let writes = || Ok(rate(length, &several.nodes, WRITERS, write)?.0);
    let take_and_pause = |_| take(&several.db).map(|_| std::thread::sleep(CUT_PAUSE));
    let (mut with, mut without) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        with.push(under_load(1, take_and_pause, writes)?.0);
        without.push(writes()?);
    }
    let name = format!("writes of {WRITERS} clients, a cut every {} ms", CUT_PAUSE.as_millis());
    Ok(vec![
        Row::new("cut over 3 groups", "ms", cut_ms).peer("cluster of 1 group", snapshot_ms),
        Row::new(name, "calls/s", median(with)).peer("no cuts", median(without)),
    ])
}

/// Kills the coordinator of transactions over the groups 1 and 2, once for each of two placements.
pub fn lost_coordinator() -> Result<Vec<Row>> {
    // Each node leads one of the groups 1 to 3. Group 1 is the home of the transactions: it records their decisions.
    let cases = [(3, "leads none of their groups"), (1, "leads their home group")];
    let measure = |(group, case)| {
        let (locked_ms, others_ms) = kill_leader_of(group)?;
        let name = format!("keys are free after a kill of their coordinator, which {case}");
        Ok(Row::new(name, "ms", locked_ms).peer("keys without locks", others_ms))
    };
    cases.into_iter().map(measure).collect()
}

/// Kills the leader of `group` while it coordinates transactions. Returns the milliseconds from the kill until their keys were
/// written again, and until other keys of the same collections were written.
fn kill_leader_of(group: u32) -> Result<(f64, f64)> {
    const COLLECTIONS: [&str; 2] = ["a", "b"];
    const CLIENTS: usize = 8;
    let mut cluster = Cluster::with_groups(3)?;
    for (group, name) in (1..).zip(COLLECTIONS) {
        cluster.create(name, group, CollectionOptions::new().revisions(true))?;
    }
    let victim = cluster.leader(group)?;
    // The node that a client has reached coordinates its transactions. The short timeout ends the repetitions after the kill.
    let doomed = ConnectOptions::new().timeout_ms(3_000).connect(&cluster.urls.remove(victim))?;
    let survivor = Db::connect(&cluster.urls.join(","))?;
    let lock = |client: usize| {
        let tx = doomed.begin(TransactionOptions::default())?;
        for name in COLLECTIONS {
            tx.collection(name).put(&client.to_string(), document(), None)?;
        }
        anyhow::Ok(tx)
    };

    // The kill hits these clients in any phase, so some of their transactions may be prepared.
    let is_killed = AtomicBool::new(false);
    let commit = |client: usize| match lock(client).and_then(|tx| Ok(tx.commit()?)) {
        Err(_) if is_killed.load(Ordering::SeqCst) => {
            std::thread::sleep(Duration::from_millis(100));
            Ok(())
        }
        committed => committed.map(drop),
    };
    let kill_and_write = || {
        std::thread::sleep(Duration::from_millis(300));
        // This transaction has locks for certain.
        let _open = lock(CLIENTS)?;
        is_killed.store(true, Ordering::SeqCst);
        let killed = Instant::now();
        drop(cluster.nodes.remove(victim));
        let write = |key: &str| {
            COLLECTIONS.iter().try_for_each(|name| put_when_free(&survivor, name, key, killed))
        };
        write("other")?;
        let others_ms = elapsed_ms(killed);
        (0..=CLIENTS).try_for_each(|client| write(&client.to_string()))?;
        Ok((elapsed_ms(killed), others_ms))
    };
    Ok(under_load(CLIENTS, commit, kill_and_write)?.0)
}

/// Writes a key. The write waits for the lock of the key, and is repeated while its group has no leader.
fn put_when_free(db: &Db, name: &str, key: &str, killed: Instant) -> Result<()> {
    loop {
        match db.collection(name).put(key, document(), None) {
            Err(error) if error.retryable() && killed.elapsed() < FREE_WITHIN => {
                std::thread::sleep(Duration::from_millis(10));
            }
            written => {
                return written.map(drop).with_context(|| format!("key {key:?} of {name:?}"));
            }
        }
    }
}
