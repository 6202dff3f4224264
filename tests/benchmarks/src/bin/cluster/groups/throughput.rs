//! Calls per second of many clients. The figures for separate machines are calculated: if processors are the limit, a cluster
//! answers as many calls as its busiest node has time for. They are given for one core per node.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::Result;

use super::cluster::Cluster;
use super::load::{VALUE, insert, new_key};
use super::table::Row;
use crate::{CLUSTER, READ, ROUNDS, SHARING, SINGLE, cluster_and_single, median, rate, separate};

const COLLECTIONS: [&str; 3] = ["a", "b", "c"];
const PER_CORE: &str = "calls/s per core";

/// Compares writes to three collections in three groups with writes to three collections in a cluster that has only group 0.
pub fn three_groups(length: Duration) -> Result<Vec<Row>> {
    let clusters = [Cluster::with_groups(3)?, Cluster::start()?];
    for (group, name) in (1..).zip(COLLECTIONS) {
        clusters[0].create(name, group, Default::default())?;
        clusters[1].create(name, 0, Default::default())?;
    }
    let mut rows = Vec::new();
    for (clients, target) in [(64, "≥ 0.5"), (192, "≥ 0.9")] {
        let connections = [clusters[0].connections(clients)?, clusters[1].connections(clients)?];
        let (mut rates, mut used) = ([Vec::new(), Vec::new()], [Vec::new(), Vec::new()]);
        for _ in 0..ROUNDS {
            for (at, cluster) in clusters.iter().enumerate() {
                let write = |client: usize| {
                    let collection = COLLECTIONS[client % COLLECTIONS.len()];
                    insert(&connections[at][client / SHARING], collection)
                };
                let (rate, each) = rate(length, &cluster.nodes, clients, write)?;
                rates[at].push(rate);
                used[at].push(each);
            }
        }
        let [three, one] = rates.map(median);
        let calculated = separate::ratio(&used[0], &used[1]);
        let (three_us, one_us) = (calculated.busiest_us, calculated.single_us);
        let name = format!("writes to 3 groups, {clients} clients");
        rows.extend([
            Row::new(&name, "calls/s", three).peer("1 group", one).target(target),
            Row::new(format!("{name}: processor time on the busiest node"), "us", three_us)
                .peer("1 group", one_us),
            Row::new(format!("{name}: calculated for separate machines"), PER_CORE, 1e6 / three_us)
                .peer("1 group", 1e6 / one_us),
        ]);
    }
    Ok(rows)
}

/// Compares a cluster that has only group 0 with a single server.
pub fn single_server(length: Duration) -> Result<Vec<Row>> {
    const CLIENTS: usize = 64;
    let folder = tempfile::tempdir_in(".")?;
    let peers = cluster_and_single(folder.path())?;
    let keys: Vec<String> = (0..READ).map(|_| new_key()).collect();
    for peer in &peers {
        keys.iter().try_for_each(|key| (peer.write)(0, key, &VALUE))?;
    }
    let next = AtomicUsize::new(0);
    let old_key = || &keys[next.fetch_add(1, Ordering::Relaxed) % READ];
    let mut rows = Vec::new();
    for (calls, writes, target) in
        [("writes", true, "≥ 0.85"), ("linearizable reads", false, "≥ 3")]
    {
        let mut used = vec![Vec::new(); peers.len()];
        for _ in 0..ROUNDS {
            for (peer, used) in peers.iter().zip(&mut used) {
                let call = |client: usize| match writes {
                    true => (peer.write)(client, &new_key(), &VALUE),
                    false => (peer.read)(client, old_key()),
                };
                used.push(rate(length, &peer.nodes, CLIENTS, call)?.1);
            }
        }
        let separate::Ratio { busiest_us, single_us, .. } =
            separate::ratio(&used[CLUSTER], &used[SINGLE]);
        let name = format!("{calls}, 1 group, {CLIENTS} clients");
        rows.extend([
            Row::new(format!("{name}: processor time on the busiest node"), "us", busiest_us)
                .peer("single server", single_us),
            Row::new(
                format!("{name}: calculated for separate machines"),
                PER_CORE,
                1e6 / busiest_us,
            )
            .peer("single server", 1e6 / single_us)
            .target(target),
        ]);
    }
    Ok(rows)
}
