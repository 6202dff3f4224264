//! Transactions over several groups: their latency, cuts, and the loss of a coordinator. A cut is a consistent
//! snapshot of all groups, which a read-only transaction takes at its start.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use blockdb::{CollectionOptions, ConnectOptions, Db, Transaction, TransactionOptions};

use super::cluster::Cluster;
use super::load::{document, elapsed_ms, insert, new_key, run_under_load};
use super::table::ResultRow;
use crate::{CLIENTS_PER_CONNECTION, ROUNDS, measure_rate, median};

/// Pause between two cuts while clients write. Without it, the writers would mainly lose processor time.
const CUT_PAUSE: Duration = Duration::from_millis(50);
/// How long keys may stay locked before the measurement fails.
const LOCK_RELEASE_TIMEOUT: Duration = Duration::from_secs(30);

/// Lets the systems take turns, and returns the median latency of each in milliseconds. `call` returns the latency of one call.
fn latencies_ms<S, const N: usize>(
    round_duration: Duration,
    systems: [S; N],
    call: impl Fn(&S) -> Result<f64>,
) -> Result<[f64; N]> {
    let mut rounds = [(); N].map(|()| Vec::new());
    for _ in 0..ROUNDS {
        for (system, rounds) in systems.iter().zip(&mut rounds) {
            let started = Instant::now();
            let mut call_latencies_ms = vec![call(system)?];
            // A quarter of a round is enough for some hundred calls.
            while started.elapsed() < round_duration / 4 {
                call_latencies_ms.push(call(system)?);
            }
            rounds.push(median(call_latencies_ms));
        }
    }
    Ok(rounds.map(median))
}

/// Measures one client whose transactions insert a record into each of two collections.
pub fn measure_latency(round_duration: Duration) -> Result<Vec<ResultRow>> {
    let (multi_group, single_group) = (Cluster::start_with_groups(2)?, Cluster::start()?);
    for (name, group) in [("a", 1), ("b", 1), ("c", 2)] {
        multi_group.create_collection_in_group(name, group, Default::default())?;
        single_group.create_collection_in_group(name, 0, Default::default())?;
    }
    let mut rows = Vec::new();
    for (name, needs_seqs) in [
        ("transaction over 2 groups", false),
        ("transaction over 2 groups, with sequence numbers", true),
    ] {
        let systems = [
            (&multi_group.db, ["a", "c"]),
            (&multi_group.db, ["a", "b"]),
            (&single_group.db, ["a", "b"]),
        ];
        let [cross_group_ms, same_group_ms, single_group_ms] =
            latencies_ms(round_duration, systems, |(db, names)| {
                let body = |tx: &Transaction| {
                    let insert =
                        |name| tx.collection(name).insert((new_key(), document())).map(drop);
                    names.iter().copied().try_for_each(insert)
                };
                let started = Instant::now();
                if needs_seqs {
                    // Only an explicit commit returns the sequence numbers, for which it waits for all groups.
                    let tx = db.begin(TransactionOptions::default())?;
                    body(&tx)?;
                    tx.commit()?;
                } else {
                    db.transaction(body)?;
                }
                Ok(elapsed_ms(started))
            })?;
        rows.extend([
            ResultRow::new(name, "ms", cross_group_ms)
                .with_baseline("within 1 group of this cluster", same_group_ms),
            ResultRow::new(name, "ms", cross_group_ms)
                .with_baseline("cluster of 1 group", single_group_ms),
        ]);
    }
    Ok(rows)
}

/// Measures the start of a read-only transaction, which takes a cut of all groups, and its effect on writers.
pub fn measure_consistent_cut(round_duration: Duration) -> Result<Vec<ResultRow>> {
    const WRITERS: usize = 2 * CLIENTS_PER_CONNECTION;
    // A cut includes group 0.
    let (multi_group, single_group) = (Cluster::start_with_groups(2)?, Cluster::start()?);
    multi_group.create_collection_in_group("a", 1, Default::default())?;
    let take_cut = |db: &Db| {
        let started = Instant::now();
        let _transaction = db.begin(TransactionOptions::read_only())?;
        anyhow::Ok(elapsed_ms(started))
    };
    let [cut_ms, snapshot_ms] =
        latencies_ms(round_duration, [&multi_group.db, &single_group.db], |db| take_cut(db))?;

    let connections = multi_group.connections(WRITERS)?;
    let write = |client: usize| insert(&connections[client / CLIENTS_PER_CONNECTION], "a");
    let measure_write_rate =
        || Ok(measure_rate(round_duration, &multi_group.nodes, WRITERS, write)?.0);
    let take_and_pause = |_| take_cut(&multi_group.db).map(|_| std::thread::sleep(CUT_PAUSE));
    let (mut rates_with_cuts, mut rates_without_cuts) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        rates_with_cuts.push(run_under_load(1, take_and_pause, measure_write_rate)?.0);
        rates_without_cuts.push(measure_write_rate()?);
    }
    let name = format!("writes of {WRITERS} clients, a cut every {} ms", CUT_PAUSE.as_millis());
    Ok(vec![
        ResultRow::new("cut over 3 groups", "ms", cut_ms)
            .with_baseline("cluster of 1 group", snapshot_ms),
        ResultRow::new(name, "calls/s", median(rates_with_cuts))
            .with_baseline("no cuts", median(rates_without_cuts)),
    ])
}

/// Kills the coordinator of transactions over the groups 1 and 2, once for each of two placements.
pub fn measure_coordinator_loss() -> Result<Vec<ResultRow>> {
    // Each node leads one of the groups 1 to 3. Group 1 is the home of the transactions: it records their decisions.
    let cases = [(3, "leads none of their groups"), (1, "leads their home group")];
    let measure = |(group, case)| {
        let (locked_ms, unlocked_keys_ms) = kill_leader_of(group)?;
        let name = format!("keys are free after a kill of their coordinator, which {case}");
        Ok(ResultRow::new(name, "ms", locked_ms)
            .with_baseline("keys without locks", unlocked_keys_ms))
    };
    cases.into_iter().map(measure).collect()
}

/// Kills the leader of `group` while it coordinates transactions. Returns the milliseconds from the kill until their keys were
/// written again, and until other keys of the same collections were written.
fn kill_leader_of(group: u32) -> Result<(f64, f64)> {
    const COLLECTIONS: [&str; 2] = ["a", "b"];
    const CLIENTS: usize = 8;
    let mut cluster = Cluster::start_with_groups(3)?;
    for (group, name) in (1..).zip(COLLECTIONS) {
        cluster.create_collection_in_group(
            name,
            group,
            CollectionOptions::new().revisions(true),
        )?;
    }
    let victim = cluster.leader_index(group)?;
    // The node that a client has reached coordinates its transactions. The short timeout ends the repetitions after the kill.
    let victim_client =
        ConnectOptions::new().timeout_ms(3_000).connect(&cluster.urls.remove(victim))?;
    let survivor_client = Db::connect(&cluster.urls.join(","))?;
    let begin_and_lock_keys = |client: usize| {
        let tx = victim_client.begin(TransactionOptions::default())?;
        for name in COLLECTIONS {
            tx.collection(name).put(&client.to_string(), document(), None)?;
        }
        anyhow::Ok(tx)
    };

    // The kill hits these clients in any phase, so some of their transactions may be prepared.
    let is_killed = AtomicBool::new(false);
    let commit = |client: usize| match begin_and_lock_keys(client).and_then(|tx| Ok(tx.commit()?)) {
        Err(_) if is_killed.load(Ordering::SeqCst) => {
            std::thread::sleep(Duration::from_millis(100));
            Ok(())
        }
        committed => committed.map(drop),
    };
    let kill_and_write = || {
        std::thread::sleep(Duration::from_millis(300));
        // This transaction has locks for certain.
        let _transaction = begin_and_lock_keys(CLIENTS)?;
        is_killed.store(true, Ordering::SeqCst);
        let killed_at = Instant::now();
        drop(cluster.nodes.remove(victim));
        let write = |key: &str| {
            COLLECTIONS
                .iter()
                .try_for_each(|name| put_when_free(&survivor_client, name, key, killed_at))
        };
        write("other")?;
        let unlocked_keys_ms = elapsed_ms(killed_at);
        (0..=CLIENTS).try_for_each(|client| write(&client.to_string()))?;
        Ok((elapsed_ms(killed_at), unlocked_keys_ms))
    };
    Ok(run_under_load(CLIENTS, commit, kill_and_write)?.0)
}

/// Writes a key. The write waits for the lock of the key, and is repeated while its group has no leader.
fn put_when_free(db: &Db, name: &str, key: &str, killed_at: Instant) -> Result<()> {
    loop {
        match db.collection(name).put(key, document(), None) {
            // A second revision does no harm, so a write with an unknown outcome is repeated too.
            Err(error)
                if error.code().retryable() && killed_at.elapsed() < LOCK_RELEASE_TIMEOUT =>
            {
                std::thread::sleep(Duration::from_millis(10));
            }
            result => {
                return result.map(drop).with_context(|| format!("key {key:?} of {name:?}"));
            }
        }
    }
}
